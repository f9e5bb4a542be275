package bus

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
)

func TestRequest_RetriesUntilEngineResponds(t *testing.T) {
	in := startInstallation(t)
	conn := dial(t, in.bot)
	var info events.ServerInfo
	done := make(chan error, 1)
	go func() {
		_, err := conn.Request(timeoutContext(t), events.VerbServer, nil, &info)
		done <- err
	}()
	var calls atomic.Int32
	in.handleRequests(t, "penstock.api.u.bot.server.info", func(*nats.Msg) events.Answer {
		if calls.Add(1) < 3 {
			return events.Answer{Status: events.StatusBusy, RetryAfter: 1}
		}
		return appliedAnswer(events.ServerInfo{Version: "9"})
	})
	if err := <-done; err != nil || info.Version != "9" || calls.Load() != 3 {
		t.Fatalf("got %v, version %q after %d calls", err, info.Version, calls.Load())
	}
}

// A stalled engine drops requests for a while. Requests that users and workers wait on
// are resent before the attempt times out.
func TestRequest_ResentWhenEngineStalls(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	var copies atomic.Int32
	sub, err := in.engine.Subscribe("penstock.api.>", func(m *nats.Msg) {
		if copies.Add(1) == 2 {
			_ = m.Respond([]byte(`{"status":"applied","verdict":"goOn"}`))
		}
	})
	if err == nil {
		err = in.engine.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Unsubscribe()
	ctx, cancel := context.WithTimeout(t.Context(), responseTimeout-time.Second) // expire before the first attempt times out, so that only a resend can succeed
	defer cancel()
	answer, err := dial(t, in.worker).Request(ctx, events.VerbAttemptHeartbeat, events.HeartbeatRequest{Task: "t1"}, nil)
	if err != nil || answer.Verdict != events.GoOn {
		t.Errorf("answered %+v, %v", answer, err)
	}
}

func TestRequestSurvivesARestartOfTheServer(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	conn := dial(t, in.bot)
	in.handleRequests(t, "penstock.api.u.bot.>", func(*nats.Msg) events.Answer { return appliedAnswer(events.ServerInfo{Version: "9"}) })
	in.stopServer()
	done := make(chan error, 1)
	go func() {
		_, err := conn.Request(timeoutContext(t), events.VerbServer, nil, nil)
		done <- err
	}()
	if err := in.startServer(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func TestRequest_SubjectPerPrincipalKind(t *testing.T) {
	in := startInstallation(t)
	var last atomic.Value
	in.handleRequests(t, "penstock.api.>", func(m *nats.Msg) events.Answer {
		last.Store(m.Subject)
		return events.Answer{Status: events.StatusAlready, Record: 7}
	})
	for _, c := range []struct {
		cred       *Credential
		verb, want string
	}{
		{in.bot, events.VerbDecide, "penstock.api.u.bot.run.decide"},
		{in.admin, events.VerbDecide, "penstock.api.a.admin.run.decide"},
		{in.admin, events.VerbAuthAdd, "penstock.api.a.admin.auth.add"},
		{in.worker, events.VerbAttemptStart, "penstock.api.w.default.default.worker.attempt.start"},
	} {
		answer, err := dial(t, c.cred).Request(timeoutContext(t), c.verb, nil, nil)
		if err != nil || answer.Record != 7 || last.Load() != c.want {
			t.Errorf("%s of %s went to %v: %+v, %v", c.verb, c.cred.Name, last.Load(), answer, err)
		}
	}
	for _, c := range []struct {
		cred *Credential
		verb string
	}{{in.bot, events.VerbAuthAdd}, {in.ci, events.VerbList}} {
		if _, err := dial(t, c.cred).Request(timeoutContext(t), c.verb, nil, nil); err == nil {
			t.Errorf("%s may ask for %s", c.cred.Name, c.verb)
		}
	}
}

func TestRequest_RefusalIncludesReason(t *testing.T) {
	in := startInstallation(t)
	conn := dial(t, in.bot)
	for _, status := range []string{events.StatusRefused, events.StatusStale, events.StatusError} {
		in.handleRequests(t, "penstock.api.u.bot."+status, func(*nats.Msg) events.Answer {
			return events.Answer{Status: status, Code: events.CodeConflict, Reason: "it was decided already", Record: 3}
		})
		answer, err := conn.Request(timeoutContext(t), status, nil, nil)
		var r *Refusal
		if !errors.As(err, &r) || *r != (Refusal{Status: status, Code: events.CodeConflict, Reason: "it was decided already", Record: 3}) || answer.Status != status {
			t.Errorf("%s: got %+v, %v", status, answer, err)
		}
	}
}

func TestRequest_FailsFastWhenDenied(t *testing.T) {
	in := startInstallation(t)
	pretender := *in.bot
	pretender.Kind = KindAdmin // claiming to be an administrator does not change the permissions on the server
	_, err := dial(t, &pretender).Request(timeoutContext(t), events.VerbAuthAdd, nil, nil)
	var r *Refusal
	if !errors.As(err, &r) || r.Code != events.CodeDenied {
		t.Fatalf("got %v, want a refusal with code denied", err)
	}
}

func TestRequest_TimeoutIncludesReason(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	conn := dial(t, in.bot)
	in.handleRequests(t, "penstock.api.u.bot.busy", func(*nats.Msg) events.Answer {
		return events.Answer{Status: events.StatusBusy, Reason: "too many runs"}
	})
	for verb, want := range map[string]string{"none": "no engine is connected", "busy": "too many runs"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := conn.Request(ctx, verb, nil, nil)
		cancel()
		if err == nil || !strings.Contains(err.Error(), want) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: got %v, want it to say %q", verb, err, want)
		}
	}
	if _, err := conn.Request(t.Context(), "big", strings.Repeat("x", 5<<20), nil); err == nil || !strings.Contains(err.Error(), "exceeds the server's limit") {
		t.Errorf("too large: got %v", err)
	}
}

func TestTry_ReturnsResponseUnchanged(t *testing.T) {
	in := startInstallation(t)
	conn := dial(t, in.bot)
	if _, err := conn.Try(timeoutContext(t), events.VerbServer, nil); !errors.Is(err, nats.ErrNoResponders) || !strings.Contains(err.Error(), "no engine is connected") {
		t.Errorf("without an engine: %v", err)
	}
	var calls atomic.Int32
	in.handleRequests(t, "penstock.api.u.bot.server.info", func(*nats.Msg) events.Answer {
		calls.Add(1)
		return events.Answer{Status: events.StatusBusy, RetryAfter: 1500}
	})
	if answer, err := conn.Try(timeoutContext(t), events.VerbServer, nil); err != nil || answer.Status != events.StatusBusy || answer.RetryAfter != 1500 || calls.Load() != 1 {
		t.Errorf("%+v, %v after %d calls", answer, err, calls.Load())
	}
}
