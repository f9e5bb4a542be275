package bus

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// publishTasks stores tasks as the engine does, signed with key.
func (in *installation) publishTasks(t *testing.T, key ed25519.PrivateKey, tasks ...events.Task) {
	t.Helper()
	js, err := jetstream.New(in.work)
	if err != nil {
		t.Fatal(err)
	}
	var bodies [][]byte
	for _, task := range tasks {
		p, _ := json.Marshal(task)
		bodies = append(bodies, p)
	}
	signatures := events.SignGroup(key, bodies)
	for i := range tasks {
		m := nats.NewMsg(events.TaskSubject("default", "build", i))
		m.Data = bodies[i]
		m.Header.Set(events.HeaderSignature, signatures[i])
		if _, err := js.PublishMsg(timeoutContext(t), m); err != nil {
			t.Fatal(err)
		}
	}
}

func buildTask(id string) events.Task {
	return events.Task{ID: id, Run: "r", Pool: "default", Kind: "build"}
}

func TestFetch_AckAndNak(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	const to = int64(20261218153012345)
	one := buildTask("1")
	one.With = map[string]any{"to": to}
	in.publishTasks(t, in.key, one, buildTask("2"), buildTask("3"))
	s := dial(t, in.worker).Tasks("", "build")
	got, err := s.Fetch(timeoutContext(t), 2, 10*time.Second)
	if err != nil || len(got) != 2 || got[0].Task.ID != "1" || got[1].Task.ID != "2" || got[0].Delivery != 1 || got[0].Task.With["to"] != to {
		t.Fatalf("got %+v, %v", got, err)
	}
	for _, m := range got {
		if err := m.Ack(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	got, err = s.Fetch(timeoutContext(t), 2, 2*time.Second)
	if err != nil || len(got) != 1 || got[0].Task.ID != "3" {
		t.Fatalf("got %+v, %v", got, err)
	}
	if err := got[0].Nak(0); err != nil {
		t.Fatal(err)
	}
	again, err := s.Fetch(timeoutContext(t), 1, 5*time.Second)
	if err != nil || len(again) != 1 || again[0].Task.ID != "3" || again[0].Delivery != 2 {
		t.Fatalf("after it was given back: %+v, %v", again, err)
	}
	if err := again[0].Ack(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Fetch(timeoutContext(t), 1, 50*time.Millisecond); err != nil || len(got) != 0 {
		t.Errorf("nothing is left: got %+v, %v", got, err)
	}
}

// A pending fetch is lost with its connection. If Fetch kept waiting on it, new tasks
// would sit in the queue.
func TestFetch_RecoversAfterReconnect(t *testing.T) {
	in := startInstallation(t)
	c := dial(t, in.worker)
	s := c.Tasks("", "build")
	consumer, err := s.lookupConsumer(timeoutContext(t))
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := s.Fetch(t.Context(), 1, time.Hour)
		ended <- err
	}()
	for waiting := 0; waiting == 0; {
		info, err := consumer.Info(timeoutContext(t))
		if err != nil {
			t.Fatal(err)
		}
		waiting = info.NumWaiting
	}
	if err := c.nc.ForceReconnect(); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err != nil {
			t.Fatal(err)
		}
	case <-timeoutContext(t).Done():
		t.Fatal("Fetch still waits for the answer to a lost request")
	}
	in.publishTasks(t, in.key, buildTask("1")) // publish only after the reconnect, because a task sent to the closing connection is not redelivered for 30 s
	eventually(t, "the task comes", func() bool {
		got, err := s.Fetch(timeoutContext(t), 1, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		return len(got) == 1
	})
}

func TestFetch_SkipsUntrustedTasks(t *testing.T) {
	in := startInstallation(t)
	_, foreign, _ := ed25519.GenerateKey(nil)
	other := buildTask("other kind")
	other.Kind = "deploy" // the task is validly signed, but is published on another kind's subject
	in.publishTasks(t, foreign, buildTask("forged"))
	in.publishTasks(t, in.key, other, buildTask("good"))
	conn := dial(t, in.worker)
	s := conn.Tasks("", "build")
	var ids []string
	eventually(t, "the good one comes", func() bool {
		got, err := s.Fetch(timeoutContext(t), 10, 200*time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range got {
			ids = append(ids, m.Task.ID)
			_ = m.Ack(t.Context())
		}
		return len(ids) > 0
	})
	if fmt.Sprint(ids) != "[good]" {
		t.Errorf("got %v", ids)
	}
	js, _ := jetstream.New(in.work)
	eventually(t, "one is ended, and the one with another key left to other workers", func() bool {
		c, err := js.Consumer(t.Context(), events.StreamTasks, "default-build")
		return err == nil && c.CachedInfo().NumAckPending == 1
	})
	if err := conn.TrustTaskKeys(nil); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Fetch(timeoutContext(t), 1, time.Millisecond); err == nil {
		t.Error("tasks are taken without a key to check them")
	}
}

func TestFetch_Errors(t *testing.T) {
	in := startInstallation(t)
	conn := dial(t, in.worker)
	if _, err := conn.Tasks("", "scan").Fetch(timeoutContext(t), 1, time.Millisecond); !errors.Is(err, ErrNoTasks) {
		t.Errorf("no consumer: got %v", err)
	}
	var r *Refusal
	if _, err := conn.Tasks("gpu", "build").Fetch(timeoutContext(t), 1, time.Millisecond); !errors.As(err, &r) || r.Code != events.CodeDenied {
		t.Errorf("another pool: got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := conn.Tasks("", "build").Fetch(ctx, 1, time.Minute); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: got %v", err)
	}
}

func TestOutput_CloseFlushesAllChunks(t *testing.T) {
	in := startInstallation(t)
	w := dial(t, in.worker).Output("r1", "verify.test", "1")
	const n = 500
	for i := range n {
		if err := w.Write(events.Chunk{Seq: int64(i + 1), Stream: "stdout", Text: "line\n", End: i == n-1}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(timeoutContext(t)); err != nil {
		t.Fatal(err)
	}
	js, _ := jetstream.New(in.work)
	s, err := js.Stream(t.Context(), events.StreamOutput)
	if err != nil || s.CachedInfo().State.Msgs != n {
		t.Fatalf("%d chunks are stored (%v), want %d", s.CachedInfo().State.Msgs, err, n)
	}
	if m := lastMessage(t, in.work, events.StreamOutput, "penstock.output.r1.verify=2Etest.1"); len(m.Data) == 0 {
		t.Error("nothing on the attempt's subject")
	}
	if err := w.Write(events.Chunk{}); err == nil {
		t.Error("a closed writer takes more")
	}
}

func TestOutputSurvivesARestartOfTheServer(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	w := dial(t, in.worker).Output("r1", "build", "1")
	if err := w.Write(events.Chunk{Seq: 1}); err != nil {
		t.Fatal(err)
	}
	in.stopServer()
	for i := range 10 {
		if err := w.Write(events.Chunk{Seq: int64(i + 2)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := in.startServer(); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(timeoutContext(t)); err != nil {
		t.Fatal(err)
	}
	js, _ := jetstream.New(in.work)
	s, err := js.Stream(timeoutContext(t), events.StreamOutput)
	if err != nil || s.CachedInfo().State.Msgs < 11 {
		t.Fatalf("%v, %+v", err, s)
	}
}

func TestOutput_ReportsDeniedPublish(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	w := dial(t, in.bot).Output("r1", "build", "1")
	_ = w.Write(events.Chunk{Seq: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := w.Close(ctx); err == nil {
		t.Error("lost output is not reported")
	}
}
