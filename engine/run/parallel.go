package run

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	kinds["parallel"] = kind{over: (*step).joined, begin: func(x *step, st *workflows.State) {
		for _, b := range st.Branches() {
			x.begin(st.Name+"."+b.Name, &b.Body, "")
		}
	}}
}

// joined tells whether a parallel state is over, and judges its gate.
func (x *step) joined(st *workflows.State) (string, *events.TaskError, bool) {
	outcome, err, over := x.join(st)
	if over && outcome == events.Succeeded {
		if err = x.gate(st); err != nil {
			outcome = events.Failed
		}
	}
	return outcome, err, over
}

// join tells how the branches ended together. Where one decides, the others
// are stopped as soon as it is there, and the state is over when they have.
func (x *step) join(st *workflows.State) (string, *events.TaskError, bool) {
	if st.Join == "any" || st.Join == "race" || st.FailFast {
		x.decideJoin(st)
	}
	if !x.quiet() {
		return "", nil, false
	}
	if x.s.Winner != "" {
		t := x.s.taskAt(st.Name + "." + x.s.Winner)
		return branchOutcome(t.Outcome), branchError(x.s.Winner, t), true
	}
	var failed []string
	var outdated []*events.TaskError
	for _, b := range st.Branches() {
		t := x.s.taskAt(st.Name + "." + b.Name)
		if t == nil || t.Outcome == events.Succeeded {
			continue
		}
		if isOutdated(t.Outcome, t.Error) {
			outdated = append(outdated, t.Error)
			continue
		}
		if st.Join != "any" {
			return branchOutcome(t.Outcome), branchError(b.Name, t), true
		}
		failed = append(failed, b.Name+" "+t.Outcome)
	}
	if len(failed) > 0 { // of any, none has succeeded
		return events.Failed, &events.TaskError{Code: "no_branch", Message: "no branch succeeded: " + strings.Join(failed, ", ")}, true
	}
	if len(outdated) == len(st.Parallel) {
		return events.Superseded, outdated[0], true
	}
	return events.Succeeded, nil, true
}

// decides tells whether a branch that ended so decides how the state ends.
func decides(st *workflows.State, outcome string) bool {
	switch {
	case st.FailFast:
		return outcome != events.Succeeded
	case st.Join == "any":
		return outcome == events.Succeeded
	}
	return true
}

// decideJoin looks for the branch that decides, and stops the others.
func (x *step) decideJoin(st *workflows.State) {
	if x.s.Winner != "" {
		return
	}
	var first *Task // while the run was paused several may have ended
	for _, b := range st.Branches() {
		t := x.s.taskAt(st.Name + "." + b.Name)
		if t == nil || t.Status != taskDone || !decides(st, t.Outcome) || decidesNothing(t.Outcome, t.Error) {
			continue
		}
		if first == nil || t.EndedAt < first.EndedAt {
			first, x.s.Winner = t, b.Name
		}
	}
	if first != nil {
		x.cancelTasks()
	}
}

// branchOutcome is the outcome of a state one of whose parts ended so.
func branchOutcome(outcome string) string {
	switch outcome {
	case events.Succeeded, events.Failed, events.TimedOut, events.Cancelled:
		return outcome
	}
	return events.Failed
}

// branchError says which part of a state ended badly; nil when it did not.
func branchError(name string, t *Task) *events.TaskError {
	switch {
	case t.Outcome == events.Succeeded:
		return nil
	case t.Error != nil:
		return &events.TaskError{Code: t.Error.Code, Message: name + ": " + t.Error.Message, Retryable: t.Error.Retryable}
	}
	return &events.TaskError{Code: "branch_" + name, Message: "branch " + name + " " + render.Outcome(t.Outcome)}
}

// gate judges the results of a parallel state, every line of it, so that
// people see all that is wrong at once. A line that cannot be evaluated fails.
func (x *step) gate(st *workflows.State) *events.TaskError {
	if len(st.Gate) == 0 {
		return nil
	}
	extra, _ := x.s.Values[st.Name].(map[string]any) // branches by their bare names
	var failed, failures, warnings []string
	code := events.CodeGate
	for i, r := range st.Gate {
		path := fmt.Sprintf("spec.states.%s.gate[%d]", st.Name, i)
		if r.Require != nil {
			ok, err := x.rule(r.Require, path+".require", extra)
			switch {
			case err != nil:
				code = events.CodeRuleError
				failed = append(failed, fmt.Sprintf("%s: cannot be evaluated: %v", r.Name, err))
				failures = append(failures, fmt.Sprintf("cannot evaluate gate %q: %v", r.Name, err))
			case !ok:
				why := x.message(r.Message, extra, r.Require.Source+" is false")
				failed, failures = append(failed, r.Name+": "+why), append(failures, fmt.Sprintf("gate %q failed: %s", r.Name, why))
			}
		}
		if r.Warn != nil {
			ok, err := x.rule(r.Warn, path+".warn", extra)
			switch {
			case err != nil:
				warnings = append(warnings, fmt.Sprintf("%s: cannot be evaluated: %v", r.Name, err))
			case ok:
				warnings = append(warnings, r.Name+": "+x.message(r.Message, extra, r.Warn.Source))
			}
		}
	}
	outcome := events.Succeeded
	if len(failed) > 0 {
		outcome = events.Failed
	}
	x.emit(events.GateEvaluated, events.Happening{State: st.Name, Visit: x.s.Visit, Outcome: outcome, Reasons: failed, Warnings: warnings})
	if len(failed) == 0 {
		return nil
	}
	return &events.TaskError{Code: code, Message: joinLines(failures)}
}

// releaseIdle gives back, in a parallel state, the environments that no branch
// needs any more while another branch still waits for its own: two runs that
// each wait for what the other one has finished with would wait for ever.
func (x *step) releaseIdle() {
	if len(x.s.Grants) == 0 || x.state().Kind() != "parallel" ||
		len(x.s.Preempted) == 0 && !slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Status == taskLocked }) {
		return
	}
	x.recordFailedBranches()
	x.releaseAll()
}
