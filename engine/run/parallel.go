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
	stateKinds["parallel"] = stateKind{outcome: (*step).parallelOutcome, begin: func(x *step, st *workflows.State) {
		for _, b := range st.Branches() {
			x.beginTask(st.Name+"."+b.Name, &b.Body, "")
		}
	}}
}

// parallelOutcome returns the outcome of a parallel state, including its gate, and
// whether it has finished.
func (x *step) parallelOutcome(st *workflows.State) (string, *events.TaskError, bool) {
	outcome, err, over := x.joinBranches(st)
	if over && outcome == events.Succeeded {
		if x.isProbed() {
			x.probe.observeGate(x, st.Name)
		}
		if err = x.evalGate(st); err != nil {
			outcome = events.Failed
		}
	}
	return outcome, err, over
}

// joinBranches returns the combined outcome of the branches. If one branch decides
// the outcome, the others are canceled, and the state finishes once they have
// stopped.
func (x *step) joinBranches(st *workflows.State) (string, *events.TaskError, bool) {
	if st.Join == "any" || st.Join == "race" || st.FailFast {
		x.pickWinningBranch(st)
	}
	if !x.allTasksDone() {
		return "", nil, false
	}
	x.recordToleratedBranches(st)
	if x.branchesMissMinimum(st) {
		return events.Failed, x.failBelowMinimum(fmt.Sprintf("at least %d of %d branches must succeed", st.MinSuccesses, len(st.Parallel))), true
	}
	if x.s.Winner != "" {
		t := x.s.taskByPath(st.Name + "." + x.s.Winner)
		return branchOutcome(t.Outcome), branchError(x.s.Winner, t), true
	}
	var failed []string
	var outdated []*events.TaskError
	for _, b := range st.Branches() {
		t := x.s.taskByPath(st.Name + "." + b.Name)
		if t == nil || t.Outcome == events.Succeeded || x.isToleratedBranch(st, t) {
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
	if len(failed) > 0 { // join: any, and no branch succeeded
		return events.Failed, &events.TaskError{Code: "no_branch", Message: "no branch succeeded: " + strings.Join(failed, ", ")}, true
	}
	if len(outdated) > 0 && len(outdated)+x.currentVisit().Failures == len(st.Parallel) {
		return events.Superseded, outdated[0], true
	}
	return events.Succeeded, nil, true
}

// isDecisiveOutcome reports whether a branch with this outcome determines the
// outcome of the state.
func isDecisiveOutcome(st *workflows.State, outcome string) bool {
	switch {
	case st.FailFast:
		return outcome != events.Succeeded
	case st.Join == "any":
		return outcome == events.Succeeded
	}
	return true
}

// pickWinningBranch finds the branch that determines the outcome, and cancels the
// others.
func (x *step) pickWinningBranch(st *workflows.State) {
	if x.s.Winner != "" {
		return
	}
	var first *Task // several branches may have ended while the run was paused
	for _, b := range st.Branches() {
		t := x.s.taskByPath(st.Name + "." + b.Name)
		if t == nil || t.Status != taskDone || !isDecisiveOutcome(st, t.Outcome) || isNeutralOutcome(t.Outcome, t.Error) {
			continue
		}
		if x.isToleratedBranch(st, t) && !x.branchesMissMinimum(st) {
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

// branchOutcome maps the outcome of a branch or member to the outcome of its state.
func branchOutcome(outcome string) string {
	switch outcome {
	case events.Succeeded, events.Failed, events.TimedOut, events.Cancelled:
		return outcome
	}
	return events.Failed
}

// branchError returns the error of a branch or member, prefixed with its name, or
// nil if it succeeded.
func branchError(name string, t *Task) *events.TaskError {
	switch {
	case t.Outcome == events.Succeeded:
		return nil
	case t.Error != nil:
		return &events.TaskError{Code: t.Error.Code, Message: name + ": " + t.Error.Message, Retryable: t.Error.Retryable}
	}
	return &events.TaskError{Code: "branch_" + name, Message: "branch " + name + " " + render.Outcome(t.Outcome)}
}

// evalGate evaluates the gate of a parallel state. It evaluates every condition, so
// that users see all failures together. A condition that cannot be evaluated fails.
// The first line of the error, which lists show, names the gates. Expressions follow it.
func (x *step) evalGate(st *workflows.State) *events.TaskError {
	if len(st.Gate) == 0 {
		return nil
	}
	extra, _ := x.s.Values[st.Name].(map[string]any) // let gate conditions refer to branches without the state name
	var failed, failures, details, warnings []string
	code := events.CodeGate
	for i, r := range st.Gate {
		path := fmt.Sprintf("spec.states.%s.gate[%d]", st.Name, i)
		// The condition is not evaluated without its branch, because a default value or a
		// state of the same name could make it pass.
		missing := x.failedBranchReadBy(st, r.Require)
		switch {
		case missing != "" && r.Optional:
			warnings = append(warnings, r.Name+": not checked, because "+missingBranchText(missing))
			continue
		case missing != "":
			why := missingBranchText(missing)
			failed, failures = append(failed, r.Name+": "+why), append(failures, fmt.Sprintf("gate %q failed: %s", r.Name, why))
		case r.Require != nil:
			ok, err := x.evalWorkflowRule(r.Require, path+".require", extra)
			switch {
			case err != nil:
				code = events.CodeRuleError
				failed = append(failed, fmt.Sprintf("%s: cannot be evaluated: %v", r.Name, err))
				failures, details = append(failures, fmt.Sprintf("cannot evaluate gate %q", r.Name)), append(details, err.Error())
			case !ok:
				fallback := r.Require.Source + " is false"
				why := x.renderMessage(r.Message, extra, fallback)
				failed = append(failed, r.Name+": "+why)
				if why == fallback {
					details, why = append(details, why), ""
				}
				failures = append(failures, fmt.Sprintf("gate %q failed%s", r.Name, prefixIfSet(": ", why)))
			}
		}
		if missing := x.failedBranchReadBy(st, r.Warn); missing != "" {
			warnings = append(warnings, r.Name+": not checked, because "+missingBranchText(missing))
		} else if r.Warn != nil {
			ok, err := x.evalWorkflowRule(r.Warn, path+".warn", extra)
			switch {
			case err != nil:
				warnings = append(warnings, fmt.Sprintf("%s: cannot be evaluated: %v", r.Name, err))
			case ok:
				warnings = append(warnings, r.Name+": "+x.renderMessage(r.Message, extra, r.Warn.Source))
			}
		}
	}
	warnings = append(warnings, x.gateScanWarnings(st)...)
	outcome := events.Succeeded
	if len(failed) > 0 {
		outcome = events.Failed
	}
	x.emit(events.GateEvaluated, events.Happening{State: st.Name, Visit: x.s.Visit, Outcome: outcome, Reasons: failed, Warnings: warnings})
	if len(failed) == 0 {
		return nil
	}
	return &events.TaskError{Code: code, Message: joinWithSemicolons(failures) + prefixIfSet("\n", joinWithSemicolons(details))}
}

// releaseFinishedBranchLocks releases the locks that no branch of a parallel state
// still needs while another branch waits for its own. Otherwise two runs could
// deadlock, each waiting for an environment that the other has finished with.
func (x *step) releaseFinishedBranchLocks() {
	if len(x.s.Grants) == 0 || x.currentState().Kind() != "parallel" ||
		len(x.s.Preempted) == 0 && !slices.ContainsFunc(x.s.Tasks, func(t *Task) bool { return t.Status == taskAwaitingEnv }) {
		return
	}
	x.recordFailedBranches()
	x.releaseIdleLocks()
}
