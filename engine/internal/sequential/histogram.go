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

// slowCounts turns the histogram into counts of slow requests, for thresholds from the
// body of the distribution to its tail. Each threshold is the lowest bound that leaves
// at most a given number of all requests above it. It does not depend on which version
// a request belongs to, which would bias the test.
func (h Histogram) slowCounts() []Counts {
	all := h.Counts()
	// The first two limits leave room for every request of the new version.
	limits := []int64{all.Total + all.OldTotal/2, all.Total + all.OldTotal/8, (all.Total+all.OldTotal)/20 + 1, (all.Total+all.OldTotal)/100 + 1}
	slow := make([]Counts, len(limits))
	for i := len(h.Bounds) - 1; i >= 0; i-- {
		c := all
		c.OldBad = sum(h.Old[i+1:])
		c.Bad = h.countAbove(h.New, max(float64(h.Bounds[i]*relativeTolerance), h.Bounds[i]+absoluteTolerance))
		for j, limit := range limits {
			if c.Bad+c.OldBad <= limit {
				slow[j] = c
			}
		}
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
