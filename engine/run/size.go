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

// A record holds the whole state of its run, the input and what follows from
// it, and has a bound. When a record is too large to be stored, the same input
// is decided once more, and Input.Large says how often that was so:
//
//   - Large 1: events and decisions leave out what the state holds. What is
//     over a limit is refused by name. Tasks that do not fit into this record
//     are published with the next one.
//   - Large 2: only inputs that the run must take come so far. It drops its
//     large results and is cancelled, so that it comes to its end.

// Limits of what a run keeps, in bytes of JSON.
const (
	MaxInputs = 256 << 10 // all inputs of a run together
	MaxState  = 640 << 10 // its inputs and results, with all else that is known of it
	maxSent   = 48 << 10  // an event that it sends
)

const (
	maxRecord = 764 << 10 // a little less than the journal takes
	largeLast = 2         // of Input.Large
	smallest  = 1 << 10   // results up to here are never dropped
	nextTasks = 100       // milliseconds until tasks that did not fit are published
	besides   = 2 << 10   // what a record says of a task, apart from its inputs
)

// room is what a record that was too large has left.
type room struct {
	state int // size of the state
	left  int // for tasks
	most  int // that one of them took
}

// space measures the room in a record that was too large.
func (x *step) space() *room {
	if x.room == nil {
		state := sizeOf(x.s)
		x.room = &room{state: state, left: maxRecord - state - sizeOf(&x.in) - 16*besides}
	}
	return x.room
}

// full reports whether another member of a forEach state would not fit into
// the record. It begins when one of those that go on has ended.
func (x *step) full(going int) bool {
	if x.in.Large == 0 || going == 0 {
		return false
	}
	r := x.space()
	r.left -= besides
	return r.left < r.most+besides
}

func sizeOf(v any) int {
	p, err := json.Marshal(v)
	if err != nil {
		return 0 // then it cannot be stored either, and that is told
	}
	return len(p)
}

// tooMuchInput says which input makes those of a run too large.
func (x *step) tooMuchInput(inputs record.Values) error {
	if x.in.Large == 0 {
		return nil
	}
	total, largest, most := 0, "", -1
	for _, name := range sortedKeys(inputs) {
		size := sizeOf(record.Values{name: inputs[name]})
		if total += size; size > most {
			largest, most = name, size
		}
	}
	if total <= MaxInputs {
		return nil
	}
	return fmt.Errorf("cannot start %s: input %q is too large (%d bytes of JSON; the limit for all inputs together is %d); store large data as an artifact and pass its digest",
		x.d.Workflow.Metadata.Name, largest, most, MaxInputs)
}

// tooMuch refuses outputs that the run cannot keep beside what it has.
func (x *step) tooMuch(t *Task, outputs record.Values) *events.TaskError {
	if x.in.Large == 0 || len(outputs) == 0 {
		return nil
	}
	size := sizeOf(outputs)
	if total := sizeOf(x.s) + size; total > MaxState {
		return &events.TaskError{Code: events.CodeResultLarge, Message: fmt.Sprintf(
			"the outputs of %s are too large (%d bytes of JSON): the run would store %d bytes of inputs and results, and the limit is %d; store large data as an artifact and pass its digest",
			t.Path, size, total, MaxState)}
	}
	return nil
}

// fits reports whether the present attempt of a task can be published with
// this record. It is put off where it fits into the next one, and fails where
// it fits into none.
func (x *step) fits(t *Task, with map[string]any) bool {
	if x.in.Large == 0 {
		return true
	}
	r, need := x.space(), sizeOf(record.Values(with))+besides
	switch {
	case need <= r.left:
		r.left, r.most = r.left-need, max(r.most, need)
		return true
	case r.state+need > maxRecord-16*besides:
		x.drop(t, events.Failed, &events.TaskError{Code: events.CodeInputsLarge, Message: fmt.Sprintf(
			"the inputs of %s are too large (%d bytes of JSON): with the run's %d bytes of state, they exceed the record limit of %d; store large data as an artifact and pass its digest",
			t.Path, need-besides, r.state, maxRecord)})
	default:
		t.Status, t.RetryAt, t.StartBy, t.RunBy = taskBackoff, x.now+nextTasks, 0, 0
	}
	return false
}

