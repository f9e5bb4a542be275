package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// runAction is a button that acts on a whole run, such as Retry or Cancel.
type runAction struct {
	Do, Name, Icon, Class string
	Says                  string   // explanation of the effect
	Reason                bool     // a reason is required
	Choose                string   // name of the form field that selects from Among
	Among                 []string // the options; the first is the default
	Why                   string   // why the user is not allowed to do it; empty if allowed
	permission            string
}

// availableActions returns the actions that apply to a run in its current state.
func availableActions(v *userRequest, r *events.RunView) (runActions []runAction) {
	entered := enteredStates(r)
	held := slices.ContainsFunc(r.Waiting, func(w events.WaitReason) bool { return w.What == "held" && w.Environment == "" }) // held by a condition, not by a window or a flag
	if (r.Status == "done" && r.Outcome != events.Succeeded || held) && len(entered) > 0 {
		runActions = append(runActions, runAction{Do: "retry", Name: "Retry", Icon: "undo", Choose: "from", Among: entered, permission: workflows.ActRunRetry,
			Says: "Restarts this run from the selected state, with the workflow version that it started with. Approvals that no longer apply are requested again."})
	}
	if r.Status != "done" {
		if glass, why := overridableEnvironments(v, r); len(glass) > 0 {
			runActions = append(runActions, runAction{Do: "glass", Name: "Emergency override", Icon: "warn", Class: "no", Reason: true, Choose: "environment", Among: glass, Why: why,
				Says: "Lets this run bypass the environment's rules, deployment windows and holds. The override is recorded permanently, and another user must review it."})
		}
		if slices.ContainsFunc(r.Waiting, func(w events.WaitReason) bool { return w.What == "paused" }) {
			runActions = append(runActions, runAction{Do: "resume", Name: "Resume", Icon: "play", permission: workflows.ActRunPause, Says: "Continues the run from where it was paused."})
		} else {
			runActions = append(runActions, runAction{Do: "pause", Name: "Pause", Icon: "pause", permission: workflows.ActRunPause, Says: "No new tasks start until the run is resumed. Running tasks continue."})
		}
		runActions = append(runActions, runAction{Do: "cancel", Name: "Cancel", Icon: "x", Class: "no", Reason: true, permission: workflows.ActRunCancel,
			Says: "Ends the run and rolls back its unfinished changes to environments. This cannot be undone."})
	}
	actions := map[string]bool{}
	for _, d := range runActions {
		if d.permission != "" {
			actions[d.permission] = true
		}
	}
	if len(actions) == 0 {
		return runActions
	}
	// Ignore errors: the check fails for a deleted workflow, but its runs still accept
	// commands.
	may, _ := queryService[events.Access](v, events.VerbAccess, events.AskAccess{Actions: sortedKeys(actions), Thing: r.Workflow})
	for i := range runActions {
		d := &runActions[i]
		if why, barred := may.Cannot[d.permission]; barred {
			d.Why = toSentence("permission denied: " + why)
		}
	}
	return runActions
}

// Barred returns the actions that the user is not allowed to perform.
func (b runBody) Barred() []runAction {
	return slices.DeleteFunc(slices.Clone(b.Deeds), func(d runAction) bool { return d.Why == "" })
}

// enteredStates returns the states that a run can be retried from, most recent
// first.
func enteredStates(r *events.RunView) (names []string) {
	for _, s := range slices.Backward(r.Path) {
		if s.Kind != "final" && !slices.Contains(names, s.State) {
			names = append(names, s.State)
		}
	}
	return names
}

// overridableEnvironments returns the environments that a run is waiting to enter
// and that allow an emergency override. If the user can override any of them, it
// returns only those. Otherwise whyNot names the missing role.
func overridableEnvironments(v *userRequest, r *events.RunView) (names []string, whyNot string) {
	var waitsFor []string
	for _, w := range r.Waiting {
		switch w.What {
		case "approval": // a canary's approval sets Environment, which the run has already entered
			if w.Environment == "" {
				waitsFor = append(waitsFor, w.Environments...)
			}
		case "rule", "promotion", "environment", "window", "people":
			waitsFor = append(waitsFor, w.Environment)
		}
	}
	if len(waitsFor) == 0 {
		return nil, ""
	}
	defs := v.loadDefinitions()
	me, err := queryService[events.Me](v, events.VerbMe, nil)
	var denied, roles []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(waitsFor))) {
		e := defs.Environments[defs.Called(name)]
		switch {
		case e == nil || e.Spec.BreakGlass == nil:
		case slices.ContainsFunc(e.Spec.BreakGlass.Roles, func(role string) bool { return slices.Contains(me.Roles, role) }):
			names = append(names, name)
		default:
			denied, roles = append(denied, name), append(roles, e.Spec.BreakGlass.Roles...)
		}
	}
	switch {
	case len(names) > 0:
		return names, ""
	case err != nil:
		return denied, toSentence(err.Error())
	}
	return denied, "Requires the role " + joinList(slices.Compact(slices.Sorted(slices.Values(roles))), "or") + "."
}

// performRunAction sends the runAction selected in the form to the engine.
func performRunAction(v *userRequest) (string, error) {
	run, id, reason := v.PathValue("run"), "console-"+v.PostFormValue("id"), strings.TrimSpace(v.PostFormValue("reason"))
	do := v.PostFormValue("do")
	if reason == "" && (do == "cancel" || do == "glass") {
		return "", httpErrorf(http.StatusUnprocessableEntity, "enter a reason, which is saved in the run's record")
	}
	var err error
	switch do {
	case "cancel":
		_, err = v.callService(events.VerbCancel, events.CancelRun{ID: id, Run: run, Reason: reason})
	case "pause":
		_, err = v.callService(events.VerbPause, events.PauseRun{ID: id, Run: run, Reason: reason})
	case "resume":
		_, err = v.callService(events.VerbResume, events.PauseRun{ID: id, Run: run, Reason: reason})
	case "retry":
		var a events.Answer
		a, err = v.callService(events.VerbRetry, events.RetryRun{ID: id, Run: run, From: v.PostFormValue("from"), Reason: reason, Ask: true, Secrets: secretsFromForm(v.PostForm)})
		promptForSecrets(v.PostForm, a)
	case "glass":
		_, err = v.callService(events.VerbBreakGlass, events.BreakGlass{ID: id, Run: run, Environment: v.PostFormValue("environment"), Reason: reason})
	default:
		err = httpErrorf(http.StatusBadRequest, "unknown action %q", do)
	}
	return "/runs/" + url.PathEscape(run), err
}
