package service_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const shopYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: ship}
spec:
  initial: approve
  states:
    approve: {approval: {quorum: [{role: managers, count: 1}], expires: 1h}, next: ship, onReject: stopped, onExpire: stopped}
    ship: {task: noop, environment: shop, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec:
  target: {local: {}}
  require: [{name: named, expression: run.workflow != ""}]
  breakGlass: {roles: [managers]}
`

// startShopRun starts a run that will enter the environment shop. ask sends requests
// as marta.
func (s *testEngine) startShopRun() (run string, ask func(verb string, req any) events.Answer) {
	s.Helper()
	s.asAdmin(events.VerbApply, events.Apply{ID: "shop", Files: []events.SourceFile{{Name: "shop.yaml", Content: shopYAML}}}, nil)
	marta := s.connect(s.addPrincipal("user", "marta", ""))
	ask = func(verb string, req any) events.Answer {
		return s.request(marta, events.UserSubject("marta", verb), req)
	}
	var view events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "s1", Workflow: "ship"}, &view)
	return view.ID, ask
}

// awaitWaitReason waits until a run has a wait reason of the given kind. For a lock,
// it also waits for the queue position.
func (s *testEngine) awaitWaitReason(run, what string) events.WaitReason {
	s.Helper()
	var why events.WhyView
	q := events.ReadEvents{Run: run, Wait: 100}
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		s.asAdmin(events.VerbWhy, events.GetRun{Run: run}, &why)
		for _, r := range why.Waiting {
			if r.What == what && (what != "lock" || r.Place > 0) {
				return r
			}
		}
		var page events.EventPage
		s.asAdmin(events.VerbEvents, q, &page)
		q.After = page.Next
	}
	s.Fatalf("the run does not wait for %s, but: %+v", what, why.Waiting)
	return events.WaitReason{}
}

// approve approves a run's open approval.
func (s *testEngine) approve(run string, ask func(verb string, req any) events.Answer) {
	s.Helper()
	r := s.awaitWaitReason(run, "approval")
	a := ask(events.VerbDecide, events.Decide{ID: "a" + run, Run: run, State: r.State, Decision: events.Approve, Content: r.Content})
	if a.Status != events.StatusApplied {
		s.Fatalf("approve: %+v", a)
	}
}

func TestHold_BlocksRunUntilExpiry(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	hold := events.HoldEnvironment{ID: "h1", Environment: "shop", Reason: "an incident", Until: time.Now().Add(time.Hour)}
	if a := ask(events.VerbEnvHold, hold); a.Code != events.CodeDenied || !strings.Contains(a.Reason, "is not allowed to hold environment shop") {
		t.Errorf("marta: %+v", a)
	}
	s.asAdmin(events.VerbEnvHold, hold, nil)
	var list events.Environments
	s.asAdmin(events.VerbEnvironments, struct{}{}, &list)
	if e := list.Environments; len(e) != 1 || e[0].Open || e[0].Closed != "held by admin: an incident" || len(e[0].Holds) != 1 || e[0].Until == nil {
		t.Errorf("the environments are %+v", e)
	}
	s.approve(run, ask)
	if r := s.awaitWaitReason(run, "window"); !reflect.DeepEqual(r.Closure, &events.Closure{Kind: events.ClosedByHold, By: "admin", Reason: "an incident"}) || r.Place != 1 || r.Until == nil {
		t.Errorf("why says %+v", r)
	}
	s.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "h2", Environment: "shop", Until: time.Now().Add(2 * time.Second)}, nil)
	s.asAdmin(events.VerbEnvUnhold, events.HoldEnvironment{ID: "u1", Environment: "shop", Hold: "h1"}, nil)
	if r := s.awaitWaitReason(run, "worker"); r.Workers == nil || *r.Workers != 0 { // the hold expired without any further command
		t.Errorf("why says %+v", r)
	}
}

func TestBreakGlass_BypassesHold(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	s.asAdmin(events.VerbEnvHold, events.HoldEnvironment{ID: "h1", Environment: "shop"}, nil)
	s.approve(run, ask)
	s.awaitWaitReason(run, "window")
	glass := events.BreakGlass{ID: "g1", Run: run, Environment: "shop", Reason: "the shop is down"}
	if a := ask(events.VerbBreakGlass, glass); a.Status != events.StatusApplied {
		t.Fatalf("%+v", a)
	}
	if a := ask(events.VerbBreakGlass, glass); a.Status != events.StatusAlready {
		t.Errorf("a repeat: %+v", a)
	}
	s.awaitWaitReason(run, "worker")
	if a := ask(events.VerbEnvUnhold, events.HoldEnvironment{ID: "u1", Environment: "shop"}); a.Code != events.CodeDenied {
		t.Errorf("marta takes the hold away: %+v", a)
	}
}

func TestApply_RemovingFreezeUnblocksRun(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	frozen := strings.Replace(shopYAML, "  target: {local: {}}\n", "  target: {local: {}}\n  windows: {freeze: [{from: '2020-01-01', to: '2100-01-01', reason: indefinitely}]}\n", 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "frozen", Files: []events.SourceFile{{Name: "shop.yaml", Content: frozen}}}, nil)
	s.approve(run, ask)
	if r := s.awaitWaitReason(run, "window"); !reflect.DeepEqual(r.Closure, &events.Closure{Kind: events.ClosedByFreeze, Reason: "indefinitely"}) {
		t.Errorf("why says %+v", r)
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "open", Files: []events.SourceFile{{Name: "shop.yaml", Content: shopYAML}}}, nil)
	s.awaitWaitReason(run, "worker")
}

func TestApply_RelaxingRuleUnblocksRun(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	strict := strings.Replace(shopYAML, `run.workflow != ""`, `run.workflow == "other"`, 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "strict", Files: []events.SourceFile{{Name: "shop.yaml", Content: strict}}}, nil)
	s.approve(run, ask)
	if r := s.awaitWaitReason(run, "rule"); len(r.Rules) != 1 || r.Rules[0].Name != "named" || r.Rules[0].Value != false {
		t.Errorf("why says %+v", r)
	}
	s.asAdmin(events.VerbApply, events.Apply{ID: "mild", Files: []events.SourceFile{{Name: "shop.yaml", Content: shopYAML}}}, nil)
	s.awaitWaitReason(run, "worker")
}

func TestWhy_ExplainsEveryRecord(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	s.approve(run, ask)
	s.awaitWaitReason(run, "worker")
	var view events.RunView
	s.asAdmin(events.VerbGet, events.GetRun{Run: run}, &view)
	named := false
	for n := int64(1); n <= view.Records; n++ {
		var why events.WhyView
		s.asAdmin(events.VerbWhy, events.GetRun{Run: run, At: n}, &why)
		if why.At == nil || why.At.Record != n || why.At.Cause == "" {
			t.Fatalf("record %d: %+v", n, why.At)
		}
		for _, d := range why.At.Decisions {
			named = named || d.Name == "named" && d.Of == "Environment/shop" && d.Value == true && len(d.Parts) > 0 && strings.HasPrefix(d.At, "shop.yaml:")
		}
	}
	if !named {
		t.Error("no record explains the environment's rule")
	}
	a := s.request(s.admin, events.AdminSubject("admin", events.VerbWhy), events.GetRun{Run: run, At: view.Records + 100})
	if a.Code != events.CodeNotFound || !strings.Contains(a.Reason, "has records 1 to") {
		t.Errorf("a record that there is not: %+v", a)
	}
}

func TestFreeEnvironment_UnlocksAfterInconclusiveRun(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	first, ask := s.startShopRun()
	s.approve(first, ask)
	s.awaitWaitReason(first, "worker")
	var r events.RunView
	s.asAdmin(events.VerbGet, events.GetRun{Run: first}, &r)
	worker := s.connect(s.addPrincipal("worker", "w1", ""))
	report := func(verb string, req any) {
		t.Helper()
		if a := s.request(worker, events.WorkerSubject("default", "default", "w1", verb), req); a.Status != events.StatusApplied && a.Status != events.StatusAlready {
			t.Fatalf("%s: %+v", verb, a)
		}
	}
	task := r.Tasks[len(r.Tasks)-1].ID
	report(events.VerbAttemptStart, events.StartRequest{Task: task, Run: first, Worker: "w1"})
	report(events.VerbAttemptFinish, events.FinishRequest{Task: task, Run: first, Worker: "w1",
		Result: events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: "unknown", Message: "the power was cut"}}})

	var second events.RunView
	s.asAdmin(events.VerbStart, events.StartRun{ID: "s2", Workflow: "ship"}, &second)
	s.approve(second.ID, ask)
	why := s.awaitWaitReason(second.ID, "lock")
	if why.Holder != first || !strings.Contains(why.Summary, "has ended but still holds the lock because ship was inconclusive") ||
		!strings.Contains(strings.Join(why.Next, "\n"), "penstock environments free shop") {
		t.Errorf("why says %+v", why)
	}
	s.asAdmin(events.VerbEnvFree, events.FreeEnvironment{ID: "f1", Environment: "shop", Reason: "looked at"}, nil)
	s.awaitWaitReason(second.ID, "worker")
}

// A user without permission gets a denial, not a conflict, even while a run has the
// lock.
func TestFreeEnvironment_ChecksPermissionFirst(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	s.approve(run, ask)
	s.awaitWaitReason(run, "worker") // a run that waits for a worker already holds the lock
	kim := s.connect(s.addPrincipal("user", "kim", ""))
	for _, owned := range []bool{true, false} {
		if !owned {
			s.asAdmin(events.VerbOwner, events.NameOwner{None: true}, nil)
		}
		if a := s.request(kim, events.UserSubject("kim", events.VerbEnvFree), events.FreeEnvironment{ID: "f", Environment: "shop"}); a.Code != events.CodeDenied {
			t.Errorf("with an owner: %t: %+v", owned, a)
		}
	}
}

// Removing an environment warns about the runs that use it, in a dry run too.
func TestApply_WarnsAboutRunsInRemovedEnvironment(t *testing.T) {
	t.Parallel()
	s := newTestEngine(t)
	run, ask := s.startShopRun()
	s.approve(run, ask)
	s.awaitWaitReason(run, "worker") // a run that waits for a worker already holds the lock
	without, _, _ := strings.Cut(strings.Replace(shopYAML, ", environment: shop", "", 1), "---")
	for _, dry := range []bool{true, false} {
		var applied events.Applied
		s.asAdmin(events.VerbApply, events.Apply{ID: "gone", Prune: true, DryRun: dry, Files: []events.SourceFile{{Name: "shop.yaml", Content: without}}}, &applied)
		if !slices.ContainsFunc(applied.Meaning, func(m events.Meaning) bool {
			return strings.Contains(m.Text, "Environment shop is removed while run "+run+" has its lock")
		}) {
			t.Errorf("dry run %v: it means %+v", dry, applied.Meaning)
		}
	}
}

func TestEnvironmentQueue_OmitsEndedRuns(t *testing.T) {
	s := newTestEngine(t)
	holder, ask := s.startShopRun()
	s.approve(holder, ask)
	s.awaitWaitReason(holder, events.WaitWorker)
	var canceled, live events.RunView
	for i, v := range []*events.RunView{&canceled, &live} {
		s.asAdmin(events.VerbStart, events.StartRun{ID: []string{"s2", "s3"}[i], Workflow: "ship"}, v)
		s.approve(v.ID, ask)
		if got := s.awaitWaitReason(v.ID, events.WaitLock).Place; got != i+1 {
			t.Fatalf("place = %d, want %d", got, i+1)
		}
	}
	s.asAdmin(events.VerbCancel, events.CancelRun{ID: "c1", Run: canceled.ID}, nil)
	for deadline := time.Now().Add(10 * time.Second); s.awaitWaitReason(live.ID, events.WaitLock).Place != 1; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the canceled run still counts toward the queue position")
		}
	}
	var all events.Environments
	s.asAdmin(events.VerbEnvironments, struct{}{}, &all)
	i := slices.IndexFunc(all.Environments, func(v events.EnvironmentView) bool { return v.Name == "shop" })
	if got, want := all.Environments[i].Queue, []string{live.ID}; !slices.Equal(got, want) {
		t.Errorf("queue = %v, want %v", got, want)
	}
}
