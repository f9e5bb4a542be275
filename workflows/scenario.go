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
	Start        string                   `yaml:"start" json:"start,omitempty"`                 // when it starts, as a timestamp; Monday, 2026-01-05T09:00:00Z
	Inputs       map[string]any           `yaml:"inputs" json:"inputs,omitempty"`               // what the run is started with
	Trigger      *EventAct                `yaml:"trigger" json:"trigger,omitempty"`             // the event that starts it, by a trigger of the workflow, which gives the inputs
	Key          *KeySituation            `yaml:"key" json:"key,omitempty"`                     // what the concurrency key is like
	Facts        Facts                    `yaml:"facts" json:"facts,omitempty"`
	Tasks        map[string][]*TaskAnswer `yaml:"tasks" json:"tasks,omitempty" validate:"dive,dive"`          // path → answers; one answer may stand without the list
	Environments map[string]*Situation    `yaml:"environments" json:"environments,omitempty" validate:"dive"` // what environments are like
	People       []*PersonAct             `yaml:"people" json:"people,omitempty" validate:"dive"`
	Events       []*EventAct              `yaml:"events" json:"events,omitempty" validate:"dive"`
	Expect       Expectation              `yaml:"expect" json:"expect"`
}

// Facts are what the engine would know of the run.
type Facts struct {
	Authors      []string         `yaml:"authors" json:"authors,omitempty"`           // users who wrote the change
	RequestedBy  string           `yaml:"requestedBy" json:"requestedBy,omitempty"`   // a user, or event:<source>
	Attestations []map[string]any `yaml:"attestations" json:"attestations,omitempty"` // as rules see them: type, verified, …
	Branch       string           `yaml:"branch" json:"branch,omitempty"`             // from which builds are made
	Tag          string           `yaml:"tag" json:"tag,omitempty"`                   // of the commit that is built
}

// TaskAnswer is what a task answers in a scenario: it succeeds with Outputs
// unless it says something else.
type TaskAnswer struct {
	After       Duration       `yaml:"after" json:"after,omitempty"`     // how long it takes
	Outputs     map[string]any `yaml:"outputs" json:"outputs,omitempty"` // what it gives
	Fails       *TaskFailure   `yaml:"fails" json:"fails,omitempty"`
	NeverStarts bool           `yaml:"neverStarts" json:"neverStarts,omitempty"`               // no worker takes it
	TimesOut    bool           `yaml:"timesOut" json:"timesOut,omitempty"`                     // it runs past its timeout
	WorkerLost  bool           `yaml:"workerLost" json:"workerLost,omitempty"`                 // its worker takes it and is not heard of again
	Times       int            `yaml:"times" json:"times,omitempty" validate:"min=0,max=1000"` // answered so this often; 0 is 1
}

// TaskFailure is a failure in a scenario.
type TaskFailure struct {
	Code      string `yaml:"code" json:"code" validate:"required"` // error.code in expressions
	Message   string `yaml:"message" json:"message,omitempty"`     // what people read
	Retryable bool   `yaml:"retryable" json:"retryable,omitempty"` // error.retryable in expressions
}

// Situation is what an environment is like in a scenario.
type Situation struct {
	Deployed   string            `yaml:"deployed" json:"deployed,omitempty"`                    // the artifact that is there at the start
	Artifacts  map[string]string `yaml:"artifacts" json:"artifacts,omitempty"`                  // instead of deployed: the named artifacts that are live at the start
	Repository string            `yaml:"repository" json:"repository,omitempty"`                // with commit: the repository of the live version
	Commit     string            `yaml:"commit" json:"commit,omitempty"`                        // the commit that the live version was built from
	Branch     string            `yaml:"branch" json:"branch,omitempty"`                        // with commit: the branch that had it
	Tag        string            `yaml:"tag" json:"tag,omitempty"`                              // with commit: its tag
	Succeeded  []string          `yaml:"succeeded" json:"succeeded,omitempty"`                  // artifacts that succeeded there before
	LockedFor  Duration          `yaml:"lockedFor" json:"lockedFor,omitempty"`                  // another run has the lock until then
	Share      int               `yaml:"share" json:"share,omitempty" validate:"min=0,max=100"` // of a flag in an environment: percentage of the users who have it at the start
	Off        bool              `yaml:"off" json:"off,omitempty"`                              // of a flag in an environment: true: somebody has switched it off
	Held       []*Hold           `yaml:"held" json:"held,omitempty" validate:"dive"`
}

