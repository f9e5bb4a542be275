package partition_test

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
)

// encodeEntry returns the record of a state, in the current format or the older one
// without summaries.
func encodeEntry(t *testing.T, agg, id string, state interface{ Summary() record.Summary }, old bool) journal.Entry {
	t.Helper()
	p, err := json.Marshal(state)
	if err != nil {
		t.Fatal(err)
	}
	r := &record.Record{Aggregate: agg, ID: id, V: 3, T: 5, State: p}
	if !old {
		r.Summary = new(state.Summary())
	}
	if p, err = r.Encode(); err != nil {
		t.Fatal(err)
	}
	return journal.Entry{Seq: 9, Data: p}
}

func TestEntryOf_SkipsIdleState(t *testing.T) {
	idle := &env.Schedule{ID: "w/0", Next: 70}
	sends := &env.Schedule{ID: "w/1", Next: 70, Outbox: []record.Send{{To: record.Run, ID: "r"}}}
	for name, c := range map[string]struct {
		state *env.Schedule
		old   bool
		want  any
	}{"idle": {idle, false, nil}, "idle, of before": {idle, true, idle}, "with a message": {sends, false, sends}, "with a message, of before": {sends, true, sends}} {
		got, err := partition.EntryOf(encodeEntry(t, record.Schedule, c.state.ID, c.state, c.old))
		if err != nil {
			t.Fatal(err)
		}
		want := partition.Entry{Aggregate: record.Schedule, ID: c.state.ID, V: 3, T: 5, Seq: 9, Summary: c.state.Summary(), State: c.want}
		if d := cmp.Diff(want, got, cmpopts.IgnoreUnexported(env.Schedule{})); d != "" {
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
	}
}

func TestEntryOf_UnknownAggregateIsNotSkipped(t *testing.T) {
	for _, old := range []bool{false, true} {
		if e, err := partition.EntryOf(encodeEntry(t, "moon", "m", &env.Schedule{}, old)); err == nil {
			t.Errorf("read: %+v", e)
		}
	}
}
