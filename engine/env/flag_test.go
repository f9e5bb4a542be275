package env_test

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// newFlagFixture returns a fixture for a feature flag in the environment from
// newWindowedEnv.
func newFlagFixture(t *testing.T) *envFixture {
	l := newWindowedEnv(t, "").setTime("2026-01-05T10:00:00Z")
	l.cat.Flags = map[string]*workflows.Flag{"new-checkout": {Metadata: workflows.Metadata{Name: "new-checkout"}}}
	l.name = "new-checkout@production"
	return l
}

func (l *envFixture) setFlagPercentage(run string, grant int64, share int) env.Transition {
	return l.applyInput(record.Input{ID: "s", Kind: record.InFlagShare, Share: &record.FlagShare{Run: run, Grant: grant, Share: share}})
}

func TestFlag_OnlyLockHolderSetsPercentage(t *testing.T) {
	l := newFlagFixture(t)
	expectStatus(t, l.setFlagPercentage("a", 1, 5), events.StatusStale, false)
	l.requestLock("a")
	tr := l.setFlagPercentage("a", 1, 5)
	expectStatus(t, tr, events.StatusApplied, true)
	if e := tr.Events[0]; e.Type != events.FlagChanged || e.Data.Flag != "new-checkout" || e.Data.Environment != "production" || *e.Data.Share != 5 {
		t.Errorf("%+v", e)
	}
	expectStatus(t, l.setFlagPercentage("a", 1, 5), events.StatusAlready, false)
	expectStatus(t, l.setFlagPercentage("b", 1, 50), events.StatusStale, false)
}

func TestFlag_OffServesNoUsers(t *testing.T) {
	l := newFlagFixture(t)
	l.requestLock("a")
	l.setFlagPercentage("a", 1, 25)
	order := func(id, kind, by string) env.Transition {
		return l.applyInput(record.Input{ID: id, Kind: kind, By: by, Hold: &events.HoldEnvironment{ID: id, Reason: "payments fail"}})
	}
	if a := order("1", record.InFlagOff, "ana").Answer; a.Code != events.CodeDenied || a.Reason != "ana is not allowed to turn off flag new-checkout@production" {
		t.Errorf("%+v", a)
	}
	tr := order("2", record.InFlagOff, "jonas")
	expectStatus(t, tr, events.StatusApplied, true)
	if h := tr.Events[0].Data; *h.Share != 0 || h.By != "jonas" || h.Reason != "payments fail" {
		t.Errorf("%+v", h)
	}
	off := "it was switched off by jonas: payments fail"
	if told := l.lastStatusMessage(); told.Off != off || !told.Open {
		t.Errorf("the run that releases it is told %+v", told)
	}
	if a := order("4", record.InFlagOff, "jonas").Answer; a.Reason != "flag new-checkout is already off: "+off {
		t.Errorf("%+v", a)
	}
	expectStatus(t, l.setFlagPercentage("a", 1, 10), events.StatusApplied, true)
	if got := l.state.Users(l.cat, l.name); got != 0 {
		t.Errorf("%d %% of users get a flag that is off", got)
	}
	expectStatus(t, order("3", record.InFlagOn, "jonas"), events.StatusApplied, true)
	if got, told := l.state.Users(l.cat, l.name), l.lastStatusMessage(); got != 10 || told.Off != "" {
		t.Errorf("%d %% of users have it again, and the run is told %+v", got, told)
	}
}

func TestFlag_GrantReportsFlagOff(t *testing.T) {
	l := newFlagFixture(t)
	l.applyInput(record.Input{ID: "1", Kind: record.InFlagOff, By: "jonas", Hold: &events.HoldEnvironment{ID: "1"}})
	sent := l.requestLock("a").State.(*env.Environment).Outbox
	if len(sent) != 1 || sent[0].Input.Granted.Off != "it was switched off by jonas" {
		t.Errorf("%+v", sent)
	}
}

// lastStatusMessage returns the status message that was last sent to a run.
func (l *envFixture) lastStatusMessage() record.EnvState {
	return *l.state.Outbox[len(l.state.Outbox)-1].Input.EnvState
}

func TestFlag_UndoRestoresPreviousPercentage(t *testing.T) {
	l := newFlagFixture(t)
	l.cat.Flags["new-checkout"].Spec.Shares = map[string]int{"production": 3}
	undo := func(run string, grant int64, share int, before string) env.Transition {
		return l.applyInput(record.Input{ID: "u", Kind: record.InFlagShare, Share: &record.FlagShare{Run: run, Grant: grant, Share: share, Undo: true, Before: before}})
	}
	l.requestLock("a")
	l.setFlagPercentage("a", 1, 40)
	tr := undo("a", 1, 0, "")
	expectStatus(t, tr, events.StatusApplied, true)
	if got := *tr.Events[0].Data.Share; got != 3 || l.state.Users(l.cat, l.name) != 3 {
		t.Errorf("%d %% of users have it, and not those of the file", got)
	}
	expectStatus(t, undo("a", 1, 0, ""), events.StatusAlready, false)
	l.setFlagPercentage("a", 1, 40)
	l.applyInput(record.Input{ID: "r", Kind: record.InEnvRelease, Release: &record.EnvRelease{Run: "a", Grant: 1}})
	if there := l.requestLock("b").State.(*env.Environment).Outbox; there[len(there)-1].Input.Granted.Deployed.Share != 40 {
		t.Errorf("the next run does not know what users have: %+v", there[len(there)-1].Input.Granted)
	}
	l.setFlagPercentage("b", 2, 100)
	l.applyInput(record.Input{ID: "off", Kind: record.InFlagOff, By: "jonas", Hold: &events.HoldEnvironment{ID: "off"}})
	expectStatus(t, undo("b", 2, 40, "a"), events.StatusApplied, true)
	if f := l.state.Flag; f.Share != 40 || f.Run != "a" || f.Off == nil || l.state.Users(l.cat, l.name) != 0 {
		t.Errorf("%+v", f)
	}
}
