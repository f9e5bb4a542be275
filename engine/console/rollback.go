package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// rollbackBody is the data for the page that summarizes a rollback and asks for
// confirmation.
type rollbackBody struct {
	Name    string // environment name
	To      string // the requested deployment; empty for the previous version
	Plan    events.RollbackPlan
	Summary []render.Row
	Secrets []string // names of the secret inputs to enter
	Problem string   // why there is no plan
	Started string   // ID of the rollback's run, if it has started but a later action has failed
	KeptBy  string   // the finished run that has kept the lock, if the user can unlock it
	Unlock  bool
}

// Waits reports whether the rollback would have to wait before it deploys.
func (b *rollbackBody) Waits() bool { return len(b.Plan.Approvals)+len(b.Plan.Blockers) > 0 }

func rollbackPage(v *userRequest) page {
	b := rollbackBody{Name: v.PathValue("name"), To: v.FormValue("to")}
	p := page{Name: "rollback", Title: "Roll back " + b.Name, Tab: "/environments", Command: "penstock rollback " + b.Name + " --dry-run", Body: &b}
	if b.To != "" {
		p.Command += " --to " + b.To
	}
	if v.Method == http.MethodPost && v.Form.Has(startedField) {
		b.Started = v.Form.Get(startedField)
		return p
	}
	var err error
	if b.Plan, err = queryService[events.RollbackPlan](v, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: b.Name, To: b.To}); err != nil {
		b.Problem, p.status = err.Error(), httpStatusOf(err)
		return p
	}
	if e, err := queryEnvironment(v, b.Name); err == nil && e.Kept != "" && slices.Contains(e.May, "free") { // the plan's blockers mention the lock in any case
		b.KeptBy, b.Unlock = e.Holder, v.FormValue("unlock") != ""
	}
	b.Summary = render.Rollback(&b.Plan)
	b.Secrets = slices.Compact(slices.Sorted(slices.Values(slices.Concat(b.Plan.Secrets, v.PostForm["secrets"]))))
	return p
}

// rollBack starts the rollback that the page showed.
func rollBack(v *userRequest) (string, error) {
	req := events.RollbackEnvironment{ID: commandID(v), Environment: v.PathValue("name"), To: v.PostFormValue("to"), Expect: v.PostFormValue("expect"),
		Hold: v.PostFormValue("hold") != "", Reason: strings.TrimSpace(v.PostFormValue("reason")), Secrets: secretsFromForm(v.PostForm)}
	switch {
	case req.Expect == "":
		return "", httpErrorf(http.StatusConflict, "nothing was rolled back. Review this summary first")
	case req.Reason == "":
		return "", httpErrorf(http.StatusUnprocessableEntity, "a rollback needs a reason")
	}
	run, err := redeploy(v, events.VerbEnvRollback, req)
	if err != nil {
		return "", err
	}
	if err := unblockRollback(v, run, req); err != nil {
		v.Form.Set(startedField, run)
		return "", err
	}
	return "/runs/" + url.PathEscape(run), nil
}

// startedField is the form field in which rollBack passes its run to the page.
const startedField = "started"

// unblockRollback uses the emergency override, approves and unlocks, as far as the form
// asks for that. It unlocks last, so that the rollback can get ahead of queued runs.
func unblockRollback(v *userRequest, run string, req events.RollbackEnvironment) error {
	if v.PostFormValue("override") != "" {
		if _, err := v.callService(events.VerbBreakGlass, events.BreakGlass{ID: "override-" + run, Run: run, Environment: req.Environment, Reason: req.Reason}); err != nil {
			return httpErrorf(httpStatusOf(err), "the emergency override failed: %v", err)
		}
	}
	if v.PostFormValue("override") == "approve" {
		if err := approveRollback(v, run, req.Reason); err != nil {
			return httpErrorf(httpStatusOf(err), "the emergency override was used, but your approval failed: %v", err)
		}
	}
	if holder := v.PostFormValue("unlock"); holder != "" {
		e, err := queryEnvironment(v, req.Environment)
		if err == nil && e.Holder == holder { // never take the lock from a run that the page did not show
			_, err = v.callService(events.VerbEnvFree, events.FreeEnvironment{ID: "unlock-" + run, Environment: req.Environment, Reason: req.Reason})
		}
		if err != nil {
			return httpErrorf(httpStatusOf(err), "the environment was not unlocked: %v", err)
		}
	}
	return nil
}

// approveRollback gives the user's approval, if the rollback is waiting for one. The
// user has reviewed its content as the plan.
func approveRollback(v *userRequest, run, comment string) error {
	r, err := queryService[events.RunView](v, events.VerbGet, events.GetRun{Run: run})
	if i := slices.IndexFunc(r.Waiting, func(w events.WaitReason) bool { return w.What == events.WaitApproval }); i >= 0 {
		_, err = v.callService(events.VerbDecide, events.Decide{ID: "approve-" + run, Run: run, Decision: events.Approve, Content: r.Waiting[i].Content, Comment: comment})
	}
	return err
}

func restartEnvironment(v *userRequest) (string, error) {
	name := v.PathValue("name")
	req := events.RestartEnvironment{ID: commandID(v), Environment: name, Reason: strings.TrimSpace(v.PostFormValue("reason")), Secrets: secretsFromForm(v.PostForm)}
	run, err := redeploy(v, events.VerbEnvRestart, req)
	return "/runs/" + url.PathEscape(run), err
}

// redeploy requests a rollback or restart and returns the ID of its run.
func redeploy(v *userRequest, verb string, req any) (string, error) {
	answer, err := v.callService(verb, req)
	promptForSecrets(v.PostForm, answer)
	if err != nil {
		return "", err
	}
	var started events.Redeployment
	if err := events.DecodeJSON(answer.Result, &started); err != nil {
		return "", httpErrorf(http.StatusInternalServerError, "cannot decode the engine's response to %s: %v", verb, err)
	}
	return started.Run.ID, nil
}
