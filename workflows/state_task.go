package workflows

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Activity is a task and how to run it.
type Activity struct {
	Task         string            `yaml:"task" json:"task,omitempty"` // a task kind
	With         map[string]*Data  `yaml:"with" json:"with,omitempty"`
	Environment  string            `yaml:"environment" json:"environment,omitempty"`     // below forEach it may be ${{ NAME }}, the name of the member
	Secrets      []string          `yaml:"secrets" json:"secrets,omitempty"`             // names of secrets of the environment that the worker needs
	Pool         string            `yaml:"pool" json:"pool,omitempty" validate:"max=63"` // which workers; "default"
	Outputs      map[string]string `yaml:"outputs" json:"outputs,omitempty"`             // name → Type, a subset of what the kind declares
	StartTimeout Duration          `yaml:"startTimeout" json:"startTimeout,omitempty"`   // how long it may wait for a worker; the outcome is timedOut then
	Timeout      Duration          `yaml:"timeout" json:"timeout,omitempty"`             // how long an attempt may run; the outcome is timedOut then
	Retry        *Retry            `yaml:"retry" json:"retry,omitempty"`
	RetryOn      []*RetryOn        `yaml:"retryOn" json:"retryOn,omitempty" validate:"dive"` // for certain errors instead of retry; the first line that fits counts
	Undo         *Undo             `yaml:"undo" json:"undo,omitempty"`                       // what takes the task's effects back
}

// Undo is a task that takes back what another one did. It works on the same
// environment and pool, with the same secrets.
type Undo struct {
	Task    string           `yaml:"task" json:"task" validate:"required"` // a task kind
	With    map[string]*Data `yaml:"with" json:"with,omitempty"`           // data over what with sees, and the task's own outputs as optional
	Timeout Duration         `yaml:"timeout" json:"timeout,omitempty"`     // how long an attempt may run
}

// Retry says how often and when to try a failed attempt again.
type Retry struct {
	Attempts int      `yaml:"attempts" json:"attempts" validate:"required,min=1,max=100"`    // in all, the first included
	Backoff  Duration `yaml:"backoff" json:"backoff,omitempty"`                              // before the second; grows by rate
	Rate     float64  `yaml:"rate" json:"rate,omitempty" validate:"omitempty,min=1,max=100"` // how many times longer each backoff is than the one before; 2
	Max      Duration `yaml:"max" json:"max,omitempty"`                                      // longest backoff
	When     *Expr    `yaml:"when" json:"when,omitempty"`                                    // CEL over error and attempt
}

// RetryOn is a Retry for certain errors. Its attempts are those that ended with
// them. It has Codes, When or both, and then both must fit.
type RetryOn struct {
	Codes []string `yaml:"codes" json:"codes,omitempty"` // codes of errors
	Retry `yaml:",inline"`
}

// OutputsOf gives the outputs of an activity with their declared types: those
// it lists itself, or all that its kind has.
func (c *Catalog) OutputsOf(a *Activity) map[string]string {
	if a.Outputs != nil {
		return a.Outputs
	}
	if kind := c.Kinds[a.Task]; kind != nil {
		return kind.Spec.Outputs
	}
	return nil
}

// activity checks a task: its kind, what it is given, and what it gives.
func (k *check) activity(path string, a *Activity, each *ForEach) {
	k.site(path+".environment", a.Environment, each)
	k.secrets(path, a, each)
	k.withSecrets(path+".with", a.With)
	k.secretsByName(path+".with", a)
	k.undo(path+".undo", a)
	if a.Task == "" || !knownIn(k, path+".task", "task kind", a.Task, k.c.Kinds) {
		return
	}
	k.with(path, a)
	k.outputs(path, a)
}

// pool checks that the pool of a task takes it. What is undone, and the samples
// of an analysis, go to the same pool for the same environment.
func (k *check) pool(w *Workflow, path string, b *Body, each *ForEach) {
	if b.Workflow != nil {
		return
	}
	from, key := b, b.Kind()
	if d := b.Rollout(); d != nil {
		if of := w.Spec.States[d.Resume]; of != nil {
			from = &of.Body
		}
	}
	if r := from.Release; r != nil && len(r.Analysis) == 0 { // there is nothing to do for workers
		return
	}
	if b.Pool != "" {
		key = "pool"
	}
	if strings.Contains(b.Pool, "${{") {
		k.doubt(path+".pool", "pool-is-a-name", "write a state or a branch for each pool", "a pool is a name, not an expression, so no worker takes the task")
	}
	places, _ := k.c.environments(from, each)
	if len(places) == 0 { // or one that shows only at run time
		places = []string{from.Doing().Environment}
	}
	for _, place := range places {
		if why := k.c.KeptFrom(cmp.Or(b.Pool, events.DefaultPool), TaskOf(w, place)); why != "" {
			k.value(path+"."+key, "pool-for-others", "name another pool, or let a line of Roles cover it", "%s", why)
			return
		}
	}
}

// tries checks how failed attempts are tried again.
func (k *check) tries(path string, a *Activity) {
	k.retry(path+".retry", a.Retry)
	k.retryOn(path+".retryOn", a.RetryOn)
}

