package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (d *differ) diffWorkflow(a, b *workflows.Workflow) {
	d.diffLabels(a.Metadata.Labels, b.Metadata.Labels)
	for _, name := range unionKeys(a.Spec.Inputs, b.Spec.Inputs) {
		d.withPlace("input "+name, func() { d.diffInput(a.Spec.Inputs[name], b.Spec.Inputs[name]) })
	}
	for _, name := range unionKeys(a.Spec.Outputs, b.Spec.Outputs) {
		d.withPlace("output "+name, func() { d.diffOutput(a.Spec.Outputs[name], b.Spec.Outputs[name]) })
	}
	d.diffTriggers(a.Spec.Triggers, b.Spec.Triggers)
	d.diffConcurrency(a.Spec.Concurrency, b.Spec.Concurrency)
	d.diffField("initial state", a.Spec.Initial, b.Spec.Initial, neverWeakens)
	d.diffField("onCancel", a.Spec.OnCancel, b.Spec.OnCancel, neverWeakens)
	d.diffStates(a, b)
	d.reportBypassedSafeguards(a, b)
	d.diffFinally(a.Spec.Finally, b.Spec.Finally)
	pairByKey(a.Spec.Notify, b.Spec.Notify, func(n *workflows.NotifyRule) string {
		return n.Channel + "\x00" + fullValue(n.When) + "\x00" + n.Template
	},
		func(_, _ *workflows.NotifyRule) {},
		func(n *workflows.NotifyRule) { d.addChange("notifies %s when %s", n.Channel, formatValue(n.When)) },
		func(n *workflows.NotifyRule) {
			d.addChange("no longer notifies %s when %s", n.Channel, formatValue(n.When))
		})
	pairByKey(a.Spec.Invariants, b.Spec.Invariants, func(i *workflows.Invariant) string { return fullValue(i.Never) },
		func(_, _ *workflows.Invariant) {},
		func(i *workflows.Invariant) { d.addChange("invariant added: never %s", formatValue(i.Never)) },
		func(i *workflows.Invariant) { d.addWeakening("invariant removed: never %s", formatValue(i.Never)) })
}

func (d *differ) diffLabels(a, b map[string]string) {
	for _, k := range unionKeys(a, b) {
		d.diffField("label "+k, a[k], b[k], neverWeakens)
	}
}

func (d *differ) diffInput(a, b *workflows.Input) {
	switch {
	case a == nil && b.Default == nil:
		d.addChange("added (%s, required)", b.Type)
		return
	case a == nil:
		d.addChange("added (%s, default %s)", b.Type, formatValue(b.Default))
		return
	case b == nil:
		d.addChange("removed")
		return
	}
	d.diffField("type", a.Type, b.Type, neverWeakens)
	d.diffField("pattern", a.Pattern, b.Pattern, weakensIfRemoved)
	switch {
	case a.Secret && !b.Secret:
		d.addWeakening("no longer secret: its value appears in records and events")
	case !a.Secret && b.Secret:
		d.addChange("made secret")
	}
	switch {
	case a.Default == nil && b.Default != nil:
		d.addChange("made optional (default %s)", formatValue(b.Default))
	case a.Default != nil && b.Default == nil:
		d.addChange("made required (default was %s)", formatValue(a.Default))
	default:
		d.diffField("default", a.Default, b.Default, neverWeakens)
	}
	if len(a.Enum) == 0 || len(b.Enum) == 0 {
		d.diffField("enum", joinValues(a.Enum), joinValues(b.Enum), weakensIfRemoved)
		return
	}
	d.diffSet(formatValues(a.Enum), formatValues(b.Enum), weakeningFormat("allowed value %s added"), neutralFormat("allowed value %s removed"))
}

func formatValues(values []any) []string {
	out := make([]string, len(values))
	for i, v := range values {
		out[i] = fullValue(v)
	}
	return out
}

func joinValues(values []any) string { return strings.Join(formatValues(values), ", ") }

func (d *differ) diffOutput(a, b *workflows.Output) {
	switch {
	case a == nil:
		d.addChange("added (%s)", b.Type)
	case b == nil:
		d.addChange("removed")
	default:
		d.diffField("type", a.Type, b.Type, neverWeakens)
		d.diffField("value", a.Value, b.Value, neverWeakens)
	}
}

