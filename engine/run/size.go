package run

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// A record holds the complete state of its run, the input and the results of the
// step, and its size is limited. If a record is too large to store, the same input
// is processed again, and Input.Large counts those retries:
//
//   - Large 1: events and decisions omit what the state already holds. Values that
//     exceed a limit are rejected by name. Tasks that do not fit in this record
//     are published with the next one.
//   - Large 2: only inputs that the run cannot reject get this far. The run drops
//     its large results and is canceled, so that it can end.

// Size limits of a run, in bytes of JSON.
const (
	MaxInputs            = 256 << 10 // all inputs of a run combined
	MaxState             = 640 << 10 // the whole state, including inputs and results
	maxEmittedEventBytes = 48 << 10  // an event that the run emits
)

const (
	maxRecordBytes          = 764 << 10 // slightly less than the journal accepts
	maxOversizeLevel        = 2         // the highest value of Input.Large
	smallResultBytes        = 1 << 10   // results up to this size are never dropped
	deferredTaskDelayMillis = 100       // delay before publishing the tasks that did not fit
	taskOverheadBytes       = 2 << 10   // size of a task in a record, excluding its inputs
)

// recordBudget tracks the space left in a record that was too large.
type recordBudget struct {
	stateBytes     int
	remainingBytes int // space left for tasks
	most           int
}

// remainingBudget returns the budget of a record that was too large, computing it on
// first use.
func (x *step) remainingBudget() *recordBudget {
	if x.budget == nil {
		state := jsonSize(x.s)
		x.budget = &recordBudget{stateBytes: state, remainingBytes: maxRecordBytes - state - jsonSize(&x.in) - 16*taskOverheadBytes}
	}
	return x.budget
}

// isRecordFull reports whether another member of a forEach state would not fit in
// the record. That member starts when an active one has ended.
func (x *step) isRecordFull(active int) bool {
	if x.in.Large == 0 || active == 0 {
		return false
	}
	r := x.remainingBudget()
	r.remainingBytes -= taskOverheadBytes
	return r.remainingBytes < r.most+taskOverheadBytes
}

func jsonSize(v any) int {
	p, err := json.Marshal(v)
	if err != nil {
		return 0 // a value that cannot be encoded cannot be stored either, which is reported elsewhere
	}
	return len(p)
}

// checkInputSize returns an error that names the largest input if the inputs of a
// run are too large.
func (x *step) checkInputSize(inputs record.Values) error {
	if x.in.Large == 0 {
		return nil
	}
	total, largest, largestSize := 0, "", -1
	for _, name := range sortedKeys(inputs) {
		size := jsonSize(record.Values{name: inputs[name]})
		if total += size; size > largestSize {
			largest, largestSize = name, size
		}
	}
	if total <= MaxInputs {
		return nil
	}
	return fmt.Errorf("cannot start %s: input %q is too large (%d bytes of JSON; the limit for all inputs together is %d); store large data as an artifact and pass its digest",
		x.d.Workflow.Metadata.Name, largest, largestSize, MaxInputs)
}

// checkOutputSize returns an error if storing the outputs would make the state too
// large.
func (x *step) checkOutputSize(t *Task, outputs record.Values) *events.TaskError {
	if x.in.Large == 0 || len(outputs) == 0 {
		return nil
	}
	size := jsonSize(outputs)
	if total := jsonSize(x.s) + size; total > MaxState {
		return &events.TaskError{Code: events.CodeResultLarge, Message: fmt.Sprintf(
			"the outputs of %s are too large (%d bytes of JSON): the run would store %d bytes of inputs and results, and the limit is %d; store large data as an artifact and pass its digest",
			t.Path, size, total, MaxState)}
	}
	return nil
}

// reserveTaskSpace reports whether the current attempt of a task can be published in
// this record. If not, the task is deferred to the next record, or fails if it would
// fit in none.
func (x *step) reserveTaskSpace(t *Task, with map[string]any) bool {
	if x.in.Large == 0 {
		return true
	}
	r, need := x.remainingBudget(), jsonSize(record.Values(with))+taskOverheadBytes
	switch {
	case need <= r.remainingBytes:
		r.remainingBytes, r.most = r.remainingBytes-need, max(r.most, need)
		return true
	case r.stateBytes+need > maxRecordBytes-16*taskOverheadBytes:
		x.dropTask(t, events.Failed, &events.TaskError{Code: events.CodeInputsLarge, Message: fmt.Sprintf(
			"the inputs of %s are too large (%d bytes of JSON): with the run's %d bytes of state, they exceed the record limit of %d; store large data as an artifact and pass its digest",
			t.Path, need-taskOverheadBytes, r.stateBytes, maxRecordBytes)})
	default:
		t.Status, t.RetryAt, t.StartBy, t.RunBy = taskBackoff, x.now+deferredTaskDelayMillis, 0, 0
	}
	return false
}

