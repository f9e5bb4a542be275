package console

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// canaryMetric holds the samples of one analysis query of a deployment or flag
// release.
type canaryMetric struct {
	State, Name string
	Pass        string // the condition that a sample must meet
	Users       bool   // compares users with and without a flag, instead of two versions
	Samples     []metricSample
}

// metricSample is one measurement of a canaryMetric.
type metricSample struct {
	At              time.Time
	Value, Baseline *float64
	Verdict         string // verdictPassed, verdictFailed or verdictInconclusive
	Why             string // why the sample could not be taken or evaluated
}

// Values of metricSample.Verdict.
const (
	verdictPassed       = "passed"
	verdictFailed       = "failed"
	verdictInconclusive = "inconclusive"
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
	metrics, err := loadCanaryMetrics(v, &r)
	if v.pageErr == nil {
		v.pageErr = err
	}
	return page{Name: "canary", Title: "Canary metrics for " + r.Title, Tab: "/runs", Command: "penstock audit show " + r.ID, Run: r.ID, Body: canaryBody{r, metrics}}
}

// loadCanaryMetrics reads all samples from a run's records.
func loadCanaryMetrics(v *userRequest, r *events.RunView) (all []*canaryMetric, err error) {
	if !slices.ContainsFunc(r.Path, func(s events.Step) bool { return s.Kind == "deploy" || s.Kind == "release" }) {
		return nil, nil
	}
	for q := (events.GetRun{Run: r.ID}); ; {
		part, err := queryService[events.Records](v, events.VerbRecords, q)
		if err != nil {
			return nil, err
		}
		for _, stored := range part.Records {
			rec, err := record.Decode(stored.Record)
			if err != nil {
				return nil, err
			}
			all = appendSamples(all, rec)
		}
		if part.Next <= q.After {
			return all, nil
		}
		q.After = part.Next
	}
}

// appendSamples adds the samples in r to all. Entering a state again discards its
// earlier samples.
func appendSamples(all []*canaryMetric, r *record.Record) []*canaryMetric {
	for _, e := range r.Events {
		dot := max(0, strings.LastIndex(e.Data.State, "."))
		state, name := e.Data.State[:dot], strings.TrimPrefix(e.Data.State[dot:], ".")
		switch {
		case e.Type == events.StateEntered:
			all = slices.DeleteFunc(all, func(m *canaryMetric) bool {
				return m.State == e.Data.State || strings.HasPrefix(m.State, e.Data.State+".")
			})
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
	case s.Why != "":
	case fail, passRuleOnly && !pass: // without a fail rule, a sample that does not pass has failed
		s.Verdict = verdictFailed
	case pass:
		s.Verdict = verdictPassed
	}
	m.Samples = append(m.Samples, s)
}

func parseFiniteFloat(v any) *float64 {
	f, err := strconv.ParseFloat(fmt.Sprint(v), 64)
	if err != nil || math.IsInf(f, 0) || math.IsNaN(f) {
		return nil
	}
	return &f
}

// Last returns the formatted value of the latest sample.
func (m *canaryMetric) Last() string { return m.Samples[len(m.Samples)-1].Text() }

// Text returns the formatted value of the sample.
func (s metricSample) Text() string {
	if s.Value == nil {
		return "no value"
	}
	return strconv.FormatFloat(*s.Value, 'g', 4, 64)
}

// Old returns the formatted baseline value, or "" if there is none.
func (s metricSample) Old() string {
	if s.Baseline == nil {
		return ""
	}
	return metricSample{Value: s.Baseline}.Text()
}

// Words returns a text alternative to the chart, for screen readers.
func (m *canaryMetric) Words() string {
	counts := map[string]int{}
	for _, s := range m.Samples {
		counts[s.Verdict]++
	}
	return fmt.Sprintf("%s: %s, of which %d passed and %d failed; the latest is %s", m.Name, render.Count(len(m.Samples), "sample"), counts[verdictPassed], counts[verdictFailed], m.Last())
}

// lineChart is the SVG geometry of a metric in a 300 by 54 box.
type lineChart struct {
	Line, Old string // SVG paths of the values and the baseline
	Limit     string
	Points    []chartPoint
}

type chartPoint struct {
	X, Y float64
	Bad  bool
}

// thresholdPattern matches a rule that compares a sample's value with a constant.
var thresholdPattern = regexp.MustCompile(`^\s*value\s*[<>]=?\s*([0-9.]+)\s*$`)

// Chart plots the samples over time. The y-axis starts at 0 unless a value is
// negative.
func (m *canaryMetric) Chart() (c lineChart) {
	low, high := 0.0, 0.0
	limit := math.NaN()
	if b := thresholdPattern.FindStringSubmatch(m.Pass); b != nil {
		limit, _ = strconv.ParseFloat(b[1], 64)
		high = limit
	}
	for _, s := range m.Samples {
		for _, v := range []*float64{s.Value, s.Baseline} {
			if v != nil {
				low, high = min(low, *v), max(high, *v)
			}
		}
	}
	first := m.Samples[0].At
	lasted := max(m.Samples[len(m.Samples)-1].At.Sub(first), 1)
	y := func(v float64) float64 { return 54 - 50*(v-low)/max(high-low, math.SmallestNonzeroFloat32) }
	next := func(path string, x, y float64) string {
		return path + string("ML"[min(len(path), 1)]) + fmt.Sprintf("%.1f %.1f", x, y)
	}
	if !math.IsNaN(limit) {
		c.Limit = fmt.Sprintf("M0 %.1fh300", y(limit))
	}
	for _, s := range m.Samples {
		x := 300 * float64(s.At.Sub(first)) / float64(lasted)
		if s.Baseline != nil {
			c.Old = next(c.Old, x, y(*s.Baseline))
		}
		if s.Value != nil {
			c.Line = next(c.Line, x, y(*s.Value))
			c.Points = append(c.Points, chartPoint{x, y(*s.Value), s.Failed()})
		}
	}
	return c
}
