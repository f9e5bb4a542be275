package workflows

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The values of Metric.Compare.
const (
	CompareErrors  = "errors"
	CompareLatency = "latency"
)

const (
	defaultMinRequests = 300 // with no errors in this many, the rate is below 1% with 95% confidence
	// defaultCompareInconclusive is the number of failed samples that a comparison
	// tolerates. The next sample includes their requests.
	defaultCompareInconclusive = 2
)

func isComparison(m *Metric) bool { return m.Compare != "" }

// EffectiveQuery returns the query of the metric. A comparison uses the router by
// default.
func (m *Metric) EffectiveQuery() map[string]string {
	if len(m.Query) == 0 && m.Compare != "" {
		return map[string]string{"router": m.Compare}
	}
	return m.Query
}

// SampleInterval returns the time between samples in an analyze step of the given
// length. The default for a comparison is 30s, adjusted so that a step has between 10
// and 240 samples.
func (m *Metric) SampleInterval(step time.Duration) time.Duration {
	if m.Every > 0 || m.Compare == "" {
		return m.Every.D()
	}
	return min(step, max(time.Second, min(step/10, max(30*time.Second, step/240)).Truncate(time.Second)))
}

// WarmupTime returns how long a comparison ignores the start of an analyze step of the
// given length.
func (m *Metric) WarmupTime(step time.Duration) time.Duration {
	switch {
	case m.Warmup != nil:
		return m.Warmup.D()
	case m.Compare == CompareLatency:
		return min(step/5, 2*time.Minute)
	}
	return 0
}

// RequiredRequests returns the number of requests that a comparison needs from each
// version in every analyze step.
func (m *Metric) RequiredRequests() int { return cmp.Or(m.MinRequests, defaultMinRequests) }

// checkMetricKeys checks that a metric has the keys of either a threshold rule or a
// comparison.
func (k *docChecker) checkMetricKeys(path string, m *Metric, shortestAnalysis time.Duration) {
	if m.Compare == "" {
		for _, key := range unsetKeys(keyUse{"query", m.Query != nil}, keyUse{"every", m.Every != 0}, keyUse{"pass", m.Pass != nil}) {
			k.reportMissingKey(path+"."+key, key, "")
		}
		for _, key := range setKeys(keyUse{"total", m.Total != ""}, keyUse{"minRequests", m.MinRequests != 0}, keyUse{"warmup", m.Warmup != nil}) {
			k.errorAtKey(path+"."+key, "misplaced-key", "add compare: errors or compare: latency, or remove it", "%s requires compare", key)
		}
		return
	}
	for _, key := range setKeys(keyUse{"pass", m.Pass != nil}, keyUse{"fail", m.Fail != nil}, keyUse{"failures", m.Failures != 0}, keyUse{"watch", m.Watch}) {
		k.errorAtKey(path+"."+key, "misplaced-key", "remove it, or move it to another metric without compare", "%s is not allowed with compare", key)
	}
	_, isPrometheus := m.Query["prometheus"]
	metric, isRouter := m.EffectiveQuery()["router"]
	switch {
	case isRouter && metric != m.Compare:
		k.errorAtValue(path+".query.router", "wrong-value", "remove query", "compare: %s cannot use the router's %s", m.Compare, metric)
	case isPrometheus && m.Compare == CompareErrors && strings.TrimSpace(m.Total) == "":
		k.reportMissingKey(path, "total", "select the counter of all requests, as query selects the counter of errors")
	case m.Total != "" && (isRouter || m.Compare == CompareLatency):
		k.errorAtKey(path+".total", "misplaced-key", "remove it", "total is used only to compare errors from Prometheus")
	}
	for _, provider := range []string{"command", "http", "log"} {
		if _, ok := m.Query[provider]; ok {
			k.errorAtKey(Join(path+".query", provider), "wrong-value", "use prometheus, or remove query to use the router", "the %s provider has no counts to compare", provider)
		}
	}
	if shortestAnalysis > 0 && m.WarmupTime(shortestAnalysis) > shortestAnalysis/2 {
		k.errorAtValue(path+".warmup", "never-sampled", "make analyze longer, or warmup shorter", "the warm-up (%s) is more than half of the analyze step (%s)", *m.Warmup, Duration(shortestAnalysis))
	}
}