// KeySituation is what the concurrency key of the run is like in a scenario.
type KeySituation struct {
	LockedFor Duration `yaml:"lockedFor" json:"lockedFor,omitempty"` // another run has it until then
	WantedAt  Duration `yaml:"wantedAt" json:"wantedAt,omitempty"`   // another run asks for it then, by the same policy
}

// Hold keeps everything out of an environment for a time.
type Hold struct {
	From   Duration `yaml:"from" json:"from,omitempty"`     // after the start
	To     Duration `yaml:"to" json:"to,omitempty"`         // 0: for good
	Reason string   `yaml:"reason" json:"reason,omitempty"` // what people read
}

// PersonAct is what a person does in a scenario: exactly one of the acts.
type PersonAct struct {
	At              Duration `yaml:"at" json:"at"`                                                               // after the start
	User            string   `yaml:"user" json:"user" validate:"required"`                                       // who
	Approves        string   `yaml:"approves" json:"approves,omitempty"`                                         // a state, or for what an environment asks by itself the state that enters it
	Rejects         string   `yaml:"rejects" json:"rejects,omitempty"`                                           // a state
	RequestsChanges string   `yaml:"requestsChanges" json:"requestsChanges,omitempty"`                           // a state
	Withdraws       string   `yaml:"withdraws" json:"withdraws,omitempty"`                                       // a state: their own earlier word
	Delegates       string   `yaml:"delegates" json:"delegates,omitempty"`                                       // with To
	Escalates       string   `yaml:"escalates" json:"escalates,omitempty"`                                       // a state
	To              string   `yaml:"to" json:"to,omitempty"`                                                     // of Delegates: to whom
	NotBefore       Duration `yaml:"notBefore" json:"notBefore,omitempty"`                                       // of Approves: it counts from then (deferred)
	BreaksGlass     string   `yaml:"breaksGlass" json:"breaksGlass,omitempty"`                                   // an environment
	SwitchesOff     string   `yaml:"switchesOff" json:"switchesOff,omitempty"`                                   // a flag in an environment, new-checkout@production: nobody gets it
	SwitchesOn      string   `yaml:"switchesOn" json:"switchesOn,omitempty"`                                     // and those who had it get it again
	Cancels         bool     `yaml:"cancels" json:"cancels,omitempty"`                                           // true: the run
	Pauses          bool     `yaml:"pauses" json:"pauses,omitempty"`                                             // true: the run
	Resumes         bool     `yaml:"resumes" json:"resumes,omitempty"`                                           // true: the run
	Retries         string   `yaml:"retries" json:"retries,omitempty"`                                           // from this state
	Comment         string   `yaml:"comment" json:"comment,omitempty"`                                           // what they say with it
	Expect          string   `yaml:"expect" json:"expect,omitempty" validate:"omitempty,oneof=accepted refused"` // what comes of the act; accepted
}

// EventAct is an event that comes in a scenario.
type EventAct struct {
	At      Duration       `yaml:"at" json:"at"`                         // after the start
	Type    string         `yaml:"type" json:"type" validate:"required"` // its type
	Source  string         `yaml:"source" json:"source,omitempty"`       // who sent it
	Subject string         `yaml:"subject" json:"subject,omitempty"`     // what it is about
	Data    map[string]any `yaml:"data" json:"data,omitempty"`           // what it carries
}

// Expectation is what a scenario expects. What is left out may be anything.
type Expectation struct {
	// NotStarted: the run is refused, by its trigger, its inputs or a missing permission.
	NotStarted bool `yaml:"notStarted" json:"notStarted,omitempty"`

	Path     []string          `yaml:"path" json:"path,omitempty"`       // the states that the run was in, in order
	Outcome  string            `yaml:"outcome" json:"outcome,omitempty"` // what the run ends with
	Waits    string            `yaml:"waits" json:"waits,omitempty"`     // the run has not ended: the state that it waits in at the end of the scenario
	Ends     Duration          `yaml:"ends" json:"ends,omitempty"`       // how long after the start
	Outputs  map[string]any    `yaml:"outputs" json:"outputs,omitempty"` // of the run
	Notified []NotifiedTimes   `yaml:"notified" json:"notified,omitempty" validate:"dive"`
	Effects  []*EffectExpected `yaml:"effects" json:"effects,omitempty" validate:"dive"` // what workers began, in order; all of it
	Flags    map[string]int    `yaml:"flags" json:"flags,omitempty"`                     // percentage of the users who get a flag at the end: {new-checkout@production: 25}
}

