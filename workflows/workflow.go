// Package workflows defines the definition types (workflows, environments, roles,
// channels, task kinds and scenarios; see docs/language.md) and their static checks.
//
// The structs mirror the file format: yaml tags name the keys, and validate tags
// hold the structural rules. Shorthands are kept as written, and methods such as
// State.Arms expand them. An expression is stored as its source, its position and a
// Program that package parse supplies, so this package depends on neither YAML nor
// CEL.
//
// Each kind of state has a file, state_KIND.go, with its keys, outcomes, summary and
// checks. The checks live here because they read the definition types and Check is
// part of this package, so a separate package would create an import cycle. Code
// that needs no definitions is in internal/paths (path analysis), internal/quorum
// and internal/keys.
//
// A definition is immutable once parsed and safe to share between goroutines.
package workflows

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

// APIVersion is the one version of the language.
const APIVersion = "penstock/v1"

// Kinds of documents.
const (
	KindWorkflow    = "Workflow"
	KindEnvironment = "Environment"
	KindRoles       = "Roles"
	KindChannel     = "Channel"
	KindTaskKind    = "TaskKind"
	KindPolicy      = "Policy"
	KindScenario    = "Scenario"
	KindFlag        = "Flag"

	KindWorkflowTemplate = "WorkflowTemplate"
)

// Kinds lists the kinds of documents.
func Kinds() []string {
	return []string{KindWorkflow, KindEnvironment, KindRoles, KindChannel, KindTaskKind, KindPolicy, KindFlag, KindScenario, KindWorkflowTemplate}
}

// Pos is a position in a file. Line and Column start at 1, and Column counts bytes.
type Pos struct {
	File   string `json:"file,omitempty"`
	Line   int    `json:"line,omitempty"`
	Column int    `json:"column,omitempty"`
}

// Metadata names a document.
type Metadata struct {
	Name        string            `yaml:"name" json:"name" validate:"required,max=200"` // the name by which other definitions refer to this one
	Labels      map[string]string `yaml:"labels" json:"labels,omitempty"`               // labels for policies, selectors and expressions
	Description string            `yaml:"description" json:"description,omitempty"`     // what the definition is for
	Formerly    []string          `yaml:"formerly" json:"formerly,omitempty"`           // for an Environment: its former names, oldest first
}

// Origin records where a document came from. It is not part of its digest.
type Origin struct {
	Digest string `yaml:"-" json:"digest"`           // sha256:<hex> of the document's source text
	Pos    Pos    `yaml:"-" json:"pos"`              // where the document begins
	Source string `yaml:"-" json:"source,omitempty"` // "folder:/etc/penstock", "apply:release.yaml", "git+https://…#main:penstock"; empty if unknown
	Commit string `yaml:"-" json:"commit,omitempty"` // set if the source is a Git repository
	Author string `yaml:"-" json:"author,omitempty"` // email address of the commit's author, or the user who applied the document
	// Places maps key paths to their positions.
	Places map[string]Pos `yaml:"-" json:"-"`
}

// Place returns the position of the key at path, or of its nearest ancestor.
func (o *Origin) Place(path string) Pos {
	for ; path != ""; path = Parent(path) {
		if at, ok := o.Places[path]; ok {
			return at
		}
	}
	return o.Pos
}

// Workflow is a state machine that builds, verifies and deploys a change.
type Workflow struct {
	Metadata Metadata     `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     WorkflowSpec `yaml:"spec" json:"spec" validate:"required"`
	Origin   Origin       `yaml:"-" json:"origin"`
	Reads    [][]string   `yaml:"-" json:"-"` // all paths that its expressions and approvals read, in the format of Program.Refs

	// EnvironmentInputs names the inputs that select an environment and are not bound yet.
	// See ResolveEnvironmentInputs and BindEnvironments.
	EnvironmentInputs []string `yaml:"-" json:"-"`
}

// WorkflowTemplate holds the shared parts of several workflows. It runs, and is
// checked, only as part of the workflows that extend it.
type WorkflowTemplate struct {
	Metadata Metadata     `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     WorkflowSpec `yaml:"spec" json:"spec" validate:"-"` // same as a workflow's spec, but any key may be left to the extending workflows
	Origin   Origin       `yaml:"-" json:"origin"`
}

