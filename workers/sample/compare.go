package sample

import (
	"context"
	"slices"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// Values of the input compare.
const (
	compareErrors  = "errors"  // outputs: total, bad, baselineTotal, baselineBad
	compareLatency = "latency" // outputs: bounds, buckets, baselineBuckets
)

// maxBounds limits the bucket bounds in a sample's outputs.
const maxBounds = 128

// compare returns the outputs of a sample for statistical analysis.
func (h *handler) compare(ctx context.Context, provider string, q *sampleRequest) (outputs map[string]any, err error) {
	if q.Compare != compareErrors && q.Compare != compareLatency {
		return nil, kind.Fail(codeInput, "input compare is %q; expected errors or latency", q.Compare)
	}
	var c deploy.Comparison
	var cursor string
	switch provider {
	case "router":
		c, cursor, err = h.routerCounts(ctx, q)
	case "prometheus":
		c, cursor, err = h.prometheusCounts(ctx, q)
	default:
		err = kind.Fail(codeInput, "the %s provider cannot count events for compare; use router or prometheus, or a threshold rule", provider)
	}
	if err != nil {
		return nil, err
	}
	if q.Compare == compareErrors {
		return map[string]any{"cursor": cursor, "value": float64(c.New.Bad) / float64(max(c.New.Total, 1)),
			"total": c.New.Total, "bad": c.New.Bad, "baselineTotal": c.Old.Total, "baselineBad": c.Old.Bad}, nil
	}
	if n := len(c.Bounds) + 1; n == 1 || len(c.New.Buckets) != n || len(c.Old.Buckets) != n {
		return nil, kind.Fail(codeBadAnswer, "the latency buckets do not match their bounds")
	}
	c = trimBuckets(c)
	if len(c.Bounds) > maxBounds {
		return nil, kind.Fail(codeBadAnswer, "the histogram uses %d buckets; the limit is %d", len(c.Bounds), maxBounds)
	}
	return map[string]any{"cursor": cursor, "value": median(c.Bounds, c.New.Buckets),
		"bounds": c.Bounds, "buckets": c.New.Buckets, "baselineBuckets": c.Old.Buckets}, nil
}

// trimBuckets removes the buckets at both ends that are empty for both versions, except
// for one below the used ones and two above them.
func trimBuckets(c deploy.Comparison) deploy.Comparison {
	first, last := -1, -1
	for i := range c.New.Buckets {
		if c.New.Buckets[i] > 0 || c.Old.Buckets[i] > 0 {
			if last = i; first < 0 {
				first = i
			}
		}
	}
	first, last = max(first-1, 0), min(last+2, len(c.Bounds))
	c.Bounds, c.New.Buckets, c.Old.Buckets = c.Bounds[first:last], c.New.Buckets[first:last+1], c.Old.Buckets[first:last+1]
	return c
}

// median interpolates the median of a histogram, or returns 0 if it is empty.
func median(bounds []float64, buckets []int64) float64 {
	var remaining float64
	for _, n := range buckets {
		remaining += float64(n) / 2
	}
	edges := slices.Concat([]float64{0}, bounds, bounds[len(bounds)-1:])
	for i, n := range buckets {
		if n > 0 && remaining <= float64(n) {
			return edges[i] + (edges[i+1]-edges[i])*remaining/float64(n)
		}
		remaining -= float64(n)
	}
	return 0
}
