package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/cdevents"
)

// Settings of the event stream.
const (
	reconnectMs  = 2000             // how long a client waits before it reconnects
	pageSize     = 100              // events per read
	writeTimeout = 30 * time.Second // a client that reads nothing for this long is disconnected
)

// formCDEvents is the value of the form parameter that selects CDEvents.
const formCDEvents = "cdevents"

// passThrough returns an event unchanged.
func passThrough(e events.Event) []events.Event { return []events.Event{e} }

// streamEvents streams events as server-sent events. Each message is one CloudEvent
// in structured JSON. Its id is a cursor: a client that reconnects with it resumes
// after that message, without duplicates.
func (s *server) streamEvents(w http.ResponseWriter, r *http.Request) {
	q, err := s.parseStreamQuery(r)
	if err != nil {
		writeError(w, r, err)
		return
	}
	form := passThrough
	if r.URL.Query().Get("form") == formCDEvents {
		types, site := q.Types, cmp.Or(s.o.URL, "http://"+r.Host)
		q.Types, form = nil, func(e events.Event) []events.Event {
			return slices.DeleteFunc(cdevents.From(&e, site), func(e events.Event) bool { return !events.MatchTypes(types, e.Type) })
		}
	}
	page, err := callAndDecode[events.EventPage](r.Context(), s, events.VerbEvents, q)
	if err != nil {
		writeError(w, r, err)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("X-Accel-Buffering", "no") // otherwise nginx buffers events
	out := &sseWriter{w, http.NewResponseController(w), form}
	if out.send(fmt.Sprintf("retry: %d\n\n", reconnectMs)) != nil || out.sendPage(q.After, page, true) != nil {
		return
	}
	q.After, q.End, q.Wait = page.Next, false, s.heartbeatInterval.Milliseconds()
	s.metrics.openStreams.Inc()
	defer s.metrics.openStreams.Dec()
	s.forwardEvents(r.Context(), out, q)
}

// parseStreamQuery reads the filters and the cursor of a request. Without a cursor,
// the stream has only new events.
func (s *server) parseStreamQuery(r *http.Request) (q events.ReadEvents, err error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return q, badRequestf("invalid query string: %v", err)
	}
	for name, values := range params {
		switch name {
		case "run", "after", "form":
			if len(values) > 1 {
				return q, badRequestf("query parameter %s may be given only once", name)
			}
		case "types":
			for _, v := range values {
				q.Types = append(q.Types, strings.FieldsFunc(v, func(r rune) bool { return r == ',' })...)
			}
		default:
			return q, badRequestf("unknown query parameter %s; use run, types, after or form", name)
		}
	}
	if form := params.Get("form"); form != "" && form != formCDEvents {
		return q, badRequestf("unknown value %q for query parameter form; use %s", form, formCDEvents)
	}
	q.Limit = pageSize
	cursor := params.Get("after")
	if last := r.Header.Get("Last-Event-ID"); last != "" { // the header overrides the query, because a client reconnects with its original URL
		cursor = last
	}
	if q.End = cursor == ""; !q.End {
		if q.After, err = strconv.ParseUint(cursor, 10, 64); err != nil {
			return q, badRequestf("invalid cursor %q; use the id of an event from this stream, or 0 for the oldest stored event", cursor)
		}
	}
	if run := params.Get("run"); run != "" {
		q.Run, err = s.resolveRunID(r.Context(), run)
	}
	return q, err
}

// resolveRunID expands a prefix to a full run ID.
func (s *server) resolveRunID(ctx context.Context, prefix string) (string, error) {
	run, err := callAndDecode[events.RunView](ctx, s, events.VerbGet, events.GetRun{Run: prefix})
	if err != nil {
		return "", err
	}
	return run.ID, nil
}

// forwardEvents sends pages of events until the client disconnects, its token
// becomes invalid, or the engine fails to respond. The client then reconnects.
func (s *server) forwardEvents(ctx context.Context, out *sseWriter, q events.ReadEvents) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		page events.EventPage
		err  error
	}
	answers := make(chan result, 1)
	read := func(q events.ReadEvents) {
		go func() {
			page, err := callAndDecode[events.EventPage](ctx, s, events.VerbEvents, q)
			answers <- result{page, err}
		}()
	}
	beat := time.NewTicker(s.heartbeatInterval)
	defer beat.Stop()
	read(q)
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-beat.C:
			if s.recheckToken(ctx) != nil {
				return
			}
			err = out.send(": the stream is alive\n\n")
		case a := <-answers:
			if a.err != nil || s.recheckToken(ctx) != nil {
				return
			}
			err = out.sendPage(q.After, a.page, false)
			q.After = a.page.Next
			read(q)
		}
		if err != nil {
			return
		}
	}
}

// sseWriter writes server-sent events to one client.
type sseWriter struct {
	w       http.ResponseWriter
	ctrl    *http.ResponseController
	convert func(events.Event) []events.Event // maps an event to the events that the client gets
}

// sendPage sends a page of events. The ID of each event is the cursor to resume
// after it, and the last event gets the page's cursor. If the page ends without
// sending that cursor, and the cursor has advanced or always is set, sendPage sends
// an ID without data. Clients store such an ID without seeing a message.
func (s *sseWriter) sendPage(after uint64, p events.EventPage, always bool) error {
	var b bytes.Buffer
	cursorSent := false // whether the page's cursor was written
	for i, ev := range p.Events {
		list := s.convert(ev)
		for n, one := range list {
			data, err := json.Marshal(one)
			if err != nil {
				return err
			}
			switch last := n == len(list)-1; { // only the last converted event gets an ID, so a reconnecting client misses none
			case last && i == len(p.Events)-1:
				cursorSent = true
				fmt.Fprintf(&b, "id: %d\n", p.Next)
			case last && i < len(p.Cursors):
				fmt.Fprintf(&b, "id: %d\n", p.Cursors[i])
			}
			fmt.Fprintf(&b, "data: %s\n\n", data)
		}
	}
	if !cursorSent && (always || p.Next != after) {
		fmt.Fprintf(&b, "id: %d\n\n", p.Next)
	}
	return s.send(b.String())
}

func (s *sseWriter) send(text string) error {
	if text == "" {
		return nil
	}
	s.ctrl.SetWriteDeadline(time.Now().Add(writeTimeout)) // if unsupported, the server's timeouts apply
	if _, err := s.w.Write([]byte(text)); err != nil {
		return err
	}
	return s.ctrl.Flush()
}