// WorkflowSpec is the body of a Workflow.
type WorkflowSpec struct {
	WorkflowShorthand `yaml:",inline"`

	Extends     string             `yaml:"extends" json:"extends,omitempty"`                 // a WorkflowTemplate that this spec overrides: mappings are merged, other values are replaced, and null removes a key
	Title       *Data              `yaml:"title" json:"title,omitempty"`                     // display name of a run; default: the workflow name
	Inputs      map[string]*Input  `yaml:"inputs" json:"inputs,omitempty" validate:"dive"`   // typed inputs, which expressions read as inputs.NAME
	Outputs     map[string]*Output `yaml:"outputs" json:"outputs,omitempty" validate:"dive"` // typed results that a parent run can read after this run succeeds
	Triggers    []*Trigger         `yaml:"triggers" json:"triggers,omitempty" validate:"dive"`
	Concurrency *Concurrency       `yaml:"concurrency" json:"concurrency,omitempty"`   // one run at a time for each key
	Initial     string             `yaml:"initial" json:"initial" validate:"required"` // the state in which a run starts
	States      map[string]*State  `yaml:"states" json:"states" validate:"required,min=1,dive"`
	OnCancel    string             `yaml:"onCancel" json:"onCancel,omitempty"` // the state that a canceled run goes to; by default the run ends and its unfinished work in environments is rolled back
	Finally     []*Finally         `yaml:"finally" json:"finally,omitempty" validate:"dive"`
	Notify      []*NotifyRule      `yaml:"notify" json:"notify,omitempty" validate:"dive"`
	Invariants  []*Invariant       `yaml:"invariants" json:"invariants,omitempty" validate:"dive"` // proved when the file is checked, and asserted at run time
}

// Input is a typed input of a workflow. It is required unless it has a default.
type Input struct {
	Type        string `yaml:"type" json:"type" validate:"required"`     // a Type
	Pattern     string `yaml:"pattern" json:"pattern,omitempty"`         // RE2, for strings; must match the whole value where anchored
	Enum        []any  `yaml:"enum" json:"enum,omitempty"`               // the allowed values
	Default     any    `yaml:"default" json:"default,omitempty"`         // if omitted, the input is required
	Secret      bool   `yaml:"secret" json:"secret,omitempty"`           // only tasks get the value; it is masked everywhere else
	Description string `yaml:"description" json:"description,omitempty"` // description shown to users
}

// Output is a typed result of a run, evaluated when the run succeeds.
type Output struct {
	Type        string `yaml:"type" json:"type" validate:"required"`     // a Type
	Value       *Data  `yaml:"value" json:"value" validate:"required"`   // data over inputs, run and states
	Description string `yaml:"description" json:"description,omitempty"` // description shown to users
}

// Trigger starts a run on an event or on a schedule. Exactly one of Event and
// Schedule is set.
type Trigger struct {
	Event    string           `yaml:"event" json:"event,omitempty"`       // event type; a trailing * matches any suffix
	Schedule *Schedule        `yaml:"schedule" json:"schedule,omitempty"` // start runs on a schedule
	When     *Expr            `yaml:"when" json:"when,omitempty"`         // CEL over event
	Inputs   map[string]*Data `yaml:"inputs" json:"inputs,omitempty"`     // data over event
	Command  string           `yaml:"command" json:"command,omitempty"`   // for comment events: a command such as /deploy, which starts a run only if the commenter has run.start

	TriggerShorthand `yaml:",inline"`
}

