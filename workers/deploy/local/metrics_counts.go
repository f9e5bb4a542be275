package local

import (
	"math"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// Latency buckets, each 20% wider than the previous one.
const (
	bucketFirst  = 100 * time.Microsecond
	bucketFactor = 1.2
	buckets      = 80 // the last one has no upper bound and begins at 2.5 minutes
)

func bucketOf(took time.Duration) int {
	if took <= bucketFirst {
		return 0
	}
	return min(buckets-1, int(math.Ceil(math.Log(float64(took)/float64(bucketFirst))/math.Log(bucketFactor))))
}

func bucketBound(i int) time.Duration {
	return time.Duration(float64(bucketFirst) * math.Pow(bucketFactor, float64(i)))
}

// bucketBounds returns the upper bound of each bucket but the last, in seconds.
func bucketBounds() []float64 {
	bounds := make([]float64, buckets-1)
	for i := range bounds {
		bounds[i] = float64(bucketBound(i).Round(time.Microsecond).Microseconds()) / 1e6
	}
	return bounds
}

// tallyWithLatency is a tally with a histogram of the time until the response started.
type tallyWithLatency struct {
	tally
	times [buckets]uint32 // differences stay correct when a total wraps around
}

// requestCounts holds what happened to a deployment's requests in a period.
type requestCounts struct {
	all  tallyWithLatency // its errors exclude hung requests
	hung int64
	slow int64 // responses that took at least hangTimeout

	// compared has the requests that statistical analysis may compare. Its errors include
	// hung requests, and its histogram excludes fast failures.
	compared tallyWithLatency
}

func (c *requestCounts) record(result tryResult, took time.Duration, bucket int, isCompared bool) {
	if result == tryAborted { // it was counted as a request when its response started
		c.all.errors++
		if isCompared {
			c.compared.errors++
		}
		return
	}
	c.all.requests++
	c.all.times[bucket]++
	if result == tryFailed {
		c.all.errors++
	}
	if result == tryHung {
		c.hung++
	} else if took >= hangTimeout {
		c.slow++
	}
	if !isCompared {
		return
	}
	c.compared.requests++
	if result != trySucceeded {
		c.compared.errors++
	}
	if result != tryFailed || took >= abandonTimeout {
		c.compared.times[bucket]++
	}
}

// add adds o to c if sign is 1, and subtracts it if sign is -1.
func (c *requestCounts) add(o *requestCounts, sign int64) {
	c.all.add(&o.all, sign)
	c.compared.add(&o.compared, sign)
	c.hung += sign * o.hung
	c.slow += sign * o.slow
}

func (t *tallyWithLatency) add(o *tallyWithLatency, sign int64) {
	t.requests += sign * o.requests
	t.errors += sign * o.errors
	for i, n := range o.times {
		t.times[i] += uint32(sign) * n
	}
}

func (c *requestCounts) waitRate() waitRate { return waitRate{c.all.requests, c.hung + c.slow} }

func (c *requestCounts) traffic(hangsAreErrors bool) deploy.Traffic {
	t := deploy.Traffic{Errors: c.all.errors, P50: c.all.quantile(0.5), P95: c.all.quantile(0.95), P99: c.all.quantile(0.99)}
	if hangsAreErrors {
		t.Errors += c.hung
	}
	t.Requests = max(c.all.requests, t.Errors) // an aborted response may have started in an earlier period
	return t
}

func (t *tallyWithLatency) export() deploy.Counts {
	out := deploy.Counts{Total: max(t.requests, t.errors), Bad: t.errors, Buckets: make([]int64, buckets)}
	for i, n := range t.times {
		out.Buckets[i] = int64(n)
	}
	return out
}

// quantile returns the latency within which a share of the requests got a response.
func (t *tallyWithLatency) quantile(share float64) deploy.Span {
	want, seen := int64(math.Ceil(share*float64(t.requests))), int64(0)
	for i, n := range t.times {
		if seen += int64(n); seen >= want && seen > 0 {
			return deploy.Span(bucketBound(i).Round(10 * time.Microsecond))
		}
	}
	return 0
}
