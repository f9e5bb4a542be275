package env

import (
	"context"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// ExplainTriggers returns what each event trigger of a workflow does with the event ev of
// an input. scope is the event's Scope. It has no side effects.
func ExplainTriggers(cat *workflows.Catalog, wf *workflows.Workflow, in record.Input, ev *events.Event, scope map[string]any) (all []events.TriggerResult) {
	m := newTriggerMatcher(cat, in, 0, 0)
	for i, trig := range wf.Spec.Triggers {
		if trig.Schedule != nil {
			continue
		}
		r := events.TriggerResult{Workflow: wf.Metadata.Name, Trigger: i + 1, Event: trig.Event, Result: events.TriggerOtherType}
		if workflows.Match(trig.Event, ev.Type) {
			evaluated := len(m.transition.Decisions)
			r.Result, r.Error = m.fireTrigger(wf, i, ev, scope)
			if len(m.transition.Decisions) > evaluated {
				r.When = run.Evaluation(trig.When.Explain(context.Background(), m.transition.Decisions[evaluated].Inputs)).Parts
			}
		}
		all = append(all, r)
	}
	return all
}
