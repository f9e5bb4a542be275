package sequential

import (
	"errors"
	"fmt"
)

// Test is the state of one metric's test. The zero value has seen no samples. Methods
// return a new Test and never modify the slices of the old one, so copies are
// independent.
type Test struct {
	Evidence []evidence `json:"evidence,omitempty"` // one for errors; one for each threshold for latency
	Counts   Counts     `json:"counts,omitzero"`    // of all samples
	Latency  Histogram  `json:"latency,omitzero"`   // of all samples
	Broken   bool       `json:"broken,omitempty"`   // see isBroken
	Samples  int        `json:"samples,omitempty"`  // of latency, with requests to both versions
}

// The factors by which the new version's rate of bad events may be higher. Leaving out
// factors near 1 means that no amount of traffic turns a negligible difference into a
// regression.
var (
	errorFactors   = []float64{1.5, 2, 3, 5, 10, 50}
	latencyFactors = []float64{1.25, 1.6, 2.5, 5, 20}
)

// latencyLimits is how much one sample can multiply the evidence at each threshold of
// slowCounts. A pause of one instance, as for garbage collection, delays many requests
// at once. It must not count as that many independent observations, least of all in
// the tail.
var latencyLimits = []float64{30, 10, 3, 3}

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

// AddLatency returns the test after a sample of response times.
func (t Test) AddLatency(h Histogram) (Test, error) {
	if err := h.validate(); err != nil {
		return t, err
	}
	slow := h.slowCounts()
	t.Evidence = withLength(t.Evidence, len(slow))
	for i, c := range slow {
		t.Evidence[i] = t.Evidence[i].update(c, latencyFactors, latencyLimits[i])
	}
	if c := h.Counts(); c.Total > 0 && c.OldTotal > 0 {
		t.Samples++
	}
	t.Counts = t.Counts.Add(h.Counts())
	t.Latency = t.Latency.merge(h)
	return t, nil
}

// Finding is what a test has found so far.
type Finding int

// The findings, from best to worst.
const (
	NoRegression Finding = iota
	Suspicious           // a tenth of the evidence for a regression
	Regression
)

// falseAlarmOdds limits the probability that the tests of a deployment find a
// regression in an identical version to 1 in this many.
const falseAlarmOdds = 100

// Finding evaluates the evidence. tests is the number of tests in the deployment, which
// share its false alarm rate.
func (t Test) Finding(tests int) Finding {
	sum, alwaysSlow := 0.0, false
	for _, e := range t.Evidence {
		sum += e.value()
		alwaysSlow = alwaysSlow || t.Samples > 0 && e.Capped == t.Samples // so only the number of samples limits the evidence
	}
	switch value, threshold := sum/float64(max(len(t.Evidence), 1)), float64(falseAlarmOdds*tests); {
	case t.Broken || value >= threshold:
		return Regression
	case value >= threshold/10 || alwaysSlow:
		return Suspicious
	}
	return NoRegression
}
