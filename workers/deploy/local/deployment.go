package local

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// message is one line of a deployment's report to the worker. The last one has the
// result.
type message struct {
	Seq    int            `json:"seq"`            // 1, 2, …
	Kind   string         `json:"kind,omitempty"` // "progress", "note" or "output"
	Text   string         `json:"text,omitempty"`
	Result *events.Result `json:"result,omitempty"`
}

// deployment is an attempt that the supervisor knows. It is the Reporter of its
// rollout, and stores the messages for its followers.
type deployment struct {
	request deploy.Request
	ctx     context.Context
	cancel  context.CancelCauseFunc

	mu       sync.Mutex
	messages []message
	changed  chan struct{} // closed and replaced when a message is added
	result   *events.Result
	ended    time.Time
}

func newDeployment(ctx context.Context, r deploy.Request) *deployment {
	d := &deployment{request: r, changed: make(chan struct{})}
	d.ctx, d.cancel = context.WithCancelCause(ctx)
	return d
}

// Progress implements deploy.Reporter.
func (d *deployment) Progress(line string) { d.add(message{Kind: "progress", Text: line}) }

// Note implements deploy.Reporter.
func (d *deployment) Note(line string) { d.add(message{Kind: "note", Text: line}) }

// Output implements deploy.Reporter.
func (d *deployment) Output(text string) { d.add(message{Kind: "output", Text: text}) }

func (d *deployment) add(m message) {
	d.mu.Lock()
	defer d.mu.Unlock()
	m.Seq = len(d.messages) + 1
	d.messages = append(d.messages, m)
	close(d.changed)
	d.changed = make(chan struct{})
}

// finish sets the deployment's result. Only the first call has an effect.
func (d *deployment) finish(r events.Result) {
	d.mu.Lock()
	first := d.result == nil
	if first {
		d.result, d.ended = &r, time.Now()
	}
	d.mu.Unlock()
	if first {
		d.cancel(nil)
		d.add(message{Result: &r})
	}
}

func (d *deployment) finished() *events.Result {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.result
}

// age returns the time since the deployment finished.
func (d *deployment) age() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.ended)
}

// since returns the messages after number seq, and a channel that is closed when there
// are more.
func (d *deployment) since(seq int) ([]message, <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.messages[min(max(seq, 0), len(d.messages)):], d.changed
}

// logReporter writes to the supervisor's log.
type logReporter struct{ log *slog.Logger }

func (l logReporter) Progress(line string) { l.log.Info(line) }
func (l logReporter) Note(line string)     { l.log.Info(line) }
func (l logReporter) Output(text string)   { l.log.Info("output", "text", text) }
