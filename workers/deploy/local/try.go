package local

import (
	"hash/maphash"
	"net/http"
	"sync/atomic"
	"time"
)

// route is how the router chose a backend.
type route uint8

const (
	routeDirect   route = iota // a probe, preview or retry, which the weights do not govern
	routeWeighted              // drawn by weight
	routePinned                // named by a sticky cookie
)

// tryResult is how a try ended.
type tryResult uint8

const (
	trySucceeded tryResult = iota
	tryFailed              // a 5xx response, or a failed connection
	tryHung
	tryAborted // the instance aborted a response that had started successfully
)

// backendTry is one request's use of one backend.
type backendTry struct {
	backend   *backend
	began     time.Time
	route     route
	weightsID int           // of the weights under which it began
	request   *http.Request // as the client sent it
	rules     *routingRules
	upload    *requestBody // nil if the request has no body

	counted   atomic.Bool
	succeeded bool // it was counted as a success; only the request's goroutine uses this

	previous, next *backendTry // in router.tries; guarded by router.mu
}

// awaitsInstance reports whether the client has sent its whole request and no response
// has started.
func (t *backendTry) awaitsInstance() bool {
	return !t.counted.Load() && (t.upload == nil || t.upload.complete.Load())
}

// record counts the result of a try, unless it has been counted, and reports whether it
// did.
func (r *router) record(t *backendTry, result tryResult) bool {
	if result != tryAborted && t.counted.Swap(true) {
		return false
	}
	if result != tryHung {
		t.backend.outcomes.add(result != trySucceeded)
	}
	r.metrics.record(t, result)
	return true
}

func (r *router) linkLocked(t *backendTry) {
	if t.next = r.tries; t.next != nil {
		t.next.previous = t
	}
	r.tries = t
}

func (r *router) unlinkLocked(t *backendTry) {
	if t.previous != nil {
		t.previous.next = t.next
	} else {
		r.tries = t.next
	}
	if t.next != nil {
		t.next.previous = t.previous
	}
	t.previous, t.next = nil, nil
}

// maxRepeats limits the failing requests that a repeatFilter remembers.
const maxRepeats = 4096

var repeatSeed = maphash.MakeSeed()

// repeatFilter holds the hashes of requests whose latest try failed. A sticky client that
// retries one reaches the same version every time, so its retries are not independent
// evidence against that version.
type repeatFilter map[uint64]struct{}

// isRepeat records a try's result, and reports whether it is a pinned request that
// failed the last time too.
func (f *repeatFilter) isRepeat(t *backendTry, result tryResult) bool {
	if !t.rules.sticky || result == trySucceeded && len(*f) == 0 {
		return false
	}
	req := t.request
	_, session := stickySession(req) // many users can share an address
	key := maphash.Comparable(repeatSeed, [...]string{session, t.rules.proxies.clientAddress(req), req.Method, req.Host, req.RequestURI})
	if result == tryAborted { // each of these starts as a success, which must not clear it
		key = ^key
	}
	if result == trySucceeded {
		delete(*f, key)
		return false
	}
	if _, failedBefore := (*f)[key]; failedBefore {
		return t.route == routePinned
	}
	if *f == nil {
		*f = repeatFilter{}
	}
	if len(*f) >= maxRepeats {
		for other := range *f {
			delete(*f, other)
			break
		}
	}
	(*f)[key] = struct{}{}
	return false
}
