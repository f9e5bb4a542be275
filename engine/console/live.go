package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Delimiters of a live fragment. User text is HTML-escaped, so it cannot contain
// them.
const (
	pieceBegin = `<div class="live" id="live-`
	pieceEnd   = `</div><!--live-->`
)

var (
	pieces  = regexp.MustCompile(`(?s)` + pieceBegin + `([^"]*)" data-v="([^"]*)">(.*?)` + pieceEnd)
	titled  = regexp.MustCompile(`(?s)<title>(.*?)</title>`)
	comment = []byte(": the page is alive\n\n")
)

// Timing of live updates.
const (
	idle    = 15 * time.Second       // render again after this long even without an event
	calm    = 500 * time.Millisecond // minimum time between renders
	costs   = 20                     // wait this multiple of the last render time, to limit load on the engine
	patient = 30 * time.Second       // disconnect a browser that does not read for this long
)

// fragmentUpdate is the new content of a live fragment. If ID is empty, it is the
// new page title.
type change struct {
	ID   string `json:"id,omitempty"`
	V    string `json:"v,omitempty"`
	HTML string `json:"html"`
}

// streamUpdates renders the page again after each event and sends the changed
// fragments as server-sent events. It starts by sending every fragment, so a browser
// that reconnects misses nothing. The browser ignores versions that it already has.
func (c *console) follow(w http.ResponseWriter, v *visit, make maker) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx buffers the events
	out := http.NewResponseController(w)
	send := func(b []byte) bool {
		_ = out.SetWriteDeadline(time.Now().Add(patient)) // if unsupported, the server's timeouts apply
		_, err := w.Write(b)
		return err == nil && out.Flush() == nil
	}
	for seen := map[string]string{}; ; {
		if _, in := c.visitor(v.Request); !in {
			return
		}
		// Read the cursor before rendering, so that no event is missed in between.
		newest, err := ask[events.EventPage](v, events.VerbEvents, events.ReadEvents{End: true})
		if err != nil {
			return // the browser reconnects
		}
		began := time.Now()
		p, err := v.make(make)
		if err != nil {
			return
		}
		text, err := c.render(v.who.Name, p)
		if err != nil || !send(changes(text, seen)) {
			return
		}
		select {
		case <-v.Context().Done():
			return
		case <-time.After(max(calm, costs*time.Since(began))):
		}
		if _, err := ask[events.EventPage](v, events.VerbEvents, events.ReadEvents{After: newest.Next, Run: p.Run, Limit: 1, Wait: idle.Milliseconds()}); err != nil {
			return
		}
	}
}

// encodeUpdates returns a server-sent event for each fragment of a rendered page
// whose version differs from the one in seen, and updates seen. If nothing changed,
// it returns a keep-alive comment.
func changes(text []byte, seen map[string]string) []byte {
	var b bytes.Buffer
	add := func(ch change) {
		if old, ok := seen[ch.ID]; ok && old == ch.V {
			return
		}
		seen[ch.ID] = ch.V
		data, _ := json.Marshal(ch) // cannot fail: all fields are strings
		fmt.Fprintf(&b, "data: %s\n\n", data)
	}
	for _, m := range pieces.FindAllSubmatch(text, -1) {
		add(change{"live-" + string(m[1]), string(m[2]), string(m[3])})
	}
	if m := titled.FindSubmatch(text); m != nil {
		title := strings.TrimSpace(html.UnescapeString(string(m[1])))
		add(change{V: title, HTML: title})
	}
	if b.Len() == 0 {
		return comment
	}
	return b.Bytes()
}
