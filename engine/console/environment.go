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

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentBody is the page of an environment.
type environmentBody struct {
	place
	Last     *events.DeploymentView // what runs there
	History  []pastDeployment
	Older    bool // there are more
	Reverted bool // what runs here ran before, and something else since
	Calendar *calendar
	Rules    []placeRule
	Holder   *events.RunView // the run that has the lock
	Canary   []*metric       // what is measured of its deployment
	// What the visitor may do.
	Hold, Free, Retry right
}

// right is whether the visitor may do something, and the line that decides.
type right struct {
	May bool
	Why string
}

// placeRule is a rule that holds in an environment.
type placeRule struct {
	*workflows.Rule
	Of string // the policy that has it; empty for the environment's own
}

func environment(v *visit) page {
	defs, list := v.inForce(), need[events.Environments](v, events.VerbEnvironments, nil)
	name := defs.Called(v.PathValue("name"))
	i := slices.IndexFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == name })
	if i < 0 {
		return v.refuse(http.StatusNotFound, "there is no environment %s", name)
	}
	b := environmentBody{place: place{EnvironmentView: list.Environments[i], Definition: defs.Environments[name]}}
	b.readHistory(v, defs)
	if e := b.Definition; e != nil {
		b.Calendar, b.Rules = calendarOf(e.Spec.Windows, time.Now()), defs.rules(e)
		b.Hold, b.Free = v.may(defs, workflows.ActEnvHold, name), v.may(defs, workflows.ActEnvFree, name)
	}
	if b.EnvironmentView.Holder != "" {
		if b.Holder = seen[events.RunView](v, events.VerbGet, b.EnvironmentView.Holder); b.Holder != nil && defs.analyses(b.Holder.Workflow) {
			b.Canary, _ = metricsOf(v, b.Holder) // the page tells enough without it
		}
	}
	return page{Name: "environment", Title: name, Tab: "/environments", Command: "penstock history " + name, Body: b}
}

// analyses reports whether a workflow measures what it deploys. One that is not in
// force any more may have done so.
func (f *inForce) analyses(workflow string) bool {
	w := f.Workflows[workflow]
	return w == nil || slices.ContainsFunc(w.Ordered(), func(s *workflows.State) bool { d := s.Rollout(); return d != nil && len(d.Analysis) > 0 })
}

// seen asks about a run that a page is not about; nil where the visitor may not
// read it or it is gone.
func seen[T any](v *visit, verb, run string) *T {
	r, err := ask[T](v, verb, events.GetRun{Run: run})
	if err != nil {
		return nil
	}
	return &r
}

func (v *visit) may(defs *inForce, action, thing string) right {
	a, err := known(defs, action+" "+thing, func() (events.Access, error) {
		return ask[events.Access](v, events.VerbAccess, events.AskAccess{Action: action, Thing: thing})
	})
	if err != nil {
		return right{Why: err.Error()}
	}
	return right{a.Allowed != nil && *a.Allowed, a.Why}
}

// rules are those that runs have to keep to enter an environment.
func (f *inForce) rules(e *workflows.Environment) (list []placeRule) {
	add := func(rules []*workflows.Rule, of string) {
		for _, r := range rules {
			list = append(list, placeRule{r, of})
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

// outputBody is what the application in an environment has printed last.
type outputBody struct {
	Name  string
	Lines []outputLine
}

type outputLine struct{ Instance, Text string }

func environmentOutput(v *visit) page {
	b := outputBody{Name: v.PathValue("name")}
	for _, chunk := range need[events.DeployedOutput](v, events.VerbEnvOutput, events.ReadDeployed{Environment: b.Name}).Chunks {
		for text := range strings.Lines(chunk.Text) {
			b.Lines = append(b.Lines, outputLine{chunk.Instance, strings.TrimRight(text, "\r\n")})
		}
	}
	return page{Name: "environment_output", Title: "Output of " + b.Name, Tab: "/environments", Command: "penstock logs --environment " + b.Name, Body: b}
}

// holds are how long an environment can be held by the form: nobody has to
// know in which zone the server lives.
var holds = []struct {
	Text string
	time.Duration
}{
	{"until somebody lifts it", 0},
	{"for an hour", time.Hour},
	{"for 4 hours", 4 * time.Hour},
	{"for a day", 24 * time.Hour},
	{"for a week", 7 * 24 * time.Hour},
}

func environmentPath(name string) string { return "/environments/" + url.PathEscape(name) }

func holdEnvironment(v *visit) (string, error) {
	name := v.PathValue("name")
	h := events.HoldEnvironment{ID: commandID(v), Environment: name, Reason: strings.TrimSpace(v.PostFormValue("reason"))}
	if h.Reason == "" {
		return "", refuse(http.StatusUnprocessableEntity, "a hold needs a reason, which waiting runs show")
	}
	if lasts := v.PostFormValue("for"); lasts != "" && lasts != "0s" {
		d, err := time.ParseDuration(lasts)
		if err != nil || d <= 0 {
			return "", refuse(http.StatusUnprocessableEntity, "%q is no time that a hold can last", lasts)
		}
		h.Until = time.Now().Add(d).UTC()
	}
	_, err := v.tell(events.VerbEnvHold, h)
	return environmentPath(name), err
}

func unholdEnvironment(v *visit) (string, error) {
	name := v.PathValue("name")
	_, err := v.tell(events.VerbEnvUnhold, events.HoldEnvironment{ID: commandID(v), Environment: name, Hold: v.PostFormValue("hold"), Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	return environmentPath(name), err
}

func freeEnvironment(v *visit) (string, error) {
	name := v.PathValue("name")
	_, err := v.tell(events.VerbEnvFree, events.FreeEnvironment{ID: commandID(v), Environment: name, Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	return environmentPath(name), err
}

// secretField is the beginning of the names of fields with secret inputs.
const secretField = "secret."

func secretsOf(form url.Values) map[string]string {
	secrets := map[string]string{}
	for name, values := range form {
		if name, ok := strings.CutPrefix(name, secretField); ok && values[0] != "" {
			secrets[name] = values[0]
		}
	}
	return secrets
}

// askSecrets lets a form that comes back ask for the secret inputs that an answer
// says are missing: their values are gone when a run has ended.
func askSecrets(form url.Values, a events.Answer) {
	var needed events.SecretsNeeded
	if json.Unmarshal(a.Result, &needed) == nil {
		form["secrets"] = needed.Secrets
	}
	for name := range form {
		if strings.HasPrefix(name, secretField) {
			delete(form, name) // no page holds a secret
		}
	}
}

// commandID is the id that a form was given, so that a second press is the same
// command; forms in pieces that are live have none.
func commandID(v *visit) string { return cmp.Or(v.PostFormValue("id"), rand.Text()) }
