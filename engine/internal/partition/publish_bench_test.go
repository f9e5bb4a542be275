package partition

import (
	"sync"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// ackPublisher acknowledges all messages immediately.
type ackPublisher struct {
	journal.Publisher
	acked *sync.WaitGroup
}

func (t ackPublisher) Publish(msgs ...journal.Message) {
	go func() {
		for _, m := range msgs {
			m.Done(1, nil)
			t.acked.Done()
		}
	}()
}

// BenchmarkDispatch publishes the records of 256 finished tasks, each with a signed
// next task and three events.
func BenchmarkDispatch(b *testing.B) {
	const n = 256
	var took sync.WaitGroup
	o := New(Options{Journal: memory.New().Open(), Tasks: ackPublisher{acked: &took}, Out: ackPublisher{acked: &took}, Key: testPrivateKey, Catalogs: emptyCatalogs{}})
	if err := o.Take(b.Context(), []int{7}); err != nil {
		b.Fatal(err)
	}
	p := o.parts[7].Load()
	recs := make([]*record.Record, n)
	for i := range recs {
		id := record.Derive("bench", i)
		recs[i] = &record.Record{Aggregate: record.Run, ID: id, V: 3, T: 1_700_000_000_000,
			Tasks: []*events.Task{{ID: id, Run: id, Workflow: "bench", State: "two", Attempt: 1, Pool: "default", Kind: "bench", Runs: events.RunsRepeatable, AtOnce: true}}}
		for _, kind := range []string{events.TaskFinished, events.StateEntered, events.TaskQueued} {
			recs[i].Events = append(recs[i].Events, record.Emitted{Type: kind, Data: events.Happening{Run: id, Workflow: "bench", State: "two", Record: 3}})
		}
	}
	seq := uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		took.Add(4 * n)
		for _, rec := range recs {
			seq++
			p.begin().acknowledged(Mark{Seq: seq}, rec)
		}
		took.Wait()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/record")
}
