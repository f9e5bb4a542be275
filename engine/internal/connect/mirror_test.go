package connect_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
)

// fakeEventLog is a fake event log in which an event's position is its cursor.
type fakeEventLog struct {
	mu       sync.Mutex
	events   []events.Event
	appended chan struct{}
}

func newFakeEventLog() *fakeEventLog { return &fakeEventLog{appended: make(chan struct{})} }

func (in *fakeEventLog) appendEvents(runs ...string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, run := range runs {
		in.events = append(in.events, events.Event{ID: fmt.Sprint(len(in.events) + 1), Subject: run})
	}
	close(in.appended)
	in.appended = make(chan struct{})
}

func (in *fakeEventLog) serveRequest(ctx context.Context, verb string, request, result any) error {
	switch r := request.(type) {
	case events.ReadEvents:
		in.mu.Lock()
		page, more := result.(*events.EventPage), in.appended
		page.Next = uint64(len(in.events))
		for i := r.After; i < page.Next && !r.End; i++ {
			page.Events, page.Cursors = append(page.Events, in.events[i]), append(page.Cursors, i+1)
		}
		in.mu.Unlock()
		if len(page.Events) == 0 && !r.End {
			select {
			case <-more:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	case events.GetRun:
		result.(*events.RunView).ID = r.Run
	}
	return nil
}

// recordingMirror is a Mirror that records its updates. fail can make an update
// fail.
type recordingMirror struct {
	fail       func(n int, c connect.Change) error
	nextUpdate func(c connect.Change) time.Time

	mu      sync.Mutex
	n       int
	updates chan string
}

func (b *recordingMirror) Shows(e *events.Event) bool { return e.Subject != "quiet" }

func (b *recordingMirror) Update(_ context.Context, c connect.Change) (connect.Shown, error) {
	call := c.Run.ID + ":"
	for _, e := range c.News {
		call += " " + e.ID
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.n++
	if b.fail != nil {
		if err := b.fail(b.n, c); err != nil {
			b.updates <- call + " failed"
			return connect.Shown{}, err
		}
	}
	s := connect.Shown{Memory: append(c.Before, '+')}
	if b.nextUpdate != nil {
		s.Again = b.nextUpdate(c)
	}
	b.updates <- call + " " + string(s.Memory)
	return s, nil
}

// runMirror runs a mirror until it has received n updates.
func runMirror(t *testing.T, kv jetstream.KeyValue, in *fakeEventLog, b *recordingMirror, n int, meanwhile func()) (told []string) {
	t.Helper()
	b.updates = make(chan string, 100)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		connect.Run(ctx, connect.Options{Mirror: b, Memory: connect.NewMemory(kv, "board"), Ask: in.serveRequest, Log: slog.New(slog.DiscardHandler),
			Settle: 20 * time.Millisecond, Pause: 10 * time.Millisecond})
	}()
	if meanwhile != nil {
		meanwhile()
	}
	for range n {
		select {
		case call := <-b.updates:
			told = append(told, call)
		case <-time.After(20 * time.Second):
			t.Fatalf("it was told %q only", told)
		}
	}
	stop()
	<-ended
	return told
}

// waitForCursor waits until a mirror has stored its initial cursor at the end of the
// event log.
func waitForCursor(t *testing.T, kv jetstream.KeyValue) {
	t.Helper()
	w, err := kv.Watch(t.Context(), "board.cursor")
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	for e := range w.Updates() {
		if e != nil {
			return
		}
	}
}

func TestRun_BatchesEvents(t *testing.T) {
	kv, in := natstest.Bucket(t), newFakeEventLog()
	in.appendEvents("old")
	told := runMirror(t, kv, in, &recordingMirror{}, 2, func() {
		waitForCursor(t, kv)
		in.appendEvents("a", "quiet", "b", "a")
	})
	if slices.Sort(told); !slices.Equal(told, []string{"a: 2 5 +", "b: 4 +"}) {
		t.Errorf("told %q", told)
	}
	in.appendEvents("a", "quiet") // these events occur while the mirror is stopped
	if told := runMirror(t, kv, in, &recordingMirror{}, 1, nil); !slices.Equal(told, []string{"a: 6 ++"}) {
		t.Errorf("after a start, told %q", told)
	}
}

func TestRun_RetriesFailures(t *testing.T) {
	kv, in := natstest.Bucket(t), newFakeEventLog()
	in.appendEvents("old")
	away := errors.New("away")
	b := &recordingMirror{fail: func(n int, c connect.Change) error {
		switch {
		case n <= 2:
			return &connect.Busy{Err: away}
		case n == 3:
			return away
		}
		return nil
	}}
	told := runMirror(t, kv, in, b, 4, func() {
		waitForCursor(t, kv)
		in.appendEvents("a")
	})
	if !slices.Equal(told, []string{"a: 2 failed", "a: 2 failed", "a: 2 failed", "a: 2 +"}) {
		t.Errorf("told %q", told)
	}
	in.appendEvents("a")
	runMirror(t, kv, in, &recordingMirror{fail: func(int, connect.Change) error { return away }}, 1, nil)
	status, err := connect.NewMemory(kv, "board").Status(t.Context())
	if err != nil || status.Error != "away" || status.Since.IsZero() {
		t.Errorf("its status is %+v, %v", status, err)
	}
	if told := runMirror(t, kv, in, &recordingMirror{}, 1, nil); !slices.Equal(told, []string{"a: 3 ++"}) {
		t.Errorf("after a start, told %q", told)
	}
}

func TestRun_RefusedUpdateDoesNotBlockOthers(t *testing.T) {
	kv, in := natstest.Bucket(t), newFakeEventLog()
	in.appendEvents("old")
	b := &recordingMirror{fail: func(_ int, c connect.Change) error {
		if c.Run.ID == "gone" {
			return &connect.Refused{Err: errors.New("no such repository")}
		}
		return nil
	}}
	runMirror(t, kv, in, b, 1, func() {
		waitForCursor(t, kv)
		in.appendEvents("gone")
	})
	status := func() connect.Status {
		s, err := connect.NewMemory(kv, "board").Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if s := status(); s.Error != "no such repository" {
		t.Errorf("its status is %+v", s)
	}
	in.appendEvents("a")
	if told := runMirror(t, kv, in, b, 1, nil); !slices.Equal(told, []string{"a: 3 +"}) {
		t.Errorf("after a start, told %q", told)
	}
	if s := status(); s != (connect.Status{}) {
		t.Errorf("after a success its status is %+v", s)
	}
}

func TestRun_ScheduledUpdate(t *testing.T) {
	kv, in := natstest.Bucket(t), newFakeEventLog()
	in.appendEvents("old")
	at := time.Now().Add(300 * time.Millisecond)
	runMirror(t, kv, in, &recordingMirror{nextUpdate: func(connect.Change) time.Time { return at }}, 1, func() {
		waitForCursor(t, kv)
		in.appendEvents("a")
	})
	told := runMirror(t, kv, in, &recordingMirror{}, 1, nil)
	if !slices.Equal(told, []string{"a: ++"}) || time.Now().Before(at) {
		t.Errorf("told %q", told)
	}
}

// plaintextVault stores secrets unencrypted.
type plaintextVault map[string][]byte

func (v plaintextVault) PutNamed(_ context.Context, name string, value []byte) error {
	v[name] = value
	return nil
}
func (v plaintextVault) GetNamed(_ context.Context, name string) ([]byte, error) { return v[name], nil }
func (v plaintextVault) RemoveNamed(_ context.Context, name string) error {
	delete(v, name)
	return nil
}

func TestStore_SharedByAllEngines(t *testing.T) {
	kv, v := natstest.Bucket(t), plaintextVault{}
	one, err := connect.Open(t.Context(), kv, v)
	if err != nil {
		t.Fatal(err)
	}
	other, err := connect.Open(t.Context(), kv, v)
	if err != nil {
		t.Fatal(err)
	}
	go other.Follow(t.Context(), slog.New(slog.DiscardHandler))
	changed := other.Changed()
	t.Setenv("GITHUB_TOKEN", "ghp_1\n")
	c := connect.Connection{Name: "github", Kind: connect.GitHub, At: time.Now(), Secrets: map[string]string{connect.SecretToken: "env:GITHUB_TOKEN", connect.SecretWebhook: "s"}}
	if err := one.Put(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	<-changed
	c, err = other.Get("github")
	if token, wrong := c.Secret(connect.SecretToken); err != nil || wrong != nil || token != "ghp_1" {
		t.Errorf("it has the token %q, %v, %v", token, err, wrong)
	}
	e, err := kv.Get(t.Context(), "connection.github")
	if err != nil || strings.Contains(string(e.Value()), `"s"`) || !strings.Contains(string(e.Value()), "env:GITHUB_TOKEN") { // backups include references, but no values
		t.Errorf("its settings are stored as %s, %v", e.Value(), err)
	}
	changed = other.Changed()
	if err := one.Remove(t.Context(), "github"); err != nil {
		t.Fatal(err)
	}
	<-changed
	if _, err := other.Get("github"); !errors.Is(err, connect.ErrUnknown) || len(v) > 0 {
		t.Errorf("after its removal: %v; secrets %q", err, v)
	}
	for _, wrong := range []connect.Connection{{Name: "Git Hub", Kind: connect.GitHub}, {Name: "svn", Kind: "subversion"}} {
		if err := one.Put(t.Context(), wrong); err == nil {
			t.Errorf("%+v was stored", wrong)
		}
	}
}
