package main

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestEventsFollow_AllIncludesFirstEvent(t *testing.T) {
	f := newFakeEngine(t)
	first := sampleRunEvents(t, "succeeded")[:1]
	var stored atomic.Bool // the fake engine has no events until after the first request
	f.handle(events.VerbEvents, func(p json.RawMessage) events.Answer {
		var q events.ReadEvents
		_ = json.Unmarshal(p, &q)
		switch {
		case !stored.Swap(true):
			return appliedAnswer(t, events.EventPage{})
		case q.End || q.After > 0:
			return appliedAnswer(t, events.EventPage{Next: 1})
		}
		return appliedAnswer(t, events.EventPage{Events: first, Next: 1})
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out := &lineWatcher{want: 1, reached: cancel}
	newApp(strings.NewReader(""), out, io.Discard).execute(ctx, []string{"events", "follow", "--all", "-o", "json"})
	if !strings.Contains(out.String(), first[0].Type) {
		t.Errorf("it prints %q", out.String())
	}
}
