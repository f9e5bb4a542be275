package main

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestNotifyPreview_UsesServiceFormat(t *testing.T) {
	f := newFakeEngine(t)
	m := events.ChannelMessage{Run: "k3f9", Title: "shop 1f2e3d", Text: "shop waits for <you>\nhttps://p.example/v1/runs/k3f9", Service: "slack"}
	f.stubResults(events.VerbChannelPreview, m)
	got := runCLI(t, "notify", "preview", "releases", "--run", "k3f9")
	if q := lastRequest[events.PreviewChannel](f, events.VerbChannelPreview); got.code != 0 || q.Channel != "releases" || q.Run != "k3f9" ||
		!strings.Contains(got.out, "shop waits for &lt;you&gt;") || strings.Contains(got.out, "AdaptiveCard") {
		t.Errorf("exit %d, asked %+v\n%s%s", got.code, q, got.out, got.stderr)
	}
	m.Service, m.Problem = "", "no such key: x"
	f.stubResults(events.VerbChannelPreview, m)
	if got := runCLI(t, "notify", "preview", "releases"); !strings.Contains(got.out, "Subject: shop 1f2e3d") || !strings.Contains(got.out, "Action.OpenUrl") || !strings.Contains(got.stderr, "no such key") {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	if got := runCLI(t, "notify", "preview", "releases", "--as", "icq"); got.code != exitUsage || !strings.Contains(got.stderr, "mattermost") {
		t.Errorf("exit %d\n%s", got.code, got.stderr)
	}
}

func TestNotifyTest_ReportsDeliveryResult(t *testing.T) {
	f := newFakeEngine(t)
	page := func(list ...events.Event) events.EventPage { return events.EventPage{Events: list, Next: 7} }
	event := func(typ, data string) events.Event { return events.Event{Type: typ, Subject: "m1", Data: []byte(data)} }
	notification := event(events.Notification, `{"run": "m1", "record": 2, "text": "x"}`)
	for _, c := range []struct {
		end  events.Event
		code int
		want string
	}{
		{event(events.TaskFinished, `{"outcome": "succeeded", "outputs": {"sent": true, "service": "teams"}}`), 0, "sent through teams"},
		{event(events.TaskFinished, `{"outcome": "failed", "error": {"code": "channel_refused", "message": "channel \"releases\": hooks.example answered 403 Forbidden"}}`), exitFailed, "403 Forbidden"},
	} {
		f.stubResults(events.VerbChannelTest, events.RunView{ID: "m1"})
		f.stubResults(events.VerbEvents, page(notification, event(events.TaskQueued, `{}`)), page(), page(c.end))
		if got := runCLI(t, "notify", "test", "releases"); got.code != c.code || !strings.Contains(got.out+got.stderr, c.want) {
			t.Errorf("exit %d, want %d and %q\n%s%s", got.code, c.code, c.want, got.out, got.stderr)
		}
	}
	f.stubResults(events.VerbEvents, page(notification), page())
	if got := runCLI(t, "notify", "test", "releases"); got.code != 0 || !strings.Contains(got.out, "has no url") {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
}