// Schedule is a recurring time.
type Schedule struct {
	Cron     string   `yaml:"cron" json:"cron" validate:"required"` // five fields: minute hour day month weekday
	RRule    string   `yaml:"rrule" json:"rrule,omitempty"`         // RFC 5545 without DTSTART: the days on which cron applies; INTERVAL counts from the first day
	Timezone string   `yaml:"timezone" json:"timezone,omitempty"`   // IANA name; default: UTC
	From     string   `yaml:"from" json:"from,omitempty"`           // the first day: "2027-01-04"
	Except   []string `yaml:"except" json:"except,omitempty"`       // days on which it does not fire
}

// Concurrency allows one run at a time for each key. All workflows of an
// installation share one key namespace.
type Concurrency struct {
	Key    *Data  `yaml:"key" json:"key" validate:"required"`                                               // data over inputs and run
	Policy string `yaml:"policy" json:"policy,omitempty" validate:"omitempty,oneof=queue supersede reject"` // queue (default): wait in order; supersede: replace the waiting runs; reject: end as rejected
}

// Policies of a concurrency key.
const (
	PolicyQueue     = "queue"
	PolicySupersede = "supersede"
	PolicyReject    = "reject"
)

// Invariant is a condition on a run's path that must never be true.
type Invariant struct {
	Never   *Expr  `yaml:"never" json:"never" validate:"required"` // CEL over entered(), approved(), outcome() and labels
	Message string `yaml:"message" json:"message,omitempty"`       // message shown when the invariant is violated
}

// Finally is a task that runs at the end of every run, regardless of the outcome,
// unless When is false.
type Finally struct {
	Activity `yaml:",inline"`
	When     *Expr `yaml:"when" json:"when,omitempty"` // CEL over run, inputs and states; the task also runs if it cannot be evaluated
}

// NotifyRule sends a notification when a condition becomes true.
type NotifyRule struct {
	When     *Expr  `yaml:"when" json:"when" validate:"required"`       // CEL over state, outcome, run, inputs
	Channel  string `yaml:"channel" json:"channel" validate:"required"` // the channel to notify
	Template string `yaml:"template" json:"template,omitempty"`         // a template of the channel
}

// Ordered returns the states in file order.
func (w *Workflow) Ordered() []*State {
	return slices.SortedFunc(maps.Values(w.Spec.States), func(a, b *State) int { return cmp.Compare(a.Index, b.Index) })
}

// Duration is a time.Duration written as in Go, with "d" for 24 hours ("1d", "90s").
type Duration time.Duration

// Size limits of a workflow. The cost of path analysis grows faster than the
// workflow. Event transitions count as transitions.
const (
	maxStates              = 1000
	maxTransitionsPerState = 100
	maxTotalTransitions    = 5000
)

// TooLarge reports whether a workflow exceeds the size limits. Such a workflow gets
// no other checks.
func TooLarge(w *Workflow) bool {
	inAll := 0
	for _, s := range w.Spec.States {
		arms := len(s.Transitions) + len(s.Events)
		if inAll += arms; arms > maxTransitionsPerState {
			return true
		}
	}
	return len(w.Spec.States) > maxStates || inAll > maxTotalTransitions
}

// reportTooLarge reports which size limit a workflow exceeds.
func (k *docChecker) reportTooLarge(w *Workflow) {
	hint := "move some states into separate workflows, and run them with the workflow key"
	if len(w.Spec.States) > maxStates {
		k.errorAtKey("spec.states", "too-many-states", hint, "a workflow can have at most %d states, but this one has %d", maxStates, len(w.Spec.States))
		return
	}
	for _, s := range w.Ordered() {
		if arms := len(s.Transitions) + len(s.Events); arms > maxTransitionsPerState {
			k.errorAtKey(Join("spec.states", s.Name), "too-many-arms", "split it into two consecutive states", "a state can have at most %d transitions and events, but %q has %d", maxTransitionsPerState, s.Name, arms)
			return
		}
	}
	k.errorAtKey("spec.states", "too-many-arms", hint, "a workflow can have at most %d transitions and events in total", maxTotalTransitions)
}

