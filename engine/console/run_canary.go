package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// canaryMetric holds the samples of one analysis query of a deployment or flag
// release.
type canaryMetric struct {
	State, Name string
	Pass        string // the condition that a sample must meet
	Users       bool   // compares users with and without a flag, instead of two versions
	Samples     []metricSample

	// Comparison is the latest result of a statistical comparison, or nil for a rule.
	// Each of its samples shows the estimate over all samples so far.
	Comparison *events.Comparison
}

// metricSample is one measurement of a canaryMetric.
type metricSample struct {
	At              time.Time
	Value, Baseline *float64
	Low, High       *float64 // the confidence interval of a comparison's Value
	Verdict         string   // one of the verdict constants
	Why             string   // why the sample could not be taken or evaluated

	format    func(float64) string // nil for a plain number
	estimates map[string]any       // of a comparison, by percentile
}

// Values of metricSample.Verdict.
const (
	verdictPassed       = "passed"
	verdictFailed       = "failed"
	verdictInconclusive = "inconclusive"
	verdictWarmup       = "warm-up"
	verdictUndecided    = "needs more traffic"
)

// Failed reports whether the sample counts as a failure of the analysis.
func (s metricSample) Failed() bool { return s.Verdict == verdictFailed }

// canaryBody is the data for the page that shows a run's canary metrics.
type canaryBody struct {
	Run     events.RunView
	Metrics []*canaryMetric
}

func canaryPage(v *userRequest) page {
	r := queryRequired[events.RunView](v, events.VerbGet, events.GetRun{Run: v.PathValue("run")})
	if v.pageErr != nil {
		return page{}
	}
	analysis, err := loadCanaryAnalysis(v, &r)
	if v.pageErr = err; err != nil {
		return page{}
	}
	return page{Name: "canary", Title: "Canary metrics for " + r.Title, Tab: "/runs", Command: "penstock audit show " + r.ID, Run: r.ID, Body: canaryBody{r, analysis.metrics}}
}

// appendSamples adds the samples in r to all. Entering a state again discards its
// earlier samples.
func appendSamples(all []*canaryMetric, r *record.Record) []*canaryMetric {
	for _, e := range r.Events {
		dot := max(0, strings.LastIndex(e.Data.State, "."))
		state, name := e.Data.State[:dot], strings.TrimPrefix(e.Data.State[dot:], ".")
		switch {
		case e.Type == events.StateEntered:
			all = slices.DeleteFunc(all, func(m *canaryMetric) bool { return isWithinState(m.State, e.Data.State) })
		case e.Type == events.TaskFinished && e.Data.Kind == "sample":
			i := slices.IndexFunc(all, func(m *canaryMetric) bool { return m.State == state && m.Name == name })
			if i < 0 {
				i, all = len(all), append(all, &canaryMetric{State: state, Name: name})
			}
			all[i].addSample(r, e.Data)
		}
	}
	return all
}

// isWithinState reports whether path is a state or one of its branches.
func isWithinState(path, state string) bool {
	return path == state || strings.HasPrefix(path, state+".")
}

func (m *canaryMetric) addSample(r *record.Record, h events.Happening) {
	s := metricSample{At: time.UnixMilli(r.T).UTC(), Value: parseFiniteFloat(h.Outputs["value"]), Baseline: parseFiniteFloat(h.Outputs["baseline"]), Verdict: verdictInconclusive}
	if h.Error != nil {
		s.Why = h.Error.Message
	}
	var pass, fail, passRuleOnly bool
	for _, d := range r.Decisions {
		result, _ := d.Value.(bool)
		switch {
		case !strings.Contains(d.Rule, ".analysis["):
		case strings.HasSuffix(d.Rule, ".compare"):
			m.addComparison(metricSample{At: s.At, Verdict: verdictInconclusive, Why: d.Error}, d)
			return
		case strings.HasSuffix(d.Rule, ".pass"):
			m.Pass, pass = d.Source, result
			m.Users = strings.Contains(d.Rule, ".release.")
			s.Why = cmp.Or(s.Why, d.Error)
			passRuleOnly = d.Error == ""
		case strings.HasSuffix(d.Rule, ".fail"):
			fail, passRuleOnly = result, false
			s.Why = cmp.Or(s.Why, d.Error)
		}
	}
	switch {
	case s.Why != "" && !fail:
	case fail, passRuleOnly && !pass: // without a fail rule, a sample that does not pass has failed
		s.Verdict = verdictFailed
	case pass:
		s.Verdict = verdictPassed
	}
	m.Samples = append(m.Samples, s)
}

