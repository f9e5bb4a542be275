package workflows

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Scenario is a test of a workflow (run by penstock test).
type Scenario struct {
	Metadata Metadata     `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     ScenarioSpec `yaml:"spec" json:"spec" validate:"required"`
	Origin   Origin       `yaml:"-" json:"origin"`
}

// ScenarioSpec is the body of a Scenario.
type ScenarioSpec struct {
	Workflow     string                   `yaml:"workflow" json:"workflow" validate:"required"` // the workflow that is tested
	Start        string                   `yaml:"start" json:"start,omitempty"`                 // start time, as a timestamp; default: Monday, 2026-01-05T09:00:00Z
	Inputs       map[string]any           `yaml:"inputs" json:"inputs,omitempty"`               // inputs of the run
	Trigger      *EventAct                `yaml:"trigger" json:"trigger,omitempty"`             // an event that starts the run through one of the workflow's triggers, which sets the inputs
	Key          *KeySituation            `yaml:"key" json:"key,omitempty"`                     // state of the concurrency key
	Facts        Facts                    `yaml:"facts" json:"facts,omitempty"`
	Tasks        map[string][]*TaskAnswer `yaml:"tasks" json:"tasks,omitempty" validate:"dive,dive"`          // task path → simulated results; a single result needs no list
	Environments map[string]*Situation    `yaml:"environments" json:"environments,omitempty" validate:"dive"` // initial state of the environments
	People       []*PersonAct             `yaml:"people" json:"people,omitempty" validate:"dive"`
	Events       []*EventAct              `yaml:"events" json:"events,omitempty" validate:"dive"`
	Expect       Expectation              `yaml:"expect" json:"expect"`
}

// Facts are the details of the run that the engine would normally determine.
type Facts struct {
	Authors      []string         `yaml:"authors" json:"authors,omitempty"`           // users who wrote the change
	RequestedBy  string           `yaml:"requestedBy" json:"requestedBy,omitempty"`   // a user, or event:<source>
	Attestations []map[string]any `yaml:"attestations" json:"attestations,omitempty"` // as rules see them: type, verified, …
	Branch       string           `yaml:"branch" json:"branch,omitempty"`             // the branch that builds come from
	Tag          string           `yaml:"tag" json:"tag,omitempty"`                   // the tag of the commit that is built
}

// TaskAnswer is the simulated result of a task. By default the task succeeds with
// Outputs.
type TaskAnswer struct {
	After       Duration       `yaml:"after" json:"after,omitempty"`     // how long the task takes
	Outputs     map[string]any `yaml:"outputs" json:"outputs,omitempty"` // outputs of the task
	Fails       *TaskFailure   `yaml:"fails" json:"fails,omitempty"`
	NeverStarts bool           `yaml:"neverStarts" json:"neverStarts,omitempty"`               // no worker accepts the task
	TimesOut    bool           `yaml:"timesOut" json:"timesOut,omitempty"`                     // the task exceeds its timeout
	WorkerLost  bool           `yaml:"workerLost" json:"workerLost,omitempty"`                 // a worker accepts the task and then stops responding
	Times       int            `yaml:"times" json:"times,omitempty" validate:"min=0,max=1000"` // number of attempts that get this result; default: 1
}

// TaskFailure is a simulated task error.
type TaskFailure struct {
	Code      string `yaml:"code" json:"code" validate:"required"` // error.code in expressions
	Message   string `yaml:"message" json:"message,omitempty"`     // error.message in expressions
	Retryable bool   `yaml:"retryable" json:"retryable,omitempty"` // error.retryable in expressions
}

// Situation is the simulated state of an environment.
type Situation struct {
	Deployed   string            `yaml:"deployed" json:"deployed,omitempty"`                    // the artifact that is live at the start
	Artifacts  map[string]string `yaml:"artifacts" json:"artifacts,omitempty"`                  // instead of deployed: the named artifacts that are live at the start
	Repository string            `yaml:"repository" json:"repository,omitempty"`                // with commit: the repository of the live version
	Commit     string            `yaml:"commit" json:"commit,omitempty"`                        // the commit that the live version was built from
	Branch     string            `yaml:"branch" json:"branch,omitempty"`                        // with commit: the branch that had it
	Tag        string            `yaml:"tag" json:"tag,omitempty"`                              // with commit: its tag
	Succeeded  []string          `yaml:"succeeded" json:"succeeded,omitempty"`                  // artifacts that succeeded there before
	LockedFor  Duration          `yaml:"lockedFor" json:"lockedFor,omitempty"`                  // how long another run holds the lock
	Share      int               `yaml:"share" json:"share,omitempty" validate:"min=0,max=100"` // for FLAG@ENVIRONMENT: percentage of users who have the flag at the start
	Off        bool              `yaml:"off" json:"off,omitempty"`                              // for FLAG@ENVIRONMENT: the flag is switched off
	Held       []*Hold           `yaml:"held" json:"held,omitempty" validate:"dive"`
}

// KeySituation is the simulated state of the run's concurrency key.
type KeySituation struct {
	LockedFor Duration `yaml:"lockedFor" json:"lockedFor,omitempty"` // how long another run holds the key
	WantedAt  Duration `yaml:"wantedAt" json:"wantedAt,omitempty"`   // when another run requests the key, with the same policy
}

// Hold blocks an environment for a period.
type Hold struct {
	From   Duration `yaml:"from" json:"from,omitempty"`     // time since the start of the scenario
	To     Duration `yaml:"to" json:"to,omitempty"`         // time since the start of the scenario; 0 means forever
	Reason string   `yaml:"reason" json:"reason,omitempty"` // explanation shown to users
}

// PersonAct is one user action in a scenario. Exactly one action key is set.
type PersonAct struct {
	At              Duration       `yaml:"at" json:"at"`                                                               // time since the start of the scenario
	User            string         `yaml:"user" json:"user" validate:"required"`                                       // the user who acts
	Approves        string         `yaml:"approves" json:"approves,omitempty"`                                         // an approval state, or a state that enters an environment that requires approval
	Rejects         string         `yaml:"rejects" json:"rejects,omitempty"`                                           // the state to reject
	RequestsChanges string         `yaml:"requestsChanges" json:"requestsChanges,omitempty"`                           // the state in which to request changes
	Withdraws       string         `yaml:"withdraws" json:"withdraws,omitempty"`                                       // the state in which the user withdraws their earlier decision
	Delegates       string         `yaml:"delegates" json:"delegates,omitempty"`                                       // the state to delegate; requires to
	Escalates       string         `yaml:"escalates" json:"escalates,omitempty"`                                       // the state to escalate
	To              string         `yaml:"to" json:"to,omitempty"`                                                     // with delegates: the user to delegate to
	NotBefore       Duration       `yaml:"notBefore" json:"notBefore,omitempty"`                                       // with approves: when the deferred approval takes effect
	Inputs          map[string]any `yaml:"inputs" json:"inputs,omitempty"`                                             // with approves: values for the inputs of the approval
	BreaksGlass     string         `yaml:"breaksGlass" json:"breaksGlass,omitempty"`                                   // the environment to use break-glass access on
	SwitchesOff     string         `yaml:"switchesOff" json:"switchesOff,omitempty"`                                   // the flag to switch off for all users, such as new-checkout@production
	SwitchesOn      string         `yaml:"switchesOn" json:"switchesOn,omitempty"`                                     // the flag to switch back on for the users who had it
	Cancels         bool           `yaml:"cancels" json:"cancels,omitempty"`                                           // cancel the run
	Pauses          bool           `yaml:"pauses" json:"pauses,omitempty"`                                             // pause the run
	Resumes         bool           `yaml:"resumes" json:"resumes,omitempty"`                                           // resume the run
	Retries         string         `yaml:"retries" json:"retries,omitempty"`                                           // the state to retry from
	Comment         string         `yaml:"comment" json:"comment,omitempty"`                                           // comment on the action
	Expect          string         `yaml:"expect" json:"expect,omitempty" validate:"omitempty,oneof=accepted refused"` // expected result of the action; default: accepted
}

// EventAct is an incoming event in a scenario.
type EventAct struct {
	At      Duration       `yaml:"at" json:"at"`                         // time since the start of the scenario
	Type    string         `yaml:"type" json:"type" validate:"required"` // event type
	Source  string         `yaml:"source" json:"source,omitempty"`       // event source
	Subject string         `yaml:"subject" json:"subject,omitempty"`     // event subject
	Data    map[string]any `yaml:"data" json:"data,omitempty"`           // event payload
}

// Expectation is the expected result of a scenario. Omitted keys are not checked.
type Expectation struct {
	// NotStarted expects the start to be rejected because of the trigger, the inputs or
	// a missing permission.
	NotStarted bool `yaml:"notStarted" json:"notStarted,omitempty"`

	Path     []string          `yaml:"path" json:"path,omitempty"`       // the states that the run visits, in order
	Outcome  string            `yaml:"outcome" json:"outcome,omitempty"` // the outcome of the run
	Waits    string            `yaml:"waits" json:"waits,omitempty"`     // the state in which the run is still waiting when the scenario ends
	Ends     Duration          `yaml:"ends" json:"ends,omitempty"`       // when the run ends, as the time since the start of the scenario
	Outputs  map[string]any    `yaml:"outputs" json:"outputs,omitempty"` // outputs of the run
	Notified []NotifiedTimes   `yaml:"notified" json:"notified,omitempty" validate:"dive"`
	Effects  []*EffectExpected `yaml:"effects" json:"effects,omitempty" validate:"dive"` // every attempt that workers start, in order
	Flags    map[string]int    `yaml:"flags" json:"flags,omitempty"`                     // percentage of the users who get a flag at the end: {new-checkout@production: 25}
}

// EffectExpected is a task attempt that a worker is expected to start.
type EffectExpected struct {
	Task string         `yaml:"task" json:"task" validate:"required"` // path: "build", "verify.test", "rollout.eu", "undo.production"
	Kind string         `yaml:"kind" json:"kind,omitempty"`           // the task kind
	At   Duration       `yaml:"at" json:"at,omitempty"`               // time since the start of the scenario
	With map[string]any `yaml:"with" json:"with,omitempty"`           // inputs that the attempt must have; others are ignored
}

// NotifiedTimes expects a number of notifications.
type NotifiedTimes struct {
	Channel string `yaml:"channel" json:"channel" validate:"required"` // name of the channel
	Times   int    `yaml:"times" json:"times"`                         // expected number of notifications
}

// checkScenario checks a scenario against the workflow that it tests.
func (k *docChecker) checkScenario(s *Scenario) {
	if s.Spec.Workflow == "" || !requireKnownKey(k, "spec.workflow", refWorkflow, s.Spec.Workflow, k.catalog.Workflows) {
		return
	}
	w := k.catalog.Workflows[s.Spec.Workflow]
	if s.Spec.Start != "" {
		if _, err := events.ParseTime(s.Spec.Start); err != nil {
			k.errorAtValue("spec.start", "bad-time", "use the format '2026-01-05T09:00:00Z'", "invalid timestamp %q", s.Spec.Start)
		}
	}
	k.checkScenarioInputs(s, w)
	k.checkScenarioStart(s, w)
	for _, path := range sortedKeys(s.Spec.Tasks) {
		k.checkTaskAnswers(w, Join("spec.tasks", path), path, s.Spec.Tasks[path])
	}
	for _, name := range sortedKeys(s.Spec.Environments) {
		at := Join("spec.environments", name)
		if k.catalog.Environment(name) == nil {
			k.errorAtKey(at, "unknown-environment", suggestName(name, sortedKeys(k.catalog.Environments)), "environment %q not found", name)
		}
		if _, _, flag := CutFlagPlace(name); !flag {
			for _, key := range keys.Given(s.Spec.Environments[name], "share", "off") {
				k.errorAtKey(at+"."+key, "no-flag", "use FLAG@ENVIRONMENT", "%q is not a flag in an environment", name)
			}
		}
		k.checkLiveVersion(at, s.Spec.Environments[name])
		for i, h := range s.Spec.Environments[name].Held {
			if h.To != 0 && h.To <= h.From {
				k.errorAtValue(indexPath(at+".held", i)+".to", "ends-before", "", "the hold must end after it starts")
			}
		}
	}
	for i, p := range s.Spec.People {
		k.checkPersonAct(w, indexPath("spec.people", i), p)
	}
	for i, e := range s.Spec.Events {
		if strings.Contains(e.Type, "*") {
			k.errorAtValue(indexPath("spec.events", i)+".type", "bad-pattern", "", "an event type cannot contain *")
		}
	}
	k.checkExpectation(w, &s.Spec.Expect)
}

func (k *docChecker) checkScenarioInputs(s *Scenario, w *Workflow) {
	rejectUndeclared(k, "spec.inputs", "input", "the workflow", s.Spec.Inputs, w.Spec.Inputs)
	for _, name := range sortedKeys(w.Spec.Inputs) {
		in := w.Spec.Inputs[name]
		if value, given := s.Spec.Inputs[name]; given {
			k.checkValueType(Join("spec.inputs", name), name+": ", Type(in.Type), value)
		} else if in.Default == nil && s.Spec.Trigger == nil {
			k.errorAtKey("spec.inputs", "missing-input", "", "required input %q is not set", name)
		}
	}
}

// checkScenarioStart checks a scenario's trigger and concurrency key.
func (k *docChecker) checkScenarioStart(s *Scenario, w *Workflow) {
	if s.Spec.Key != nil && w.Spec.Concurrency == nil {
		k.errorAtKey("spec.key", "unused-key", "remove key", "workflow %q has no concurrency key", w.Metadata.Name)
	}
	t := s.Spec.Trigger
	if t == nil {
		return
	}
	if s.Spec.Inputs != nil {
		k.errorAtKey("spec.trigger", "two-starts", "keep trigger or inputs", "trigger and inputs cannot both be set, because the trigger sets the inputs")
	}
	if t.Type != "" && !slices.ContainsFunc(w.Spec.Triggers, func(trig *Trigger) bool { return trig.Event != "" && Match(trig.Event, t.Type) }) {
		k.errorAtValue("spec.trigger.type", "unknown-trigger", "", "workflow %q has no trigger for events of type %s", w.Metadata.Name, t.Type)
	}
}

// checkExpectation checks spec.expect of a scenario.
func (k *docChecker) checkExpectation(w *Workflow, e *Expectation) {
	states := sortedKeys(w.Spec.States)
	for i, name := range e.Path {
		k.requireKnownName(indexPath("spec.expect.path", i), refState, name, states)
	}
	k.requireKnownName("spec.expect.outcome", refOutcome, e.Outcome, append(RunOutcomes(), "timedOut", "inconclusive"))
	k.requireKnownName("spec.expect.waits", refState, e.Waits, states)
	if e.Waits != "" && (e.Outcome != "" || e.Ends != 0 || e.Outputs != nil) {
		k.errorAtValue("spec.expect.waits", "two-ends", "a waiting run has not ended; remove waits or the other keys", "waits cannot be combined with outcome, ends or outputs")
	}
	rejectUndeclared(k, "spec.expect.outputs", "output", "the workflow", e.Outputs, w.Spec.Outputs)
	for _, name := range sortedKeys(e.Outputs) {
		if out := w.Spec.Outputs[name]; out != nil {
			k.checkValueType(Join("spec.expect.outputs", name), name+": ", Type(out.Type), e.Outputs[name])
		}
	}
	for _, place := range sortedKeys(e.Flags) {
		if _, _, ok := CutFlagPlace(place); !ok || k.catalog.Environment(place) == nil {
			k.errorAtKey(Join("spec.expect.flags", place), "unknown-flag", "use FLAG@ENVIRONMENT", "%q is not a flag in an environment", place)
		}
	}
	for i, n := range e.Notified {
		requireKnownKey(k, indexPath("spec.expect.notified", i)+".channel", refChannel, n.Channel, k.catalog.Channels)
	}
	for i, effect := range e.Effects {
		at := indexPath("spec.expect.effects", i)
		if effect.Task != "" {
			k.resolveTaskPath(w, at+".task", effect.Task, 0)
		}
		requireKnownKey(k, at+".kind", refTaskKind, effect.Kind, k.catalog.Kinds)
	}
}

// resolveTaskPath returns the task at a scenario path: a state, state.branch,
// state.member, state.metric, undo.PATH, finally.1, or a path inside a child run. It
// reports an invalid path and returns nil.
func (k *docChecker) resolveTaskPath(w *Workflow, at, path string, depth int) *Activity {
	if rest, ok := strings.CutPrefix(path, "undo."); ok {
		if a := k.resolveTaskPath(w, at, rest, depth); a != nil {
			return k.resolveUndo(at, rest, a)
		}
		return nil
	}
	if rest, ok := strings.CutPrefix(path, "finally."); ok {
		for i := range w.Spec.Finally {
			if rest == strconv.Itoa(i+1) {
				return &w.Spec.Finally[i].Activity
			}
		}
		k.errorAtKey(at, "no-task", "finally tasks are numbered from 1", "task %q not found in finally", path)
		return nil
	}
	name, rest, _ := strings.Cut(path, ".")
	s := w.Spec.States[name]
	if s == nil {
		k.errorAtKey(at, "unknown-state", suggestName(name, sortedKeys(w.Spec.States)), "state %q not found", name)
		return nil
	}
	b, part, rest := s.resolveBody(rest)
	switch kind := s.Kind(); {
	case kind == "parallel" && b == nil:
		k.errorAtKey(at, "unknown-branch", "use "+name+".BRANCH, where BRANCH is one of "+strings.Join(sortedKeys(s.Parallel), ", "), "state %q has no branch %q", name, part)
		return nil
	case kind == "forEach" && (b == nil || part == ""):
		k.errorAtKey(at, "no-task", "use "+name+".MEMBER", "%q is not a task", path)
		return nil
	case kind != "parallel" && kind != "forEach" && !slices.Contains(bodyKeys, kind):
		k.errorAtKey(at, "no-task", "", "%q is not a task", path)
		return nil
	}
	if d := b.Rollout(); d != nil && rest != "" {
		if of := w.Spec.States[d.Resume]; of != nil && of.Rollout() != nil {
			b = &of.Body // a resumed deployment uses the analysis of the original state
		}
	}
	return k.resolveInBody(b, at, path, rest, depth)
}

// resolveInBody resolves the rest of a task path within a body.
func (k *docChecker) resolveInBody(b *Body, at, path, rest string, depth int) *Activity {
	if b.Workflow != nil {
		child := k.catalog.Workflows[b.Workflow.Name]
		if child == nil || depth > 10 {
			return nil // the checks of the parent workflow report an unknown or recursive child
		}
		if rest == "" {
			k.errorAtKey(at, "no-task", "use "+path+".TASK, where TASK is a task of "+b.Workflow.Name, "%q is a child run, not a task", path)
			return nil
		}
		return k.resolveTaskPath(child, at, rest, depth+1)
	}
	if rest == "" && b.Release != nil {
		k.errorAtKey(at, "no-task", "check the result under expect: {flags: {"+b.Doing().Environment+": 100}}", "%q is a flag release, not a task", path)
		return nil
	}
	if rest == "" {
		return b.Doing()
	}
	hint := ""
	if d := b.Rollout(); d != nil && len(d.Analysis) > 0 {
		var metrics []string
		for _, m := range d.Analysis {
			if m.Name == rest {
				return &Activity{Task: "sample"}
			}
			metrics = append(metrics, m.Name)
		}
		hint = suggestName(rest, metrics)
	}
	k.errorAtKey(at, "no-task", hint, "%q is not a task", path)
	return nil
}

func (k *docChecker) resolveUndo(at, path string, a *Activity) *Activity {
	switch {
	case a.Undo != nil:
		return &Activity{Task: a.Undo.Task}
	case a.Task == "deploy":
		return a
	}
	k.errorAtKey(at, "no-task", "", "task %q has no undo", path)
	return nil
}

// checkLiveVersion checks the version that a scenario declares as initially deployed
// in an environment.
func (k *docChecker) checkLiveVersion(at string, s *Situation) {
	if s.Deployed != "" && len(s.Artifacts) > 0 {
		k.errorAtKey(at+".artifacts", "misplaced-key", "keep one of them", "deployed and artifacts cannot both be set")
	}
	for _, name := range sortedKeys(s.Artifacts) {
		entry := Join(at+".artifacts", name)
		if k.checkFieldName(entry, name); s.Artifacts[name] == "" {
			k.errorAtKey(entry, "empty-value", "give it a digest, or remove it", "artifact %q has no value", name)
		}
	}
	for _, key := range keys.Given(s, "repository", "commit", "branch", "tag") {
		switch {
		case s.Deployed == "" && len(s.Artifacts) == 0:
			k.errorAtKey(at+"."+key, "misplaced-key", "add deployed or artifacts", "%s describes the live version, but nothing is deployed", key)
		case s.Commit == "":
			k.errorAtKey(at+"."+key, "misplaced-key", "add commit", "%s requires commit", key)
		}
	}
}

// checkTaskAnswers checks the simulated results of a task.
func (k *docChecker) checkTaskAnswers(w *Workflow, at, path string, answers []*TaskAnswer) {
	a := k.resolveTaskPath(w, at, path, 0)
	if a == nil {
		return
	}
	outputs := k.catalog.OutputsOf(a)
	for i, answer := range answers {
		rejectUndeclared(k, indexPath(at, i)+".outputs", "output", path, answer.Outputs, outputs)
		for _, name := range sortedKeys(answer.Outputs) {
			if declared, _ := Optional(outputs[name]); declared != "" && answer.Outputs[name] != nil { // null simulates a missing output
				k.checkValueType(Join(indexPath(at, i)+".outputs", name), name+": ", declared, answer.Outputs[name])
			}
		}
		if does := keys.Given(answer, "outputs", "fails", "neverStarts", "timesOut", "workerLost"); len(does) > 1 {
			k.errorAtKey(indexPath(at, i)+"."+does[1], "two-answers", "keep one of them, or list two results", "a task result can be of only one kind, but this one has %s", strings.Join(does, " and "))
		}
	}
}

func (k *docChecker) checkPersonAct(w *Workflow, at string, p *PersonAct) {
	acts := []string{"approves", "rejects", "requestsChanges", "withdraws", "delegates", "escalates",
		"breaksGlass", "switchesOff", "switchesOn", "cancels", "pauses", "resumes", "retries"}
	if len(keys.Given(p, acts...)) != 1 {
		k.errorAtKey(at, "one-act", "", "each entry in people needs exactly one of %s", strings.Join(acts, ", "))
	}
	for i, state := range []string{p.Approves, p.Rejects, p.RequestsChanges, p.Withdraws, p.Delegates, p.Escalates} {
		if state != "" {
			k.checkApprovalTarget(w, at+"."+acts[i], state)
		}
	}
	if (p.To != "") != (p.Delegates != "") {
		problem := k.errorAtKey(at+cmp.Or(map[bool]string{true: ".to"}[p.To != ""], ".delegates"), "missing", "use {delegates: STATE, to: USER}", "delegates and to must be set together")
		if p.Delegates == "" {
			problem.MissingKey = "delegates"
		}
	}
	if p.NotBefore != 0 && p.Approves == "" {
		k.errorAtKey(at+".notBefore", "misplaced-key", "", "notBefore is valid only with approves")
	}
	k.checkGivenInputs(w, at, p)
	k.requireEnvironmentOrFlag(at+".breaksGlass", p.BreaksGlass)
	k.requireFlagPlace(at+".switchesOff", p.SwitchesOff)
	k.requireFlagPlace(at+".switchesOn", p.SwitchesOn)
	requireKnownKey(k, at+".retries", refState, p.Retries, w.Spec.States)
}

// checkApprovalTarget checks that a state can request approval: it is an approval
// state, or it enters an environment, which may require one. name may be a path into
// a child run.
func (k *docChecker) checkApprovalTarget(w *Workflow, at, name string) {
	for child, rest := k.resolveChild(w, name); child != nil; child, rest = k.resolveChild(w, name) {
		w, name = child, rest
	}
	var approvals []string
	for _, s := range w.Ordered() {
		if s.Approval != nil || k.mayEnterEnvironment(s) {
			approvals = append(approvals, s.Name)
		}
	}
	if !slices.Contains(approvals, name) {
		k.errorAtValue(at, "unknown-approval", suggestName(name, approvals), "approval %q not found", name)
	}
}

// resolveChild returns the child workflow that a path leads into and the rest of the
// path, or nil if it leads into none.
func (k *docChecker) resolveChild(w *Workflow, path string) (*Workflow, string) {
	name, rest, inner := strings.Cut(path, ".")
	s := w.Spec.States[name]
	if s == nil || !inner {
		return nil, ""
	}
	b, _, rest := s.resolveBody(rest)
	if b == nil || b.Workflow == nil || rest == "" {
		return nil, ""
	}
	return k.catalog.Workflows[b.Workflow.Name], rest
}

// mayEnterEnvironment reports whether a state can enter an environment.
func (k *docChecker) mayEnterEnvironment(s *State) bool {
	for _, b := range s.Bodies() {
		if b.Rollout() != nil || b.Environment != "" || b.Workflow != nil {
			return true
		}
	}
	return s.Compensate != nil
}
