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
}

func rollbackPage(v *userRequest) page {
	b := rollbackBody{Name: v.PathValue("name"), To: v.FormValue("to")}
	p := page{Name: "rollback", Title: "Roll back " + b.Name, Tab: "/environments", Command: "penstock rollback " + b.Name + " --dry-run", Body: &b}
	if b.To != "" {
		p.Command += " --to " + b.To
	}
	var err error
	if b.Plan, err = queryService[events.RollbackPlan](v, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: b.Name, To: b.To}); err != nil {
		b.Problem, p.status = err.Error(), httpStatusOf(err)
		return p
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
	return redeploy(v, events.VerbEnvRollback, req)
}

func restartEnvironment(v *userRequest) (string, error) {
	name := v.PathValue("name")
	req := events.RestartEnvironment{ID: commandID(v), Environment: name, Reason: strings.TrimSpace(v.PostFormValue("reason")), Secrets: secretsFromForm(v.PostForm)}
	return redeploy(v, events.VerbEnvRestart, req)
}

// redeploy requests a rollback or restart and returns the URL of its run.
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
	return "/runs/" + url.PathEscape(started.Run.ID), nil
}
