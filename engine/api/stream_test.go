package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// fakeEventService is a service with events 1 to n, where event i has sequence i.
// More can be added.
type fakeEventService struct {
	fakeService
	mu    sync.Mutex
	n     uint64
	added chan struct{} // closed when an event is added
}

func newFakeEventService(n uint64) *fakeEventService {
	o := &fakeEventService{n: n, added: make(chan struct{})}
	o.respond = o.handleRequest
	return o
}

func (o *fakeEventService) addEvent() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.n++
	close(o.added)
	o.added = make(chan struct{})
}

func (o *fakeEventService) latestSeq() (uint64, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.n, o.added
}

func (o *fakeEventService) handleRequest(ctx context.Context, verb string, body []byte) events.Answer {
	if verb == events.VerbGet {
		return events.Answer{Status: events.StatusApplied, Result: json.RawMessage(`{"id":"r1-whole"}`)}
	}
	var q events.ReadEvents
	if err := json.Unmarshal(body, &q); err != nil {
		panic(err)
	}
	n, added := o.latestSeq()
	if !q.End && q.After == n && q.Wait > 0 {
		select {
		case <-added:
			n, _ = o.latestSeq()
		case <-ctx.Done():
		}
	}
	page := events.EventPage{Events: []events.Event{}, Next: q.After}
	if q.End {
		page.Next = n
	} else {
		for i := q.After + 1; i <= n && len(page.Events) < 3; i++ {
			page.Next = i
			if i != 4 { // event 4 is always filtered out
				page.Events = append(page.Events, events.Event{ID: fmt.Sprint(i), Source: "/test", Type: "t"})
				page.Cursors = append(page.Cursors, i)
			}
		}
	}
	result, err := json.Marshal(page)
	if err != nil {
		panic(err)
	}
	return events.Answer{Status: events.StatusApplied, Result: result}
}

// sseMessage is one block of a server-sent event stream.
type sseMessage struct {
	id    string
	event events.Event
	text  string // the raw block
}

// readSSEMessages reads blocks until n of them contain an event.
func readSSEMessages(t *testing.T, r io.Reader, n int) []sseMessage {
	t.Helper()
	var out []sseMessage
	m := sseMessage{}
	sc := bufio.NewScanner(r)
	for count := 0; count < n && sc.Scan(); {
		line := sc.Text()
		m.text += line + "\n"
		if id, ok := strings.CutPrefix(line, "id: "); ok {
			m.id = id
		}
		if data, ok := strings.CutPrefix(line, "data: "); ok {
			if err := json.Unmarshal([]byte(data), &m.event); err != nil {
				t.Fatal(err)
			}
			count++
		}
		if line == "" {
			out = append(out, m)
			m = sseMessage{}
		}
	}
	if m.text != "" {
		out = append(out, m)
	}
	if len(eventIDs(out)) < n {
		t.Fatalf("the stream ended after %d of %d events: %v", len(eventIDs(out)), n, sc.Err())
	}
	return out
}

func eventIDs(list []sseMessage) (out []string) {
	for _, m := range list {
		if m.event.ID != "" {
			out = append(out, m.event.ID)
		}
	}
	return out
}

func lastCursor(list []sseMessage) (id string) {
	for _, m := range list {
		if m.id != "" {
			id = m.id
		}
	}
	return id
}

func startStreamServer(t *testing.T, f Service, beat time.Duration) string {
	t.Helper()
	s := newServer(testOptions(f))
	if beat > 0 {
		s.heartbeatInterval = beat
	}
	srv := httptest.NewServer(s.newHandler())
	t.Cleanup(srv.CloseClientConnections)
	t.Cleanup(srv.Close)
	return srv.URL
}

