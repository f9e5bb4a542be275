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
	Environment  string            `yaml:"environment" json:"environment,omitempty"`     // a name, an enum input as ${{ inputs.NAME }}, or inside forEach the member or one of its fields
	Secrets      []string          `yaml:"secrets" json:"secrets,omitempty"`             // names of the environment's secrets that the task needs
	Pool         string            `yaml:"pool" json:"pool,omitempty" validate:"max=63"` // the worker pool, or with forEach.items a field of the member; default: "default"
	Outputs      map[string]string `yaml:"outputs" json:"outputs,omitempty"`             // name → Type, a subset of what the kind declares
	StartTimeout Duration          `yaml:"startTimeout" json:"startTimeout,omitempty"`   // how long to wait for a worker before the outcome is timedOut
	Timeout      Duration          `yaml:"timeout" json:"timeout,omitempty"`             // how long an attempt may run before the outcome is timedOut
	Retry        *Retry            `yaml:"retry" json:"retry,omitempty"`
	RetryOn      []*RetryOn        `yaml:"retryOn" json:"retryOn,omitempty" validate:"dive"` // overrides retry for specific errors; the first matching entry wins
	Undo         *Undo             `yaml:"undo" json:"undo,omitempty"`                       // the task that reverts this task's effects

	// EnvironmentChoices has the values of the enum input that selects the environment of
	// the task, deployment or release. Workflow.ResolveEnvironmentInputs sets it.
	EnvironmentChoices []string `yaml:"-" json:"-"`
}

// Undo is a task that reverts another task. It uses the same environment, pool and
// secrets.
type Undo struct {
	Task    string           `yaml:"task" json:"task" validate:"required"` // a task kind
	With    map[string]*Data `yaml:"with" json:"with,omitempty"`           // data over the same names as the task's with, plus the task's own outputs as optional values
	Timeout Duration         `yaml:"timeout" json:"timeout,omitempty"`     // how long an attempt may run
}

// Retry controls how often and when a failed attempt is retried.
type Retry struct {
	Attempts int      `yaml:"attempts" json:"attempts" validate:"required,min=1,max=100"`    // total number of attempts, including the first
	Backoff  Duration `yaml:"backoff" json:"backoff,omitempty"`                              // delay before the second attempt; multiplied by rate after that
	Rate     float64  `yaml:"rate" json:"rate,omitempty" validate:"omitempty,min=1,max=100"` // backoff multiplier; default: 2
	Max      Duration `yaml:"max" json:"max,omitempty"`                                      // maximum backoff
	When     *Expr    `yaml:"when" json:"when,omitempty"`                                    // CEL over error and attempt
}

// RetryOn is a Retry for specific errors, and counts only the attempts that ended
// with them. It has Codes, When or both; if both are set, both must match.
type RetryOn struct {
	Codes []string `yaml:"codes" json:"codes,omitempty"` // error codes
	Retry `yaml:",inline"`
}

// OutputsOf returns the outputs of an activity and their declared types: those that
// it lists, or else all outputs of its kind.
func (c *Catalog) OutputsOf(a *Activity) map[string]string {
	if a.Outputs != nil {
		return a.Outputs
	}
	if kind := c.Kinds[a.Task]; kind != nil {
		return kind.Spec.Outputs
	}
	return nil
}

// checkActivity checks the kind, inputs and outputs of a task.
func (k *docChecker) checkActivity(path string, a *Activity, each *ForEach) {
	k.checkBodyEnvironment(path+".environment", a.Environment, each)
	k.checkSecretsExist(path, a, each)
	k.rejectSecretsInInputs(path+".with", a.With)
	k.warnUnlistedSecretRefs(path+".with", a)
	k.checkUndo(path+".undo", a)
	k.checkRunTasks(path, a, each)
	k.checkPlanTask(path, a, each)
	if a.Task == "" || !requireKnownKey(k, path+".task", refTaskKind, a.Task, k.catalog.Kinds) {
		return
	}
	k.checkTaskInputs(path, a)
	k.checkTaskOutputs(path, a)
}

