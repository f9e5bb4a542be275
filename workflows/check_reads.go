package workflows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// checkOutputReads reports expressions that read outputs that may be missing: those
// of a state that has not succeeded on every path, those of a branch that may have
// been canceled, and optional outputs. Optional reads (build.?digest) and reads
// guarded by a condition are allowed.
func (k *docChecker) checkOutputReads(f *flowGraph) {
	r := &readChecker{docChecker: k, graph: f, outputFacts: map[int]*paths.Spread{}, reported: map[string]bool{}}
	for i, s := range f.states {
		if f.reachable[i] {
			r.checkStateReads(i, s)
		}
	}
	r.rejectRunErrorReads("spec.title", f.workflow.Spec.Title, "the title is evaluated when the run starts")
	if c := f.workflow.Spec.Concurrency; c != nil {
		r.rejectRunErrorReads("spec.concurrency.key", c.Key, "the key is evaluated when the run starts")
	}
	for i, n := range f.workflow.Spec.Notify {
		r.rejectRunErrorReads(indexPath("spec.notify", i)+".when", n.When, "notify rules are evaluated in every state")
	}
	for _, name := range sortedKeys(f.workflow.Spec.Outputs) {
		r.checkRunOutputReads(Join("spec.outputs", name)+".value", f.workflow.Spec.Outputs[name].Value)
	}
	for i, task := range f.workflow.Spec.Finally {
		places := r.staticEnvironments(&Body{Activity: task.Activity}, nil)
		for path, of := range allExpressions(indexPath("spec.finally", i), task) {
			r.checkEnvReads(path, of, places)
			r.checkFinallyReads(path, of)
		}
	}
}

// readChecker checks the values that a workflow's expressions read.
type readChecker struct {
	*docChecker
	graph       *flowGraph
	outputFacts map[int]*paths.Spread
	failureFact *paths.Spread // whether an earlier state has failed
	reported    map[string]bool
}

func (r *readChecker) outputAvailability(state int) *paths.Spread {
	if r.outputFacts[state] == nil {
		r.outputFacts[state] = r.graph.Follow(hasOutputs(state))
	}
	return r.outputFacts[state]
}

// checkStateReads checks every expression that is evaluated while the run is in a
// state.
func (r *readChecker) checkStateReads(i int, s *State) {
	for path, b := range s.Bodies() {
		places := r.staticEnvironments(b, s.ForEach)
		for at, of := range allExpressions(path, b) {
			r.checkItemReads(at, of, s.ForEach)
			if r.checkEnvReads(at, of, places); strings.HasPrefix(at, path+".undo.") {
				r.checkUndoReads(i, at, of)
			} else {
				r.checkReadsOnEntry(i, at, of)
			}
		}
	}
	path := Join("spec.states", s.Name)
	if s.ForEach != nil {
		r.checkReadsOnEntry(i, path+".forEach.in", s.ForEach.In)
	}
	for j, arm := range s.Transitions {
		r.checkTransitionReads(i, indexPath(path+".transitions", j)+".when", arm)
	}
	r.warnRequiredByGate(s)
	own := *s
	own.Body, own.Parallel, own.ForEach, own.Transitions = Body{}, nil, nil, nil
	for at, of := range allExpressions(path, &own) {
		if strings.HasPrefix(at, path+".gate[") {
			r.checkGateReads(s, at, of)
		} else {
			r.checkReadsOnEntry(i, at, of)
		}
	}
}

// forEachOutputRead calls visit for each required read of a state's outputs in an
// expression that is evaluated in the given states.
func (r *readChecker) forEachOutputRead(path string, of any, in []int, visit func(read Read, state int)) {
	for _, read := range r.graph.reading.readsOf(of) {
		for _, i := range in {
			r.checkRunErrorRead(path, read, i)
		}
		if state, ok := r.resolveOutputRead(path, read); ok {
			visit(read, state)
		}
	}
}

// checkReadsOnEntry checks an expression that is evaluated on entering a state,
// before the state has outputs.
func (r *readChecker) checkReadsOnEntry(at int, path string, of any) {
	r.forEachOutputRead(path, of, []int{at}, func(read Read, state int) {
		if state == at {
			r.reportMissing(path, read, read.Path[0]+" has no outputs yet, because this is evaluated before the state finishes", "")
			return
		}
		r.checkOutputAvailable(path, read, state, at)
	})
}