func TestEventStream_ResumesAfterLastEventID(t *testing.T) {
	f := newFakeEventService(5)
	url := startStreamServer(t, f, 0)
	ctx := contextWithTimeout(t)
	resp := httpGet(ctx, t, url+"/v1/events?after=0", "t-user")
	if got := resp.Header.Get("Content-Type"); resp.StatusCode != 200 || got != "text/event-stream" {
		t.Fatalf("%d %s", resp.StatusCode, got)
	}
	first := readSSEMessages(t, resp.Body, 3)
	if diff := cmp.Diff([]string{"1", "2", "3"}, eventIDs(first)); diff != "" {
		t.Error(diff)
	}
	if !strings.HasPrefix(first[0].text, "retry: ") {
		t.Errorf("the stream begins with %q", first[0].text)
	}
	resp.Body.Close()
	if lastCursor(first) != "3" {
		t.Fatalf("the cursor is %q", lastCursor(first))
	}

	// Reconnect like an EventSource: with the original URL and the last ID.
	resp = httpGet(ctx, t, url+"/v1/events?after=0", "t-user", "Last-Event-ID", lastCursor(first))
	rest := readSSEMessages(t, resp.Body, 1)
	f.addEvent()
	rest = append(rest, readSSEMessages(t, resp.Body, 1)...)
	if diff := cmp.Diff([]string{"5", "6"}, eventIDs(rest)); diff != "" {
		t.Error(diff)
	}
	if lastCursor(rest) != "6" {
		t.Errorf("the cursor is %q", lastCursor(rest))
	}
}

func TestEventStream_ResumesMidPageWithoutDuplicates(t *testing.T) {
	url := startStreamServer(t, newFakeEventService(3), 0)
	ctx := contextWithTimeout(t)
	first := readSSEMessages(t, httpGet(ctx, t, url+"/v1/events?after=0", "t-user").Body, 2) // read only the first two events of a three-event page
	if lastCursor(first) != "2" {
		t.Fatalf("the cursor behind event 2 is %q", lastCursor(first))
	}
	rest := readSSEMessages(t, httpGet(ctx, t, url+"/v1/events?after=0", "t-user", "Last-Event-ID", lastCursor(first)).Body, 1)
	if diff := cmp.Diff([]string{"3"}, eventIDs(rest)); diff != "" {
		t.Error(diff)
	}
}

func TestEventStream_StartsAtEndWithoutCursor(t *testing.T) {
	f := newFakeEventService(9)
	resp := httpGet(contextWithTimeout(t), t, startStreamServer(t, f, 0)+"/v1/events", "t-user")
	f.addEvent()
	got := readSSEMessages(t, resp.Body, 1)
	if diff := cmp.Diff([]string{"10"}, eventIDs(got)); diff != "" {
		t.Error(diff)
	}
	if got[1].id != "9" {
		t.Errorf("a client that is cut off before the first event has no cursor: %+v", got)
	}
}

func TestEventStream_CursorSkipsFilteredEvents(t *testing.T) {
	f := newFakeEventService(3)
	resp := httpGet(contextWithTimeout(t), t, startStreamServer(t, f, 0)+"/v1/events?after=3", "t-user")
	f.addEvent() // event 4 is filtered out
	f.addEvent()
	got := readSSEMessages(t, resp.Body, 1)
	if !slices.ContainsFunc(got, func(m sseMessage) bool { return m.id == "4" && m.event.ID == "" }) && lastCursor(got) != "5" {
		t.Errorf("got %+v", got)
	}
}

func TestEventStream_SendsHeartbeats(t *testing.T) {
	resp := httpGet(contextWithTimeout(t), t, startStreamServer(t, newFakeEventService(0), 5*time.Millisecond)+"/v1/events", "t-user")
	sc := bufio.NewScanner(resp.Body)
	for n := 0; n < 3; {
		if !sc.Scan() {
			t.Fatal("the stream ended")
		}
		if strings.HasPrefix(sc.Text(), ":") {
			n++
		}
	}
}

// withRevocableTokens returns options whose tokens are valid until the returned flag
// is set.
func withRevocableTokens(o Options) (Options, *atomic.Bool) {
	revoked, known := new(atomic.Bool), o.Authenticate
	o.Authenticate = func(token string) (events.Principal, bool) {
		p, ok := known(token)
		return p, ok && !revoked.Load()
	}
	o.WhyNot = func(string) error { return errors.New("it ended yesterday: renew it") }
	return o, revoked
}

func TestEventStream_EndsWhenTokenIsRevoked(t *testing.T) {
	f := newFakeEventService(0)
	for name, beat := range map[string]time.Duration{"at the next event": time.Hour, "without one": 5 * time.Millisecond} {
		o, revoked := withRevocableTokens(testOptions(f))
		s := newServer(o)
		s.heartbeatInterval = beat
		srv := httptest.NewServer(s.newHandler())
		defer srv.Close()
		resp := httpGet(contextWithTimeout(t), t, srv.URL+"/v1/events", "t-user")
		revoked.Store(true)
		if beat == time.Hour {
			f.addEvent()
		}
		if text, err := io.ReadAll(resp.Body); err != nil || strings.Contains(string(text), "data:") {
			t.Errorf("%s: %v, %s", name, err, text)
		}
	}
}

