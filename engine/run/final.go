package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	kinds["final"] = kind{begin: func(x *step, st *workflows.State) {
		x.page(st)
		x.finish(st.Final, nil)
	}}
}

// page calls the role that an end names.
func (x *step) page(st *workflows.State) {
	if st.Page == "" {
		return
	}
	outcome := st.Final
	if x.s.Cancel != nil {
		outcome = events.Cancelled
	}
	x.emit(events.RunPaged, events.Happening{State: st.Name, Outcome: outcome, Roles: []string{st.Page}})
}

// finish ends the work of the run: closing tasks run now, whatever the end.
func (x *step) finish(outcome string, err *events.TaskError) {
	if x.s.Cancel != nil {
		outcome = events.Cancelled // whatever it has come to since
	}
	if outcome == events.Succeeded {
		if err = x.makeOutputs(); err != nil {
			outcome = events.Failed
		}
	}
	x.s.Outcome, x.s.Error, x.s.Phase = outcome, err, phaseFinally
	x.s.Message = ""
	if st := x.state(); st != nil && st.Final != "" && err == nil {
		x.s.Message = firstLine(x.message(st.Message, nil, ""))
	}
	x.s.Ends++
	x.s.WakeAt, x.s.Held, x.s.Open = 0, nil, nil
	x.s.Over, x.s.Leaving, x.s.Each, x.s.Listen = nil, nil, nil, nil
	x.s.Tasks = keepDetached(x.s.Tasks)
	if n := len(x.s.Path); n > 0 && x.s.Path[n-1].Out == 0 {
		x.s.Path[n-1].Out = x.now
	}
	x.leaveQueue()
	x.releaseAll()
	for i, f := range x.d.Workflow.Spec.Finally {
		x.beginClosing(i, f)
	}
	x.askPeople()
	x.closeIfFinished()
}

// makeOutputs makes the outputs of a run that has succeeded.
func (x *step) makeOutputs() *events.TaskError {
	out := record.Values{}
	for _, name := range sortedKeys(x.d.Workflow.Spec.Outputs) {
		decl := x.d.Workflow.Spec.Outputs[name]
		v, err := x.data(name, decl.Value, nil)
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

// beginClosing begins a closing task unless its condition says no. One that
// cannot be evaluated says nothing: what is not tidied up would be worse.
func (x *step) beginClosing(i int, f *workflows.Finally) {
	doubt := false
	if f.When != nil {
		ok, err := x.rule(f.When, fmt.Sprintf("spec.finally[%d].when", i), nil)
		if err == nil && !ok {
			return
		}
		doubt = err != nil
	}
	x.begin(fmt.Sprintf("finally.%d", i+1), &workflows.Body{Activity: f.Activity}, "").Doubt = doubt
}

// closeIfFinished ends the run when its closing tasks have ended. Their
// failure does not change the outcome; it stands in their events.
func (x *step) closeIfFinished() {
	if x.s.Phase != phaseFinally || !x.quiet() {
		return
	}
	x.s.Phase, x.s.EndedAt = phaseDone, x.now
	x.keepClaims()
	x.releaseAll()
	x.releaseKey()
	x.tellParent()
	x.emit(events.RunFinished, events.Happening{State: x.s.At, Outcome: x.s.Outcome, Error: x.s.Error, Text: x.s.Message, DurationMs: x.now - x.s.StartedAt})
	x.notify()
}
