package sample

import (
	"context"
	"regexp"
	"slices"
	"strconv"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// checkAbsent returns an error unless it is credible that the selector bad matches
// nothing because there were no bad events. Many libraries create a series with its first
// event, so an empty result is normal, but a typo looks the same.
func (s *prometheusServer) checkAbsent(ctx context.Context, bad, total selector, totals []series) error {
	var probe []matcher
	for _, m := range bad.matchers {
		accepts := m.predicate()
		contradictsTotal := slices.ContainsFunc(total.matchers, func(t matcher) bool {
			return t.label == m.label && t.op == "=" && !accepts(t.value)
		})
		switch codes := statusCodesLike(totals, m.label); {
		case m.label == nameLabel || contradictsTotal:
			probe = append(probe, m)
		case codes != nil && !slices.ContainsFunc(codes, accepts):
			return kind.Fail(codeInput, `%s in %s matches no HTTP status like %q; use a pattern such as %s=~"5.."`, m, bad.text, totals[0].labels[m.label], m.label)
		case codes != nil || slices.Contains(total.matchers, m): // the status is valid, or the matcher selects the version
			if !accepts("") {
				probe = append(probe, matcher{m.label, "!=", ""})
			}
		default: // only a series of any version shows that the value is spelled correctly
			probe = append(probe, m)
		}
	}
	text := formatSelector(probe)
	for _, query := range []string{text, "last_over_time(" + text + "[1d])"} { // the cheap one first
		if n, err := s.number(ctx, "count("+query+") or vector(0)"); err != nil || n > 0 {
			return err
		}
	}
	return kind.Fail(codeNoData, "no Prometheus series matches %s, or even %s; check the metric and label names and values, or initialize the counter to 0 in the application", bad.text, text)
}

var statusPattern, statusClassPattern = regexp.MustCompile(`^[1-5]\d\d$`), regexp.MustCompile(`^[1-5]xx$`)

// statusCodesLike returns all values that a label can have if the series use it for an
// HTTP status, and otherwise nil.
func statusCodesLike(list []series, label string) (codes []string) {
	all := func(pattern *regexp.Regexp) bool {
		return !slices.ContainsFunc(list, func(s series) bool { return !pattern.MatchString(s.labels[label]) })
	}
	switch {
	case all(statusClassPattern):
		return []string{"1xx", "2xx", "3xx", "4xx", "5xx"}
	case all(statusPattern):
		for code := 100; code < 600; code++ {
			codes = append(codes, strconv.Itoa(code))
		}
	}
	return codes
}