// EffectExpected is an attempt that a worker began.
type EffectExpected struct {
	Task string         `yaml:"task" json:"task" validate:"required"` // path: "build", "verify.test", "rollout.eu", "undo.production"
	Kind string         `yaml:"kind" json:"kind,omitempty"`           // the task kind
	At   Duration       `yaml:"at" json:"at,omitempty"`               // after the start
	With map[string]any `yaml:"with" json:"with,omitempty"`           // inputs that it had, and perhaps others
}

// NotifiedTimes expects a number of notifications.
type NotifiedTimes struct {
	Channel string `yaml:"channel" json:"channel" validate:"required"` // a channel
	Times   int    `yaml:"times" json:"times"`                         // how often
}

// scenario checks that a test speaks of what its workflow has.
func (k *check) scenario(s *Scenario) {
	if s.Spec.Workflow == "" || !knownIn(k, "spec.workflow", "workflow", s.Spec.Workflow, k.c.Workflows) {
		return
	}
	w := k.c.Workflows[s.Spec.Workflow]
	if s.Spec.Start != "" {
		if _, err := events.ParseTime(s.Spec.Start); err != nil {
			k.value("spec.start", "bad-time", "write it as '2026-01-05T09:00:00Z'", "%s is not a timestamp", s.Spec.Start)
		}
	}
	k.scenarioInputs(s, w)
	k.scenarioStart(s, w)
	for _, path := range names(s.Spec.Tasks) {
		k.answers(w, Join("spec.tasks", path), path, s.Spec.Tasks[path])
	}
	for _, name := range names(s.Spec.Environments) {
		at := Join("spec.environments", name)
		if k.c.Environment(name) == nil {
			k.fault(at, "unknown-environment", meant(name, names(k.c.Environments)), "there is no environment %s", name)
		}
		if _, _, flag := CutFlagPlace(name); !flag {
			for _, key := range keys.Given(s.Spec.Environments[name], "share", "off") {
				k.fault(at+"."+key, "no-flag", "write FLAG@ENVIRONMENT", "%s is no flag in an environment", name)
			}
		}
		k.liveVersion(at, s.Spec.Environments[name])
		for i, h := range s.Spec.Environments[name].Held {
			if h.To != 0 && h.To <= h.From {
				k.value(index(at+".held", i)+".to", "ends-before", "", "the hold ends before it begins")
			}
		}
	}
	for i, p := range s.Spec.People {
		k.act(w, index("spec.people", i), p)
	}
	for i, e := range s.Spec.Events {
		if strings.Contains(e.Type, "*") {
			k.value(index("spec.events", i)+".type", "bad-pattern", "", "an event has a whole type, without a *")
		}
	}
	k.expectation(w, &s.Spec.Expect)
}

func (k *check) scenarioInputs(s *Scenario, w *Workflow) {
	undeclared(k, "spec.inputs", "input", "the workflow", s.Spec.Inputs, w.Spec.Inputs)
	for _, name := range names(w.Spec.Inputs) {
		in := w.Spec.Inputs[name]
		if value, given := s.Spec.Inputs[name]; given {
			k.conforms(Join("spec.inputs", name), name+": ", Type(in.Type), value)
		} else if in.Default == nil && s.Spec.Trigger == nil {
			k.fault("spec.inputs", "missing-input", "", "the workflow needs the input %s", name)
		}
	}
}

// scenarioStart checks what a run is started by, and its concurrency key.
func (k *check) scenarioStart(s *Scenario, w *Workflow) {
	if s.Spec.Key != nil && w.Spec.Concurrency == nil {
		k.fault("spec.key", "unused-key", "take it out", "the workflow %s has no concurrency key", w.Metadata.Name)
	}
	t := s.Spec.Trigger
	if t == nil {
		return
	}
	if s.Spec.Inputs != nil {
		k.fault("spec.trigger", "two-starts", "keep trigger or inputs", "the inputs of a run that an event starts come from its trigger")
	}
	if t.Type != "" && !slices.ContainsFunc(w.Spec.Triggers, func(trig *Trigger) bool { return trig.Event != "" && Match(trig.Event, t.Type) }) {
		k.value("spec.trigger.type", "unknown-trigger", "", "the workflow %s has no trigger for events of type %s", w.Metadata.Name, t.Type)
	}
}

