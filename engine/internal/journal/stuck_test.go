package journal

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
)

// failingTransport is a transport whose Send fails while err is set.
type failingTransport struct {
	ackTransport
	err error
}

func (r *failingTransport) Send(m *nats.Msg) error {
	if r.err != nil {
		return r.err
	}
	return r.ackTransport.Send(m)
}

func TestPublisher_ReportsStuckStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &failingTransport{err: errors.New("broken pipe")}
		w, err := newSender(server, "PENSTOCK_TASKS", 1, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		p := &Relay{c: newCommitter(w, policyFor(SyncAlways, 1), Options{}.withDefaults()), limit: 1000}
		p.c.start()
		defer p.Close(context.Background())
		told := 0
		publish := func() error {
			p.Publish(Message{Subject: "penstock.task.a", Done: func(uint64, error) { told++ }}, Message{Subject: "penstock.task.b"})
			synctest.Wait()
			return p.Stuck()
		}
		if err := publish(); err != nil {
			t.Errorf("at once: %v", err)
		}
		time.Sleep(stuckThreshold)
		if err := publish(); err == nil || !strings.Contains(err.Error(), "publishing to stream PENSTOCK_TASKS has been failing since 2000-01-01T00:00:00Z: ") || !strings.Contains(err.Error(), "broken pipe") {
			t.Errorf("after %v: %v", stuckThreshold, err)
		}
		server.err = nil
		if err := publish(); err != nil || told != 3 || p.Waiting() != 0 {
			t.Errorf("after one was published: %v; the caller was told %d times of 3, and %d messages wait", err, told, p.Waiting())
		}
	})
}
