package sample

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// Durations in milliseconds.
const (
	lookback  = int64(5 * time.Minute / time.Millisecond) // to find the scrape before a period
	maxPeriod = int64(time.Hour / time.Millisecond)
	minLag    = 1000 // for scrapes to be stored
)

// versionSeries holds the series of one version.
type versionSeries struct {
	name             string   // for messages
	allText, badText selector // of all events or the histogram, and of bad events
	all, bad         []series
}

// prometheusCounts computes both versions' counts from raw samples. The cursor is the
// end of the period, by the server's clock.
func (h *handler) prometheusCounts(ctx context.Context, q *sampleRequest) (c deploy.Comparison, cursor string, err error) {
	server, err := h.newPrometheusServer(q)
	if err != nil {
		return c, "", err
	}
	versions, err := q.versionSelectors()
	if err != nil {
		return c, "", err
	}
	seconds, err := server.number(ctx, "time()")
	if err != nil {
		return c, "", err
	}
	now := int64(seconds * 1000)
	from := now - q.window.Milliseconds()
	if q.Cursor != "" {
		if from, err = strconv.ParseInt(q.Cursor, 10, 64); err != nil {
			return c, "", kind.Fail(codeInput, "input cursor: %q is not from a Prometheus sample", q.Cursor)
		}
	}
	from = max(from, now-maxPeriod)
	if err := server.fetchVersions(ctx, versions, min(from, now)-lookback, now); err != nil {
		return c, "", err
	}
	c, p, err := q.countEvents(versions, from, now)
	return c, strconv.FormatInt(p.to, 10), err
}

// versionSelectors returns the selectors of the new version and, if there is one, of the
// old version.
func (q *sampleRequest) versionSelectors() ([]*versionSeries, error) {
	versions := []*versionSeries{{name: "the new version"}}
	if len(q.Baseline) > 0 {
		versions = append(versions, &versionSeries{name: "the old version"})
	}
	parse := func(template string, into func(*versionSeries) *selector) error {
		for i, v := range versions {
			text, err := q.expandText(template, []map[string]any{q.Version, q.Baseline}[i], escapePromQL)
			if err != nil {
				return kind.Fail(codeInput, "cannot select %s: %s", v.name, messageOf(err))
			}
			if *into(v), err = parseSelector(text); err != nil {
				return err
			}
			if i > 0 && into(v).text == into(versions[0]).text {
				return q.sameQueryError(text)
			}
		}
		return nil
	}
	all := func(v *versionSeries) *selector { return &v.allText }
	if q.Compare == compareLatency {
		return versions, parse(q.text, all)
	}
	if q.Total == "" {
		return nil, kind.Fail(codeInput, "comparing errors from Prometheus needs total, the selector of all events")
	}
	if err := parse(q.Total, all); err != nil {
		return nil, err
	}
	return versions, parse(q.text, func(v *versionSeries) *selector { return &v.badText })
}

func (s *prometheusServer) fetchVersions(ctx context.Context, versions []*versionSeries, from, to int64) (err error) {
	for _, v := range versions {
		if v.all, err = s.fetch(ctx, v.allText, from, to); err != nil {
			return err
		}
		if len(v.all) == 0 {
			return v.missingError()
		}
		if s.q.Compare == compareErrors {
			if v.bad, err = s.fetch(ctx, v.badText, from, to); err != nil {
				return err
			}
		}
	}
	if v := versions[0]; s.q.Compare == compareErrors && !slices.ContainsFunc(versions, func(v *versionSeries) bool { return len(v.bad) > 0 }) {
		return s.checkAbsent(ctx, v.badText, v.allText, v.all)
	}
	return nil
}

func (v *versionSeries) missingError() error {
	return kind.Fail(codeNoData, "no current Prometheus series matches %s; check the names and labels, and that %s is being scraped", v.allText.text, v.name)
}

// countEvents returns the versions' counts in the period that starts at from.
func (q *sampleRequest) countEvents(versions []*versionSeries, from, now int64) (c deploy.Comparison, p period, err error) {
	var all []series
	for _, v := range versions {
		all = append(all, v.all...)
	}
	p, firstScrape := newPeriod(from, now, scrapeInterval(all)), firstScrapes(all)
	var counters [2]eventCounters
	for i, v := range versions {
		current := min(p.from, now-p.lag())
		if p.interval == 0 { // nothing is known about the scrapes yet
			current = 0
		}
		if !slices.ContainsFunc(v.all, func(s series) bool { return s.lastScrape() > current }) {
			return c, p, v.missingError()
		}
		// A series starts at zero if its target was scraped without it, or if its process
		// started with this deployment. Otherwise its first value may be days of history.
		startsAtZero := func(s series) bool {
			first, known := firstScrape[s.target()]
			return i == 0 && !q.isFlagRelease() || known && first < s.points[0].at
		}
		if q.Compare == compareErrors {
			counters[i] = eventCounters{counterIncreases(v.all, startsAtZero), [][]increase{counterIncreases(v.bad, startsAtZero)}, false}
			continue
		}
		bounds, buckets, err := histogramIncreases(v.all, current, startsAtZero)
		switch {
		case err != nil:
			return c, p, err
		case bounds == nil:
			return c, p, v.missingError()
		case i > 0 && !slices.Equal(bounds, c.Bounds):
			return c, p, layoutError(c.Bounds, bounds)
		}
		c.Bounds, counters[i] = bounds, eventCounters{buckets[len(bounds)], buckets[:len(bounds)], true}
	}
	q.note("counting %v, until %v ago; the scrape interval is %v", milliseconds(p.to-p.from), milliseconds(now-p.to), milliseconds(p.interval))
	newer := counters[0].between(p.from, p.to)
	older := make(eventCounts, len(newer))
	if len(versions) > 1 {
		var raised bool
		if older, raised = p.baseline(counters[1], counters[0].earliestStart(p)); raised {
			q.note("the old version was clearly worse just before or after this period, so its baseline includes those events")
		}
	}
	c.New, c.Old = newer.export(), older.export()
	return c, p, nil
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
