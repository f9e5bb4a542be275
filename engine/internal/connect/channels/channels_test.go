package channels

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const definitionsYAML = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop, labels: {team: payments}}
spec: {initial: done, states: {done: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production, labels: {tier: live}}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: all}
spec: {about: [{}]}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: live}
spec: {about: [{labels: {team: payments, tier: live}, outcomes: [failed], waiting: 30m}, {environments: ['prod*'], waiting: 30m, urgent: true}]}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: others}
spec: {about: [{workflows: ['other*']}, {labels: {team: search}}]}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: daily}
spec: {about: [{outcomes: [failed, succeeded]}, {outcomes: [expired], urgent: true}], digest: {at: '09:00'}}
`

// mirrorFixture is a Mirror with fake runs and a fake clock. It records the
// notifications that are sent.
type mirrorFixture struct {
	*Mirror
	runs    map[string]*run.State
	now     time.Time
	sent    []string
	sendErr error
}

func newMirrorFixture(t *testing.T) *mirrorFixture {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "a.yaml", Content: []byte(definitionsYAML)}})
	if len(problems) > 0 {
		t.Log(parse.Text(problems))
	}
	o := &mirrorFixture{runs: map[string]*run.State{}, now: time.Date(2026, 12, 23, 12, 0, 0, 0, time.UTC)}
	cat := set.Catalog()
	note := func(run, key string, tell record.Tell) error {
		if o.sendErr != nil {
			return o.sendErr
		}
		o.sent = append(o.sent, strings.TrimSpace(fmt.Sprintf("%s %s: %s %v %s%s", run, tell.Channel, key, tell.Urgent, tell.Reason, tell.Text)))
		return nil
	}
	o.Mirror = New(Options{Catalog: func() *workflows.Catalog { return cat }, Now: func() time.Time { return o.now }, Skip: "message", News: natstest.Bucket(t),
		Log: slog.New(slog.DiscardHandler), Link: func(run string) string { return "https://p.example/runs/" + run },
		State: func(_ context.Context, id string) (*run.State, error) { return o.runs[id], nil },
		Tell:  func(_ context.Context, run, key string, tell record.Tell) error { return note(run, key, tell) },
		Post:  func(_ context.Context, key, title string, tell record.Tell) error { return note(title, key, tell) },
		Ask: func(_ context.Context, _ string, request, result any) error {
			st := o.runs[request.(events.GetRun).Run]
			*result.(*events.RunView) = events.RunView{ID: st.ID, Title: st.Title, Outcome: st.Outcome, Short: "since then " + st.Outcome}
			return nil
		}})
	return o
}

// updateRun calls Update with events of the given types and returns its result and
// the notifications that it sent.
func (o *mirrorFixture) updateRun(t *testing.T, st *run.State, before connect.Shown, types ...string) (connect.Shown, []string) {
	t.Helper()
	o.runs[st.ID], o.sent = st, nil
	var news []events.Event
	for _, typ := range types {
		data, _ := json.Marshal(events.Happening{Run: st.ID, Channel: "daily"})
		news = append(news, events.Event{Type: typ, Subject: st.ID, Data: data})
	}
	shown, err := o.Update(t.Context(), connect.Change{Run: &events.RunView{ID: st.ID, Title: st.Title, Outcome: st.Outcome, Short: "ended " + st.Outcome}, News: news, Before: before.Memory})
	if err != nil {
		t.Fatal(err)
	}
	return shown, o.sent
}

func assertSent(t *testing.T, got []string, lines ...string) {
	t.Helper()
	if !slices.Equal(got, lines) {
		t.Errorf("told\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(lines, "\n"))
	}
}

func TestUpdate_NotifiesMatchingChannelsOnce(t *testing.T) {
	o := newMirrorFixture(t)
	st := &run.State{ID: "r1", Workflow: "shop", Phase: "running", Open: &run.Approval{State: "ask", Visit: 1, AskedAt: o.now.UnixMilli(), Envs: []string{"production"}}}
	shown, told := o.updateRun(t, st, connect.Shown{}, events.ApprovalRequested)
	asked := fmt.Sprint("asked ask ", o.now.UnixMilli())
	assertSent(t, told, "r1 all: all "+asked+" 0s false")
	if !shown.Again.Equal(o.now.Add(30 * time.Minute)) {
		t.Errorf("it looks again at %v", shown.Again)
	}
	o.now = shown.Again
	shown, told = o.updateRun(t, st, shown)
	assertSent(t, told, "r1 live: live "+asked+" 30m true pending for 30m")
	shown, told = o.updateRun(t, st, shown, events.ApprovalRequested)
	assertSent(t, told)
	st = &run.State{ID: "r1", Workflow: "shop", Phase: "done", Outcome: "failed", Ends: 1, Given: []*run.Approval{st.Open}}
	shown, told = o.updateRun(t, st, shown, events.RunFinished)
	assertSent(t, told, "r1 all: all end 1 false", "r1 live: live end 1 false")
	_, told = o.updateRun(t, st, shown, events.RunFinished)
	assertSent(t, told)
	st = &run.State{ID: "r2", Workflow: "message", Phase: "done", Outcome: "succeeded", Ends: 1}
	_, told = o.updateRun(t, st, connect.Shown{}, events.RunFinished)
	assertSent(t, told)
}

func TestDigest_ReportsEachRunOnce(t *testing.T) {
	o := newMirrorFixture(t)
	daily, due := o.Catalog().Channels["daily"], func() time.Time { return o.Catalog().Channels["daily"].Spec.Digest.Latest(o.now) }
	digests := func() []string {
		t.Helper()
		o.sent = nil
		if err := o.sendDigestIfDue(t.Context(), daily, due()); err != nil && o.sendErr == nil {
			t.Fatal(err)
		}
		return o.sent
	}
	assertSent(t, digests()) // the first call only records the start time
	o.updateRun(t, &run.State{ID: "r1", Title: "one", Workflow: "x", Phase: "done", Outcome: "succeeded"}, connect.Shown{}, events.RunFinished)
	o.updateRun(t, &run.State{ID: "r2", Title: "two", Workflow: "x", Phase: "done", Outcome: "failed"}, connect.Shown{}, events.RunFinished)
	o.updateRun(t, &run.State{ID: "r3", Title: "three", Workflow: "x", Phase: "running"}, connect.Shown{}, events.NotificationCollected)
	o.updateRun(t, &run.State{ID: "r4", Title: "four", Workflow: "x", Phase: "done", Outcome: "expired"}, connect.Shown{}, events.RunFinished)
	if last := o.sent[len(o.sent)-1]; last != "r4 daily: daily end 0 true" {
		t.Errorf("what is urgent waits for the digest: %s", last)
	}
	assertSent(t, digests())

	o.now = o.now.Add(48 * time.Hour) // no engine was running at 09:00 on the first day
	o.runs["r3"].Outcome = "rejected"
	o.sendErr = fmt.Errorf("away")
	assertSent(t, digests())
	o.sendErr = nil
	text := "Runs since Dec 23, 2026 09:00 UTC: 1 failed, 1 rejected, 1 succeeded\n" +
		"two: ended failed https://p.example/runs/r2\nthree: since then rejected https://p.example/runs/r3\none: ended succeeded https://p.example/runs/r1"
	assertSent(t, digests(), fmt.Sprintf("Digest of daily daily: digest %d false %s", due().Unix(), text))
	assertSent(t, digests())
	o.now = o.now.Add(24 * time.Hour)
	assertSent(t, digests()) // no digest is sent without new runs

	o.updateRun(t, &run.State{ID: "r5", Workflow: "x", Phase: "done", Outcome: "failed"}, connect.Shown{}, events.RunFinished)
	cat := o.Catalog()
	o.Catalog = func() *workflows.Catalog { return &workflows.Catalog{} }
	if err := o.deleteOrphanedDigests(t.Context()); err != nil {
		t.Fatal(err)
	}
	o.Catalog = func() *workflows.Catalog { return cat }
	if news, err := o.loadDigestItems(t.Context(), "daily"); len(news) > 0 || err != nil {
		t.Errorf("of a channel without a digest there is left %v, %v", news, err)
	}
}
