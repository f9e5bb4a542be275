package local

import (
	"fmt"
	"sync/atomic"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// The rule that compares a new version's error rate with the old one's. It is
// documented in docs/local-reference.md.
const (
	minRequests       = 20  // for a rate to count
	minBrokenRequests = 5   // if all of them fail
	baselineRequests  = 100 // the old version's most recent ones
	finalMargin       = 10  // percentage points, at the end of the bake time
	earlyMargin       = 50  // percentage points, before the end or without a baseline
)

const codeErrorRate = "error_rate"

// tally is a number of requests, and how many of them failed.
type tally struct{ requests, errors int64 }

func (t tally) since(start tally) tally {
	return tally{t.requests - start.requests, t.errors - start.errors}
}

func (t tally) String() string {
	return fmt.Sprintf("%d of %d requests (%d%%)", t.errors, t.requests, 100*t.errors/max(t.requests, 1))
}

// outcomes counts the requests that one group responded to, or failed to.
type outcomes struct {
	requests, errors atomic.Int64
	failed           [baselineRequests]atomic.Bool // a ring of the most recent requests
}

func (o *outcomes) add(failed bool) {
	o.failed[o.requests.Add(1)%baselineRequests].Store(failed)
	if failed {
		o.errors.Add(1)
	}
}

func (o *outcomes) total() tally {
	errors := o.errors.Load() // first, so that it never exceeds requests
	return tally{o.requests.Load(), errors}
}

// recent returns the tally of the last baselineRequests requests.
func (o *outcomes) recent() (t tally) {
	for i := range o.failed {
		if o.failed[i].Load() {
			t.errors++
		}
	}
	t.requests = min(o.requests.Load(), baselineRequests)
	return t
}

// tallyFromNow returns a function that tallies the requests to g since this call. Hung
// requests count only if the old version shows that they are unusual.
func (r *router) tallyFromNow(g deploy.Group) func() tally {
	counts := r.outcomesOf(g)
	r.countHangs()
	start := counts.total()
	hungBefore, _ := r.metrics.hangsOf(g)
	return func() tally {
		r.countHangs()
		seen := counts.total().since(start)
		hung, usual := r.metrics.hangsOf(g)
		if hung -= hungBefore; usual.requests >= minRequests && usual.isExceededBy(hung, seen.requests+hung) {
			return tally{seen.requests + hung, seen.errors + hung}
		}
		return seen
	}
}

func (r *router) outcomesOf(g deploy.Group) *outcomes {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outcomesLocked(g)
}

func (r *router) outcomesLocked(g deploy.Group) *outcomes {
	if r.outcomes[g] == nil {
		r.outcomes[g] = &outcomes{}
	}
	return r.outcomes[g]
}

func (r *router) forgetOutcomes(g deploy.Group) {
	r.metrics.markStopped(g)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.outcomes, g)
}

// baseline is how the old version was doing just before it lost its traffic.
type baseline struct {
	tally
	isDown bool // it had no instance in the router, so any version is an improvement
}

func (s *supervisor) liveBaseline() baseline {
	s.mu.Lock()
	live := s.live
	s.mu.Unlock()
	if live == nil {
		return baseline{}
	}
	return baseline{s.router.outcomesOf(live.id).recent(), !live.isRouted()}
}

// check returns a *deploy.Failure if the error rate in seen is more than margin
// percentage points above the baseline.
func (b baseline) check(seen tally, margin int64) error {
	old, comparison := b.tally, "the old version failed "+b.String()
	// With little traffic, only a version that fails everything is clearly worse.
	isBroken := margin == finalMargin && seen.requests >= minBrokenRequests && seen.errors == seen.requests && old.requests >= minBrokenRequests && old.errors*10 < old.requests
	if old.requests < minRequests {
		old, margin = tally{requests: 1}, earlyMargin
		comparison = fmt.Sprintf("without an earlier error rate to compare with, the limit is %d%%", margin)
	}
	// The rates are cross-multiplied to avoid rounding.
	if b.isDown || !isBroken && (seen.requests < minRequests || 100*(seen.errors*old.requests-old.errors*seen.requests) <= margin*seen.requests*old.requests) {
		return nil
	}
	return &deploy.Failure{Code: codeErrorRate, Message: fmt.Sprintf("the new version failed %s during the bake time; %s", seen, comparison)}
}
