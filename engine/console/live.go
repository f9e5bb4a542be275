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
	fragmentStart = `<div class="live" id="live-`
	fragmentEnd   = `</div><!--live-->`
)

var (
	fragmentPattern  = regexp.MustCompile(`(?s)` + fragmentStart + `([^"]*)" data-v="([^"]*)">(.*?)` + fragmentEnd)
	titlePattern     = regexp.MustCompile(`(?s)<title>(.*?)</title>`)
	keepAliveComment = []byte(": the page is alive\n\n")
)

// Timing of live updates.
const (
	liveIdleTimeout     = 15 * time.Second       // render again after this long even without an event
	minRenderInterval   = 500 * time.Millisecond // minimum time between renders
	renderBackoffFactor = 20                     // wait this multiple of the last render time, to limit load on the engine
	liveWriteTimeout    = 30 * time.Second       // disconnect a browser that does not read for this long
)

// fragmentUpdate is the new content of a live fragment. If ID is empty, it is the
// new page title.
type fragmentUpdate struct {
	ID   string `json:"id,omitempty"`
	V    string `json:"v,omitempty"`
	HTML string `json:"html"`
}

// streamUpdates renders the page again after each event and sends the changed
// fragments as server-sent events. It starts by sending every fragment, so a browser
// that reconnects misses nothing. The browser ignores versions that it already has.
func (c *console) streamUpdates(w http.ResponseWriter, v *userRequest, build pageBuilder) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx buffers the events
	out := http.NewResponseController(w)
	send := func(b []byte) bool {
		_ = out.SetWriteDeadline(time.Now().Add(liveWriteTimeout)) // if unsupported, the server's timeouts apply
		_, err := w.Write(b)
		return err == nil && out.Flush() == nil
	}
	for seen := map[string]string{}; ; {
		if _, in := c.authenticate(v.Request); !in {
			return
		}
		// Read the cursor before rendering, so that no event is missed in between.
		newest, err := queryService[events.EventPage](v, events.VerbEvents, events.ReadEvents{End: true})
		if err != nil {
			return // the browser reconnects
		}
		began := time.Now()
		p, err := v.buildPage(build)
		if err != nil {
			return
		}
		text, err := c.renderPage(v.user.Name, p)
		if err != nil || !send(encodeUpdates(text, seen)) {
			return
		}
		select {
		case <-v.Context().Done():
			return
		case <-time.After(max(minRenderInterval, renderBackoffFactor*time.Since(began))):
		}
		if _, err := queryService[events.EventPage](v, events.VerbEvents, events.ReadEvents{After: newest.Next, Run: p.Run, Limit: 1, Wait: liveIdleTimeout.Milliseconds()}); err != nil {
			return
		}
	}
}

// encodeUpdates returns a server-sent event for each fragment of a rendered page
// whose version differs from the one in seen, and updates seen. If nothing changed,
// it returns a keep-alive comment.
func encodeUpdates(text []byte, seen map[string]string) []byte {
	var b bytes.Buffer
	add := func(ch fragmentUpdate) {
		if old, ok := seen[ch.ID]; ok && old == ch.V {
			return
		}
		seen[ch.ID] = ch.V
		data, _ := json.Marshal(ch) // cannot fail: all fields are strings
		fmt.Fprintf(&b, "data: %s\n\n", data)
	}
	for _, m := range fragmentPattern.FindAllSubmatch(text, -1) {
		add(fragmentUpdate{"live-" + string(m[1]), string(m[2]), string(m[3])})
	}
	if m := titlePattern.FindSubmatch(text); m != nil {
		title := strings.TrimSpace(html.UnescapeString(string(m[1])))
		add(fragmentUpdate{V: title, HTML: title})
	}
	if b.Len() == 0 {
		return keepAliveComment
	}
	return b.Bytes()
}
