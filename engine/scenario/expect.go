package scenario

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/workflows"
)

// checkExpectations adds a failure to r for each expectation that the result does
// not meet.
func (w *simulation) checkExpectations(r *Result) {
	if w.mainRun().runState() == nil {
		return // recordStartFailure has already checked whether the failure to start was expected
	}
	x := w.spec.Expect
	add := func(path, text string, want, got []string) {
		r.Failures = append(r.Failures, Failure{Pos: w.scenario.Origin.Place("spec.expect." + path), Text: text, Want: want, Got: got})
	}
	if x.NotStarted {
		add("notStarted", "the run started unexpectedly", nil, nil)
	}
	if x.Path != nil && !slices.Equal(x.Path, r.Path) {
		add("path", "unexpected path", x.Path, r.Path)
	}
	if x.Outcome != "" && x.Outcome != r.Outcome {
		add("outcome", "unexpected outcome", []string{x.Outcome}, []string{describeOutcome(r)})
	}
	if x.Waits != "" && (r.Outcome != "" || x.Waits != r.At) {
		add("waits", "the run is not waiting in the expected state", []string{"waiting in " + x.Waits}, []string{describeOutcome(r)})
	}
	if (x.Ends > 0 || w.hasExpectation("ends")) && (r.Outcome == "" || !sameTime(x.Ends.D(), r.Took)) {
		got := workflows.ShortDuration(r.Took)
		if r.Outcome == "" {
			got = "not finished"
		}
		add("ends", "unexpected end time", []string{workflows.ShortDuration(x.Ends.D())}, []string{got})
	}
	for _, name := range sortedKeys(x.Outputs) {
		if want, got := x.Outputs[name], r.Outputs[name]; !matchesSubset(want, got) {
			add("outputs."+name, "unexpected value for output "+name, []string{formatValue(want)}, []string{formatValue(got)})
		}
	}
	for i, n := range x.Notified {
		if got := r.Notified[n.Channel]; got != n.Times {
			add(fmt.Sprintf("notified[%d]", i), "unexpected number of notifications to channel "+n.Channel, []string{fmt.Sprint(n.Times)}, []string{fmt.Sprint(got)})
		}
	}
	for _, place := range sortedKeys(x.Flags) {
		e, _ := w.getOrCreateAggregate(record.Environment, w.catalog.Known(place)).state.(*env.Environment)
		if want, got := x.Flags[place], e.Users(w.catalog, place); want != got {
			add("flags."+place, "unexpected percentage of users for "+place, []string{fmt.Sprint(want, "%")}, []string{fmt.Sprint(got, "%")})
		}
	}
	if x.Effects != nil {
		w.checkEffects(r, x.Effects, add)
	}
}

// hasExpectation reports whether the file sets a key under expect. It distinguishes
// 0s from an omitted time.
func (w *simulation) hasExpectation(path string) bool {
	_, ok := w.scenario.Origin.Places["spec.expect."+path]
	return ok
}

func describeOutcome(r *Result) string {
	if r.Outcome == "" {
		return "still waiting in " + r.At
	}
	return r.Outcome
}

// checkEffects compares the tasks that workers started with the expected ones.
func (w *simulation) checkEffects(r *Result, want []*workflows.EffectExpected, add func(path, text string, want, got []string)) {
	same := len(want) == len(r.Effects)
	var wanted, got []string
	for i, e := range want {
		timed := e.At > 0 || w.hasExpectation(fmt.Sprintf("effects[%d].at", i))
		line := formatEffect(e.Task, e.Kind, e.At.D(), timed, e.With)
		if i < len(r.Effects) && effectMatches(e, timed, r.Effects[i]) {
			got = append(got, line) // omit the fields that the scenario does not specify, to keep them out of the diff
		} else {
			same = false
			if i < len(r.Effects) {
				got = append(got, formatEffectLike(e, timed, r.Effects[i]))
			}
		}
		wanted = append(wanted, line)
	}
	for _, e := range r.Effects[min(len(want), len(r.Effects)):] {
		got = append(got, formatEffect(e.Task, e.Kind, e.At, e.At > 0, nil))
	}
	if !same {
		add("effects", "workers started different tasks than expected", wanted, got)
	}
}

func effectMatches(want *workflows.EffectExpected, timed bool, got Effect) bool {
	return want.Task == got.Task && (want.Kind == "" || want.Kind == got.Kind) && (!timed || sameTime(want.At.D(), got.At)) && matchesSubset(want.With, got.With)
}

// formatEffectLike formats only the fields of got that want specifies.
func formatEffectLike(want *workflows.EffectExpected, timed bool, got Effect) string {
	kind, with := "", map[string]any{}
	if want.Kind != "" {
		kind = got.Kind
	}
	for name := range want.With {
		if v, ok := got.With[name]; ok {
			with[name] = v
		}
	}
	return formatEffect(got.Task, kind, got.At, timed, with)
}

func formatEffect(task, kind string, at time.Duration, timed bool, with map[string]any) string {
	s := task
	if kind != "" {
		s += " (" + kind + ")"
	}
	if timed {
		s += " at " + workflows.ShortDuration(at)
	}
	for _, name := range sortedKeys(with) {
		s += fmt.Sprintf(" %s=%s", name, formatValue(with[name]))
	}
	return s
}

// sameTime compares two durations to the nearest second, unless want has a fraction
// of a second.
func sameTime(want, got time.Duration) bool {
	if want%time.Second == 0 {
		got = got.Round(time.Second)
	}
	return want == got
}

// matchesSubset reports whether got equals want, allowing extra keys in maps.
func matchesSubset(want, got any) bool {
	want, got = normalizeValue(want), normalizeValue(got)
	w, isMap := want.(map[string]any)
	if !isMap {
		return reflect.DeepEqual(want, got)
	}
	g, isMap := got.(map[string]any)
	if !isMap && (len(w) > 0 || got != nil) {
		return false
	}
	for k, v := range w {
		if x, there := g[k]; !there || !matchesSubset(v, x) {
			return false
		}
	}
	return true
}

// normalizeValue converts v to a canonical form, in which all integers have the same
// type.
func normalizeValue(v any) any {
	if values, ok := v.(record.Values); ok {
		v = map[string]any(values)
	}
	return workflows.Normal(v)
}

func formatValue(v any) string {
	if s, ok := v.(string); ok {
		return s
	}
	p, err := json.Marshal(v)
	if err != nil || v == nil {
		return "(none)"
	}
	return strings.TrimSpace(string(p))
}

// joinWithColon returns "a: b", or just one of them if the other is empty.
func joinWithColon(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + ": " + b
}
