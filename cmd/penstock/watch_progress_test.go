package main

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestWatch_PrintsProgressAndApprovalHint(t *testing.T) {
	f := newFakeEngine(t)
	clock, polls := now, 0
	f.handle(events.VerbGet, func(json.RawMessage) events.Answer {
		clock = clock.Add(20 * time.Second)
		polls++
		r := waitingRun()
		switch {
		case polls < 4:
			r.Status, r.Waiting = "running", nil
			r.Tasks = []events.TaskView{{State: "build", Kind: "build", Status: "running", StartedAt: &now}}
		case polls > 5:
			r = doneRun("succeeded")
		}
		return appliedAnswer(t, r)
	})
	f.stubResults(events.VerbEvents, events.EventPage{})
	f.stubResults(events.VerbOutput, events.Output{Next: 1, Chunks: []events.OutputChunk{{State: "build", Chunk: events.Chunk{Text: "compiling a\ncompiling b\n"}}}})
	var stderr strings.Builder
	a := newApp(nil, io.Discard, &stderr)
	a.now = func() time.Time { return clock }
	if code := a.execute(t.Context(), []string{"watch", "k3f9"}); code != exitOK {
		t.Errorf("exit %d", code)
	}
	// Progress is printed after 30s of silence and polls are 20s apart, so exactly one
	// progress line is expected.
	if want := "… build 1m | compiling b\nhint: penstock approve " + runID + " approve\n"; stderr.String() != want {
		t.Errorf("got %q\nwant %q", stderr.String(), want)
	}
}
