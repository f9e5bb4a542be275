package workflows

import (
	"fmt"
	"slices"
	"strings"
)

// Edit is a change to one mapping of a document that makes defaults and shorthands
// explicit. Edits do not change the document's meaning.
type Edit struct {
	Path  string   // path of the mapping: "spec.states.build"
	Set   []Pair   // keys to add or replace
	Drop  []string // keys to remove because Set replaces them
	Above []string // comment lines to insert above the mapping
}

// Pair is a key and its value: a string, a number, a []any, a []Pair or an Aside.
// Why is the origin of the value, such as "default".
type Pair struct {
	Key   string
	Value any
	Why   string
}

// Aside is a value with a trailing comment.
type Aside struct {
	Value any
	Why   string
}

// Expand returns the edits that make the defaults and shorthands of a workflow
// explicit.
func Expand(c *Catalog, w *Workflow) []Edit {
	x := &expander{catalog: c, workflow: w}
	if w.Spec.Extends != "" {
		x.editAt("spec").Drop = []string{"extends"}
	}
	if con := w.Spec.Concurrency; con != nil && con.Policy == "" {
		x.setKeys("spec.concurrency", Pair{"policy", "queue", "default"})
	}
	for i, t := range w.Spec.Triggers {
		if t.Schedule != nil && t.Schedule.Timezone == "" {
			x.setKeys(indexPath("spec.triggers", i)+".schedule", Pair{"timezone", "UTC", "default"})
		}
	}
	for _, s := range w.Ordered() {
		x.expandState(Join("spec.states", s.Name), s)
	}
	for i, f := range w.Spec.Finally {
		x.expandActivity(indexPath("spec.finally", i), &f.Activity)
	}
	return x.edits
}

type expander struct {
	catalog  *Catalog
	workflow *Workflow
	edits    []Edit
}

// editAt returns the edit for a path, creating it if needed.
func (x *expander) editAt(path string) *Edit {
	for i := range x.edits {
		if x.edits[i].Path == path {
			return &x.edits[i]
		}
	}
	x.edits = append(x.edits, Edit{Path: path})
	return &x.edits[len(x.edits)-1]
}

func (x *expander) setKeys(path string, pairs ...Pair) {
	e := x.editAt(path)
	e.Set = append(e.Set, pairs...)
}

func (x *expander) addComment(path string, lines ...string) {
	e := x.editAt(path)
	e.Above = append(e.Above, lines...)
}

func (x *expander) expandState(path string, s *State) {
	switch s.Kind() {
	case "task", "deploy", "release", "workflow":
		x.expandBody(path, &s.Body, "")
	case "parallel":
		if s.Join == "" && slices.ContainsFunc(sortedKeys(s.Parallel), s.ToleratesFailure) {
			x.setKeys(path, Pair{"join", "all", "default: wait for every branch"})
		} else if s.Join == "" {
			x.setKeys(path, Pair{"join", "all", "default: every branch must succeed"})
		}
		for _, b := range s.Branches() {
			x.expandBody(Join(path+".parallel", b.Name), &b.Body, "")
		}
	case "forEach":
		x.expandForEach(path+".forEach", s.ForEach)
	case "approval":
		x.expandApproval(path, s.Approval)
	case "compensate":
		x.expandCompensate(path, s)
	}
	x.expandTransitions(path, s)
}

func (x *expander) expandBody(path string, b *Body, as string) {
	switch {
	case b.Rollout() != nil && b.Rollout().Resume != "":
		return
	case b.Deploy != nil:
		x.expandRollout(path, b, as)
	case b.Release != nil:
		x.expandRollout(path, b, as)
		return
	case b.Workflow != nil:
		return
	}
	x.expandActivity(path, b.Doing())
	if b.Deploy == nil && b.Environment != "" && !x.catalog.isPlanTask(b) {
		x.describeEnvironment(path, b.Environment, as)
	}
}

func (x *expander) expandActivity(path string, a *Activity) {
	kind := x.catalog.Kinds[a.Task]
	if a.Pool == "" {
		x.setKeys(path, Pair{"pool", "default", "default"})
	}
	if a.Outputs == nil && kind != nil && len(kind.Spec.Outputs) > 0 {
		x.expandOutputs(path, kind)
	}
	switch {
	case a.Retry == nil:
		why := "default"
		if kind != nil && kind.Spec.Runs == "repeatable" {
			why = "default; up to three if its worker is lost, because the task is repeatable"
		}
		x.setKeys(path, Pair{"retry", []Pair{{Key: "attempts", Value: 1}}, why})
	default:
		x.expandBackoff(path+".retry", a.Retry)
		if a.Retry.When == nil {
			x.addComment(path, "retried if the worker reports the error as retryable")
		}
	}
	for i, line := range a.RetryOn {
		x.expandBackoff(indexPath(path+".retryOn", i), &line.Retry)
	}
	if a.Timeout == 0 {
		x.addComment(path, "no timeout: an attempt can run forever")
	}
}

