package workers

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// requestWithRetry sends a request to the engine and retries until accept
// returns true or ctx ends. Between tries it waits for the delay that a busy
// engine requests, or else backs off exponentially. This is the only place
// where a worker retries requests.
//
// sent is when the answered request was sent, so the engine is known to have
// written the response after that time. An error means that no acceptable
// response arrived; if the last response was not accepted, the error is
// ctx.Err().
func (w *Worker) requestWithRetry(ctx context.Context, timeout time.Duration, verb string, request any, accept func(events.Answer) bool) (answer events.Answer, sent time.Time, err error) {
	for tries := 1; ; tries++ {
		sent = time.Now()
		tryCtx, cancel := context.WithTimeout(ctx, timeout)
		answer, err = w.Conn.Request(tryCtx, verb, request)
		cancel()
		if err == nil && accept(answer) {
			return answer, sent, nil
		}
		pause := backoff(tries)
		switch asked := time.Duration(answer.RetryAfter) * time.Millisecond; {
		case asked > 0:
			pause = asked + rand.N(asked/2+1)
		case err != nil, answer.Status == events.StatusBusy:
			pause = min(pause, maxUnavailableDelay)
		}
		if !repeat.Pause(ctx, pause) {
			return answer, sent, cmp.Or(err, ctx.Err())
		}
	}
}

// maxUnavailableDelay caps the retry delay while the engine is unavailable,
// because it may return just before the worker would stop its tasks for lack of
// responses.
const maxUnavailableDelay = 2 * time.Second

// acceptAny accepts every response. It is for requests that the caller retries
// itself.
func acceptAny(events.Answer) bool { return true }

// isNotBusy accepts any response except "busy".
func isNotBusy(a events.Answer) bool { return a.Status != events.StatusBusy }

func isApplied(a events.Answer) bool {
	return a.Status == events.StatusApplied || a.Status == events.StatusAlready
}

func isRejected(a events.Answer) bool {
	return a.Status == events.StatusRefused || a.Status == events.StatusStale
}

// isRecorded reports whether the engine has a record of the attempt's status.
func isRecorded(a events.Answer) bool { return isApplied(a) || isRejected(a) }

// isFinal reports whether retrying a request that got this response is
// pointless.
func isFinal(a events.Answer) bool {
	switch a.Code {
	case events.CodeInvalid, events.CodeNotFound, events.CodeConflict, events.CodeDenied:
		return true
	}
	return isRecorded(a)
}

// backoff returns a delay that grows from 0.1 s to 10 s. Up to 25% jitter keeps
// workers from all retrying at the same time when an engine comes back.
func backoff(tries int) time.Duration {
	d := min(100*time.Millisecond<<min(tries-1, 10), 10*time.Second)
	return d - time.Duration(rand.Int64N(int64(d)/4))
}
