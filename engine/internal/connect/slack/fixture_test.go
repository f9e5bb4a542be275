package slack_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/engine/internal/testing/slacktest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// fakeEngine simulates an engine with one run, which needs two approvals. Ana is the
// author of the change.
type fakeEngine struct {
	mu         sync.Mutex
	run        events.RunView
	content    string
	decisions  []events.Decide
	decidedBy  map[string]string // decision ID → user
	plan       events.RollbackPlan
	rollbacks  []events.RollbackEnvironment
	eventLog   []events.Event
	eventAdded chan struct{}
}

func newFakeEngine() *fakeEngine {
	d := &fakeEngine{content: "sha256:one", decidedBy: map[string]string{}, eventAdded: make(chan struct{}), plan: productionPlan()}
	d.run = events.RunView{ID: "k3f9", Workflow: "release", Title: "release v1 <!channel>", Status: "waiting", State: "approve", Doing: events.DoingPeople, RequestedBy: "ana"}
	d.updateWaitReason()
	return d
}

// updateWaitReason lists the approvals that the run still needs.
func (d *fakeEngine) updateWaitReason() {
	until := time.Unix(1764003600, 0)
	lacks := fmt.Sprintf("%d more lead", 2-len(d.decisions))
	d.run.SeatsFor = []string{"production"}
	d.run.Waiting = []events.WaitReason{{State: "approve", What: "approval", Content: d.content, Missing: []string{lacks}, Can: []string{"li", "marta"}, Until: &until,
		Bound:  map[string]string{"inputs.note": "<https://evil.example|see here>", "deploys to production": "sha256:ab12"},
		People: []events.PersonView{{User: "li", Roles: []string{"lead"}, Can: true}, {User: "jonas", Roles: []string{"head"}}}}}
}

func (d *fakeEngine) emitEvent(typ string, h events.Happening) {
	h.Run, h.Title = "k3f9", "release v1"
	data, _ := json.Marshal(h)
	d.eventLog = append(d.eventLog, events.Event{ID: fmt.Sprint(len(d.eventLog) + 1), Type: typ, Subject: "k3f9", Time: time.Now(), Data: data})
	close(d.eventAdded)
	d.eventAdded = make(chan struct{})
}

// notify emits a standard notification about the pending approval.
func (d *fakeEngine) notify(reason string, escalatedTo ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.emitEvent(events.Notification, events.Happening{Channel: "releases", Reason: reason, Content: d.content, Roles: escalatedTo, Standard: true, Text: "the standard text"})
}

// changeContent replaces the content to approve without emitting an event.
func (d *fakeEngine) changeContent(content string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.content = content
	d.updateWaitReason()
}

func newRefusal(code, reason string) error {
	return &bus.Refusal{Status: events.StatusRefused, Code: code, Reason: reason}
}

func (d *fakeEngine) decide(who string, r events.Decide) error {
	switch {
	case d.decidedBy[r.ID] == who:
		return nil
	case who == "ana":
		return newRefusal(events.CodeDenied, "ana is an author of this change")
	case r.Content != d.content:
		d.emitEvent(events.ApprovalRefused, events.Happening{})
		return newRefusal(events.CodeConflict, "the content has changed")
	case slices.Contains(slices.Collect(func(yield func(string) bool) {
		for _, by := range d.decidedBy {
			if !yield(by) {
				return
			}
		}
	}), who):
		return newRefusal(events.CodeConflict, who+" has already approved")
	}
	d.decidedBy[r.ID] = who
	d.decisions = append(d.decisions, r)
	d.updateWaitReason()
	if len(d.decisions) == 2 || r.Decision == events.Reject {
		now := time.Now()
		d.run.Waiting, d.run.Doing, d.run.Status, d.run.Outcome, d.run.EndedAt = nil, "", "done", events.Succeeded, &now
		d.run.Short = "succeeded in state done"
		if r.Decision == events.Reject {
			d.run.Outcome, d.run.Short = events.Rejected, "rejected in state stopped"
		}
	}
	d.emitEvent(events.ApprovalDecided, events.Happening{By: who, Decision: r.Decision, Comment: r.Comment})
	return nil
}

// clientFor returns a function that handles requests from a user as the engine
// would.
func (d *fakeEngine) clientFor(who string) connect.Ask {
	return func(ctx context.Context, verb string, request, result any) error {
		d.mu.Lock()
		more := d.eventAdded
		defer d.mu.Unlock()
		switch r := request.(type) {
		case events.Decide:
			return d.decide(who, r)
		case events.PlanRollback:
			*result.(*events.RollbackPlan) = d.plan
		case events.RollbackEnvironment:
			d.rollbacks = append(d.rollbacks, r)
			*result.(*events.Redeployment) = events.Redeployment{Run: events.RunView{ID: "r9"}, Plan: d.plan}
		case events.GetRun:
			if !strings.HasPrefix("k3f9", r.Run) {
				return newRefusal(events.CodeNotFound, "run "+r.Run+" not found")
			}
			*result.(*events.RunView) = d.run
		case events.ListRuns:
			result.(*events.RunList).Runs = []events.RunView{d.run}
		case events.ReadEvents:
			page := result.(*events.EventPage)
			page.Next = uint64(len(d.eventLog))
			for i := r.After; i < page.Next && !r.End; i++ {
				page.Events, page.Cursors = append(page.Events, d.eventLog[i]), append(page.Cursors, i+1)
			}
			if len(page.Events) == 0 && !r.End {
				d.mu.Unlock()
				select {
				case <-more:
				case <-ctx.Done():
				}
				d.mu.Lock()
				return ctx.Err()
			}
		}
		return nil
	}
}

