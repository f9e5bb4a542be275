package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// actionFinder finds the commands that a run accepts from a principal. It applies
// each one to a copy of the run's state and discards the result, so that the
// actions always follow the core's own rules.
type actionFinder struct {
	service     *Service
	who         Principal
	definitions run.Definitions
	state       *run.State
	version     int64
	view        *events.RunView
}

// placeholderText fills the reasons and comments that commands require.
const placeholderText = "-"

// addActions sets the actions that a principal can take on a run now.
func (s *Service) addActions(ctx context.Context, who Principal, d run.Definitions, st *run.State, version int64, view *events.RunView, waiting []events.WaitReason) {
	defer func() { // a run must stay readable even if a command on it would panic
		if p := recover(); p != nil {
			s.o.Log.Error("cannot determine the actions of a run", "run", st.ID, "panic", p)
		}
	}()
	f := actionFinder{service: s, who: who, definitions: d, state: st, version: version, view: view}
	f.addDecisions(waiting)
	f.addRetry(ctx)
	if !st.Done() {
		f.addOverride(waiting)
		f.addCommand(ctx, events.ActionPause, record.Input{Kind: record.InPause, Pause: &events.PauseRun{Run: st.ID}})
		f.addCommand(ctx, events.ActionResume, record.Input{Kind: record.InResume, Pause: &events.PauseRun{Run: st.ID}})
		f.addCommand(ctx, events.ActionCancel, record.Input{Kind: record.InCancel, Cancel: &events.CancelRun{Run: st.ID}})
	}
	for _, g := range st.GlassViews() {
		if g.ReviewedBy == "" {
			f.addIfAccepted(events.ActionReview, record.Input{Kind: record.InReview, Review: &events.ReviewRun{Run: st.ID, Environment: g.Environment, Comment: placeholderText}})
		}
	}
}

// simulate returns the response that a command from who would get.
func (f *actionFinder) simulate(who Principal, in record.Input) record.Answer {
	in.ID = rand.Text()
	f.service.setSender(&in, who)
	return run.Step(f.definitions, f.state, f.version+1, in, f.service.o.Owner.Now()).Answer
}

// addIfAccepted adds an action if the run would accept its command, and returns the
// response.
func (f *actionFinder) addIfAccepted(action string, in record.Input) record.Answer {
	a := f.simulate(f.who, in)
	if a.Status == events.StatusApplied && !f.view.Allows(action) {
		f.view.Actions = append(f.view.Actions, action)
	}
	return a
}

// addCommand is like addIfAccepted. In addition, if the principal is denied a
// command that an administrator could send, it records the denial. It reports
// whether the principal's command would be accepted.
func (f *actionFinder) addCommand(ctx context.Context, action string, in record.Input) bool {
	a := f.addIfAccepted(action, in)
	if a.Code == events.CodeDenied && f.view.Denied[action] == "" && f.simulate(Principal{Kind: bus.KindAdmin, Name: f.who.Name}, in).Status == events.StatusApplied {
		f.deny(action, f.service.explainDenial(ctx, f.who, f.state.ID, in, a.Reason))
	}
	return a.Status == events.StatusApplied
}

func (f *actionFinder) deny(action, reason string) {
	if f.view.Denied == nil {
		f.view.Denied = map[string]string{}
	}
	f.view.Denied[action] = reason
}