// truncateIfOversized shortens the recorded inputs of a rule if the record was too
// large.
func (x *step) truncateIfOversized(read record.Values) record.Values {
	if x.in.Large == 0 {
		return read
	}
	short, _ := truncateValue(map[string]any(read)).(map[string]any)
	return short
}

func truncateValue(v any) any {
	const maxStringBytes = 200
	switch v := v.(type) {
	case map[string]any:
		short := make(map[string]any, len(v))
		for name, e := range v {
			short[name] = truncateValue(e)
		}
		if size := jsonSize(record.Values(short)); size > smallResultBytes {
			return fmt.Sprintf("(%d values, too large to be recorded)", len(v))
		}
		return short
	case []any:
		if size := jsonSize(record.Values{"": v}); size > smallResultBytes {
			return fmt.Sprintf("(%d values, too large to be recorded)", len(v))
		}
	case string:
		if len(v) > maxStringBytes {
			return strings.ToValidUTF8(render.TruncateBytes(v, maxStringBytes), "") + fmt.Sprintf("… (%d bytes)", len(v))
		}
	}
	return v
}

// shedLargeResults lets a run end whose records no longer fit: it drops the large
// results and cancels the run, unless it is already ending. It reports whether it
// canceled the run.
func (x *step) shedLargeResults() (ended bool) {
	if x.in.Large < maxOversizeLevel {
		return false
	}
	size := jsonSize(x.s)
	for name, v := range x.s.Values {
		if jsonSize(record.Values{name: v}) > smallResultBytes {
			delete(x.s.Values, name)
		}
	}
	for _, e := range x.s.Effects {
		if jsonSize(e.Outputs) > smallResultBytes {
			e.Outputs = nil
		}
	}
	if x.in.Kind == record.InCancel || x.s.Phase != phaseRunning || x.isCanceling() {
		return false
	}
	x.s.Cancel = &Cancelled{By: "engine", At: x.now, Last: true,
		Reason: fmt.Sprintf("the run's state (%d bytes) leaves no room in a record, so large results were dropped", size)}
	x.stopCanceledRun()
	return true
}

// Every record holds the whole state, so a large result would be repeated in all
// later records. After leaving a state, the run therefore keeps only the outputs
// that are small or that its workflow reads. The rest remain in the previous record,
// which State.Whole points to.

// pruneUnreadOutputs drops the large, unread outputs of the states that were left in
// the last record.
func (x *step) pruneUnreadOutputs(last int64) {
	if !x.s.Slim {
		return
	}
	for _, p := range x.s.Path {
		outputs, ok := x.s.Values[p.State].(map[string]any)
		if p.Out != last || p.State == x.s.At || !ok || x.s.Whole[p.State] > 0 || x.makesPlan(x.d.Workflow.Spec.States[p.State]) { // approvals show a plan's changes
			continue
		}
		if kept, less := x.pruneValues([]string{p.State}, outputs); less {
			x.s.Values[p.State] = kept
			setEntry(&x.s.Whole, p.State, x.version-1)
		}
	}
}

// pruneValues returns the values to keep at a path, and whether it dropped any.
func (x *step) pruneValues(path []string, values map[string]any) (kept map[string]any, pruned bool) {
	kept = map[string]any{}
	for name, v := range values {
		at := append(slices.Clone(path), name)
		inner, isMap := v.(map[string]any)
		p, _ := json.Marshal(v) // plain values always encode
		switch whole, part := x.workflowReads(at); {
		case whole, len(p) <= smallResultBytes:
			kept[name] = v
		case isMap && (part || bytes.Contains(p, digestPrefix)):
			below, cut := x.pruneValues(at, inner)
			kept[name], pruned = below, pruned || cut
		case bytes.Contains(p, digestPrefix): // an artifact is retained only while something references its digest
			kept[name] = v
		default:
			pruned = true
		}
	}
	return kept, pruned
}

var digestPrefix = []byte("sha256:")

// workflowReads reports whether the workflow reads all or part of the value at a
// path.
func (x *step) workflowReads(path []string) (whole, part bool) {
	for _, ref := range x.d.Workflow.Reads {
		n := min(len(ref), len(path))
		if slices.Equal(ref[:n], path[:n]) {
			whole, part = whole || len(ref) <= len(path), true
		}
	}
	return whole, part
}
