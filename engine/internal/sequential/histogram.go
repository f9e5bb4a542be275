package sequential

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Histogram holds the response times of both versions. New and Old have one count for
// each bound, and one more for the requests above the last bound.
type Histogram struct {
	Bounds []float64 `json:"bounds,omitempty"` // ascending upper bounds, in seconds
	New    []int64   `json:"new,omitempty"`
	Old    []int64   `json:"old,omitempty"`
}

const maxBounds = 256

// A request to the new version counts as slow only if it exceeds the old version's
// threshold by both of these margins.
const (
	relativeTolerance = 1.2
	absoluteTolerance = 0.005 // seconds
)

func (h Histogram) validate() error {
	switch n := len(h.Bounds) + 1; {
	case n == 1 && h.Counts() == Counts{}:
	case len(h.Bounds) > maxBounds:
		return fmt.Errorf("the histogram has more than %d buckets", maxBounds)
	case n == 1 || len(h.New) != n || len(h.Old) != n:
		return errors.New("the histogram needs at least one bound, and one more bucket than bounds for each version")
	}
	for i, bound := range h.Bounds {
		if !(bound >= 0 && bound <= math.MaxFloat32) || i > 0 && bound <= h.Bounds[i-1] {
			return errors.New("the bounds of the histogram must be finite, ascending and not negative")
		}
	}
	if err := checkCounts(slices.Concat(h.New, h.Old)...); err != nil {
		return err
	}
	if total := sum(h.Old); total >= 20 && 2*h.Old[len(h.Old)-1] > total {
		return errors.New("most requests are slower than the histogram's largest bucket; add larger buckets, and check that the unit is seconds")
	}
	return nil
}

// Counts returns the number of requests of each version.
func (h Histogram) Counts() Counts { return Counts{Total: sum(h.New), OldTotal: sum(h.Old)} }

func sum(counts []int64) (total int64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// bodyThresholds is the number of thresholds that detect a shift of all requests.
const bodyThresholds = 2

// tailMultiples are the thresholds that detect a slowdown of some requests, as
// multiples of the median.
var tailMultiples = []float64{1.5, 3, 6, 12, 24, 96}

// slowCounts turns the histogram into counts of slow requests, first for the body
// thresholds and then for the tail. The thresholds come from both versions' requests
// together. Taking them from one version would bias the test.
func (h Histogram) slowCounts() []Counts {
	all := h.Counts()
	slow := make([]Counts, bodyThresholds, bodyThresholds+len(tailMultiples))
	if all.Total == 0 || all.OldTotal == 0 {
		return slow[:cap(slow)]
	}
	above := func(seconds float64) Counts {
		return Counts{all.Total, h.countAbove(h.New, max(float64(seconds*relativeTolerance), seconds+absoluteTolerance)), all.OldTotal, h.countAbove(h.Old, seconds)}
	}
	// A body threshold is the lowest bound with at most a limit of requests above it.
	// The limits leave room for every request of the new version.
	for _, bound := range slices.Backward(h.Bounds) {
		c := above(bound)
		for i, limit := range [bodyThresholds]int64{all.Total + all.OldTotal/2, all.Total + all.OldTotal/8} {
			if c.Bad+c.OldBad <= limit {
				slow[i] = c
			}
		}
	}
	pooled := slices.Clone(h.Old)
	for i, n := range h.New {
		pooled[i] += n
	}
	// This is the old version's median if the new version is slower.
	median := max(0.001, h.quantile(pooled, float64(all.OldTotal)/float64(2*(all.Total+all.OldTotal))))
	for _, multiple := range tailMultiples {
		slow = append(slow, above(float64(median*multiple)))
	}
	return slow
}

// bucketRange returns the lower and upper bound of a finite bucket.
func (h Histogram) bucketRange(i int) (lower, upper float64) {
	if i > 0 {
		lower = h.Bounds[i-1]
	}
	return lower, h.Bounds[i]
}

// countAbove estimates the number of requests that took longer than seconds. It assumes
// that they are spread evenly within a bucket.
func (h Histogram) countAbove(counts []int64, seconds float64) int64 {
	i, _ := slices.BinarySearch(h.Bounds, seconds)
	if i == len(h.Bounds) {
		return counts[i]
	}
	lower, upper := h.bucketRange(i)
	if seconds == upper {
		return sum(counts[i+1:])
	}
	return sum(counts[i+1:]) + int64(float64(float64(counts[i])*(upper-seconds))/(upper-lower)+0.5)
}

// quantile estimates the time within which a share of the requests completed.
func (h Histogram) quantile(counts []int64, share float64) float64 {
	rank := float64(share * float64(sum(counts)))
	for i, n := range counts[:len(h.Bounds)] {
		if n > 0 && rank <= float64(n) {
			lower, upper := h.bucketRange(i)
			return lower + float64((upper-lower)*rank)/float64(n)
		}
		rank -= float64(n)
	}
	return h.Bounds[len(h.Bounds)-1]
}

// merge returns the sum of two histograms whose bounds are parts of the same series. If
// the series keeps changing, it returns the newer histogram.
func (h Histogram) merge(newer Histogram) Histogram {
	if len(newer.Bounds) == 0 {
		return h
	}
	bounds := slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.Bounds, newer.Bounds))))
	if len(h.Bounds) == 0 || len(bounds) > maxBounds {
		return newer
	}
	merged := Histogram{bounds, make([]int64, len(bounds)+1), make([]int64, len(bounds)+1)}
	for _, part := range []Histogram{h, newer} {
		for i := range part.New {
			at := len(bounds)
			if i < len(part.Bounds) {
				at, _ = slices.BinarySearch(bounds, part.Bounds[i])
			}
			merged.New[at] += part.New[i]
			merged.Old[at] += part.Old[i]
		}
	}
	return merged
}