// checkOutputAvailable reports a read if the outputs of state may be missing when
// the run enters the state at.
func (r *readChecker) checkOutputAvailable(path string, read Read, state, at int) {
	sp := r.outputAvailability(state)
	switch {
	case !sp.May(at, false) || read.When.isRuledOut(assumptions{absent: isOutputOf(read.Path[0])}):
	case !sp.May(at, true):
		r.reportMissing(path, read, read.Path[0]+" has no outputs here, because it never succeeds before "+r.graph.states[at].Name, "enter this state only when "+read.Path[0]+" has succeeded")
	default:
		r.reportMissing(path, read, read.Path[0]+" may have no outputs on the path "+r.graph.Told(sp.Way(at, false), at), "enter this state only when "+read.Path[0]+" has succeeded")
	}
}

// checkTransitionReads checks the condition of a transition, where the state's own
// outputs exist only if it succeeded.
func (r *readChecker) checkTransitionReads(at int, path string, arm *Transition) {
	var can []string
	s := r.graph.states[at]
	for _, outcome := range possibleOutcomes(r.graph.catalog, s) {
		for _, other := range s.Arms() {
			if other == arm {
				can = append(can, outcome)
			}
			if other == arm || r.graph.matchesOutcome(other, outcome) == yes {
				break
			}
		}
	}
	r.forEachOutputRead(path, arm.When, []int{at}, func(read Read, state int) {
		if state != at {
			r.checkOutputAvailable(path, read, state, at)
			return
		}
		for _, outcome := range can {
			if outcome != "succeeded" && !read.When.isRuledOut(assumptions{outcome: outcome, absent: isOutputOf(s.Name)}) {
				r.reportMissing(path, read, s.Name+" may have no outputs here, because this is also evaluated after it "+outcomePastTense(outcome), `check outcome == "succeeded" && … first`)
				break
			}
		}
	})
}

func outcomePastTense(outcome string) string {
	switch outcome {
	case "timedOut":
		return "timed out"
	case "inconclusive":
		return "ended inconclusive"
	case "cancelled":
		return "was canceled"
	case "expired":
		return "expired"
	case "rejected", "superseded":
		return "was " + outcome
	}
	return outcome
}

// checkUndoReads checks an expression in undo. It is evaluated in the compensating
// states, so the outputs that it reads must still exist there.
func (r *readChecker) checkUndoReads(at int, path string, of any) {
	undoing := r.reachableStates(func(s *State) bool { return slices.Contains(s.Compensate, r.graph.states[at].Name) })
	r.forEachOutputRead(path, of, undoing, func(read Read, state int) {
		if state == at {
			if !read.When.isRuledOut(assumptions{absent: isOutputOf(read.Path[0])}) {
				r.reportMissing(path, read, read.Path[0]+" may have no outputs here, because undo also runs if it did not succeed", "")
			}
			return
		}
		before := len(r.problems)
		for _, i := range append([]int{at}, undoing...) {
			if len(r.problems) == before {
				r.checkOutputAvailable(path, read, state, i)
			}
		}
	})
}

// reachableStates returns the reachable states that satisfy match.
func (r *readChecker) reachableStates(match func(*State) bool) (found []int) {
	for i, s := range r.graph.states {
		if r.graph.reachable[i] && match(s) {
			found = append(found, i)
		}
	}
	return found
}

// checkRunOutputReads checks a workflow output, which is evaluated when the run
// succeeds.
func (r *readChecker) checkRunOutputReads(path string, d *Data) {
	ends := r.reachableStates(func(s *State) bool { return s.Final == "succeeded" })
	r.forEachOutputRead(path, d, ends, func(read Read, state int) {
		sp := r.outputAvailability(state)
		i := slices.IndexFunc(ends, func(i int) bool { return sp.May(i, false) })
		if i >= 0 && !read.When.isRuledOut(assumptions{absent: isOutputOf(read.Path[0])}) {
			r.reportMissing(path, read, read.Path[0]+" may have no outputs when the run succeeds by the path "+r.graph.Told(sp.Way(ends[i], false), ends[i]), "")
		}
	})
}

// checkFinallyReads checks an expression in finally, which runs after any outcome.
func (r *readChecker) checkFinallyReads(path string, of any) {
	r.rejectRunErrorReads(path, of, "finally runs after every outcome")
	r.forEachOutputRead(path, of, nil, func(read Read, _ int) {
		if !read.When.isRuledOut(assumptions{absent: isOutputOf(read.Path[0])}) {
			r.reportMissing(path, read, read.Path[0]+" may have no outputs here, because finally runs after every outcome", "")
		}
	})
}