// usersBySlackID maps Slack identities to the users in Roles.
var usersBySlackID = map[string]string{"slack:T1/UANA": "ana", "slack:T1/ULI": "li", "slack:T1/UMARTA": "marta", "slack:T1/UJONAS": "jonas"}

func newTestCatalog() *workflows.Catalog {
	roles := &workflows.Roles{}
	roles.Spec.Users = map[string]*workflows.User{}
	for id, name := range usersBySlackID {
		roles.Spec.Users[name] = &workflows.User{Identities: []string{id}}
	}
	chat := &workflows.Chat{To: "C1"}
	return &workflows.Catalog{Roles: []*workflows.Roles{roles}, Channels: map[string]*workflows.Channel{"releases": {Spec: workflows.ChannelSpec{Chat: chat}}}}
}

// fixture connects an App to a fake Slack workspace and a fakeEngine.
type fixture struct {
	*slacktest.Server
	*fakeEngine
	app     *slack.App
	options slack.Options
	memory  connect.Memory
	catalog *workflows.Catalog
	t       *testing.T
}

// newFixture returns a fixture with the given number of Socket Mode connections.
// With none, Slack delivers interactions over HTTP.
func newFixture(t *testing.T, sockets int) *fixture {
	t.Helper()
	o := &fixture{Server: slacktest.New(t), fakeEngine: newFakeEngine(), memory: connect.NewMemory(natstest.Bucket(t), "slack"), catalog: newTestCatalog(), t: t}
	c := connect.Connection{Name: "slack", Kind: connect.Slack, URL: o.URL, Secrets: map[string]string{connect.SecretToken: slacktest.BotToken}}
	if sockets > 0 {
		c.Secrets[connect.SecretApp] = slacktest.AppToken
	} else {
		c.Secrets[connect.SecretWebhook] = slacktest.Secret
	}
	o.options = slack.Options{Connection: c, Ask: o.clientFor("engine"), As: o.clientFor, Link: func(run string) string { return "https://penstock.example/runs/" + run }, Every: time.Millisecond, Carrier: "carrier", Heard: func(error) {}, Log: slog.New(slog.DiscardHandler),
		Catalog: func() *workflows.Catalog { return o.catalog }, User: func(id string) (string, error) { return usersBySlackID[id], nil }}
	o.app = slack.New(o.options)
	o.Deliver = func(header http.Header, body []byte) int {
		if err := o.app.Webhook(t.Context(), header, body); err != nil {
			t.Log(err)
			return http.StatusUnauthorized
		}
		return http.StatusOK
	}
	o.emitEvent(events.RunStarted, events.Happening{})
	if err := o.memory.Save(t.Context(), 1); err != nil { // start the mirror after the RunStarted event instead of at the end of the log
		t.Fatal(err)
	}
	for range sockets {
		o.startBackground(func(ctx context.Context) { o.app.Listen(ctx) })
	}
	o.Until("sockets", func() bool { return o.Sockets() == sockets })
	return o
}

// startBackground calls fn in a goroutine until the test ends or stop is called.
func (o *fixture) startBackground(fn func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); fn(ctx) }()
	stop = func() { cancel(); <-ended }
	o.t.Cleanup(stop)
	return stop
}

// startMirror publishes runs to Slack until stop is called.
func (o *fixture) startMirror() (stop func()) {
	return o.startBackground(func(ctx context.Context) {
		connect.Run(ctx, connect.Options{Mirror: o.app, Memory: o.memory, Ask: o.clientFor("engine"), Log: slog.New(slog.DiscardHandler), Settle: 5 * time.Millisecond, Pause: 5 * time.Millisecond})
	})
}

// postApprovalRequest starts the mirror, notifies the channel and returns the posted
// message.
func (o *fixture) postApprovalRequest() slacktest.Message {
	o.t.Helper()
	o.startMirror()
	o.notify("")
	return o.waitForMessage("Waiting for approval")
}

// waitForMessage waits until the channel's only message contains text, and returns
// it.
func (o *fixture) waitForMessage(text string) (m slacktest.Message) {
	o.t.Helper()
	o.Until("a message with "+text, func() bool {
		all := o.Messages("C1")
		if len(all) > 1 {
			o.t.Fatalf("there are %d messages: %+v", len(all), all)
		}
		if len(all) == 1 {
			m = all[0]
		}
		return strings.Contains(m.Shown(), text)
	})
	return m
}