// expectation checks what a scenario expects.
func (k *check) expectation(w *Workflow, e *Expectation) {
	states := names(w.Spec.States)
	for i, name := range e.Path {
		k.known(index("spec.expect.path", i), "state", name, states)
	}
	k.known("spec.expect.outcome", "outcome", e.Outcome, append(RunOutcomes(), "timedOut", "inconclusive"))
	k.known("spec.expect.waits", "state", e.Waits, states)
	if e.Waits != "" && (e.Outcome != "" || e.Ends != 0 || e.Outputs != nil) {
		k.value("spec.expect.waits", "two-ends", "a run that waits has not ended", "a run waits or has an outcome, not both")
	}
	undeclared(k, "spec.expect.outputs", "output", "the workflow", e.Outputs, w.Spec.Outputs)
	for _, name := range names(e.Outputs) {
		if out := w.Spec.Outputs[name]; out != nil {
			k.conforms(Join("spec.expect.outputs", name), name+": ", Type(out.Type), e.Outputs[name])
		}
	}
	for _, place := range names(e.Flags) {
		if _, _, ok := CutFlagPlace(place); !ok || k.c.Environment(place) == nil {
			k.fault(Join("spec.expect.flags", place), "unknown-flag", "write FLAG@ENVIRONMENT", "%s is no flag in an environment", place)
		}
	}
	for i, n := range e.Notified {
		knownIn(k, index("spec.expect.notified", i)+".channel", "channel", n.Channel, k.c.Channels)
	}
	for i, effect := range e.Effects {
		at := index("spec.expect.effects", i)
		if effect.Task != "" {
			k.work(w, at+".task", effect.Task, 0)
		}
		knownIn(k, at+".kind", "task kind", effect.Kind, k.c.Kinds)
	}
}

// work finds what is done at a path as scenarios name it: a state,
// state.branch, state.member, state.metric, undo.PATH, finally.1, and below a
// child run the paths of its workflow. It tells what is wrong with the path.
func (k *check) work(w *Workflow, at, path string, depth int) *Activity {
	if rest, ok := strings.CutPrefix(path, "undo."); ok {
		if a := k.work(w, at, rest, depth); a != nil {
			return k.undoOf(at, rest, a)
		}
		return nil
	}
	if rest, ok := strings.CutPrefix(path, "finally."); ok {
		for i := range w.Spec.Finally {
			if rest == strconv.Itoa(i+1) {
				return &w.Spec.Finally[i].Activity
			}
		}
		k.fault(at, "no-task", "they count from 1", "%s is not a task of finally", path)
		return nil
	}
	name, rest, _ := strings.Cut(path, ".")
	s := w.Spec.States[name]
	if s == nil {
		k.fault(at, "unknown-state", meant(name, names(w.Spec.States)), "there is no state %s", name)
		return nil
	}
	b, part, rest := s.below(rest)
	switch kind := s.Kind(); {
	case kind == "parallel" && b == nil:
		k.fault(at, "unknown-branch", "write "+name+". and one of "+strings.Join(names(s.Parallel), ", "), "the state %s has no branch %q", name, part)
		return nil
	case kind == "forEach" && (b == nil || part == ""):
		k.fault(at, "no-task", "write "+name+". and a member", "%s is not a task", path)
		return nil
	case kind != "parallel" && kind != "forEach" && !slices.Contains(bodyKeys, kind):
		k.fault(at, "no-task", "", "%s is not a task", path)
		return nil
	}
	if d := b.Rollout(); d != nil && rest != "" {
		if of := w.Spec.States[d.Resume]; of != nil && of.Rollout() != nil {
			b = &of.Body // it goes on with the analysis of that one
		}
	}
	return k.workOf(b, at, path, rest, depth)
}

// workOf finds the rest of a path in a body.
func (k *check) workOf(b *Body, at, path, rest string, depth int) *Activity {
	if b.Workflow != nil {
		child := k.c.Workflows[b.Workflow.Name]
		if child == nil || depth > 10 {
			return nil // told where it is started
		}
		if rest == "" {
			k.fault(at, "no-task", "write "+path+". and a task of "+b.Workflow.Name, "%s is a separate run", path)
			return nil
		}
		return k.work(child, at, rest, depth+1)
	}
	if rest == "" && b.Release != nil {
		k.fault(at, "no-task", "expect says what users have: {flags: {"+b.Doing().Environment+": 100}}", "%s releases a flag, which is no work for a worker", path)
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
		hint = meant(rest, metrics)
	}
	k.fault(at, "no-task", hint, "%s is not a task", path)
	return nil
}

func (k *check) undoOf(at, path string, a *Activity) *Activity {
	switch {
	case a.Undo != nil:
		return &Activity{Task: a.Undo.Task}
	case a.Task == "deploy":
		return a
	}
	k.fault(at, "no-task", "", "%s has no undo", path)
	return nil
}