// checkGateReads checks a gate expression, which refers to branches by name. All
// branches have succeeded, unless join is any or race.
func (r *readChecker) checkGateReads(s *State, path string, of any) {
	for _, read := range r.graph.reading.readsOf(of) {
		r.checkRunErrorRead(path, read, r.graph.stateIndex[s.Name])
		b := s.Parallel[read.Path[0]]
		if b == nil {
			continue
		}
		if s.Join != "" && s.Join != "all" && (read.Sure > 1 || len(read.Path) == 1) && !read.When.isRuledOut(assumptions{absent: isOutputOf(b.Name)}) {
			r.reportMissing(path, read, fmt.Sprintf("branch %q may not have finished, because join: %s needs only one branch", b.Name, s.Join), "")
			continue
		}
		r.warnOptionalOutput(path, read, &b.Body, 1)
	}
}

// checkRunErrorRead reports a read of run.error in a state that can be entered
// without an earlier failure. An event transition does not imply a failure.
func (r *readChecker) checkRunErrorRead(path string, read Read, at int) {
	if !requiresRunError(read) {
		return
	}
	if r.failureFact == nil {
		r.failureFact = r.graph.Follow(func(e *paths.Edge, was bool) bool {
			return was || e.Event == "" && e.Outcome != "succeeded"
		})
	}
	if r.failureFact.May(at, false) {
		r.reportMissing(path, read, "run.error may be unset on the path "+r.graph.Told(r.failureFact.Way(at, false), at), "enter this state only after a failure")
	}
}

// rejectRunErrorReads reports reads of run.error in an expression that is also
// evaluated when nothing has failed.
func (r *readChecker) rejectRunErrorReads(path string, of any, why string) {
	for _, read := range r.reading.readsOf(of) {
		if requiresRunError(read) {
			r.reportMissing(path, read, "run.error may be unset here, because "+why, "")
		}
	}
}

// requiresRunError reports whether a read fails if run.error is unset.
func requiresRunError(read Read) bool {
	is := func(path []string) bool { return len(path) > 1 && path[0] == "run" && path[1] == "error" }
	return is(read.Path) && read.Sure > 1 && !read.When.isRuledOut(assumptions{absent: is})
}

// isOutputOf returns a predicate that matches paths into the outputs of a state.
func isOutputOf(state string) func([]string) bool {
	return func(path []string) bool { return path[0] == state }
}

// resolveOutputRead returns the state whose outputs a read requires, and reports
// reads of unfinished branches and optional outputs. ok is false if the caller has
// nothing more to check.
func (r *readChecker) resolveOutputRead(path string, read Read) (state int, ok bool) {
	state, ok = r.graph.stateIndex[read.Path[0]]
	if !ok || read.Sure < 2 && len(read.Path) > 1 {
		return 0, false
	}
	s := r.graph.states[state]
	if r.checkToleratedRead(path, read, s) {
		return 0, false
	}
	switch s.Kind() {
	case "parallel":
		if len(read.Path) < 2 || s.Parallel[read.Path[1]] == nil {
			break
		}
		if s.Join != "" && s.Join != "all" && !read.When.isRuledOut(assumptions{absent: isOutputOf(s.Name)}) {
			r.reportMissing(path, read, fmt.Sprintf("branch %q may not have finished, because join: %s needs only one branch", strings.Join(read.Path[:2], "."), s.Join), "")
			return 0, false
		}
		r.warnOptionalOutput(path, read, &s.Parallel[read.Path[1]].Body, 2)
	case "forEach":
		if s.ForEach.Do != nil {
			r.warnOptionalOutput(path, read, s.ForEach.Do, 2)
		}
	case "task", "deploy":
		r.warnOptionalOutput(path, read, &s.Body, 1)
	}
	return state, true
}

// warnOptionalOutput warns about an optional output that is read as if it were
// always set. step is the index of the output name in the path.
func (r *readChecker) warnOptionalOutput(path string, read Read, b *Body, step int) {
	if len(read.Path) <= step || read.Sure <= step || b.Workflow != nil {
		return
	}
	declared := r.catalog.OutputsOf(b.Doing())[read.Path[step]]
	if _, optional := Optional(declared); !optional || b.Task == "build" && read.Path[step] == "image" && b.With["image"] != nil { // a build task with an image input always has an image output
		return
	}
	if b.Task == "scan" && read.Path[step] == "checked" { // only older workers omit it, and a rule must not pass then
		return
	}
	this := strings.Join(read.Path[:step+1], ".")
	if read.When.isRuledOut(assumptions{absent: func(p []string) bool { return len(p) > step && strings.Join(p[:step+1], ".") == this }}) {
		return
	}
	if r.markReported(path, read) {
		hint := "read it as " + strings.Join(read.Path[:step], ".") + ".?" + read.Path[step] + ".orValue(…)"
		r.errorAtRead(path, read, "may-be-missing", fmt.Sprintf("output %s is optional and may be missing", this), hint).Warning = true
	}
}

