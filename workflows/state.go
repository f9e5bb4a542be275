package workflows

import (
	"iter"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Body is a unit of work: a task, a deployment, a flag release or a child run.
// Exactly one of Task, Deploy, Release and Workflow is set.
type Body struct {
	Activity `yaml:",inline"` // task, with, environment, outputs, timeouts, retry, undo

	Deploy   *Deploy  `yaml:"deploy" json:"deploy,omitempty"`
	Release  *Release `yaml:"release" json:"release,omitempty"`
	Workflow *Child   `yaml:"workflow" json:"workflow,omitempty"`
}

// State is one state. Exactly one of Task, Deploy, Release, Workflow, Parallel,
// ForEach, Approval, Wait, Emit, Compensate and Final is set.
type State struct {
	Name  string `yaml:"-" json:"name"`  // its key in spec.states
	Index int    `yaml:"-" json:"index"` // zero-based order in the file

	Body `yaml:",inline"`

	Parallel     map[string]*Branch `yaml:"parallel" json:"parallel,omitempty" validate:"dive"`
	Join         string             `yaml:"join" json:"join,omitempty" validate:"omitempty,oneof=all any race"` // with parallel; all (default): every branch must succeed; any: the first success ends the state; race: the first branch to finish decides, and the others are canceled
	FailFast     bool               `yaml:"failFast" json:"failFast,omitempty"`                                 // with parallel: the first branch that does not succeed ends the state, and the others are canceled
	MinSuccesses int                `yaml:"minSuccesses" json:"minSuccesses,omitempty" validate:"min=0"`        // with parallel: how many branches must succeed; the other failures are warnings. Default: all
	ForEach      *ForEach           `yaml:"forEach" json:"forEach,omitempty"`
	Gate         []*Requirement     `yaml:"gate" json:"gate,omitempty" validate:"dive"`
	Approval     *Approval          `yaml:"approval" json:"approval,omitempty"`
	Wait         *Wait              `yaml:"wait" json:"wait,omitempty"`
	Emit         *Emit              `yaml:"emit" json:"emit,omitempty"`
	Compensate   []string           `yaml:"compensate" json:"compensate,omitempty"`                                                              // states whose effects are undone, in reverse order of execution
	Final        string             `yaml:"final" json:"final,omitempty" validate:"omitempty,oneof=succeeded failed rejected expired cancelled"` // ends the run with this outcome
	Message      *Data              `yaml:"message" json:"message,omitempty"`                                                                    // with final: why the run ends here; data over inputs, run and states
	Page         string             `yaml:"page" json:"page,omitempty"`                                                                          // with final: the role to page

	Events         []*EventArm   `yaml:"events" json:"events,omitempty" validate:"dive"` // transitions taken as soon as a matching event arrives in this state
	Next           string        `yaml:"next" json:"next,omitempty"`                     // next state on succeeded
	OnFail         string        `yaml:"onFail" json:"onFail,omitempty"`                 // next state on any outcome without its own transition, except cancelled and superseded
	OnReject       string        `yaml:"onReject" json:"onReject,omitempty"`             // next state on rejected
	OnExpire       string        `yaml:"onExpire" json:"onExpire,omitempty"`             // next state on expired
	OnTimeout      string        `yaml:"onTimeout" json:"onTimeout,omitempty"`           // next state on timedOut
	OnInconclusive string        `yaml:"onInconclusive" json:"onInconclusive,omitempty"` // next state on inconclusive
	Transitions    []*Transition `yaml:"transitions" json:"transitions,omitempty" validate:"dive"`
}

// EventArm is a transition that is taken when an event arrives.
type EventArm struct {
	Event string `yaml:"event" json:"event" validate:"required"` // event type; a trailing * matches any suffix
	When  *Expr  `yaml:"when" json:"when,omitempty"`             // CEL over event, inputs, run and states
	To    string `yaml:"to" json:"to" validate:"required"`       // the next state
}

// Transition leads to another state. It is taken if the outcome is in Outcomes (or
// Outcomes is empty) and When, if set, is true. The first match wins.
type Transition struct {
	When *Expr  `yaml:"when" json:"when,omitempty"`
	To   string `yaml:"to" json:"to" validate:"required"` // the next state

	Outcomes []string `yaml:"-" json:"outcomes,omitempty"` // set by Arms for shorthands
	Except   []string `yaml:"-" json:"except,omitempty"`
	Key      string   `yaml:"-" json:"key,omitempty"` // the shorthand key, such as "onFail"
}

// stateBehavior is the kind-specific part of a state. Each kind implements it in its
// own file, such as state_wait.go; tasks, deployments, releases and child runs share
// bodyState.
type stateBehavior interface {
	kind() string                                  // the YAML key that selects this kind
	outcomes() []string                            // the possible outcomes
	summary() []string                             // a short description, one item per line
	check(k *docChecker, w *Workflow, path string) // path is the path of the state
}

func (s *State) behavior() stateBehavior {
	switch {
	case s.Parallel != nil:
		return parallelState{s}
	case s.ForEach != nil:
		return s.ForEach
	case s.Approval != nil:
		return s.Approval
	case s.Wait != nil:
		return s.Wait
	case s.Emit != nil:
		return s.Emit
	case s.Compensate != nil:
		return compensateState{s}
	case s.Final != "":
		return finalState{s}
	}
	return bodyState{s}
}

// Kind returns the kind of the state: "task", "deploy", "release", "workflow",
// "parallel", "forEach", "approval", "wait", "emit", "compensate" or "final".
func (s *State) Kind() string { return s.behavior().kind() }

// Outcomes returns the outcomes that a state of this kind can have.
func (s *State) Outcomes() []string { return s.behavior().outcomes() }

// Words returns a short description of the state, one item per line: what it runs,
// who approves, how long it waits. It does not include the kind.
func (s *State) Words() []string { return s.behavior().summary() }

// Kind returns the kind of the body: "task", "deploy", "release" or "workflow".
func (b *Body) Kind() string {
	switch {
	case b.Deploy != nil:
		return "deploy"
	case b.Release != nil:
		return "release"
	case b.Workflow != nil:
		return "workflow"
	}
	return "task"
}

// Bodies yields the state's own body, which may be empty, and then those of its
// branches or its forEach, each with its path: "spec.states.verify.parallel.test".
func (s *State) Bodies() iter.Seq2[string, *Body] {
	return func(yield func(string, *Body) bool) {
		path := Join("spec.states", s.Name)
		if !yield(path, &s.Body) {
			return
		}
		for _, b := range s.Branches() {
			if !yield(Join(path+".parallel", b.Name), &b.Body) {
				return
			}
		}
		if s.ForEach != nil && s.ForEach.Do != nil {
			yield(path+".forEach.do", s.ForEach.Do)
		}
	}
}

// resolveBody returns the body that a task path relative to the state starts with,
// and the rest of the path. part is the name of the branch or member, or "" for the
// state's own body. b is nil if there is no such body.
func (s *State) resolveBody(path string) (b *Body, part, rest string) {
	part, rest, _ = strings.Cut(path, ".")
	switch {
	case s.Parallel != nil:
		if branch := s.Parallel[part]; branch != nil {
			b = &branch.Body
		}
		return b, part, rest
	case s.ForEach != nil:
		return s.ForEach.Do, part, rest
	}
	return &s.Body, "", path
}

// Arms returns the transitions of the state in evaluation order: explicit ones
// first, then shorthands. Callers must not modify them.
func (s *State) Arms() []*Transition {
	arms := slices.Clip(s.Transitions) // clip so that append does not write to the array of s.Transitions
	short := func(key, to string, outcomes ...string) {
		if to != "" {
			arms = append(arms, &Transition{To: to, Outcomes: outcomes, Key: key})
		}
	}
	short("next", s.Next, "succeeded")
	short("onReject", s.OnReject, "rejected")
	short("onExpire", s.OnExpire, "expired")
	short("onTimeout", s.OnTimeout, "timedOut")
	short("onInconclusive", s.OnInconclusive, "inconclusive")
	if s.OnFail != "" {
		arms = append(arms, &Transition{To: s.OnFail, Except: []string{"succeeded", "cancelled", "superseded"}, Key: "onFail"})
	}
	return arms
}

// Takes reports whether the transition applies to the outcome, ignoring When.
func (t *Transition) Takes(outcome string) bool {
	if len(t.Outcomes) > 0 {
		return slices.Contains(t.Outcomes, outcome)
	}
	return !slices.Contains(t.Except, outcome)
}

// OutcomesOf returns the outcomes that When matches if it tests only the outcome,
// and nil otherwise.
func (t *Transition) OutcomesOf() []string {
	if t.When == nil {
		return nil
	}
	return parseOutcomeCondition(t.When.Source)
}

// parseOutcomeCondition returns the outcomes that a condition matches if it tests
// only the outcome, and nil otherwise.
func parseOutcomeCondition(source string) []string {
	text := strings.ReplaceAll(strings.TrimSpace(source), " ", "")
	rest, ok := strings.CutPrefix(text, "outcome==")
	if !ok {
		if rest, ok = strings.CutPrefix(text, "outcomein["); !ok || !strings.HasSuffix(rest, "]") {
			return nil
		}
		rest = strings.TrimSuffix(rest, "]")
	}
	var found []string
	for _, word := range strings.Split(rest, ",") {
		plain := strings.Trim(word, `"'`)
		if len(plain) != len(word)-2 || strings.Trim(plain, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
			return nil
		}
		found = append(found, plain)
	}
	return found
}

// bodyState is the stateBehavior of a task, deployment, release or child run.
type bodyState struct{ *State }

func (s bodyState) kind() string      { return s.Body.Kind() }
func (s bodyState) summary() []string { return s.Body.Words() }

func (s bodyState) check(k *docChecker, w *Workflow, path string) {
	k.checkBody(w, path, &s.Body, nil, s.State)
}

func (s bodyState) outcomes() []string {
	if s.Workflow != nil {
		return RunOutcomes()
	}
	all := []string{"succeeded", "failed", "inconclusive", "timedOut", "cancelled"}
	for _, a := range s.Approvals() { // approval steps of a deployment
		if all = append(all, "rejected"); a.Expires > 0 {
			all = append(all, "expired")
		}
	}
	if s.Release != nil { // no worker is involved, so it cannot time out
		all = slices.DeleteFunc(all, func(o string) bool { return o == "timedOut" })
	}
	if d := s.Rollout(); d != nil && d.Resume != "" { // the steps are defined in the resumed state, so infer approval outcomes from the transitions
		for _, arm := range s.Arms() {
			if slices.Equal(arm.Outcomes, []string{"rejected"}) || slices.Equal(arm.Outcomes, []string{"expired"}) {
				all = append(all, arm.Outcomes...)
			}
		}
	}
	first := slices.Index(all, "cancelled") + 1
	slices.Sort(all[first:])
	return slices.Compact(all)
}

// Outcomes returns the outcomes that a state can have, taking its task kind into
// account.
func (c *Catalog) Outcomes(s *State) []string { return possibleOutcomes(c, s) }

// possibleOutcomes implements Catalog.Outcomes.
func possibleOutcomes(c *Catalog, s *State) []string {
	never := map[string]bool{}
	switch s.Kind() {
	case "task":
		kind := c.Kinds[s.Task]
		never["inconclusive"] = kind != nil && kind.Spec.Runs != "once"
	case "approval":
		never["expired"] = s.Approval.Expires == 0
	}
	return slices.DeleteFunc(s.Outcomes(), func(o string) bool { return never[o] })
}

// Words returns a short description of the body, one item per line.
func (b *Body) Words() []string {
	var lines []string
	switch {
	case b.Deploy != nil:
		lines = b.Deploy.Words()
	case b.Release != nil:
		lines = b.Release.Words()
	case b.Workflow != nil:
		lines = []string{"run " + b.Workflow.Name}
	case b.Environment != "":
		lines = []string{b.Task + " in " + b.Environment}
	default:
		lines = []string{b.Task}
	}
	if b.Undo != nil {
		lines = append(lines, "undone by "+b.Undo.Task)
	}
	return lines
}

// Doing returns the task that a body runs. A deployment is a task of kind "deploy",
// whose artifact and strategy are set in Deploy. A release has no task kind, because
// no worker runs it.
func (b *Body) Doing() *Activity {
	d := b.Rollout()
	if d == nil {
		return &b.Activity
	}
	a := b.Activity
	a.Environment = d.Environment
	if b.Deploy != nil {
		a.Task, a.With = "deploy", d.With
	}
	return &a
}

// ResultsOf returns the outputs of a body and their declared types. known is false
// if its task kind or child workflow is not defined.
func (c *Catalog) ResultsOf(b *Body) (outputs map[string]string, known bool) {
	if b.Workflow == nil {
		a := b.Doing()
		return c.OutputsOf(a), c.Kinds[a.Task] != nil || a.Task == ""
	}
	child := c.Workflows[b.Workflow.Name]
	if child == nil {
		return nil, false
	}
	outputs = map[string]string{}
	for name, out := range child.Spec.Outputs {
		outputs[name] = out.Type
	}
	return outputs, true
}

// rawEnvironment returns the environment key of a body as written, without the flag
// of a release.
func (b *Body) rawEnvironment() string {
	if b.Release != nil {
		return b.Release.Environment
	}
	return b.Doing().Environment
}

// bodyEnvironments returns the environments that a body can use. open is true if
// there may be others that are known only at run time.
func (c *Catalog) bodyEnvironments(b *Body, each *ForEach) (found []string, open bool) {
	name := b.rawEnvironment()
	switch {
	case name == "":
		return nil, false
	case fieldRef(name, "inputs") != "":
		return b.choicePlaces(), len(b.EnvironmentChoices) == 0
	case each != nil && each.HasObjects() && fieldRef(name, each.As) != "":
		for _, bound := range each.itemBodies(b) {
			if place := bound.Doing().Environment; bound.rawEnvironment() != name && !slices.Contains(found, place) {
				found = append(found, place)
			}
		}
		return found, each.Items == nil
	case each == nil || !isMemberRef(name, each.As):
		return []string{b.Doing().Environment}, false
	case each.Environments == nil:
		return nil, true
	}
	for _, member := range c.Selected(each.Environments) {
		found = append(found, MemberName(b.Doing().Environment, each.As, member))
	}
	return found, false
}

// MemberName returns member if environment is ${{ as }}, and environment otherwise.
// For FLAG@ENVIRONMENT it substitutes the environment part.
func MemberName(environment, as, member string) string {
	if flag, in, ok := CutFlagPlace(environment); ok {
		return FlagPlace(flag, MemberName(in, as, member))
	}
	if inner, ok := strings.CutPrefix(strings.TrimSpace(environment), "${{"); ok && as != "" {
		if inner, ok = strings.CutSuffix(inner, "}}"); ok && strings.TrimSpace(inner) == as {
			return member
		}
	}
	return environment
}

// isMemberRef reports whether environment is the expression ${{ as }}.
func isMemberRef(environment, as string) bool {
	return environment != "" && MemberName(environment, as, "") == ""
}

// bodyKeys are the keys that select the kind of a body.
var bodyKeys = []string{"task", "deploy", "release", "workflow"}

// kindKeys returns the keys set in s that select a kind of state. A valid state has
// exactly one.
func kindKeys(s *State) []string {
	return keys.Given(s, append([]string{"parallel", "forEach", "approval", "wait", "emit", "compensate", "final"}, bodyKeys...)...)
}