// triggerKey describes a trigger, and identifies it across versions.
func triggerKey(t *workflows.Trigger) string {
	if t.Schedule != nil {
		days := ""
		if t.Schedule.RRule != "" {
			days = " on the days of " + t.Schedule.RRule
		}
		return "schedule " + t.Schedule.Cron + " " + cmp.Or(t.Schedule.Timezone, "UTC") + days + describeRecurrence(t.Schedule.From, t.Schedule.Except)
	}
	return "event " + t.Event
}

func (d *differ) diffTriggers(a, b []*workflows.Trigger) {
	pairByKey(a, b, triggerKey, func(x, y *workflows.Trigger) {
		d.withPlace("trigger on "+triggerKey(x), func() {
			d.diffField("command", x.Command, y.Command, weakensIfRemoved)
			d.diffField("when", x.When, y.When, weakensIfRemoved)
			d.diffDataMap("input", x.Inputs, y.Inputs)
		})
	}, func(t *workflows.Trigger) {
		if t.When != nil {
			d.addChange("trigger added: %s when %s", triggerKey(t), formatValue(t.When))
			return
		}
		d.addChange("trigger added: %s", triggerKey(t))
	}, func(t *workflows.Trigger) { d.addChange("trigger removed (was %s)", triggerKey(t)) })
}

func (d *differ) diffConcurrency(a, b *workflows.Concurrency) {
	policy := func(c *workflows.Concurrency) string { return cmp.Or(c.Policy, "queue") }
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.addChange("concurrency added: one run at a time for key %s (%s)", formatValue(b.Key), policy(b))
	case b == nil:
		d.addWeakening("concurrency removed: runs with key %s can overlap", formatValue(a.Key))
	default:
		d.diffField("concurrency key", a.Key, b.Key, neverWeakens)
		d.diffField("concurrency policy", policy(a), policy(b), neverWeakens)
	}
}

func (d *differ) diffFinally(a, b []*workflows.Finally) {
	key := func(f *workflows.Finally) string { return f.Task }
	pairByKey(a, b, key, func(x, y *workflows.Finally) {
		d.withPlace("finally "+x.Task, func() {
			d.diffField("when", x.When, y.When, neverWeakens)
			d.diffActivity(&x.Activity, &y.Activity)
			d.diffTaskOutputs(&x.Activity, &y.Activity)
		})
	}, func(f *workflows.Finally) { d.addChange("finally task %s added", f.Task) },
		func(f *workflows.Finally) { d.addChange("finally task %s removed", f.Task) })
}

func (d *differ) diffStates(a, b *workflows.Workflow) {
	var names []string // in file order
	for _, s := range b.Ordered() {
		names = append(names, s.Name)
	}
	for _, s := range a.Ordered() {
		if b.Spec.States[s.Name] == nil {
			names = append(names, s.Name)
		}
	}
	for _, name := range names {
		x, y := a.Spec.States[name], b.Spec.States[name]
		d.withPlace(name, func() {
			switch {
			case x == nil:
				d.addChange("state added: %s", describeState(y))
			case y == nil:
				d.recordChange(isSafeguard(x), "state removed (was %s)", describeState(x))
			case x.Kind() != y.Kind():
				d.recordChange(isSafeguard(x), "changed from %s to %s", describeState(x), describeState(y))
				d.diffTransitions(x, y)
			default:
				d.diffState(x, y)
			}
		})
	}
}

// isSafeguard reports whether a state can block a change: it is an approval or has a
// gate.
func isSafeguard(s *workflows.State) bool { return s.Kind() == "approval" || len(s.Gate) > 0 }

func describeState(s *workflows.State) string {
	words := strings.Join(s.Words(), ", ")
	switch s.Kind() {
	case "approval":
		return "an approval (" + words + ")"
	case "final":
		return "a final state (" + words + ")"
	case "wait":
		return "a wait (" + words + ")"
	case "emit", "compensate":
		return words
	case "deploy":
		return "a deployment (" + words + ")"
	case "release":
		return "a release (" + words + ")"
	case "workflow":
		return "a child run (" + words + ")"
	case "task":
		return "task " + words
	}
	return s.Kind() + " (" + words + ")"
}