// markReported records a read at path and reports whether it is new.
func (r *readChecker) markReported(path string, read Read) bool {
	key := path + "\x00" + strings.Join(read.Path, ".")
	seen := r.reported[key]
	r.reported[key] = true
	return !seen
}

// reportMissing reports a read of a value that may be missing, once per path. The
// hint suggests an optional read where possible. The argument instead describes
// another fix to include in the hint.
func (r *readChecker) reportMissing(path string, read Read, message, instead string) {
	if !r.markReported(path, read) {
		return
	}
	if len(read.Path) > 1 && !slices.Contains(read.Path, "*") {
		as := "read it as " + read.Path[0] + ".?" + strings.Join(read.Path[1:], ".?") + ".orValue(…)"
		if instead != "" {
			as += ", or " + instead
		}
		instead = as
	}
	r.errorAtRead(path, read, "not-assigned", message, instead)
}

// errorAtRead reports an error at the position of a read within its expression.
func (k *docChecker) errorAtRead(path string, read Read, code, message, hint string) *Problem {
	p := Problem{Path: path, Code: code, Message: message, Hint: hint}
	if read.Pos != nil {
		p.Pos, p.At = read.Pos(), true
	}
	return k.addProblem(p)
}

// staticEnvironments returns the environments of a body, or nil if they are known
// only at run time.
func (r *readChecker) staticEnvironments(b *Body, each *ForEach) []string {
	places, open := r.catalog.bodyEnvironments(b, each)
	if open {
		return nil
	}
	return places
}

// checkEnvReads checks that each environment has the env.config and env.labels keys
// that an expression reads.
func (k *docChecker) checkEnvReads(path string, of any, environments []string) {
	for _, read := range k.reading.readsOf(of) {
		if read.Path[0] != "env" || len(read.Path) < 3 || read.Sure < 3 || read.Path[2] == "*" {
			continue
		}
		what, key := read.Path[1], read.Path[2]
		if what != "config" && what != "labels" || read.When.isRuledOut(assumptions{absent: func(p []string) bool { return len(p) > 2 && p[0] == "env" && p[2] == key }}) {
			continue
		}
		for _, place := range environments {
			e := k.catalog.Environments[place]
			if e == nil {
				continue
			}
			known := sortedKeys(e.Spec.Config)
			if what == "labels" {
				known = sortedKeys(e.Metadata.Labels)
			}
			if slices.Contains(known, key) {
				continue
			}
			hint := suggestName(key, known)
			if len(known) == 0 {
				hint = "add it, or read it as env." + what + ".?" + key
			}
			k.errorAtRead(path, read, "unknown-config", fmt.Sprintf("environment %q has no %s.%s", e.Metadata.Name, what, key), hint)
			break
		}
	}
}

// checkPolicyReads checks a policy's rules against the environments that it matches.
func (k *docChecker) checkPolicyReads(p *Policy) {
	var places []string
	for _, name := range sortedKeys(k.catalog.Environments) {
		if (&Policy{Spec: PolicySpec{Environments: p.Spec.Environments, Labels: p.Spec.Labels}}).Matches(k.catalog.Environments[name], "") {
			places = append(places, name)
		}
	}
	k.checkRuleReads(p.Spec.Require, places)
}

// checkRuleReads checks rules against the environments that they apply to.
func (k *docChecker) checkRuleReads(rules []*Rule, environments []string) {
	reads := &readChecker{docChecker: k, reported: map[string]bool{}}
	for i, r := range rules {
		at := indexPath("spec.require", i)
		reads.rejectRunErrorReads(at+".expression", r.Expression, "most runs enter an environment without a failure")
		reads.rejectRunErrorReads(at+".message", r.Message, "most runs enter an environment without a failure")
		k.checkEnvReads(at+".expression", r.Expression, environments)
		k.checkEnvReads(at+".message", r.Message, environments)
		k.warnUnsatisfiableRule(at+".expression", r.Expression, "", k.approversFor(environments))
	}
}