func TestOutputLongPoll_RechecksToken(t *testing.T) {
	f := &fakeService{}
	o, revoked := withRevocableTokens(testOptions(f))
	f.respond = func(context.Context, string, []byte) events.Answer {
		revoked.Store(true)
		return events.Answer{Status: events.StatusApplied, Result: json.RawMessage(`{"chunks":[],"next":1}`)}
	}
	p := wantProblem(t, doRequest(t, New(o), "t-user", "GET /v1/runs/r1/output?wait=20", ""), 401, "unauthenticated")
	if p.Detail != "it ended yesterday: renew it" {
		t.Errorf("nobody says what to do: %s", p.Detail)
	}
}

func TestEventStream_PassesFilters(t *testing.T) {
	f := newFakeEventService(0)
	resp := httpGet(contextWithTimeout(t), t, startStreamServer(t, f, 0)+"/v1/events?after=0&run=r1&types=run.*,task.queued&types=x", "t-user")
	if resp.StatusCode != http.StatusOK {
		t.Fatal(resp.Status)
	}
	f.fakeService.mu.Lock()
	defer f.fakeService.mu.Unlock()
	if got := f.calls[0]; got.verb != events.VerbGet || got.body != `{"run":"r1"}` {
		t.Errorf("the run is not looked for: %+v", got)
	}
	if got := f.calls[1]; got.body != `{"run":"r1-whole","types":["run.*","task.queued","x"],"limit":100}` {
		t.Errorf("asked %+v", got)
	}
}

func TestEventStream_RejectsInvalidQuery(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"GET /v1/events?after=x", "GET /v1/events?after=-1", "GET /v1/events?type=run.started", "GET /v1/events?after=1&after=2", "GET /v1/events?a=%zz"} {
		wantProblem(t, doRequest(t, New(testOptions(newFakeEventService(0))), "t-user", route, ""), 400, "invalid")
	}
	h := New(testOptions(fixedAnswerService(events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "run not found"})))
	wantProblem(t, doRequest(t, h, "t-user", "GET /v1/events?run=zz", ""), 404, "not_found")
}

func TestEventStream_CDEventsFormat(t *testing.T) {
	f := &fakeService{respond: func(ctx context.Context, _ string, body []byte) events.Answer {
		var q events.ReadEvents
		if err := json.Unmarshal(body, &q); err != nil {
			panic(err)
		}
		page := events.EventPage{Next: 2}
		if q.After == 0 && len(q.Types) == 0 { // the types filter applies to CDEvents, so the service must not get it
			page.Events = []events.Event{{ID: "a", Source: "/run", Type: events.TaskFinished, Data: []byte(`{"run": "r", "kind": "build", "worker": "w"}`)}, {ID: "b", Source: "/run", Type: events.KeyQueued, Data: []byte(`{}`)}}
			page.Cursors = []uint64{1, 2}
		} else {
			<-ctx.Done()
		}
		result, err := json.Marshal(page)
		if err != nil {
			panic(err)
		}
		return events.Answer{Status: events.StatusApplied, Result: result}
	}}
	url := startStreamServer(t, f, 0)
	got := readSSEMessages(t, httpGet(contextWithTimeout(t), t, url+"/v1/events?after=0&form=cdevents&types=dev.cdevents.build.finished.*,dev.cdevents.taskrun.*", "t-user").Body, 3)
	var types, cursors []string
	for _, m := range got {
		if m.event.Type != "" {
			types, cursors = append(types, m.event.Type), append(cursors, m.id)
		}
	}
	want := []string{"dev.cdevents.taskrun.started.0.3.0", "dev.cdevents.taskrun.finished.0.3.0", "dev.cdevents.build.finished.0.3.0"}
	if !slices.Equal(types, want) || !slices.Equal(cursors, []string{"", "", "1"}) {
		t.Errorf("got %q with the cursors %q", types, cursors)
	}
	if resp := httpGet(contextWithTimeout(t), t, url+"/v1/events?form=xml", "t-user"); resp.StatusCode != http.StatusBadRequest && resp.StatusCode != http.StatusUnprocessableEntity {
		t.Errorf("an unknown form is answered %s", resp.Status)
	}
}
