package local

import (
	"math"
	"time"
)

// A request hangs if its response has not started after one of these times. The rule is
// documented in docs/local-reference.md.
const (
	abandonTimeout = 900 * time.Millisecond // when its client leaves; just under the common timeout of 1s
	hangTimeout    = 5 * time.Second        // when it is still in flight at a measurement
)

// countHangs counts the requests in flight that hang. They are not counted again when
// they end.
func (r *router) countHangs() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for t := r.tries; t != nil; t = t.next {
		if time.Since(t.began) >= hangTimeout && t.awaitsInstance() {
			r.record(t, tryHung)
		}
	}
}

// countAbandoned counts a request whose client has left as hung, unless it left early.
func (r *router) countAbandoned(t *backendTry) {
	if time.Since(t.began) >= abandonTimeout && t.awaitsInstance() {
		r.record(t, tryHung)
	}
}

// waitRate is a number of requests, and how many of them hung or were as slow.
type waitRate struct{ requests, waits int64 }

func (w waitRate) share() float64 { return float64(w.waits) / float64(max(w.requests, 1)) }

func (w waitRate) max(other waitRate) waitRate {
	if other.share() > w.share() || w.requests == 0 {
		return other
	}
	return w
}

// isExceededBy reports whether more of a version's requests hung than the old version's
// rate w explains. Otherwise they are part of how the application works, as long polls
// are, and a fixed threshold must not count them as errors.
func (w waitRate) isExceededBy(hung, requests int64) bool {
	if w.waits == 0 {
		return hung > 0
	}
	expected := w.share() * float64(requests)
	deviation := math.Sqrt(expected * (1 - w.share()) * (1 + float64(requests)/float64(w.requests)))
	return float64(hung) > expected+4*deviation+2
}
