// Package notify is the worker of kind "notify": it sends one message through
// one channel.
//
//   - Inputs: channel (its display name), url (the destination), title, text.
//     The url is a shoutrrr service URL (slack://…, smtp://…, ntfy://…,
//     generic+https://…), a plain webhook (https://… or webhook+https://…, which
//     posts {"title": …, "message": …}), or a reference to one, such as env:NAME
//     or file:PATH, which the worker resolves. Without a url nothing is sent;
//     subscribers still get the notification from the bus.
//   - Outputs: sent (bool) and service (the scheme, "slack").
//   - Transient failures are retried with backoff, for a few attempts (or as many
//     as the attempts input specifies) and never past the task's deadline.
//     Permanent rejections are not retried.
//   - A message that a service received but did not confirm may have been
//     delivered. The worker does not resend it, and reports channel_unanswered.
//   - Text is escaped for the service, so it cannot mention users or create
//     links, except for the template's own pieces (the markup input).
//   - A url is a secret. Only its scheme and the name of the contacted host ever
//     appear in outputs, errors or logs.
//   - Only public addresses are contacted, on the protocol's standard ports; see
//     Options to allow more. Link-local addresses, where cloud providers serve
//     metadata, are always blocked.
//
// A message may arrive twice if a worker dies between sending and reporting, or if the
// engine retries an unconfirmed message.
package notify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// Error codes of failed results.
const (
	codeInputs      = "bad_inputs"          // an input is missing or has the wrong type
	codeURL         = "channel_invalid"     // the URL is unusable
	codeDenied      = "channel_denied"      // the guard blocks the address
	codeRefused     = "channel_refused"     // the service rejected the message permanently
	codeUnreachable = "channel_unreachable" // not delivered; a retry may help
	codeUnanswered  = events.CodeUnanswered // the service received the message but did not respond; it may be delivered
)

// Options configures the handler. The zero value is ready to use.
type Options struct {
	// AllowPrivate permits loopback and private addresses and every port, for
	// installations with internal targets. The environment variable
	// PENSTOCK_NOTIFY_ALLOW_PRIVATE=1 does the same.
	AllowPrivate bool
	// AllowHosts applies AllowPrivate to these host names only. The comma-separated
	// environment variable PENSTOCK_NOTIFY_ALLOW_HOSTS adds to the list.
	AllowHosts []string
	Attempts   int           // maximum attempts; 0 means 4
	Backoff    time.Duration // delay before the second attempt, doubled for each later one; 0 means 500 ms
	Timeout    time.Duration // per attempt; 0 means one minute, because some services respond slowly
}

// maxBackoff caps the exponential backoff.
const maxBackoff = 30 * time.Second

type handler struct {
	opts  Options
	guard *guard
}

// New returns the handler of kind "notify".
func New(opts Options) workers.Handler {
	if opts.Attempts <= 0 {
		opts.Attempts = 4
	}
	if opts.Backoff <= 0 {
		opts.Backoff = 500 * time.Millisecond
	}
	if opts.Timeout <= 0 {
		opts.Timeout = time.Minute
	}
	hosts := append(strings.Split(os.Getenv("PENSTOCK_NOTIFY_ALLOW_HOSTS"), ","), opts.AllowHosts...)
	private := opts.AllowPrivate || os.Getenv("PENSTOCK_NOTIFY_ALLOW_PRIVATE") == "1"
	return &handler{opts: opts, guard: newGuard(private, hosts)}
}

// Do sends the message.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	m, err := readMessage(job.With)
	if err != nil {
		return workers.Fail(codeInputs, err.Error(), false)
	}
	m.id = job.ID
	secret, err := resolveURL(ctx, m.url)
	if failed, ok := errors.AsType[*events.TaskError](err); ok {
		return workers.Fail(codeURL, fmt.Sprintf("cannot read the URL of channel %q from %s", m.channel, failed.Message), failed.Retryable)
	}
	if secret == "" {
		note(job, "channel %q has no URL, so only bus subscribers receive the notification", m.channel)
		return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"sent": false}}
	}
	t, err := parseTarget(secret)
	if err != nil {
		return workers.Fail(codeURL, fmt.Sprintf("channel %q: %v", m.channel, err), false)
	}
	return h.send(ctx, job, t, m)
}

// send retries until the message is sent, is rejected permanently or may have been
// delivered, or until it runs out of attempts or time.
func (h *handler) send(ctx context.Context, job *workers.Job, t target, m message) events.Result {
	attempts := h.opts.Attempts
	if m.attempts > 0 {
		attempts = m.attempts
	}
	for attempt := 1; ; attempt++ {
		f := h.sendOnce(ctx, t, m)
		if f == nil {
			note(job, "channel %q: sent through %s", m.channel, t.service)
			return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"sent": true, "service": t.service}}
		}
		if ctx.Err() != nil {
			if r := workers.Interrupted(ctx); f.code != codeUnanswered || r.Outcome == events.Cancelled {
				return r
			}
		}
		text := fmt.Sprintf("channel %q: %s", m.channel, f.text)
		if !f.retryable {
			return workers.Fail(f.code, text, false)
		}
		pause := h.retryDelay(attempt, f.retryAfter)
		deadline, ends := ctx.Deadline()
		late := ends && time.Until(deadline) < pause
		if attempt == attempts || late {
			if attempt > 1 {
				text += fmt.Sprintf(" (tried %d times)", attempt)
			}
			r := workers.Fail(f.code, text, true)
			r.Error.RetryAfter = f.retryAfter.Milliseconds()
			return r
		}
		note(job, "%s; retrying (attempt %d of %d) in %v", text, attempt+1, attempts, pause.Round(time.Millisecond))
		if !repeat.Pause(ctx, pause) {
			return workers.Interrupted(ctx)
		}
	}
}

// sendOnce makes one attempt, with a timeout.
func (h *handler) sendOnce(ctx context.Context, t target, m message) *failure {
	ctx, cancel := context.WithTimeoutCause(ctx, h.opts.Timeout, errors.New("no response within "+h.opts.Timeout.String()))
	defer cancel()
	if t.service == "smtp" {
		return t.sendMail(ctx, h.guard, m)
	}
	return t.sendShoutrrr(ctx, h.guard, m)
}

// retryDelay returns the delay before the next attempt. It doubles each time, with up
// to 25% jitter so that retries do not all hit a recovering service together. If the
// service asked for a longer delay, that is used instead.
func (h *handler) retryDelay(attempt int, asked time.Duration) time.Duration {
	d := h.opts.Backoff << min(attempt-1, 10)
	d += time.Duration(rand.Int64N(int64(d)/4 + 1))
	return max(min(d, maxBackoff), asked)
}

// failure describes a failed attempt. Its text contains no secrets.
type failure struct {
	code       string
	text       string
	retryable  bool          // a retry may help
	retryAfter time.Duration // minimum delay before a retry, if known
}

func note(job *workers.Job, format string, args ...any) {
	if job.Note != nil {
		fmt.Fprintf(job.Note, format+"\n", args...)
	}
}
