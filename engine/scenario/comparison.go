package scenario

import (
	"maps"
	"math"
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

const defaultSampleRequests = 1000

// addDefaultCounts adds the counts that a scenario omits from the sample of a
// comparison. They follow from the outputs value and baseline.
func addDefaultCounts(out map[string]any, compare string) {
	number := func(name string, fallback float64) float64 {
		switch n := out[name].(type) {
		case int64:
			return float64(n)
		case float64:
			return n
		}
		return fallback
	}
	total := number("total", defaultSampleRequests)
	oldTotal, value := number("baselineTotal", total), number("value", 0)
	counts := map[string]any{"total": int64(total), "bad": int64(math.Round(value * total)),
		"baselineTotal": int64(oldTotal), "baselineBad": int64(math.Round(number("baseline", 0) * oldTotal))}
	if compare == workflows.CompareLatency {
		counts = constantLatency(value, int64(total), number("baseline", value), int64(oldTotal))
	}
	maps.Copy(counts, out)
	maps.Copy(out, counts)
}

// constantLatency returns the histogram outputs for versions whose requests all take
// the same time.
func constantLatency(seconds float64, total int64, oldSeconds float64, oldTotal int64) map[string]any {
	const narrow = 0.999 // the lower bound of a bucket, relative to its upper bound
	bounds := slices.Compact(slices.Sorted(slices.Values([]float64{seconds * narrow, seconds, oldSeconds * narrow, oldSeconds})))
	buckets := func(seconds float64, n int64) []any {
		list := slices.Repeat([]any{int64(0)}, len(bounds)+1)
		list[max(0, slices.Index(bounds, seconds))] = n
		return list
	}
	var boundList []any
	for _, bound := range bounds {
		boundList = append(boundList, bound)
	}
	return map[string]any{"bounds": boundList, "buckets": buckets(seconds, total), "baselineBuckets": buckets(oldSeconds, oldTotal)}
}
