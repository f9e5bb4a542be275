package local

import (
	"math"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

const (
	slotDuration = 5 * time.Second
	slots        = 180 // 15 minutes

	// Latency buckets, each 20% wider than the previous one.
	bucketFirst  = 100 * time.Microsecond
	bucketFactor = 1.2
	buckets      = 80 // the last one begins at three minutes

	maxVersions = 20
)

// requestMetrics counts requests by version, in total and in recent time slots.
type requestMetrics struct {
	mu       sync.Mutex
	versions map[string]*versionMetrics // by artifact
}

type versionMetrics struct {
	requests, errors int64
	last             time.Time
	slots            [slots]slot
}

type slot struct {
	number           int64 // slots since the Unix epoch
	requests, errors int64
	times            [buckets]uint32
}

func bucketOf(took time.Duration) int {
	if took <= bucketFirst {
		return 0
	}
	return min(buckets-1, int(math.Ceil(math.Log(float64(took)/float64(bucketFirst))/math.Log(bucketFactor))))
}

// record counts one response.
func (f *requestMetrics) record(artifact string, took time.Duration, failed bool) {
	now := time.Now()
	number := now.UnixNano() / int64(slotDuration)
	bucket := bucketOf(took)
	f.mu.Lock()
	defer f.mu.Unlock()
	v := f.versions[artifact]
	if v == nil {
		v = f.addVersion(artifact)
	}
	s := &v.slots[number%slots]
	if s.number != number {
		*s = slot{number: number}
	}
	v.last = now
	v.requests++
	s.requests++
	s.times[bucket]++
	if failed {
		v.errors++
		s.errors++
	}
}

// addVersion starts tracking a version. At the limit, it evicts the least recently used
// one.
func (f *requestMetrics) addVersion(artifact string) *versionMetrics {
	if f.versions == nil {
		f.versions = map[string]*versionMetrics{}
	}
	if len(f.versions) >= maxVersions {
		oldest := ""
		for name, v := range f.versions {
			if oldest == "" || v.last.Before(f.versions[oldest].last) {
				oldest = name
			}
		}
		delete(f.versions, oldest)
	}
	f.versions[artifact] = &versionMetrics{}
	return f.versions[artifact]
}

func (f *requestMetrics) forget(artifact string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.versions, artifact)
}

// total returns a version's total numbers of requests and errors.
func (f *requestMetrics) total(artifact string) (requests, errors int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v := f.versions[artifact]; v != nil {
		return v.requests, v.errors
	}
	return 0, 0
}

// recent compares an artifact with all others within a window.
func (f *requestMetrics) recent(artifact string, window time.Duration) deploy.Seen {
	n := min(slots-1, max(1, int64((window+slotDuration-1)/slotDuration)))
	now := time.Now().UnixNano()
	from := now/int64(slotDuration) - n // n complete slots plus the current one
	var is, others slot
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, v := range f.versions {
		sum := &others
		if name == artifact {
			sum = &is
		}
		for i := range v.slots {
			if s := &v.slots[i]; s.number >= from {
				sum.add(s)
			}
		}
	}
	return deploy.Seen{Window: deploy.Span(now - from*int64(slotDuration)), New: is.traffic(), Old: others.traffic()}
}

func (s *slot) add(o *slot) {
	s.requests += o.requests
	s.errors += o.errors
	for i, n := range o.times {
		s.times[i] += n
	}
}

func (s *slot) traffic() deploy.Traffic {
	return deploy.Traffic{Requests: s.requests, Errors: s.errors, P50: s.quantile(0.5), P95: s.quantile(0.95), P99: s.quantile(0.99)}
}

// quantile returns the latency within which a share of the requests got a response.
func (s *slot) quantile(share float64) deploy.Span {
	want, seen := int64(math.Ceil(share*float64(s.requests))), int64(0)
	for i, n := range s.times {
		if seen += int64(n); seen >= want && seen > 0 {
			return deploy.Span(time.Duration(float64(bucketFirst) * math.Pow(bucketFactor, float64(i))).Round(10 * time.Microsecond))
		}
	}
	return 0
}
