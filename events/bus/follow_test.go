package bus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// fakeEventEngine fakes the part of the engine that Follow uses: it stores events and
// serves event.list from the stream.
type fakeEventEngine struct {
	js       jetstream.JetStream
	stream   jetstream.Stream
	mu       sync.Mutex
	requests int
}

func newFakeEventEngine(t *testing.T, in *installation) *fakeEventEngine {
	t.Helper()
	js, err := jetstream.New(in.notify, jetstream.WithPublishAsyncMaxPending(2*followBuffer))
	if err != nil {
		t.Fatal(err)
	}
	r := &fakeEventEngine{js: js}
	if r.stream, err = js.Stream(t.Context(), events.StreamOut); err != nil {
		t.Fatal(err)
	}
	in.handleRequests(t, "penstock.api.u.*.event.list", func(m *nats.Msg) events.Answer {
		var q events.ReadEvents
		if err := json.Unmarshal(m.Data, &q); err != nil {
			return events.Answer{Status: events.StatusError, Reason: err.Error()}
		}
		page, err := r.page(q)
		if err != nil {
			return events.Answer{Status: events.StatusBusy, Reason: err.Error()}
		}
		return appliedAnswer(page)
	})
	return r
}

func (r *fakeEventEngine) page(q events.ReadEvents) (p events.EventPage, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests++
	ctx := context.Background()
	info, err := r.stream.Info(ctx)
	if err != nil {
		return p, err
	}
	if q.End {
		return events.EventPage{Next: info.State.LastSeq}, nil
	}
	p.Next = q.After
	n := min(q.Limit, int(info.State.LastSeq-p.Next))
	if n <= 0 {
		return p, nil
	}
	from, err := r.js.OrderedConsumer(ctx, events.StreamOut, jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: p.Next + 1})
	if err != nil {
		return p, err
	}
	batch, err := from.Fetch(n)
	if err != nil {
		return p, err
	}
	for m := range batch.Messages() {
		p.Next++
		e, err := events.Parse(m.Headers(), m.Data())
		if err != nil {
			return p, err
		}
		if events.MatchTypes(q.Types, e.Type) {
			p.Events = append(p.Events, *e)
		}
	}
	return p, batch.Error()
}

// emit stores an event of a run.
func (r *fakeEventEngine) emit(t *testing.T, id, typ, run string) {
	t.Helper()
	data, _ := json.Marshal(events.Happening{Run: run, Workflow: "release", Environment: "prod"})
	body, err := json.Marshal(events.Event{ID: id, Source: "penstock", Type: typ, Data: data})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.js.Publish(timeoutContext(t), events.OutSubject("default", "prod", "=", events.ShortType(typ)), body, jetstream.WithRetryAttempts(50)); err != nil {
		t.Fatal(err)
	}
}

// eventCollector collects the events that Follow delivers.
type eventCollector struct {
	mu     sync.Mutex
	ids    []string
	cursor uint64
	done   chan error
}

func startFollower(t *testing.T, conn *Conn, o FollowOptions, each func(id string)) *eventCollector {
	t.Helper()
	f := &eventCollector{done: make(chan error, 1)}
	o.OnCursor = func(c uint64) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.cursor = c
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		f.done <- conn.Follow(ctx, o, func(_ context.Context, e *events.Event) error {
			if each != nil {
				each(e.ID)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.ids = append(f.ids, e.ID)
			return nil
		})
	}()
	t.Cleanup(func() { cancel(); <-f.done })
	return f
}

func (f *eventCollector) receivedIDs() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.ids)
}

func (f *eventCollector) waitForIDs(t *testing.T, ids ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("events %v arrive", ids), func() bool { return len(f.receivedIDs()) >= len(ids) })
	if got := f.receivedIDs(); !slices.Equal(got, ids) {
		t.Fatalf("got %v, want %v", got, ids)
	}
}

// waitForFollower waits until Follow has requested its starting cursor.
func (r *fakeEventEngine) waitForFollower(t *testing.T) {
	t.Helper()
	eventually(t, "following begins", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.requests > 0
	})
}

func TestFollow_DeliversOnlyNewEvents(t *testing.T) {
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	r.emit(t, "before", events.RunStarted, "r1")
	f := startFollower(t, dial(t, in.bot), FollowOptions{}, nil)
	r.waitForFollower(t)
	r.emit(t, "a", events.RunStarted, "r1")
	r.emit(t, "b", events.RunFinished, "r1")
	f.waitForIDs(t, "a", "b")
	eventually(t, "the cursor is told", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return f.cursor == 3 })
}