// checkWorkflow checks the names, references and states of a workflow.
func (k *docChecker) checkWorkflow(w *Workflow) {
	k.workflow = w
	if TooLarge(w) {
		k.reportTooLarge(w)
		return
	}
	for _, name := range sortedKeys(w.Spec.Inputs) {
		k.checkInput(Join("spec.inputs", name), name, w.Spec.Inputs[name])
	}
	for _, name := range sortedKeys(w.Spec.Outputs) {
		at := Join("spec.outputs", name)
		k.checkFieldName(at, name)
		if t := w.Spec.Outputs[name].Type; t != "" {
			k.checkTypeName(at+".type", Type(t))
		}
	}
	if n := len(w.Spec.Triggers); n > maxTriggers {
		k.errorAtKey("spec.triggers", "too-many", "match several event types with one trigger: com.acme.*", "a workflow can have at most %d triggers, but this one has %d", maxTriggers, n)
		return
	}
	for i, t := range w.Spec.Triggers {
		k.checkTrigger(w, indexPath("spec.triggers", i), t)
	}
	requireKnownKey(k, "spec.onCancel", refState, w.Spec.OnCancel, w.Spec.States)
	for _, s := range w.Ordered() {
		k.checkState(w, Join("spec.states", s.Name), s)
	}
	for i, f := range w.Spec.Finally {
		path := indexPath("spec.finally", i)
		if f.Task == "" {
			k.reportMissingKey(path, "task", "")
		}
		if f.Undo != nil {
			k.errorAtKey(path+".undo", "misplaced-key", "remove it; finally tasks are never undone", "undo is not allowed in a finally task")
		}
		k.checkActivity(path, &f.Activity, nil)
		k.checkFinallyRun(path, &f.Activity)
		k.checkFinallyPlan(path, &f.Activity)
		k.checkRetries(path, &f.Activity)
		k.checkPool(w, path, &Body{Activity: f.Activity}, nil)
	}
	for i, n := range w.Spec.Notify {
		k.checkNotifyRule(indexPath("spec.notify", i), n)
	}
	k.checkTransitionTargets(w)
	k.checkRecursion(w)
}

// checkTransitionTargets checks that the initial state and the target of each
// transition exist.
func (k *docChecker) checkTransitionTargets(w *Workflow) {
	states := sortedKeys(w.Spec.States)
	k.requireKnownName("spec.initial", refState, w.Spec.Initial, states)
	for _, s := range w.Ordered() {
		path := Join("spec.states", s.Name)
		for i, t := range s.Transitions {
			k.requireKnownName(indexPath(path+".transitions", i)+".to", refState, t.To, states)
		}
		for i, arm := range s.Events {
			k.requireKnownName(indexPath(path+".events", i)+".to", refState, arm.To, states)
		}
		for _, arm := range s.Arms() {
			if arm.Key != "" {
				k.requireKnownName(path+"."+arm.Key, refState, arm.To, states)
			}
		}
	}
}

func (k *docChecker) checkInput(path, name string, in *Input) {
	k.checkFieldName(path, name)
	t := Type(in.Type)
	if in.Type == "" {
		return
	}
	if k.checkTypeName(path+".type", t); !t.Valid() {
		return
	}
	k.checkSecretInput(path, name, in)
	if in.Default != nil {
		k.checkValueType(path+".default", "default: ", t, in.Default)
	}
	for i, v := range in.Enum {
		k.checkValueType(indexPath(path+".enum", i), "", t, v)
	}
	if in.Pattern == "" {
		return
	}
	pattern, err := regexp.Compile(in.Pattern)
	switch {
	case in.Type != "string":
		k.errorAtKey(path+".pattern", "pattern-of-no-text", "", "pattern is valid only for string inputs, but this input is %s", in.Type)
	case err != nil:
		k.errorAtValue(path+".pattern", "bad-pattern", "use RE2 syntax", "invalid pattern: %s", strings.TrimPrefix(err.Error(), "error parsing regexp: "))
	default:
		if text, ok := in.Default.(string); ok && !pattern.MatchString(text) {
			k.errorAtValue(path+".default", "default-breaks-pattern", "", "the default %q does not match the pattern", text)
		}
	}
}