// liveVersion checks what a scenario says is deployed in an environment.
func (k *check) liveVersion(at string, s *Situation) {
	if s.Deployed != "" && len(s.Artifacts) > 0 {
		k.fault(at+".artifacts", "misplaced-key", "keep one of them", "an environment has either deployed or artifacts")
	}
	for _, name := range names(s.Artifacts) {
		entry := Join(at+".artifacts", name)
		if k.field(entry, name); s.Artifacts[name] == "" {
			k.fault(entry, "empty-value", "give it a digest, or remove it", "artifact %s has no value", name)
		}
	}
	for _, key := range keys.Given(s, "repository", "commit", "branch", "tag") {
		switch {
		case s.Deployed == "" && len(s.Artifacts) == 0:
			k.fault(at+"."+key, "misplaced-key", "add deployed or artifacts", "%s describes the live version, and nothing is deployed", key)
		case s.Commit == "":
			k.fault(at+"."+key, "misplaced-key", "add commit", "%s is known only together with a commit", key)
		}
	}
}

// answers checks what a task answers.
func (k *check) answers(w *Workflow, at, path string, answers []*TaskAnswer) {
	a := k.work(w, at, path, 0)
	if a == nil {
		return
	}
	outputs := k.c.OutputsOf(a)
	for i, answer := range answers {
		undeclared(k, index(at, i)+".outputs", "output", path, answer.Outputs, outputs)
		for _, name := range names(answer.Outputs) {
			if declared, _ := Optional(outputs[name]); declared != "" && answer.Outputs[name] != nil { // or the answer lacks it
				k.conforms(Join(index(at, i)+".outputs", name), name+": ", declared, answer.Outputs[name])
			}
		}
		if does := keys.Given(answer, "outputs", "fails", "neverStarts", "timesOut", "workerLost"); len(does) > 1 {
			k.fault(index(at, i)+"."+does[1], "two-answers", "keep one of them, or write two answers", "an answer is one thing, this one has %s", strings.Join(does, " and "))
		}
	}
}

func (k *check) act(w *Workflow, at string, p *PersonAct) {
	acts := []string{"approves", "rejects", "requestsChanges", "withdraws", "delegates", "escalates",
		"breaksGlass", "switchesOff", "switchesOn", "cancels", "pauses", "resumes", "retries"}
	if len(keys.Given(p, acts...)) != 1 {
		k.fault(at, "one-act", "", "a person does one of %s", strings.Join(acts, ", "))
	}
	for i, state := range []string{p.Approves, p.Rejects, p.RequestsChanges, p.Withdraws, p.Delegates, p.Escalates} {
		if state != "" {
			k.approvalState(w, at+"."+acts[i], state)
		}
	}
	if (p.To != "") != (p.Delegates != "") {
		k.fault(at+cmp.Or(map[bool]string{true: ".to"}[p.To != ""], ".delegates"), "missing", "write {delegates: STATE, to: USER}", "delegates and to belong together")
	}
	if p.NotBefore != 0 && p.Approves == "" {
		k.fault(at+".notBefore", "misplaced-key", "", "notBefore is for approves")
	}
	k.knownPlace(at+".breaksGlass", p.BreaksGlass)
	k.flagPlace(at+".switchesOff", p.SwitchesOff)
	k.flagPlace(at+".switchesOn", p.SwitchesOn)
	knownIn(k, at+".retries", "state", p.Retries, w.Spec.States)
}

// approvalState checks that people are asked in a state: it is an approval, or
// enters an environment, which may ask by itself. Behind the path of a child
// run stands a state of its workflow.
func (k *check) approvalState(w *Workflow, at, name string) {
	for child, rest := k.childAt(w, name); child != nil; child, rest = k.childAt(w, name) {
		w, name = child, rest
	}
	var approvals []string
	for _, s := range w.Ordered() {
		if s.Approval != nil || k.enters(s) {
			approvals = append(approvals, s.Name)
		}
	}
	if !slices.Contains(approvals, name) {
		k.value(at, "unknown-approval", meant(name, approvals), "there is no approval %s", name)
	}
}

// childAt finds the workflow of the child run that a path leads into, and the
// rest of the path; nil when it leads into none.
func (k *check) childAt(w *Workflow, path string) (*Workflow, string) {
	name, rest, inner := strings.Cut(path, ".")
	s := w.Spec.States[name]
	if s == nil || !inner {
		return nil, ""
	}
	b, _, rest := s.below(rest)
	if b == nil || b.Workflow == nil || rest == "" {
		return nil, ""
	}
	return k.c.Workflows[b.Workflow.Name], rest
}

// enters reports whether a state works on an environment.
func (k *check) enters(s *State) bool {
	for _, b := range s.Bodies() {
		if b.Rollout() != nil || b.Environment != "" || b.Workflow != nil {
			return true
		}
	}
	return s.Compensate != nil
}
