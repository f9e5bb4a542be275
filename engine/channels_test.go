package engine

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

const subscribedChannelYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: ship, labels: {team: payments}}
spec: {initial: over, states: {over: {final: failed}}}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: payments}
spec: {url: 'env:PAYMENTS_CHAT', about: [{labels: {team: payments}, outcomes: [failed]}]}
`

func TestChannel_NotifiedOfSubscribedRuns(t *testing.T) {
	m := startStandalone(t)
	start := func(id string) (r events.RunView) {
		m.mustRequest(t, events.VerbStart, events.StartRun{ID: id, Workflow: "ship"}, &r)
		return r
	}
	quiet := strings.Replace(subscribedChannelYAML, "about:", "templates: {}, about: [] #", 1)
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: quiet}}}, nil)
	before := start("before")
	eventually(t, "the end of the first run is no news any more", func() bool {
		return slices.ContainsFunc(m.publishedEvents(t), func(e string) bool { return strings.Contains(e, events.RunFinished) })
	})
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "d.yaml", Content: subscribedChannelYAML}}}, nil)
	eventually(t, "the engine follows what happens", func() bool {
		at, _, err := connect.NewMemory(m.mirrorState, "channels").Load(t.Context())
		return err == nil && at > 0
	})
	after := start("after")
	var told []string
	eventually(t, "the channel is notified about the run", func() bool {
		told = slices.DeleteFunc(m.publishedEvents(t), func(e string) bool { return !strings.Contains(e, events.Notification) })
		return len(told) > 0
	})
	if text := strings.Join(told, "\n"); strings.Contains(text, before.ID) || !strings.Contains(text, after.ID+": Failed in state over") {
		t.Errorf("told\n%s", text)
	}

	var sent events.RunView
	m.mustRequest(t, events.VerbChannelTest, events.TestChannel{ID: "t", Channel: "payments"}, &sent)
	eventually(t, "a worker is asked to send the test message", func() bool {
		return strings.Contains(strings.Join(m.readAllEvents(t, events.ReadEvents{Run: sent.ID}), "\n"), events.ShortType(events.TaskQueued))
	})
	var message events.ChannelMessage
	m.mustRequest(t, events.VerbChannelPreview, events.PreviewChannel{Channel: "payments", Run: before.ID}, &message)
	if !strings.Contains(message.Text, before.ID+": Failed in state over") {
		t.Errorf("the preview is %+v", message)
	}
	if a := m.requestAs(t, "zoe", events.VerbChannelTest, events.TestChannel{ID: "t", Channel: "payments"}); a.Code != events.CodeDenied {
		t.Errorf("somebody without a permission sends messages: %+v", a)
	}
}