// expandOutputs lists the outputs of a task's kind. If any is optional, it uses a comment,
// because a task fails without an output that the key outputs lists.
func (x *expander) expandOutputs(path string, kind *TaskKind) {
	var outputs []Pair
	var described []string
	hasOptional := false
	for _, name := range sortedKeys(kind.Spec.Outputs) {
		declared := kind.Spec.Outputs[name]
		outputs, described = append(outputs, Pair{Key: name, Value: declared}), append(described, name+": "+declared)
		hasOptional = hasOptional || strings.HasSuffix(declared, "?")
	}
	if hasOptional {
		x.addComment(path, "outputs: {"+strings.Join(described, ", ")+"}")
		return
	}
	x.setKeys(path, Pair{"outputs", outputs, "all outputs of task kind " + kind.Metadata.Name})
}

// expandBackoff adds the default backoff settings.
func (x *expander) expandBackoff(path string, r *Retry) {
	if r.Backoff == 0 {
		x.setKeys(path, Pair{"backoff", "2s", "default"})
	}
	if r.Rate == 0 {
		x.setKeys(path, Pair{"rate", 2, "default"})
	}
	if r.Max == 0 {
		x.setKeys(path, Pair{"max", "5m", "default"})
	}
}

// strategyDescriptions describes the strategies that a worker carries out in a
// single task.
var strategyDescriptions = map[string]string{
	"recreate":   "recreate: stop the old version, start the new one, check its health",
	"blue-green": "blue-green: start the new version alongside the old one, check its health, switch traffic, stop the old one",
	"rolling":    "rolling: replace instances one at a time, waiting for each to become healthy",
}

// expandRollout expands a deployment or a flag release.
func (x *expander) expandRollout(path string, b *Body, as string) {
	d, at := b.Rollout(), path+"."+b.Kind()
	if text := strategyDescriptions[d.Strategy]; text != "" {
		x.addComment(path, text)
	}
	if len(d.Artifacts) > 0 {
		x.addComment(path, "artifacts with other names stay at their live version")
	}
	if steps := d.Expanded(); len(steps) > len(d.Steps) {
		var list []any
		for i, s := range steps {
			why := "default"
			if i < len(d.Steps) {
				why = ""
			}
			list = append(list, Aside{stepPair(s), why})
		}
		x.setKeys(at, Pair{Key: "steps", Value: list})
	}
	for i, s := range d.Steps {
		if s.Approval != nil {
			x.expandApproval(indexPath(at+".steps", i), s.Approval)
		}
	}
	for i, m := range d.Analysis {
		if m.Compare != "" {
			x.addComment(indexPath(at+".analysis", i), "rolls back if the new version is statistically worse than the old one")
			x.addComment(indexPath(at+".analysis", i), fmt.Sprintf("inconclusive with fewer than %d requests to each version", m.RequiredRequests()))
			continue
		}
		if m.Fail == nil {
			x.addComment(indexPath(at+".analysis", i), "any sample that does not pass counts as failed")
		}
		if m.Watch {
			x.addComment(indexPath(at+".analysis", i), "evaluated from the first weight until the end")
		}
		if m.Failures == 0 {
			x.setKeys(indexPath(at+".analysis", i), Pair{"failures", 0, "default: the first failed sample rolls back the " + rolloutNoun(b)})
		}
	}
	x.describeEnvironment(path, d.Environment, as)
	x.addComment(path, "a failed "+rolloutNoun(b)+" is rolled back")
}

func stepPair(s *Step) []Pair {
	switch {
	case s.Pause > 0:
		return []Pair{{Key: "pause", Value: s.Pause.String()}}
	case s.Analyze > 0:
		return []Pair{{Key: "analyze", Value: s.Analyze.String()}}
	case s.Approval != nil: // default steps have no approvals, so this step comes from the file
		return []Pair{{Key: "approval", Value: s.Approval.QuorumWords()}}
	}
	return []Pair{{Key: "weight", Value: s.Weight}}
}

// describeEnvironment adds comments with the conditions for entering an environment.
func (x *expander) describeEnvironment(path, name, as string) {
	if member := MemberName(name, as, ""); member != name {
		return // expandForEach describes each member
	}
	for inputs := range x.workflow.bindings(environmentInput(name)) {
		if e := x.catalog.Environment(bindPlace(name, inputs)); e != nil {
			x.addComment(path, e.Words(x.catalog, x.workflow.Metadata.Name)...)
		}
	}
}

func singleLineSource(e *Expr) string {
	if e == nil {
		return ""
	}
	return strings.Join(strings.Fields(e.Source), " ")
}

