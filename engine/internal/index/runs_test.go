package index_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	_ "github.com/penstock-cd/penstock/engine/internal/testing/seeded"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// referenceIndex is a naive reference implementation of the index.
type referenceIndex map[string]partition.Entry

func (p referenceIndex) line(id string) index.Line {
	e := p[id]
	return index.Line{ID: id, Workflow: e.Summary.Workflow, Status: e.Summary.Status, Outcome: e.Summary.Outcome,
		StartedAt: time.UnixMilli(e.Summary.Started).UTC(), Records: e.V}
}

// list returns all matching runs, newest first.
func (p referenceIndex) list(q events.ListRuns) []index.Line {
	var all []index.Line
	for id, e := range p {
		s := e.Summary
		if (q.Workflow == "" || q.Workflow == s.Workflow) && (q.Status == "" || q.Status == s.Status || q.Status == s.Outcome) {
			all = append(all, p.line(id))
		}
	}
	slices.SortFunc(all, func(a, b index.Line) int {
		if d := b.StartedAt.Compare(a.StartedAt); d != 0 {
			return d
		}
		return strings.Compare(b.ID, a.ID)
	})
	return all
}

func (p referenceIndex) idsWithPrefix(prefix string) (fits []string) {
	for id := range p {
		if strings.HasPrefix(id, prefix) {
			fits = append(fits, id)
		}
	}
	return fits
}

func (p referenceIndex) children(of string) (ids []string) {
	for id, e := range p {
		if e.Summary.Parent == of {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func listAllPages(x *index.Index, q events.ListRuns) (all []index.Line) {
	for {
		page := x.List(q, allowAll)
		all = append(all, page.Lines...)
		if q.Cursor = page.Next; q.Cursor == "" {
			return all
		}
	}
}

func drawRunID(t *rapid.T) string {
	n := rapid.IntRange(0, 60).Draw(t, "run")
	if n < 50 {
		return record.Derive(n)
	}
	return fmt.Sprintf("run%d", n)
}

// TestIndexMatchesReference feeds runs to both implementations in any order.
func TestIndexMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x, want := index.New(), referenceIndex{}
		for range rapid.IntRange(1, 100).Draw(t, "records") {
			id := drawRunID(t)
			e, known := want[id]
			if !known {
				e = partition.Entry{Aggregate: record.Run, ID: id, Summary: record.Summary{Workflow: rapid.SampledFrom([]string{"w1", "w2"}).Draw(t, "workflow"),
					Started: rapid.Int64Range(0, 20).Draw(t, "started"), Parent: rapid.SampledFrom([]string{"", "run50", record.Derive(1)}).Draw(t, "parent")}}
			}
			e.V++
			e.Summary.Status, e.Summary.Outcome = rapid.SampledFrom([]string{"running", "waiting", "done"}).Draw(t, "status"), ""
			if e.Summary.Status == "done" {
				e.Summary.Outcome = rapid.SampledFrom([]string{"succeeded", "failed"}).Draw(t, "outcome")
			}
			want[id] = e
			x.Observe(e)
		}
		for _, q := range []events.ListRuns{{Limit: 7}, {Limit: 1, Workflow: "w1"}, {Status: "waiting"}, {Status: "failed", Workflow: "w2"}} {
			if d := cmp.Diff(want.list(q), listAllPages(x, q)); d != "" {
				t.Fatalf("%+v (-want +got):\n%s", q, d)
			}
		}
		all, waiting := x.Counts()
		if all != len(want) || waiting != len(want.list(events.ListRuns{Status: "waiting"})) {
			t.Fatalf("%d runs, %d waiting", all, waiting)
		}
		checkRunLookups(t, x, want, drawRunID(t))
	})
}

// checkRunLookups compares the results for one run, which may not exist.
func checkRunLookups(t *rapid.T, x *index.Index, want referenceIndex, id string) {
	line, ok := x.Run(id)
	if _, there := want[id]; ok != there || ok && line != want.line(id) {
		t.Fatalf("%s: %+v, %v; want %+v, %v", id, line, ok, want.line(id), there)
	}
	for _, parent := range []string{id, "run50", record.Derive(1)} {
		if d := cmp.Diff(want.children(parent), x.Children(parent)); d != "" {
			t.Fatalf("children of %s (-want +got):\n%s", parent, d)
		}
	}
	prefix := id[:rapid.IntRange(1, len(id)).Draw(t, "length")]
	fits := want.idsWithPrefix(prefix)
	if _, whole := want[prefix]; whole {
		fits = []string{prefix}
	}
	one := ""
	if len(fits) == 1 {
		one = fits[0]
	}
	if got, n := x.Resolve(prefix); got != one || n != len(fits) {
		t.Fatalf("%s: %q, %d fit; want %q, %d", prefix, got, n, one, len(fits))
	}
}

// summary returns the summary of a run that waits for approval or has finished.
func summary(i int, status string) record.Summary {
	s := record.Summary{Workflow: "release", Status: status, Started: 1_700_000_000_000 + int64(i)}
	if status == run.StatusDone {
		s.Outcome = events.Succeeded
	}
	return s
}

func TestMemoryPerRun(t *testing.T) {
	const n, maxBytes = 100_000, 64
	for _, status := range []string{run.StatusWaiting, run.StatusDone} {
		before := heapBytes()
		x := index.New()
		for i := range n {
			at := (i * 7919) % n // visit the runs in shuffled order
			x.Observe(partition.Entry{Aggregate: record.Run, ID: record.Derive(at), V: 3, Summary: summary(at, status)})
		}
		x.List(events.ListRuns{}, allowAll)
		if each := (heapBytes() - before) / n; each > maxBytes {
			t.Errorf("a run that is %s takes %d bytes, at most %d are allowed", status, each, maxBytes)
		}
		runtime.KeepAlive(x)
	}
}

func heapBytes() int64 {
	runtime.GC()
	runtime.GC() // collect objects that finalizers kept alive
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func BenchmarkMillionRuns(b *testing.B) {
	const n = 1_000_000
	ids := make([]string, n)
	for i := range ids {
		ids[i] = record.Derive(i)
	}
	x := index.New()
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			x = index.New()
			for i, id := range ids {
				x.Observe(partition.Entry{Aggregate: record.Run, ID: id, V: 3, Summary: summary(i, run.StatusWaiting)})
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/run")
	})
	b.Run("observe", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			at := i * 7919 % n
			x.Observe(partition.Entry{Aggregate: record.Run, ID: ids[at], V: int64(4 + i), Summary: summary(at, run.StatusWaiting)})
		}
	})
	for name, q := range map[string]events.ListRuns{"page": {}, "deep page": {Cursor: ids[10_000]}, "nothing fits": {Status: "failed"}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				x.List(q, allowAll)
			}
		})
	}
	b.Run("resolve", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			if _, fits := x.Resolve(ids[i*7919%n][:10]); fits != 1 {
				b.Fatal("it is not found")
			}
		}
	})
}
