package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["final"] = stateKind{begin: func(x *step, st *workflows.State) {
		x.pageRole(st)
		x.finishRun(st.Final, nil)
	}}
}

// pageRole pages the role that a final state names, if any.
func (x *step) pageRole(st *workflows.State) {
	if st.Page == "" {
		return
	}
	outcome := st.Final
	if x.s.Cancel != nil {
		outcome = events.Cancelled
	}
	x.emit(events.RunPaged, events.Happening{State: st.Name, Outcome: outcome, Roles: []string{st.Page}})
}

// finishRun sets the outcome of the run and starts its finally tasks, which run for
// every outcome.
func (x *step) finishRun(outcome string, err *events.TaskError) {
	if x.s.Cancel != nil {
		outcome = events.Cancelled // cancellation overrides any later outcome
	}
	if outcome == events.Succeeded {
		if err = x.evalRunOutputs(); err != nil {
			outcome = events.Failed
		}
	}
	x.s.Outcome, x.s.Error, x.s.Phase = outcome, err, phaseFinally
	x.s.Message = ""
	if st := x.currentState(); st != nil && st.Final != "" && err == nil {
		x.s.Message = firstLine(x.renderMessage(st.Message, nil, ""))
	}
	x.s.Ends++
	x.s.WakeAt, x.s.Held, x.s.Open = 0, nil, nil
	x.s.Over, x.s.Leaving, x.s.Each, x.s.Listen = nil, nil, nil, nil
	x.s.Tasks = pendingNotifications(x.s.Tasks)
	if n := len(x.s.Path); n > 0 && x.s.Path[n-1].Out == 0 {
		x.s.Path[n-1].Out = x.now
	}
	x.leaveLockQueue()
	x.releaseIdleLocks()
	for i, f := range x.d.Workflow.Spec.Finally {
		x.beginFinallyTask(i, f)
	}
	x.requestEnvironmentApproval()
	x.closeIfFinished()
}

// evalRunOutputs evaluates the outputs of a successful run.
func (x *step) evalRunOutputs() *events.TaskError {
	out := record.Values{}
	for _, name := range sortedKeys(x.d.Workflow.Spec.Outputs) {
		decl := x.d.Workflow.Spec.Outputs[name]
		v, err := x.evalData(name, decl.Value, nil)
		if err == nil {
			v, err = workflows.Type(decl.Type).Conform(v)
		}
		if err == nil && !record.Plain(v) {
			err = fmt.Errorf("%s is not a valid number", record.Text(v))
		}
		if err != nil {
			return &events.TaskError{Code: events.CodeRuleError, Message: fmt.Sprintf("cannot evaluate output %q of the run: %v", name, err)}
		}
		out[name] = v
	}
	if len(out) > 0 {
		x.s.Outputs = out
	}
	return nil
}

// beginFinallyTask starts a finally task unless its condition is false. If the
// condition cannot be evaluated, the task runs, because skipping cleanup would be
// worse.
func (x *step) beginFinallyTask(i int, f *workflows.Finally) {
	doubt := false
	if f.When != nil {
		ok, err := x.evalWorkflowRule(f.When, fmt.Sprintf("spec.finally[%d].when", i), nil)
		if err == nil && !ok {
			return
		}
		doubt = err != nil
	}
	x.beginTask(fmt.Sprintf("finally.%d", i+1), &workflows.Body{Activity: f.Activity}, "").Doubt = doubt
}

// closeIfFinished ends the run once its finally tasks have ended. Their failures are
// reported in events and do not change the outcome.
func (x *step) closeIfFinished() {
	if x.s.Phase != phaseFinally || !x.allTasksDone() {
		return
	}
	x.s.Phase, x.s.EndedAt = phaseDone, x.now
	x.retainUnfinishedLocks()
	x.releaseIdleLocks()
	x.releaseKey()
	x.notifyParent()
	x.emit(events.RunFinished, events.Happening{State: x.s.At, Outcome: x.s.Outcome, Error: x.s.Error, Text: x.s.Message, DurationMs: x.now - x.s.StartedAt})
	x.evalNotifyRules()
}
