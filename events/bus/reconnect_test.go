package bus

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestReconnects_BacksOffAndLogsOnceWhenRejected(t *testing.T) {
	var log bytes.Buffer
	r := NewReconnects(slog.New(slog.NewTextHandler(&log, nil)))
	r.recordFailure(errors.New("tls: certificate has expired"))
	if d := r.delay(1); d > time.Second {
		t.Errorf("a server that does not work is looked for every %v", d)
	}
	for range 20 {
		r.recordFailure(nats.ErrAuthorization)
	}
	if d := r.delay(1); d < time.Minute || d > 2*time.Minute {
		t.Errorf("a server that refuses is asked every %v", d)
	}
	if n := strings.Count(log.String(), "\n"); n != 2 || !strings.Contains(log.String(), "certificate has expired") || !strings.Contains(log.String(), "was revoked") {
		t.Errorf("%d lines:\n%s", n, log.String())
	}
	r.Connected()
	if d := r.delay(1); d > time.Second {
		t.Errorf("after it was connected, it waits %v", d)
	}
}