// checkPool checks that a task's pool accepts it. Undo tasks and analysis samples
// use the same pool and environment.
func (k *docChecker) checkPool(w *Workflow, path string, b *Body, each *ForEach) {
	if b.Workflow != nil {
		return
	}
	from, key := b, b.Kind()
	if d := b.Rollout(); d != nil {
		if of := w.Spec.States[d.Resume]; of != nil {
			from = &of.Body
		}
	}
	if r := from.Release; r != nil && len(r.Analysis) == 0 { // a release without analysis runs no tasks, so it needs no pool
		return
	}
	if b.Pool != "" {
		key = "pool"
	}
	if each != nil && each.HasObjects() && fieldRef(b.Pool, each.As) != "" {
		k.checkMemberPools(w, path, b, each)
		return
	}
	if strings.Contains(b.Pool, "${{") {
		k.warnAtValue(path+".pool", "pool-is-a-name", "add a state or a branch for each pool", "pool must be a name, not an expression; no worker would accept this task")
	}
	k.checkPoolAccepts(w, path+"."+key, b.Pool, from, each)
}

// checkPoolAccepts checks that a pool accepts the tasks of a body in each of its
// environments.
func (k *docChecker) checkPoolAccepts(w *Workflow, path, pool string, from *Body, each *ForEach) {
	places, _ := k.catalog.bodyEnvironments(from, each)
	if len(places) == 0 { // the task has no environment, or one that is known only at run time
		places = []string{from.Doing().Environment}
	}
	for _, place := range places {
		if why := k.catalog.KeptFrom(cmp.Or(pool, events.DefaultPool), TaskOf(w, place)); why != "" {
			k.errorAtValue(path, "pool-for-others", "use another pool, or extend the pool's permission in Roles", "%s", why)
			return
		}
	}
}

// checkRetries checks retry and retryOn.
func (k *docChecker) checkRetries(path string, a *Activity) {
	k.checkBackoff(path+".retry", a.Retry)
	k.checkRetryOn(path+".retryOn", a.RetryOn)
}

// checkBackoff warns if backoff exceeds max.
func (k *docChecker) checkBackoff(path string, r *Retry) {
	if r == nil {
		return
	}
	if longest := cmp.Or(r.Max, Duration(5*time.Minute)); r.Backoff > longest {
		k.warnAtKey(path+".backoff", "longer-than-max", "add max: "+r.Backoff.String(), "the task waits %s instead of %s, because max is %s", longest, r.Backoff, longest)
	}
}

// maxRetryOn is the maximum number of entries in retryOn.
const maxRetryOn = 20

// checkRetryOn checks that each entry matches errors that no earlier entry handles.
func (k *docChecker) checkRetryOn(path string, lines []*RetryOn) {
	if len(lines) > maxRetryOn {
		k.errorAtKey(path, "too-many", "", "retryOn has %d entries, but can have at most %d", len(lines), maxRetryOn)
		return
	}
	taken := map[string]int{}
	for i, line := range lines {
		at := indexPath(path, i)
		k.checkBackoff(at, &line.Retry)
		if len(line.Codes) == 0 && line.When == nil {
			k.errorAtKey(at, "missing", "add codes: [timeout], or when: error.retryable", "a retryOn entry needs codes or when")
		}
		for j, code := range line.Codes {
			if first, ok := taken[code]; ok {
				k.errorAtValue(indexPath(at+".codes", j), "never-taken", "the first matching entry wins", "entry %d already handles every %q error", first, code)
			} else if line.When == nil {
				taken[code] = i + 1
			}
		}
	}
}

// checkUndo checks the undo task of an activity.
func (k *docChecker) checkUndo(path string, a *Activity) {
	u := a.Undo
	if u == nil || u.Task == "" || !requireKnownKey(k, path+".task", refTaskKind, u.Task, k.catalog.Kinds) {
		return
	}
	k.checkTaskInputs(path, &Activity{Task: u.Task, With: u.With})
	k.rejectSecretsInInputs(path+".with", u.With)
}

