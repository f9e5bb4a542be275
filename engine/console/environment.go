package console

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentBody is the data for an environment's page.
type environmentBody struct {
	environmentInfo
	Last     *events.DeploymentView // the latest completed deployment
	History  []pastDeployment
	Older    bool // there are older deployments than those in History
	Expanded bool // the user has asked for the long history
	Reverted bool // the live version is older than one that was deployed before it
	Calendar *windowCalendar
	Rules    []environmentRule
	Holder   *events.RunView  // the run that holds the lock
	Panel    *canaryPanel     // nil if there is no canary
	Pending  []events.RunView // the rollbacks that have not finished
	// Hold, Free and Retry are whether the user may hold the environment, unlock it and
	// redeploy to it.
	Hold, Free, Retry accessCheck
}

// accessCheck is whether the user is allowed to perform an action.
type accessCheck struct {
	May bool
	Why string // why not, unless the user simply lacks the permission
}

// environmentRule is a rule that a run must pass to enter an environment.
type environmentRule struct {
	*workflows.Rule
	Of string // the policy that defines it; empty if the environment does
}

func environmentPage(v *userRequest) page {
	defs := v.loadDefinitions()
	name := defs.Called(v.PathValue("name"))
	view, err := queryEnvironment(v, name)
	if v.pageErr = cmp.Or(v.pageErr, err); v.pageErr != nil {
		return page{}
	}
	b := environmentBody{environmentInfo: newEnvironmentInfo(view, defs), Pending: loadPendingRollbacks(v, name)}
	b.loadGaps(v, defs.loadPipelineOrder())
	b.readHistory(v, defs)
	if e := b.Definition; e != nil {
		b.Calendar, b.Rules = newWindowCalendar(e.Spec.Windows, time.Now()), defs.rulesFor(e)
		b.Hold, b.Free = v.checkAccess(defs, workflows.ActEnvHold, name), v.checkAccess(defs, workflows.ActEnvFree, name)
	}
	if b.EnvironmentView.Holder != "" {
		b.Holder = tryQueryRun[events.RunView](v, events.VerbGet, b.EnvironmentView.Holder)
	}
	if b.Canary != nil {
		b.Panel = loadCanaryPanel(v, defs, &b)
	}
	p := page{Name: "environment", Title: name, Tab: "/environments", Command: "penstock history " + name, Body: b}
	if v.Method == http.MethodPost {
		p.Address = environmentPath(name)
	}
	return p
}

// queryEnvironment returns the view of one environment.
func queryEnvironment(v *userRequest, name string) (events.EnvironmentView, error) {
	list, err := queryService[events.Environments](v, events.VerbEnvironments, events.ListEnvironments{Environment: name})
	if i := slices.IndexFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == name }); i >= 0 {
		return list.Environments[i], nil
	}
	return events.EnvironmentView{}, cmp.Or(err, httpErrorf(http.StatusNotFound, "environment %s not found", name))
}

// maxActiveRunsSearched is how many of an environment's newest running and waiting runs
// are searched for rollbacks.
const maxActiveRunsSearched = 20

// loadPendingRollbacks returns the unfinished rollbacks of an environment.
func loadPendingRollbacks(v *userRequest, name string) (pending []events.RunView) {
	for _, status := range []string{run.StatusWaiting, run.StatusRunning} {
		list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Environment: name, Status: status, Limit: maxActiveRunsSearched}) // the page must also work while runs are unreadable
		for _, r := range list.Runs {
			if r.Redeploy == events.KindRollback && r.Status == status {
				pending = append(pending, r)
			}
		}
	}
	return pending
}

// maxListedQueue is how many queued runs an environment's page lists.
const maxListedQueue = 20

// QueuedRuns returns the first queued runs. Those that the user cannot read have only an ID.
func (b environmentBody) QueuedRuns() (runs []events.RunView) {
	for _, id := range b.Queue[:min(len(b.Queue), maxListedQueue)] {
		r := events.RunView{ID: id}
		if i := slices.IndexFunc(b.Queued, func(q events.RunView) bool { return q.ID == id }); i >= 0 {
			r = b.Queued[i]
		}
		runs = append(runs, r)
	}
	return runs
}

// mayHaveAnalysis reports whether a workflow has a rollout with analysis. It also
// returns true for a workflow that is no longer defined.
func (f *activeDefinitions) mayHaveAnalysis(workflow string) bool {
	w := f.Workflows[workflow]
	return w == nil || slices.ContainsFunc(w.Ordered(), func(s *workflows.State) bool {
		for _, b := range s.Bodies() {
			if d := b.Rollout(); d != nil && len(d.Analysis) > 0 {
				return true
			}
		}
		return false
	})
}

// tryQueryRun queries a run that the page can be rendered without. It returns nil on
// any error, such as a deleted run or a missing permission.
func tryQueryRun[T any](v *userRequest, verb, run string) *T {
	r, err := queryService[T](v, verb, events.GetRun{Run: run})
	if err != nil {
		return nil
	}
	return &r
}