func (x *expander) expandForEach(path string, f *ForEach) {
	if f.Environments != nil {
		members := x.catalog.Selected(f.Environments)
		if len(members) == 0 {
			x.addComment(path, "no environment has these labels")
		} else {
			x.addComment(path, "currently "+strings.Join(members, ", "))
		}
		for _, m := range members {
			x.addComment(path, x.catalog.Environments[m].Words(x.catalog, x.workflow.Metadata.Name)...)
		}
	}
	if f.Waves == nil {
		x.setKeys(path, Pair{"waves", []any{"rest"}, "default: one wave"})
	}
	if f.OnHold == "" {
		x.setKeys(path, Pair{"onHold", "wait", "default"})
	}
	if f.StopAfterFailures == 0 && f.MinSuccesses == 0 {
		x.setKeys(path, Pair{"stopAfterFailures", 1, "default"})
	}
	if f.MaxParallel == 0 {
		x.addComment(path, "all members of a wave run at the same time")
	}
	if f.Do != nil {
		x.expandBody(path+".do", f.Do, f.As)
	}
}

func (x *expander) expandApproval(path string, a *Approval) {
	if q := a.QuorumWords(); q != "" {
		x.addComment(path, "requires "+q+"; each user counts toward only one role")
		for _, s := range a.Quorum {
			x.addComment(path, s.Role+" is held by "+x.describeHolders(s.Role))
		}
	}
	for _, name := range a.Environments {
		for inputs := range x.workflow.bindings(environmentInput(name)) {
			if e := x.catalog.Environment(bindPlace(name, inputs)); e != nil {
				for _, line := range e.describeRules(x.catalog, x.workflow.Metadata.Name) {
					x.addComment(path, line)
				}
			}
		}
	}
	if a.Reject == nil {
		x.addComment(path, "one rejection by any eligible user ends the approval")
	}
	if a.Expires == 0 {
		x.addComment(path, "the approval never expires")
	}
}

func (x *expander) describeHolders(role string) string {
	who := x.catalog.Holders(role)
	for _, doc := range x.catalog.Roles {
		if r := doc.Spec.Roles[role]; r != nil {
			for _, g := range r.Groups {
				who = append(who, "members of "+g)
			}
		}
	}
	if len(who) == 0 {
		return "nobody"
	}
	return strings.Join(who, ", ")
}

func (x *expander) expandCompensate(path string, s *State) {
	x.addComment(path, "undoes, in reverse order, everything that started and may have had an effect:")
	for _, name := range s.Compensate {
		of := x.workflow.Spec.States[name]
		if of == nil {
			continue
		}
		for _, b := range of.Bodies() {
			switch {
			case b.Deploy != nil:
				x.addComment(path, name+" by restoring the previous version, if its own version is still live")
			case b.Release != nil:
				x.addComment(path, name+" by restoring the previous share of users, if nothing has changed it since")
			case b.Undo != nil:
				x.addComment(path, name+" by running "+b.Undo.Task)
			}
		}
	}
}

// expandTransitions rewrites shorthands such as next and onFail as transitions with
// explicit outcomes.
func (x *expander) expandTransitions(path string, s *State) {
	if s.Kind() == "final" {
		return
	}
	open := possibleOutcomes(x.catalog, s)
	var list []any
	var drop []string
	for _, arm := range s.Arms() {
		takes := slices.DeleteFunc(slices.Clone(open), func(o string) bool { return !arm.Takes(o) })
		if arm.When != nil {
			list = append(list, Aside{Value: []Pair{{Key: "when", Value: singleLineSource(arm.When)}, {Key: "to", Value: arm.To}}})
			if len(takes) == 0 {
				continue
			}
			if only := parseOutcomeCondition(arm.When.Source); only != nil {
				open = slices.DeleteFunc(slices.Clone(open), func(o string) bool { return slices.Contains(only, o) })
			}
			continue
		}
		open = slices.DeleteFunc(slices.Clone(open), arm.Takes)
		if arm.Key == "" {
			list = append(list, Aside{Value: []Pair{{Key: "to", Value: arm.To}}})
			continue
		}
		drop = append(drop, arm.Key)
		if len(takes) == 0 {
			continue
		}
		list = append(list, Aside{Value: []Pair{{Key: "when", Value: outcomeCondition(takes)}, {Key: "to", Value: arm.To}}, Why: arm.Key})
	}
	if len(drop) > 0 {
		e := x.editAt(path)
		e.Drop = append(e.Drop, drop...)
		x.setKeys(path, Pair{Key: "transitions", Value: list})
	}
	open = slices.DeleteFunc(open, func(o string) bool { return s.Kind() != "workflow" && (o == "cancelled" || o == "superseded") })
	if len(open) > 0 {
		x.addComment(path, "the run ends here with "+strings.Join(open, ", "))
	}
}

// outcomeCondition returns a CEL condition that is true for the given outcomes.
func outcomeCondition(outcomes []string) string {
	if len(outcomes) == 1 {
		return fmt.Sprintf("outcome == %q", outcomes[0])
	}
	quoted := make([]string, len(outcomes))
	for i, o := range outcomes {
		quoted[i] = fmt.Sprintf("%q", o)
	}
	return "outcome in [" + strings.Join(quoted, ", ") + "]"
}