// retry warns of a wait that is cut short.
func (k *check) retry(path string, r *Retry) {
	if r == nil {
		return
	}
	if longest := cmp.Or(r.Max, Duration(5*time.Minute)); r.Backoff > longest {
		k.warn(path+".backoff", "longer-than-max", "add max: "+r.Backoff.String(), "the task waits %s and not %s: max is %s", longest, r.Backoff, longest)
	}
}

// maxRetryOn is how many lines a retryOn can have.
const maxRetryOn = 20

// retryOn checks that each line is for errors that no line before it takes.
func (k *check) retryOn(path string, lines []*RetryOn) {
	if len(lines) > maxRetryOn {
		k.fault(path, "too-many", "", "retryOn has %d lines, it can have %d", len(lines), maxRetryOn)
		return
	}
	taken := map[string]int{}
	for i, line := range lines {
		at := index(path, i)
		k.retry(at, &line.Retry)
		if len(line.Codes) == 0 && line.When == nil {
			k.fault(at, "missing", "add codes: [timeout], or when: error.retryable", "the line does not say for which errors it is")
		}
		for j, code := range line.Codes {
			if first, ok := taken[code]; ok {
				k.value(index(at+".codes", j), "never-taken", "the first line that fits counts", "line %d already takes every error %s", first, code)
			} else if line.When == nil {
				taken[code] = i + 1
			}
		}
	}
}

// undo checks what takes a task back.
func (k *check) undo(path string, a *Activity) {
	u := a.Undo
	if u == nil || u.Task == "" || !knownIn(k, path+".task", "task kind", u.Task, k.c.Kinds) {
		return
	}
	k.with(path, &Activity{Task: u.Task, With: u.With})
	k.withSecrets(path+".with", u.With)
}

// with checks the inputs of a task against its kind. given are inputs that
// stand elsewhere.
func (k *check) with(path string, a *Activity, given ...string) {
	kind := k.c.Kinds[a.Task]
	if kind == nil {
		return
	}
	for _, name := range names(a.With) {
		at := Join(path+".with", name)
		switch {
		case slices.Contains(given, name):
			k.fault(at, "misplaced-key", "", "%s stands in the deploy itself", name)
		case a.Task == "deploy" && (name == "artifacts" || name == "keep") && kind.Origin.Digest == "":
			k.fault(at, "misplaced-key", "list them under deploy.artifacts", "with.%s is set by the engine", name)
		case kind.Spec.Inputs[name] == "":
			k.fault(at, "unknown-input", meant(name, names(kind.Spec.Inputs)), "the task kind %s has no input %s", a.Task, name)
		}
	}
	var missing []string
	for _, name := range names(kind.Spec.Inputs) {
		if _, optional := Optional(kind.Spec.Inputs[name]); !optional && a.With[name] == nil && !slices.Contains(given, name) {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		at := path + ".with"
		if a.With == nil {
			at = path + ".task"
		}
		k.fault(at, "missing-input", "add it under with", "the task kind %s needs %s", a.Task, strings.Join(missing, ", "))
	}
}

// outputs checks that what is listed is among what the kind declares.
func (k *check) outputs(path string, a *Activity) {
	kind := k.c.Kinds[a.Task]
	if kind == nil {
		return
	}
	for _, name := range names(a.Outputs) {
		at := Join(path+".outputs", name)
		k.field(at, name)
		declared, listed := kind.Spec.Outputs[name], a.Outputs[name]
		have, optional := Optional(declared)
		want, _ := Optional(listed)
		switch {
		case declared == "":
			k.fault(at, "unknown-output", meant(name, names(kind.Spec.Outputs)), "the task kind %s has no output %s", a.Task, name)
		case !want.Valid():
			k.typed(at, want)
		case have != want && want != "any" && have != "any":
			k.value(at, "wrong-type", "", "the output %s of %s is %s, not %s", name, a.Task, have, want)
		case optional && !strings.HasSuffix(listed, "?"):
			k.value(at, "wrong-type", "write "+declared, "the output %s of %s may be missing", name, a.Task)
		}
	}
}

// secretsByName warns of a variable that is to be a secret which the task does not get.
func (k *check) secretsByName(path string, a *Activity) {
	if a.With["env"] == nil || a.Task != "command" && a.Task != "deploy" {
		return
	}
	env, _ := a.With["env"].Value.(map[string]any)
	for _, variable := range names(env) {
		text, _ := env[variable].(string)
		if name, ok := strings.CutPrefix(text, "secret:"); ok && !strings.Contains(name, " ") && !slices.Contains(a.Secrets, name) {
			k.doubt(Join(path+".env", variable), "unknown-secret", "add it to the secrets of the state", "the task does not get the secret %s", name)
		}
	}
}

// secrets checks that the environment has the secrets that a task asks for.
func (k *check) secrets(path string, a *Activity, each *ForEach) {
	if len(a.Secrets) == 0 {
		return
	}
	if a.Environment == "" {
		k.fault(path+".secrets", "secrets-of-nowhere", "name the environment", "secrets belong to an environment, and this task names none")
		return
	}
	places, _ := k.c.environments(&Body{Activity: *a}, each)
	for _, place := range places {
		e := k.c.Environments[place]
		if e == nil {
			continue
		}
		for i, name := range a.Secrets {
			if _, ok := e.Spec.Secrets[name]; !ok {
				k.value(index(path+".secrets", i), "unknown-secret", meant(name, names(e.Spec.Secrets)), "the environment %s has no secret %s", place, name)
			}
		}
	}
}