// checkTaskInputs checks the inputs of a task against its kind. given lists inputs
// that are set outside of with.
func (k *docChecker) checkTaskInputs(path string, a *Activity, given ...string) {
	kind := k.catalog.Kinds[a.Task]
	if kind == nil {
		return
	}
	for _, name := range sortedKeys(a.With) {
		at := Join(path+".with", name)
		switch {
		case slices.Contains(given, name):
			k.errorAtKey(at, "misplaced-key", "", "%s belongs directly under deploy, not under with", name)
		case a.Task == "deploy" && (name == "artifacts" || name == "keep") && kind.Origin.Digest == "":
			k.errorAtKey(at, "misplaced-key", "list them under deploy.artifacts", "with.%s is set by the engine", name)
		case kind.Spec.Inputs[name] == "":
			k.errorAtKey(at, "unknown-input", suggestName(name, sortedKeys(kind.Spec.Inputs)), "task kind %q has no input %q", a.Task, name)
		}
	}
	var missing []string
	for _, name := range sortedKeys(kind.Spec.Inputs) {
		if _, optional := Optional(kind.Spec.Inputs[name]); !optional && a.With[name] == nil && !slices.Contains(given, name) {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		at := path + ".with"
		if a.With == nil {
			at = path + ".task"
		}
		k.errorAtKey(at, "missing-input", "add it under with", "missing required input for task kind %q: %s", a.Task, strings.Join(missing, ", "))
	}
}

// checkTaskOutputs checks the listed outputs against those that the kind declares.
func (k *docChecker) checkTaskOutputs(path string, a *Activity) {
	kind := k.catalog.Kinds[a.Task]
	if kind == nil {
		return
	}
	for _, name := range sortedKeys(a.Outputs) {
		at := Join(path+".outputs", name)
		k.checkFieldName(at, name)
		declared, listed := kind.Spec.Outputs[name], a.Outputs[name]
		have, optional := Optional(declared)
		want, _ := Optional(listed)
		switch {
		case declared == "":
			k.errorAtKey(at, "unknown-output", suggestName(name, sortedKeys(kind.Spec.Outputs)), "task kind %q has no output %q", a.Task, name)
		case !want.Valid():
			k.checkTypeName(at, want)
		case have != want && want != "any" && have != "any":
			k.errorAtValue(at, "wrong-type", "", "output %q of task kind %q is %s, not %s", name, a.Task, have, want)
		case optional && !strings.HasSuffix(listed, "?"):
			k.errorAtValue(at, "wrong-type", "declare it as "+declared, "output %q of task kind %q is optional", name, a.Task)
		}
	}
}

// warnUnlistedSecretRefs warns about secret:NAME environment variables whose secret
// the task does not request.
func (k *docChecker) warnUnlistedSecretRefs(path string, a *Activity) {
	if a.With["env"] == nil || a.Task != "command" && a.Task != "deploy" && !k.catalog.Kinds[a.Task].IsBuiltinRun() && !k.catalog.Kinds[a.Task].IsBuiltinPlan() {
		return
	}
	env, _ := a.With["env"].Value.(map[string]any)
	for _, variable := range sortedKeys(env) {
		text, _ := env[variable].(string)
		if name, ok := strings.CutPrefix(text, "secret:"); ok && !strings.Contains(name, " ") && !slices.Contains(a.Secrets, name) {
			k.warnAtValue(Join(path+".env", variable), "unknown-secret", "add it to the state's secrets", "the task does not request secret %q", name)
		}
	}
}

// checkSecretsExist checks that the environment has the secrets that a task
// requests.
func (k *docChecker) checkSecretsExist(path string, a *Activity, each *ForEach) {
	if len(a.Secrets) == 0 {
		return
	}
	if a.Environment == "" {
		k.errorAtKey(path+".secrets", "secrets-of-nowhere", "set environment", "secrets belong to an environment, but this task has none")
		return
	}
	places, _ := k.catalog.bodyEnvironments(&Body{Activity: *a}, each)
	for _, place := range places {
		e := k.catalog.Environments[place]
		if e == nil {
			continue
		}
		for i, name := range a.Secrets {
			if _, ok := e.Spec.Secrets[name]; !ok {
				k.errorAtValue(indexPath(path+".secrets", i), "unknown-secret", suggestName(name, sortedKeys(e.Spec.Secrets)), "environment %q has no secret %q", place, name)
			}
		}
	}
}