// addComparison adds the sample on which a comparison made decision d.
func (m *canaryMetric) addComparison(s metricSample, d record.Decision) {
	m.Users = strings.Contains(d.Rule, ".release.")
	if d.Error != "" {
		m.Samples = append(m.Samples, s)
		return
	}
	count := func(name string) int64 {
		n, _ := strconv.ParseInt(record.Text(d.Inputs[name]), 10, 64) // the engine records all of them
		return n
	}
	c := &events.Comparison{Metric: m.Name, Flag: m.Users, Total: count("total"), Bad: count("bad"), Percentile: int(count("percentile"))}
	c.Compare, _ = d.Inputs["compare"].(string)
	c.Verdict, _ = d.Value.(string)
	s.estimates, _ = d.Inputs["estimates"].(map[string]any)
	s.Verdict = cmp.Or(map[string]string{events.ComparisonPassed: verdictPassed, events.ComparisonRegression: verdictFailed}[c.Verdict], verdictUndecided)
	if d.Inputs["warmup"] == true {
		s.Verdict = verdictWarmup
	}
	m.Comparison, m.Samples = c, append(m.Samples, s)
	if c.Verdict == events.ComparisonTooFew {
		c.Verdict = events.ComparisonPassed // describe the counts; the run's status says what is missing
	}
}

// selectEstimates gives all samples of a comparison the statistic that explains its
// latest result.
func (m *canaryMetric) selectEstimates() {
	c := m.Comparison
	if c == nil {
		return
	}
	for i := range m.Samples {
		s := &m.Samples[i]
		s.format = m.format()
		if e, _ := s.estimates[strconv.Itoa(c.Percentile)].([]any); len(e) == 4 {
			s.Value, s.Baseline, s.Low, s.High = parseFiniteFloat(e[0]), parseFiniteFloat(e[1]), parseFiniteFloat(e[2]), parseFiniteFloat(e[3])
		}
		if s.Value != nil && s.Baseline != nil {
			c.Value, c.Baseline = *s.Value, *s.Baseline
		}
	}
}

// format returns the function that formats the metric's values.
func (m *canaryMetric) format() func(float64) string {
	switch {
	case m.Comparison == nil:
		return formatMetricValue
	case m.Comparison.Compare == workflows.CompareLatency:
		return render.Latency
	}
	return render.Rate
}

func formatMetricValue(v float64) string { return strconv.FormatFloat(v, 'g', 4, 64) }

// Caption returns the metric's latest result.
func (m *canaryMetric) Caption() string {
	if c := m.Comparison; c != nil && slices.ContainsFunc(m.Samples, func(s metricSample) bool { return s.Value != nil }) {
		return render.Comparison(*c)
	}
	return m.Name + ": " + m.Last()
}

func parseFiniteFloat(v any) *float64 {
	f, err := strconv.ParseFloat(fmt.Sprint(v), 64)
	if err != nil || math.IsInf(f, 0) || math.IsNaN(f) {
		return nil
	}
	return &f
}

// maxListedSamples is how many samples the table of a metric lists.
const maxListedSamples = 50

// Recent returns the samples for the metric's table.
func (m *canaryMetric) Recent() []metricSample {
	return m.Samples[max(0, len(m.Samples)-maxListedSamples):]
}

// Last returns the formatted value of the latest sample.
func (m *canaryMetric) Last() string { return m.Samples[len(m.Samples)-1].Text() }

// Text returns the formatted value of the sample.
func (s metricSample) Text() string {
	if s.Value == nil {
		return "no value"
	}
	if s.format != nil {
		return s.format(*s.Value)
	}
	return formatMetricValue(*s.Value)
}

// Old returns the formatted baseline value, or "" if there is none.
func (s metricSample) Old() string {
	if s.Baseline == nil {
		return ""
	}
	return metricSample{Value: s.Baseline, format: s.format}.Text()
}

// Words returns a text alternative to the chart, for screen readers.
func (m *canaryMetric) Words() string {
	counts := map[string]int{}
	for _, s := range m.Samples {
		counts[s.Verdict]++
	}
	return fmt.Sprintf("%s: %s, of which %d passed and %d failed; the latest is %s", m.Name, render.Count(len(m.Samples), "sample"), counts[verdictPassed], counts[verdictFailed], m.Last())
}