// addDecisions adds the decisions on the open approval.
func (f *actionFinder) addDecisions(waiting []events.WaitReason) {
	open := f.state.Open
	if open == nil {
		return
	}
	decide := func(action string, d events.Decide) record.Answer {
		d.Run, d.Content = f.state.ID, open.Content
		return f.addIfAccepted(action, record.Input{Kind: record.InDecide, Decide: &d})
	}
	if f.view.You { // You is false if the principal already has a deferred approval that counts
		f.view.Actions = append(f.view.Actions, events.ActionApprove)
	}
	decide(events.ActionReject, events.Decide{Decision: events.Reject})
	// A user who may not request changes may not delegate either, so do not search for
	// delegates.
	if decide(events.ActionRequestChanges, events.Decide{Decision: events.RequestChanges}).Code != events.CodeDenied {
		for _, to := range possibleDelegates(waiting, f.definitions.Now.Person(f.who.Name)) {
			if decide(events.ActionDelegate, events.Decide{Decision: events.Delegate, To: to}).Status == events.StatusApplied {
				break
			}
		}
	}
	decide(events.ActionWithdraw, events.Decide{Decision: events.Withdraw})
	decide(events.ActionEscalate, events.Decide{Decision: events.Escalate})
	decide(events.ActionNameAuthors, events.Decide{Decision: events.NameAuthors, Authors: []string{"git:author@example.com"}})
}

// maxDelegatesTried limits the work of finding one user to delegate to.
const maxDelegatesTried = 10

// possibleDelegates returns a few users to whom the user from might delegate a
// decision.
func possibleDelegates(waiting []events.WaitReason, from string) (users []string) {
	for _, w := range waiting {
		for _, p := range w.People {
			eligible := p.Can || slices.Contains([]string{events.CannotRole, events.CannotPermission, events.CannotDecided, events.CannotUnneeded, events.CannotCredential}, p.Code)
			if eligible && p.User != "" && p.User != from && len(users) < maxDelegatesTried {
				users = append(users, p.User)
			}
		}
	}
	return users
}

// addRetry adds the retry action and the visited states that it can start from.
func (f *actionFinder) addRetry(ctx context.Context) {
	if !f.state.Done() && f.state.Held == nil {
		return
	}
	secrets := map[string]string{} // supply placeholders, because a real retry prompts the caller for secret inputs
	for name, input := range f.definitions.Workflow.Spec.Inputs {
		if input.Secret {
			secrets[name] = run.Mask("0")
		}
	}
	retry := func(from string) bool {
		return f.addCommand(ctx, events.ActionRetry, record.Input{Kind: record.InRetry, Retry: &events.RetryRun{Run: f.state.ID, From: from, Ask: true, Secrets: secrets}})
	}
	tried := map[string]bool{}
	for _, visit := range slices.Backward(f.state.Path) {
		if !tried[visit.State] && retry(visit.State) {
			f.view.RetryFrom = append(f.view.RetryFrom, visit.State)
		}
		tried[visit.State] = true
	}
	if len(tried) == 0 { // the run ended while it was waiting for its concurrency key
		retry("")
	}
}

// addOverride adds the emergency override and the environments that it can be used
// for.
func (f *actionFinder) addOverride(waiting []events.WaitReason) {
	denial := ""
	for _, name := range awaitedEnvironments(waiting) {
		a := f.addIfAccepted(events.ActionBreakGlass, record.Input{Kind: record.InBreakGlass, Glass: &events.BreakGlass{Run: f.state.ID, Environment: name, Reason: placeholderText}})
		switch {
		case a.Status == events.StatusApplied:
			f.view.Overridable = append(f.view.Overridable, name)
		case a.Code == events.CodeDenied:
			denial = cmp.Or(denial, a.Reason)
		}
	}
	if denial != "" && len(f.view.Overridable) == 0 {
		f.deny(events.ActionBreakGlass, denial)
	}
}

// awaitedEnvironments returns the environments that a run is waiting to enter.
func awaitedEnvironments(waiting []events.WaitReason) []string {
	names := map[string]bool{}
	for _, w := range waiting {
		switch w.What {
		case events.WaitApproval:
			if w.Environment == "" { // skip the approval of a rollout step, whose environment the run has already entered
				for _, name := range w.Environments {
					names[name] = true
				}
			}
		case events.WaitRule, events.WaitPromotion, events.WaitEnvironment, events.WaitWindow, events.WaitPeople:
			names[w.Environment] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}