func TestFollow_ResumesFromCursor(t *testing.T) {
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	for i := range 5 {
		r.emit(t, fmt.Sprint(i+1), events.RunStarted, "r1")
	}
	f := startFollower(t, dial(t, in.bot), FollowOptions{After: 2}, nil)
	f.waitForIDs(t, "3", "4", "5")
	r.emit(t, "6", events.RunStarted, "r1")
	f.waitForIDs(t, "3", "4", "5", "6")
}

func TestFollow_NoGapsAfterReconnect(t *testing.T) {
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	conn := dial(t, in.bot)
	f := startFollower(t, conn, FollowOptions{}, nil)
	r.waitForFollower(t)
	var want []string
	for i := range 60 {
		if i%20 == 10 {
			if err := conn.nc.ForceReconnect(); err != nil {
				t.Fatal(err)
			}
		}
		id := fmt.Sprint(i)
		r.emit(t, id, events.RunStarted, "r1")
		want = append(want, id)
	}
	f.waitForIDs(t, want...)
}

func TestFollow_NoGapsAfterServerRestart(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	f := startFollower(t, dial(t, in.bot), FollowOptions{}, nil)
	r.waitForFollower(t)
	r.emit(t, "a", events.RunStarted, "r1")
	f.waitForIDs(t, "a")
	in.stopServer()
	if err := in.startServer(); err != nil {
		t.Fatal(err)
	}
	r.emit(t, "b", events.RunStarted, "r1")
	f.waitForIDs(t, "a", "b")
}

func TestFollow_NoGapsWithSlowCallback(t *testing.T) {
	t.Parallel()
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	blocked, once := make(chan struct{}), sync.Once{}
	f := startFollower(t, dial(t, in.bot), FollowOptions{}, func(string) { <-blocked })
	r.waitForFollower(t)
	body := func(i int) []byte {
		p, _ := json.Marshal(events.Event{ID: fmt.Sprint(i), Source: "penstock", Type: events.RunStarted})
		return p
	}
	const n = followBuffer + 500
	defer once.Do(func() { close(blocked) })
	for i := range n {
		if _, err := r.js.PublishAsync("penstock.out.default.=.=.x", body(i)); err != nil {
			t.Fatal(err)
		}
	}
	<-r.js.PublishAsyncComplete()
	once.Do(func() { close(blocked) })
	var want []string
	for i := range n {
		want = append(want, fmt.Sprint(i))
	}
	f.waitForIDs(t, want...)
}

func TestFollow_FiltersAndDeduplicates(t *testing.T) {
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	conn := dial(t, in.bot)
	f := startFollower(t, conn, FollowOptions{Types: []string{"run.*"}, Run: "r1", Workflow: "release", Environment: "prod"}, nil)
	g := startFollower(t, conn, FollowOptions{Environment: "staging"}, nil)
	eventually(t, "both begin", func() bool { r.mu.Lock(); defer r.mu.Unlock(); return r.requests >= 2 })
	r.emit(t, "a", events.RunStarted, "r1")
	r.emit(t, "x", events.StateEntered, "r1")
	r.emit(t, "y", events.RunStarted, "r2")
	r.emit(t, "a", events.RunStarted, "r1") // an engine crash can store the same event twice
	r.emit(t, "b", events.RunFinished, "r1")
	f.waitForIDs(t, "a", "b")
	eventually(t, "the other one has passed over all", func() bool { g.mu.Lock(); defer g.mu.Unlock(); return g.cursor == 5 })
	g.waitForIDs(t)
}

func TestFollow_ReturnsCallbackError(t *testing.T) {
	in := startInstallation(t)
	r := newFakeEventEngine(t, in)
	r.emit(t, "a", events.RunStarted, "r1")
	r.emit(t, "b", events.RunStarted, "r1")
	stop := errors.New("enough")
	err := dial(t, in.bot).Follow(timeoutContext(t), FollowOptions{After: 1}, func(context.Context, *events.Event) error { return stop })
	if !errors.Is(err, stop) {
		t.Errorf("got %v", err)
	}
	if err := dial(t, in.ci).Follow(timeoutContext(t), FollowOptions{}, nil); err == nil {
		t.Error("a publisher follows")
	}
}
