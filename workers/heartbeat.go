package workers

import (
	"context"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// keepAlive sends heartbeats and acts on their verdicts until ctx ends, which
// happens once the result is confirmed. It continues while a canceled handler
// cleans up, so that the engine does not consider the worker lost. answered is
// the send time of the last request that the engine answered.
func (a *attempt) keepAlive(ctx context.Context, answered time.Time) {
	interval, limit := a.intervals()
	cancelled := false
	for repeat.Pause(ctx, interval-time.Since(answered)) {
		answer, sent, err := a.sendHeartbeat(ctx, answered.Add(limit), limit/3)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			if !cancelled {
				a.markDisconnected(limit)
			}
			answered = time.Now() // keep sending heartbeats, so that the engine waits for the result
		case answer.Verdict == events.Stale, isRejected(answer):
			a.log.Warn("the engine has abandoned this attempt; stopping the task", "reason", answer.Reason)
			a.stale.Store(true)
			a.cancel(ErrStale)
			return
		case answer.Verdict == events.Cancel:
			cancelled = true
			a.cancel(ErrCancelled)
			answered = sent
		default:
			answered = sent
		}
	}
}

// intervals returns the heartbeat interval and the maximum time without a
// response.
func (a *attempt) intervals() (interval, limit time.Duration) {
	interval, limit = time.Duration(a.task.Heartbeat)*time.Millisecond, time.Duration(a.task.HeartbeatTimeout)*time.Millisecond/2
	if limit <= 0 {
		limit = 15 * time.Second
	}
	if interval <= 0 || interval > limit/2 {
		interval = limit / 2
	}
	return interval, limit
}

// sendHeartbeat retries one heartbeat until the engine returns a verdict or
// rejects it. It returns an error if neither happens by the deadline.
func (a *attempt) sendHeartbeat(ctx context.Context, deadline time.Time, timeout time.Duration) (events.Answer, time.Time, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	request := events.HeartbeatRequest{Task: a.task.ID, Run: a.task.Run, Worker: a.w.id}
	if p := a.progress.Load(); p != nil {
		request.Progress = *p
	}
	return a.w.requestWithRetry(ctx, min(timeout, a.w.times.request), events.VerbAttemptHeartbeat, request, func(answer events.Answer) bool { return answer.Verdict != "" || isRejected(answer) })
}

// setProgress stores the progress line for the next heartbeat.
func (a *attempt) setProgress(line string) {
	const maxLen = 200 // bytes
	line = strings.ToValidUTF8(strings.Join(strings.Fields(a.blanker.Load().Text(line)), " "), "\uFFFD")
	if len(line) > maxLen {
		line = render.TruncateBytes(line, maxLen) + "…"
	}
	a.progress.Store(&line)
}
