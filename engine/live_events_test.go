package engine

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// A subscription to all live events delivers only those about runs that its user may
// read.
func TestLiveEvents_FilteredByPermission(t *testing.T) {
	t.Parallel()
	m := startStandalone(t)
	seq := 0
	next := func() string { seq++; return fmt.Sprint(seq) }
	apply := func(reads string) {
		t.Helper()
		text := fmt.Sprintf(`apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {reader: {users: [ana]}}
  permissions: [{roles: [reader], allow: [run.read], workflows: [%s]}]
`, reads)
		for _, name := range []string{"mine", "theirs"} {
			text += "---\n" + strings.Replace(waitingWorkflowYAML, "NAME", name, 1)
		}
		var done events.Applied
		m.mustRequest(t, events.VerbApply, events.Apply{ID: next(), Files: []events.SourceFile{{Name: "d.yaml", Content: text}}}, &done)
		if len(done.Problems) > 0 {
			t.Fatal(done.Text)
		}
	}
	apply("mine")

	cred, err := m.broker.AddPrincipal(bus.KindUser, "ana", "")
	if err != nil {
		t.Fatal(err)
	}
	ana, err := nats.Connect(m.Info().NATS, nats.UserInfo(cred.User, cred.Password), nats.CustomInboxPrefix(cred.InboxPrefix),
		nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond), nats.IgnoreAuthErrorAbort())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ana.Close)
	arrived := make(chan string, 1000) // receives the run ID of each event, once per subscription
	for _, subject := range []string{"penstock.live.>", "penstock.live.default.*.*.run=2Estarted"} {
		if _, err := ana.Subscribe(subject, func(msg *nats.Msg) {
			var e events.Event
			if err := json.Unmarshal(msg.Data, &e); err == nil && events.ShortType(e.Type) == "run.started" {
				arrived <- e.Subject
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := ana.Flush(); err != nil {
		t.Fatal(err)
	}
	heard := map[string]int{}
	hears := func(run string) bool { // reports whether both subscriptions received the run's event
		timeout := time.After(100 * time.Millisecond)
		for heard[run] < 2 {
			select {
			case run := <-arrived:
				heard[run]++
			case <-timeout:
				return false
			}
		}
		return true
	}
	start := func(workflow string) string {
		t.Helper()
		var r events.RunView
		m.mustRequest(t, events.VerbStart, events.StartRun{ID: next(), Workflow: workflow}, &r)
		return r.ID
	}
	// listens waits until ana receives events of a run that she may read, since she may
	// have to reconnect.
	listens := func() {
		t.Helper()
		eventually(t, "ana is notified about her own run", func() bool { return hears(start("mine")) })
	}

	// silent checks that ana receives no event for a run that she may not read. Events
	// arrive in order, so once a later run's event has arrived, the earlier one was
	// never sent.
	silent := func(when string) {
		t.Helper()
		run := start("theirs")
		listens()
		if heard[run] > 0 {
			t.Errorf("%s, ana is notified about a run that she cannot read", when)
		}
	}
	listens()
	silent("at first")
	apply("mine, theirs")
	listens()
	shown := start("theirs")
	eventually(t, "ana is notified about a run that she can now read", func() bool { return hears(shown) })
	apply("mine")
	silent("after she has lost the permission")
}

const waitingWorkflowYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: NAME}
spec:
  initial: rest
  states:
    rest: {wait: {for: 1h}, next: done}
    done: {final: succeeded}
`

// A Go program that predates installation owners creates an installation without
// one, and its bots need no role.
func TestInstallation_HasNoOwnerByDefault(t *testing.T) {
	m := startStandalone(t, func(e *Engine) { e.o.Owned = false })
	if owner := m.defs.Owner(); owner != "" {
		t.Errorf("it belongs to %q", owner)
	}
	if got := m.requestAs(t, "bot", events.VerbEvents, events.ReadEvents{}); got.Status != events.StatusApplied {
		t.Errorf("a bot without a role reads events: %+v", got)
	}
}
