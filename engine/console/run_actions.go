package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// runAction is a button that acts on a whole run, such as Retry or Cancel.
type runAction struct {
	Do, Name, Icon, Class string
	Says                  string   // explanation of the effect
	Reason                bool     // a reason is required
	Choose                string   // name of the form field that selects from Among
	Among                 []string // the options; the first is the default
	Why                   string   // why the user is not allowed to do it; empty if allowed
	action                string
}

// runActions are the buttons of a run's page, in order.
var runActions = []runAction{
	{action: events.ActionRetry, Do: "retry", Name: "Retry", Icon: "undo",
		Says: "Restarts this run from the selected state, with the workflow version that it started with. Approvals that no longer apply are requested again."},
	{action: events.ActionBreakGlass, Do: "glass", Name: "Emergency override", Icon: "warn", Class: "no", Reason: true,
		Says: "Lets this run bypass the environment's rules, deployment windows and holds, but not its lock or the workflow's own approvals. The override is recorded permanently, and another user must review it."},
	{action: events.ActionResume, Do: "resume", Name: "Resume", Icon: "play", Says: "Continues the run from where it was paused."},
	{action: events.ActionPause, Do: "pause", Name: "Pause", Icon: "pause", Says: "No new tasks start until the run is resumed. Running tasks continue."},
	{action: events.ActionCancel, Do: "cancel", Name: "Cancel run", Icon: "x", Class: "no", Reason: true,
		Says: "Ends the run and rolls back its unfinished deployments, such as a canary. This cannot be undone."},
}

// availableActions returns the buttons for the actions that apply to a run,
// including those that the user is denied.
func availableActions(r *events.RunView) (buttons []runAction) {
	for _, b := range runActions {
		b.Why = render.Sentence(hideServerPaths(r.Denied[b.action]))
		switch {
		case b.Why == "" && !r.Allows(b.action):
			continue
		case b.action == events.ActionRetry && len(r.RetryFrom) > 0:
			b.Choose, b.Among = "from", r.RetryFrom
		case b.action == events.ActionBreakGlass:
			b.Choose, b.Among = "environment", r.Overridable
		}
		buttons = append(buttons, b)
	}
	return buttons
}

// Barred returns the actions that the user is not allowed to perform.
func (b runBody) Barred() []runAction {
	return slices.DeleteFunc(slices.Clone(b.Deeds), func(d runAction) bool { return d.Why == "" })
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
		err = overrideRun(v, events.BreakGlass{ID: id, Run: run, Environment: v.PostFormValue("environment"), Reason: reason})
	default:
		err = httpErrorf(http.StatusBadRequest, "unknown action %q", do)
	}
	return "/runs/" + url.PathEscape(run), err
}

// overrideRun uses an emergency override, but only for an environment that the run is
// waiting to enter. The engine would accept any environment.
func overrideRun(v *userRequest, req events.BreakGlass) error {
	r, err := queryService[events.RunView](v, events.VerbGet, events.GetRun{Run: req.Run})
	if err != nil {
		return err
	}
	isRepeated := slices.ContainsFunc(r.Glass, func(g events.GlassView) bool { return g.Environment == req.Environment })
	if !slices.Contains(r.Overridable, req.Environment) && !isRepeated {
		if denial := r.Denied[events.ActionBreakGlass]; denial != "" {
			return httpErrorf(http.StatusForbidden, "%s", denial)
		}
		return httpErrorf(http.StatusConflict, "no override was used, because this run is not waiting for anything that you can override in %s", req.Environment)
	}
	_, err = v.callService(events.VerbBreakGlass, req)
	return err
}