// brief leaves out, of what a rule has read, what would not fit into the record.
func (x *step) brief(read record.Values) record.Values {
	if x.in.Large == 0 {
		return read
	}
	short, _ := briefly(map[string]any(read)).(map[string]any)
	return short
}

func briefly(v any) any {
	const most = 200 // bytes of a text
	switch v := v.(type) {
	case map[string]any:
		short := make(map[string]any, len(v))
		for name, e := range v {
			short[name] = briefly(e)
		}
		if size := sizeOf(record.Values(short)); size > smallest {
			return fmt.Sprintf("(%d values, too large to be recorded)", len(v))
		}
		return short
	case []any:
		if size := sizeOf(record.Values{"": v}); size > smallest {
			return fmt.Sprintf("(%d values, too large to be recorded)", len(v))
		}
	case string:
		if len(v) > most {
			return strings.ToValidUTF8(render.TruncateBytes(v, most), "") + fmt.Sprintf("… (%d bytes)", len(v))
		}
	}
	return v
}

// shed lets a run end whose records do not fit any more: its large results are
// dropped, and it is cancelled, unless it ends already. It reports whether it
// has done the latter.
func (x *step) shed() (ended bool) {
	if x.in.Large < largeLast {
		return false
	}
	size := sizeOf(x.s)
	for name, v := range x.s.Values {
		if sizeOf(record.Values{name: v}) > smallest {
			delete(x.s.Values, name)
		}
	}
	for _, e := range x.s.Effects {
		if sizeOf(e.Outputs) > smallest {
			e.Outputs = nil
		}
	}
	if x.in.Kind == record.InCancel || x.s.Phase != phaseRunning || x.cancelling() {
		return false
	}
	x.s.Cancel = &Cancelled{By: "engine", At: x.now, Last: true,
		Reason: fmt.Sprintf("the run's state (%d bytes) leaves no room in a record, so large results were dropped", size)}
	x.stopAll()
	return true
}

// Every record holds the whole state, so a result that is large would stand in
// each one that follows. Of a state that was left the run therefore keeps what
// its workflow reads, and what is small. The rest stands in the record before,
// which Whole names for whoever wants to see it.

// slim drops what nothing reads of the states that were left in the last record.
func (x *step) slim(last int64) {
	if !x.s.Slim {
		return
	}
	for _, p := range x.s.Path {
		outputs, ok := x.s.Values[p.State].(map[string]any)
		if p.Out != last || p.State == x.s.At || !ok || x.s.Whole[p.State] > 0 {
			continue
		}
		if kept, less := x.slimmed([]string{p.State}, outputs); less {
			x.s.Values[p.State] = kept
			set(&x.s.Whole, p.State, x.v-1)
		}
	}
}

// slimmed gives what is kept of the values at a path; less says that it is not all.
func (x *step) slimmed(path []string, values map[string]any) (kept map[string]any, less bool) {
	kept = map[string]any{}
	for name, v := range values {
		at := append(slices.Clone(path), name)
		inner, isMap := v.(map[string]any)
		p, _ := json.Marshal(v) // plain values always encode
		switch whole, part := x.reads(at); {
		case whole, len(p) <= smallest:
			kept[name] = v
		case isMap && (part || bytes.Contains(p, digest)):
			below, cut := x.slimmed(at, inner)
			kept[name], less = below, less || cut
		case bytes.Contains(p, digest): // of an artifact, which is there as long as something names it
			kept[name] = v
		default:
			less = true
		}
	}
	return kept, less
}

var digest = []byte("sha256:")

// reads reports whether the workflow reads the value at a path, or a part of it.
func (x *step) reads(path []string) (whole, part bool) {
	for _, ref := range x.d.Workflow.Reads {
		n := min(len(ref), len(path))
		if slices.Equal(ref[:n], path[:n]) {
			whole, part = whole || len(ref) <= len(path), true
		}
	}
	return whole, part
}