// diffTransitions compares the next state for each outcome and event.
func (d *differ) diffTransitions(a, b *workflows.State) {
	type move struct{ from, to string }
	var order []move
	moved := map[move][]string{}
	also := d.after.Outcomes(b)
	for _, o := range d.before.Outcomes(a) {
		if !slices.Contains(also, o) || isCancellation(o) && a.Kind() != "workflow" {
			continue
		}
		m := move{describeNextState(a, o), describeNextState(b, o)}
		if m.from == m.to {
			continue
		}
		if moved[m] == nil {
			order = append(order, m)
		}
		moved[m] = append(moved[m], o)
	}
	for _, m := range order {
		d.addChange("on %s, goes %s (previously %s)", render.And(moved[m]), m.to, m.from)
	}
	key := func(e *workflows.EventArm) string { return e.Event + "\x00" + fullValue(e.When) + "\x00" + e.To }
	pairByKey(a.Events, b.Events, key, func(_, _ *workflows.EventArm) {},
		func(e *workflows.EventArm) {
			d.addChange("on event %s%s, goes to %s", e.Event, describeCondition(e.When), e.To)
		},
		func(e *workflows.EventArm) {
			d.addWeakening("on event %s%s, no longer goes to %s", e.Event, describeCondition(e.When), e.To)
		})
}

// isCancellation reports whether an outcome results from canceling the run. Only a
// child run can have such an outcome while its parent continues.
func isCancellation(outcome string) bool { return outcome == "cancelled" || outcome == "superseded" }

func describeCondition(e *workflows.Expr) string {
	if e == nil {
		return ""
	}
	return fmt.Sprintf(" when %s", formatValue(e))
}

// describeNextState describes where an outcome leads: to a state, to one of several
// by condition, or to the end of the run.
func describeNextState(s *workflows.State, outcome string) string {
	var parts []string
	for _, arm := range s.Arms() {
		if !arm.Takes(outcome) {
			continue
		}
		if arm.When == nil {
			return strings.Join(append(parts, "to "+arm.To), ", else ")
		}
		switch only := arm.OutcomesOf(); {
		case only == nil:
			parts = append(parts, "to "+arm.To+" when "+fullValue(arm.When))
		case slices.Contains(only, outcome):
			return strings.Join(append(parts, "to "+arm.To), ", else ")
		}
	}
	return strings.Join(append(parts, "to the end of the run"), ", else ")
}

// reportBypassedSafeguards reports states that use an environment and can now be
// reached without an approval or a gate that used to precede them.
func (d *differ) reportBypassedSafeguards(a, b *workflows.Workflow) {
	for _, g := range b.Ordered() {
		old := a.Spec.States[g.Name]
		if old == nil || !isSafeguard(old) {
			continue
		}
		var open []string
		for _, s := range b.Ordered() {
			if a.Spec.States[s.Name] != nil && usesEnvironment(s) && isGuardedBy(d.before, a, g.Name, s.Name) && !isGuardedBy(d.after, b, g.Name, s.Name) {
				open = append(open, s.Name)
			}
		}
		if len(open) > 0 {
			d.addWeakening("%s can be reached without %s", render.And(open), g.Name)
		}
	}
}

// usesEnvironment reports whether a state can change an environment.
func usesEnvironment(s *workflows.State) bool {
	for _, b := range s.Bodies() {
		if b.Rollout() != nil || b.Workflow != nil || b.Environment != "" {
			return true
		}
	}
	return false
}

// isGuardedBy reports whether state is reachable only after guard has succeeded.
func isGuardedBy(c *workflows.Catalog, w *workflows.Workflow, guard, state string) bool {
	reached := map[string]bool{w.Spec.Initial: true}
	for queue := []string{w.Spec.Initial}; len(queue) > 0; queue = queue[1:] {
		s := w.Spec.States[queue[0]]
		if s == nil {
			continue
		}
		visit := func(to string) {
			if !reached[to] {
				reached[to] = true
				queue = append(queue, to)
			}
		}
		for _, o := range c.Outcomes(s) {
			if s.Name == guard && o == "succeeded" {
				continue
			}
			for _, arm := range s.Arms() {
				only := arm.OutcomesOf()
				if arm.Takes(o) && (only == nil || slices.Contains(only, o)) {
					visit(arm.To)
					if arm.When == nil || only != nil {
						break
					}
				}
			}
		}
		for _, e := range s.Events {
			visit(e.To)
		}
	}
	return !reached[state]
}