// keyUse is a key of a definition, and whether it is set.
type keyUse struct {
	name  string
	isSet bool
}

func setKeys(list ...keyUse) []string   { return keyNames(list, true) }
func unsetKeys(list ...keyUse) []string { return keyNames(list, false) }

func keyNames(list []keyUse, isSet bool) (names []string) {
	for _, key := range list {
		if key.isSet == isSet {
			names = append(names, key.name)
		}
	}
	return names
}

// checkComparedWeight checks that both versions get traffic in an analyze step that
// compares them.
func (k *docChecker) checkComparedWeight(path string, d *Deploy, weight int) {
	if (weight == 0 || weight == 100) && slices.ContainsFunc(d.Analysis, isComparison) {
		k.errorAtKey(path, "no-baseline", "analyze at a weight between 1 and 99", "a comparison needs traffic for both versions, but this step runs at %d%%", weight)
	}
}

var (
	// baselineMultiplePattern matches a rule that compares value with the baseline or a
	// multiple of it, with no absolute margin.
	baselineMultiplePattern = regexp.MustCompile(`^[\s(]*(?:(?:value|baseline|[0-9.]+)[\s()]*(?:[*/]|[<>]=?|$)[\s(]*)+$`)
	errorMetricPattern      = regexp.MustCompile(`(?i)error|fail|exception|crash|5xx|5\.\.`)
)

// environmentLabelPattern matches a selector that seems to be limited to one environment.
var environmentLabelPattern = regexp.MustCompile(`(?i)env|namespace|cluster|stage|region|deployment\.run`)

// warnComparedSelector warns about a Prometheus selector of a comparison that yields no
// counts, or those of other environments.
func (k *docChecker) warnComparedSelector(path, text string, isHistogram bool, d *Deploy) {
	name, labels, _ := strings.Cut(text, "{")
	_, environment, isFlag := CutFlagPlace(d.Environment)
	if !isFlag {
		environment = d.Environment
	}
	switch {
	case strings.ContainsAny(name, "(["):
		k.warnAtKey(path, "not-a-selector", "remove functions such as rate and sum", "compare needs a plain series selector, so no sample is taken")
	case isHistogram && strings.TrimSpace(name) != "" && !strings.HasSuffix(strings.TrimSpace(name), "_bucket"):
		k.warnAtKey(path, "not-a-selector", "select the series whose name ends in _bucket", "compare: latency needs the buckets of a histogram, so no sample is taken")
	case len(k.catalog.Environments) > 1 && !environmentLabelPattern.MatchString(labels) && !strings.Contains(labels, environment):
		k.warnAtKey(path, "mixed-environments", `select the environment, as in {environment="${{ env.name }}"}`, "the query also counts the requests of this version in other environments")
	}
}

// warnNoisyRatio warns about a rule that compares one sample with the baseline. If
// the metric is a rate of rare events, chance alone makes such a rule fail.
func (k *docChecker) warnNoisyRatio(path string, m *Metric) {
	for _, rule := range []struct {
		key  string
		expr *Expr
	}{{"pass", m.Pass}, {"fail", m.Fail}} {
		if readsBaseline(rule.expr) && baselineMultiplePattern.MatchString(rule.expr.Source) && isErrorRatio(m) {
			k.warnAtKey(path+"."+rule.key, "noisy-ratio", "use compare: errors, which accounts for the number of requests",
				"this rule compares an error rate with the baseline one sample at a time, so it is likely to roll back a healthy version")
			return
		}
	}
}

// isErrorRatio reports whether a metric's name or query suggests an error rate.
func isErrorRatio(m *Metric) bool {
	for _, text := range m.Query {
		if errorMetricPattern.MatchString(text) {
			return true
		}
	}
	return errorMetricPattern.MatchString(m.Name)
}
