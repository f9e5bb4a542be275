package sequential

import (
	"errors"
	"fmt"
	"slices"
)

// Test is the state of one metric's test. The zero value has seen no samples. Methods
// return a new Test and never modify the slices of the old one, so copies are
// independent.
type Test struct {
	Evidence []evidence `json:"evidence,omitempty"` // one for errors; one for each threshold for latency
	Counts   Counts     `json:"counts,omitzero"`    // of all samples
	Latency  Histogram  `json:"latency,omitzero"`   // of all samples
	Broken   bool       `json:"broken,omitempty"`   // see isBroken
	Ms       int64      `json:"ms,omitempty"`       // the time that Latency covers
}

// The factors by which the new version's rate of bad events may be higher. Leaving out
// factors near 1 means that no amount of traffic turns a negligible difference into a
// regression.
var (
	errorFactors   = []float64{1.5, 2, 3, 5, 10, 50}
	latencyFactors = []float64{1.25, 1.6, 2.5, 5, 20}
)

// maxCount is the largest count in a sample. It keeps sums from overflowing.
const maxCount = 1 << 46

func checkCounts(counts ...int64) error {
	for _, n := range counts {
		if n < 0 || n > maxCount {
			return fmt.Errorf("the count %d is out of range", n)
		}
	}
	return nil
}

// AddErrors returns the test after a sample of error counts.
func (t Test) AddErrors(c Counts) (Test, error) {
	if err := checkCounts(c.Total, c.Bad, c.OldTotal, c.OldBad); err != nil {
		return t, err
	}
	if c.Bad > c.Total || c.OldBad > c.OldTotal {
		return t, errors.New("it has more errors than requests; check that total includes the errors")
	}
	t.Evidence = withLength(t.Evidence, 1)
	t.Evidence[0] = t.Evidence[0].update(c, errorFactors, maxEvidence)
	t.Counts = t.Counts.Add(c)
	t.Broken = t.Broken || isBroken(c) || isBroken(t.Counts)
	return t, nil
}

// isBroken reports whether the new version failed every one of at least 20 requests
// while the old one was healthy. The evidence alone misses this when the old version
// has little of the traffic.
func isBroken(c Counts) bool {
	return c.Total >= 20 && c.Bad == c.Total && c.OldTotal >= 2 && c.OldBad*10 < c.OldTotal
}

// AddLatency returns the test after a sample of response times that covers ms
// milliseconds.
func (t Test) AddLatency(h Histogram, ms int64) (Test, error) {
	if err := h.validate(); err != nil {
		return t, err
	}
	slow := h.slowCounts()
	t.Evidence = withLength(t.Evidence, len(slow))
	for i, c := range slow {
		t.Evidence[i] = t.Evidence[i].update(c, latencyFactors, evidenceLimit(c, ms))
	}
	t.Counts, t.Latency, t.Ms = t.Counts.Add(h.Counts()), t.Latency.merge(h), t.Ms+ms
	return t, nil
}

// evidenceLimit returns how much a sample of slow requests can multiply the evidence. A
// pause of one instance, as for garbage collection, delays many requests at once, and
// must not count as that many independent observations. So the limit grows with the
// share of the sample, and with the time, for which the new version was slow.
func evidenceLimit(c Counts, ms int64) float64 {
	excess := max(0, float64(c.Bad)/float64(max(c.Total, 1))-float64(c.OldBad)/float64(max(c.OldTotal, 1)))
	periods := int64(min(excess*float64(ms)/3000, 50)) // of three seconds
	byTime, _ := power(3, 1+periods).Float64()
	return max(byTime, min(30, 3+float64(60*excess)))
}

// Finding is what a test has found so far.
type Finding int

// The findings, from best to worst.
const (
	NoRegression Finding = iota
	Suspicious           // a tenth of the evidence for a regression, or see isFarSlower
	Regression
)

// falseAlarmOdds limits the probability that the tests of a deployment find a
// regression in an identical version to 1 in this many.
const falseAlarmOdds = 100

// Finding evaluates the evidence. tests is the number of tests in the deployment, which
// share its false alarm rate.
func (t Test) Finding(tests int) Finding {
	value := 0.0
	for i, e := range t.Evidence {
		weight := 1.0
		if len(t.Evidence) > 1 { // half for the thresholds in the body, and half for the tail
			weight = 0.5 / float64(len(tailMultiples))
			if i < bodyThresholds {
				weight = 0.5 / bodyThresholds
			}
		}
		value += float64(weight * e.value())
	}
	switch threshold := float64(falseAlarmOdds * tests); {
	case t.Broken || value >= threshold:
		return Regression
	case value >= threshold/10 || t.isFarSlower():
		return Suspicious
	}
	return NoRegression
}

// isFarSlower reports whether the new version's median or 95th percentile is clearly more
// than twice the old one's, and 100ms higher. That must never pass, even if it happened
// in too few samples to rule out a pause. In a short test, one pause fills the top 5%.
func (t Test) isFarSlower() bool {
	return slices.ContainsFunc(t.Estimates(), func(e Estimate) bool {
		return (e.Percentile == 50 || e.Percentile == 95 && t.Ms >= 30_000) && e.Low > max(2*e.Old, e.Old+0.1)
	})
}
