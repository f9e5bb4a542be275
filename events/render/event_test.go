package render_test

import (
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func TestEvent_ClaimsOnlyWhatHappened(t *testing.T) {
	for _, c := range []struct {
		eventType string
		data      events.Happening
		want      string
	}{
		{events.Notification, events.Happening{Channel: "all"}, "Notifying all"},
		{events.EnvironmentDeployed, events.Happening{Environment: "shop", URL: "http://shop"}, "Stopped the application in shop"},
		{events.TaskFinished, events.Happening{Kind: "command", Attempt: 1, Outcome: events.Cancelled}, "The command task was canceled before it started"},
		{events.TaskFinished, events.Happening{Kind: "command", Attempt: 1, Outcome: events.Cancelled, Worker: "w1"}, "The command task was canceled"},
		{events.ApprovalDecided, events.Happening{By: "sam", Decision: events.RequestChanges, Missing: []string{"sam requested changes"}}, "sam requested changes"},
	} {
		if got := render.Event(c.eventType, &c.data, render.Clock{}); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