func (k *docChecker) checkTrigger(w *Workflow, path string, t *Trigger) {
	switch {
	case t.Event != "" && t.Schedule != nil:
		k.errorAtKey(path+".schedule", "two-triggers", "split it into two triggers", "event and schedule cannot both be set")
	case t.Event == "" && t.Schedule == nil:
		k.errorAtKey(path, "missing", "add event: dev.cdevents.change.merged.*, or schedule: {cron: '0 2 * * *'}", "a trigger needs event or schedule")
	}
	k.checkEventPattern(path+".event", t.Event)
	k.checkCommand(path, t)
	if t.Schedule != nil {
		k.checkCron(path+".schedule.cron", t.Schedule.Cron)
		k.checkTimezone(path+".schedule.timezone", t.Schedule.Timezone)
		k.checkRecurrenceDates(path+".schedule", t.Schedule.From, t.Schedule.Except)
		k.checkScheduleRRule(path+".schedule.rrule", t.Schedule)
	}
	rejectUndeclared(k, path+".inputs", "input", "the workflow", t.Inputs, w.Spec.Inputs)
	for _, name := range sortedKeys(t.Inputs) {
		if in := w.Spec.Inputs[name]; in != nil && in.Secret {
			k.errorAtKey(Join(path+".inputs", name), "shows-secret", "remove it, and set default: '' on the input", "a trigger cannot set secret input %q, because events are recorded permanently", name)
		}
	}
	for _, name := range sortedKeys(w.Spec.Inputs) {
		if w.Spec.Inputs[name].Default == nil && t.Inputs[name] == nil && w.Spec.Inputs[name].Secret {
			k.errorAtKey(path, "missing-input", "set default: '' on the input, or remove the trigger", "secret input %q is required, but only the user who starts a run can set it", name)
		} else if w.Spec.Inputs[name].Default == nil && t.Inputs[name] == nil {
			k.errorAtKey(path, "missing-input", "add it under inputs, or give the input a default", "the trigger does not set required input %q", name)
		}
	}
}

func (k *docChecker) checkNotifyRule(path string, n *NotifyRule) {
	if n.Channel == "" || !requireKnownKey(k, path+".channel", refChannel, n.Channel, k.catalog.Channels) || n.Template == "" {
		return
	}
	templates := sortedKeys(k.catalog.Channels[n.Channel].Spec.Templates)
	if !slices.Contains(templates, n.Template) {
		k.errorAtValue(path+".template", "unknown-template", suggestName(n.Template, templates), "channel %q has no template %q", n.Channel, n.Template)
	}
}

// checkTemplate checks a template's extends chain and whether it is used. Everything
// else is checked in the workflows that extend it.
func (k *docChecker) checkTemplate(t *WorkflowTemplate) {
	if !requireKnownKey(k, "spec.extends", refWorkflowTemplate, t.Spec.Extends, k.catalog.Templates) {
		return
	}
	if _, whole := k.catalog.Extended(&Workflow{Spec: t.Spec}); !whole {
		k.errorAtValue("spec.extends", "extends-itself", "remove extends from one of the templates", "template %q extends itself, directly or indirectly", t.Metadata.Name)
		return
	}
	for _, w := range k.catalog.Workflows {
		if w.Spec.Extends == t.Metadata.Name {
			return
		}
	}
	for _, other := range k.catalog.Templates {
		if other.Spec.Extends == t.Metadata.Name {
			return
		}
	}
	k.warnAtKey("metadata.name", "never-extended", "add a workflow with extends: "+t.Metadata.Name, "no workflow extends template %q, so its expressions are not checked", t.Metadata.Name)
}