func (v *userRequest) checkAccess(defs *activeDefinitions, action, resource string) accessCheck {
	a, err := cachedQuery(defs, action+" "+resource, func() (events.Access, error) {
		// With Actions, the service does not replay the audit log to date the permissions.
		return queryService[events.Access](v, events.VerbAccess, events.AskAccess{Action: action, Actions: []string{action}, Thing: resource})
	})
	if err != nil {
		return accessCheck{Why: err.Error()}
	}
	return accessCheck{May: a.Allowed != nil && *a.Allowed}
}

// rulesFor returns the requirements that a run must meet to enter e, including
// those from policies.
func (f *activeDefinitions) rulesFor(e *workflows.Environment) (list []environmentRule) {
	add := func(rules []*workflows.Rule, of string) {
		for _, r := range rules {
			list = append(list, environmentRule{r, of})
		}
	}
	add(e.Spec.Require, "")
	for _, name := range slices.Sorted(maps.Keys(f.Policies)) {
		p := *f.Policies[name]
		of := "policy " + name
		if only := p.Spec.Workflows; len(only) > 0 {
			of += " for " + strings.Join(only, ", ")
		}
		if p.Spec.Workflows = nil; p.Matches(e, "") {
			add(p.Spec.Require, of)
		}
	}
	return list
}

// outputBody is the data for the page that shows the recent output of an
// environment's application.
type outputBody struct {
	Name  string
	Lines []outputLine
}

type outputLine struct{ Instance, Text string }

func environmentOutputPage(v *userRequest) page {
	b := outputBody{Name: v.PathValue("name")}
	for _, chunk := range queryRequired[events.DeployedOutput](v, events.VerbEnvOutput, events.ReadDeployed{Environment: b.Name}).Chunks {
		for text := range strings.Lines(chunk.Text) {
			b.Lines = append(b.Lines, outputLine{chunk.Instance, strings.TrimRight(text, "\r\n")})
		}
	}
	return page{Name: "environment_output", Title: "Output of " + b.Name, Tab: "/environments", Command: "penstock logs --environment " + b.Name, Body: b}
}

// holdDurations are the options of the hold form. It offers durations instead of end
// times so that users do not need to know the server's time zone.
var holdDurations = []struct {
	Text string
	time.Duration
}{
	{"until released", 0},
	{"for 1 hour", time.Hour},
	{"for 4 hours", 4 * time.Hour},
	{"for 1 day", 24 * time.Hour},
	{"for 1 week", 7 * 24 * time.Hour},
}

func environmentPath(name string) string { return "/environments/" + url.PathEscape(name) }

func holdEnvironment(v *userRequest) (string, error) {
	h, err := readHoldForm(v)
	if err != nil {
		return "", err
	}
	h.Environment = v.PathValue("name")
	_, err = v.callService(events.VerbEnvHold, h)
	return environmentPath(h.Environment), err
}

// readHoldForm returns the ID, reason and end of a new hold.
func readHoldForm(v *userRequest) (events.HoldEnvironment, error) {
	h := events.HoldEnvironment{ID: commandID(v), Reason: strings.TrimSpace(v.PostFormValue("reason"))}
	if h.Reason == "" {
		return h, httpErrorf(http.StatusUnprocessableEntity, "a hold needs a reason, which is shown on waiting runs")
	}
	if lasts := v.PostFormValue("for"); lasts != "" && lasts != "0s" {
		d, err := time.ParseDuration(lasts)
		if err != nil || d <= 0 {
			return h, httpErrorf(http.StatusUnprocessableEntity, "invalid hold duration %q", lasts)
		}
		h.Until = time.Now().Add(d).UTC()
	}
	return h, nil
}

func unholdEnvironment(v *userRequest) (string, error) {
	name := v.PathValue("name")
	_, err := v.callService(events.VerbEnvUnhold, events.HoldEnvironment{ID: commandID(v), Environment: name, Hold: v.PostFormValue("hold"), Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	return environmentPath(name), err
}

func unlockEnvironment(v *userRequest) (string, error) {
	name := v.PathValue("name")
	_, err := v.callService(events.VerbEnvFree, events.FreeEnvironment{ID: commandID(v), Environment: name, Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	return environmentPath(name), err
}

// secretFieldPrefix is the name prefix of form fields that contain secret inputs.
const secretFieldPrefix = "secret."

func secretsFromForm(form url.Values) map[string]string {
	secrets := map[string]string{}
	for name, values := range form {
		if name, ok := strings.CutPrefix(name, secretFieldPrefix); ok && values[0] != "" {
			secrets[name] = values[0]
		}
	}
	return secrets
}

// promptForSecrets updates a submitted form so that it asks for the secret inputs
// that the response reports as missing. Secret values are discarded when a run ends,
// so the user must enter them again.
func promptForSecrets(form url.Values, a events.Answer) {
	var needed events.SecretsNeeded
	if json.Unmarshal(a.Result, &needed) == nil {
		form["secrets"] = needed.Secrets
	}
	for name := range form {
		if strings.HasPrefix(name, secretFieldPrefix) {
			delete(form, name) // never send a secret back to the browser
		}
	}
}

// commandID returns the form's idempotency ID, so that submitting it twice sends the
// same command. Forms in live fragments have no ID and get a random one.
func commandID(v *userRequest) string { return cmp.Or(v.PostFormValue("id"), rand.Text()) }
