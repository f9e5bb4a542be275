package index

import (
	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
)

// marks holds the marks that flag an artifact digest as bad, as of record version v.
type marks struct {
	v    int64
	list []record.Mark
}

// observeMarks indexes the marks that flag an artifact digest as bad. The caller
// must hold the write lock.
func (x *Index) observeMarks(e partition.Entry) {
	state, ok := e.State.(*env.Marks)
	before := x.marks[e.ID]
	if !ok || e.V < before.v {
		return
	}
	x.marks[e.ID] = marks{e.V, state.Marks}
	x.marked.Add(int64(min(len(state.Marks), 1) - min(len(before.list), 1)))
}

// HasMarks reports whether any artifact is marked as bad. It takes no lock.
func (x *Index) HasMarks() bool { return x.marked.Load() > 0 }

// MarksOn returns the marks that flag an artifact digest as bad. The caller must not
// modify them.
func (x *Index) MarksOn(digest string) []record.Mark {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.marks[digest].list
}

// Marks returns all marks, in no particular order.
func (x *Index) Marks() (all []record.Mark) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, m := range x.marks {
		all = append(all, m.list...)
	}
	return all
}
