package index

import (
	"cmp"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/index/compact"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Line is the indexed summary of a run. Other details are in its last record.
type Line struct {
	ID        string
	Workflow  string
	Status    string
	Outcome   string // set when the run is done
	StartedAt time.Time
	Records   int64
	Archived  bool // the run is only in the audit log, not in the index
}

// row stores a run in 32 bytes. It has no pointers, so the garbage collector does
// not scan it.
type row struct {
	started   uint32 // low 32 bits of the 48-bit start time in milliseconds
	startedHi uint16
	phase     uint16 // index into runs.phases
	records   uint32
	workflow  uint32 // index into runs.workflows
	sibling   uint32 // row+1 of the previously observed child of the same parent
	id        compact.ID
}

func (r *row) at() int64 { return int64(r.startedHi)<<32 | int64(r.started) }

// phase holds a run's status, its outcome if it is done, whether it has an
// undelivered notification, and whether an emergency override awaits review.
type phase struct {
	status, outcome string
	undelivered     bool
	review          string
}

// runs stores all runs in rows that never move.
type runs struct {
	ids         compact.IDs
	chunks      [][]row
	n           uint32
	byID        *compact.Table
	order       []uint32 // row indexes by start time, oldest first; out of order while unsorted is set
	unsorted    bool
	waiting     int
	undelivered int
	late        int // runs with an overdue review of an emergency override
	workflows   interner[string]
	phases      interner[phase]
	children    map[compact.ID]uint32 // row+1 of the newest child, by parent
	text        *textIndex            // nil until the first search, and if there are too many runs
}

// rowsPerChunk is low so that a small installation uses little memory.
const rowsPerChunk = 1024

func newRuns() *runs {
	x := &runs{children: map[compact.ID]uint32{}}
	x.byID = compact.NewTable(func(i uint32) compact.ID { return x.row(i).id })
	return x
}

func (x *runs) row(i uint32) *row { return &x.chunks[i/rowsPerChunk][i%rowsPerChunk] }

// interner assigns an index to each value in a small set.
type interner[T comparable] struct {
	of     map[T]int
	values []T
}

func (n *interner[T]) number(v T) int {
	i, ok := n.of[v]
	if !ok {
		if n.of == nil {
			n.of = map[T]int{}
		}
		i = len(n.values)
		n.of[v], n.values = i, append(n.values, v)
	}
	return i
}

// observe updates a run from a record. It returns false if the record is stale.
func (x *runs) observe(e partition.Entry) bool {
	id := x.ids.Of(e.ID)
	i, known := x.byID.Get(id)
	if !known {
		i = x.add(id, e)
	}
	r := x.row(i)
	if uint32(e.V) < r.records {
		return false
	}
	x.count(r, -1)
	r.records, r.phase = uint32(e.V), uint16(x.phases.number(phase{e.Summary.Status, e.Summary.Outcome, e.Summary.Untold, e.Summary.Review}))
	x.count(r, 1)
	x.markChanged(i)
	return true
}

// count adjusts the counts of runs that wait for people, have an undelivered
// notification, or have an overdue review.
func (x *runs) count(r *row, by int) {
	p := x.phases.values[r.phase]
	if p.status == run.StatusWaiting {
		x.waiting += by
	}
	if p.undelivered {
		x.undelivered += by
	}
	if p.review == record.ReviewLate {
		x.late += by
	}
}

// undeliveredSince returns up to most of the newest runs started since the given
// time that have an undelivered notification.
func (x *runs) undeliveredSince(since time.Time, most int) []string {
	var ids []string
	for i := len(x.order) - 1; i >= 0 && x.undelivered > len(ids) && len(ids) < most; i-- {
		r := x.row(x.order[i])
		if r.at() < since.UnixMilli() {
			break
		}
		if x.phases.values[r.phase].undelivered {
			ids = append(ids, x.ids.Text(r.id))
		}
	}
	return ids
}

// add creates the row for a new run.
func (x *runs) add(id compact.ID, e partition.Entry) uint32 {
	if x.n%rowsPerChunk == 0 {
		x.chunks = append(x.chunks, make([]row, rowsPerChunk))
	}
	i := x.n
	x.n++
	r := x.row(i)
	r.id, r.workflow, r.phase = id, uint32(x.workflows.number(e.Summary.Workflow)), uint16(x.phases.number(phase{}))
	r.started, r.startedHi = uint32(e.Summary.Started), uint16(e.Summary.Started>>32)
	x.byID.Add(i)
	if e.Summary.Parent != "" {
		parent := x.ids.Of(e.Summary.Parent)
		r.sibling, x.children[parent] = x.children[parent], i+1
	}
	x.insert(i)
	return i
}

// insertWindow is the maximum distance from the end of order at which a run is
// inserted directly. Older runs are appended and sorted later.
const insertWindow = 1024

// insert keeps order sorted by start; new runs nearly always go to the end.
func (x *runs) insert(i uint32) {
	from := max(0, len(x.order)-insertWindow)
	if x.unsorted || from > 0 && x.compare(i, x.order[from]) < 0 {
		x.unsorted, x.order = true, append(x.order, i)
		return
	}
	at, _ := slices.BinarySearchFunc(x.order[from:], i, x.compare)
	x.order = slices.Insert(x.order, from+at, i)
}

// compare orders rows by start time, then by ID.
func (x *runs) compare(a, b uint32) int {
	if a == b {
		return 0
	}
	r, s := x.row(a), x.row(b)
	return cmp.Or(cmp.Compare(r.at(), s.at()), x.ids.Compare(r.id, s.id))
}

// sort sorts x.order by start time.
func (x *runs) sort() {
	type line struct {
		at  int64
		row uint32
	}
	lines := make([]line, len(x.order))
	for i, row := range x.order {
		lines[i] = line{x.row(row).at(), row}
	}
	slices.SortFunc(lines, func(a, b line) int {
		if a.at == b.at {
			return x.compare(a.row, b.row)
		}
		return cmp.Compare(a.at, b.at)
	})
	for i, l := range lines {
		x.order[i] = l.row
	}
	x.unsorted = false
}

func (x *runs) find(id string) (uint32, bool) {
	if known, ok := x.ids.Find(id); ok {
		return x.byID.Get(known)
	}
	return 0, false
}

func (x *runs) line(i uint32) Line {
	r := x.row(i)
	p := x.phases.values[r.phase]
	return Line{ID: x.ids.Text(r.id), Workflow: x.workflows.values[r.workflow], Status: p.status, Outcome: p.outcome,
		StartedAt: time.UnixMilli(r.at()).UTC(), Records: int64(r.records)}
}

// resolve returns one run whose ID starts with prefix, and the number of such
// runs.
func (x *runs) resolve(prefix string) (id string, fits int) {
	if _, ok := x.find(prefix); ok {
		return prefix, 1
	}
	if first, last, ok := compact.Span(prefix); ok {
		for i := range x.byID.Between(first, last) {
			id = x.ids.Text(x.row(i).id)
			fits++
		}
	}
	for odd := range x.ids.Odd(prefix) {
		if _, ok := x.byID.Get(odd); ok { // skip IDs that are known only as a parent
			id = x.ids.Text(odd)
			fits++
		}
	}
	return id, fits
}

// list returns a page of the runs in rows whose phase is wanted. rows must be sorted
// like x.order.
func (x *runs) list(rows []uint32, q events.ListRuns, may func(workflow string) bool, wanted func(phase) bool) Page {
	limit := min(cmp.Or(max(q.Limit, 0), 50), 1000)
	var page Page
	const allowed, denied = 1, 2
	access := make([]byte, len(x.workflows.values)) // filled in on demand, because may is slow
	for i := x.cursorPosition(rows, q.Cursor) - 1; i >= 0; i-- {
		r := x.row(rows[i])
		if !q.Since.IsZero() && r.at() < q.Since.UnixMilli() {
			break
		}
		if !q.Before.IsZero() && r.at() >= q.Before.UnixMilli() || access[r.workflow] == denied || !wanted(x.phases.values[r.phase]) {
			continue
		}
		if name := x.workflows.values[r.workflow]; access[r.workflow] != allowed && (q.Workflow != "" && q.Workflow != name || !may(name)) {
			access[r.workflow] = denied
			continue
		}
		access[r.workflow] = allowed
		if len(page.Lines) == limit {
			page.Next = page.Lines[limit-1].ID
			break
		}
		page.Lines = append(page.Lines, x.line(rows[i]))
	}
	return page
}

// cursorPosition returns the exclusive upper bound in rows of the page after
// cursor.
func (x *runs) cursorPosition(rows []uint32, cursor string) int {
	if cursor == "" {
		return len(rows)
	}
	row, ok := x.find(cursor)
	if !ok {
		return 0
	}
	i, _ := slices.BinarySearchFunc(rows, row, x.compare)
	return i
}

// childrenOf returns the runs that parent started.
func (x *runs) childrenOf(parent string) []string {
	id, ok := x.ids.Find(parent)
	if !ok {
		return nil
	}
	var found []string
	for next := x.children[id]; next != 0; next = x.row(next - 1).sibling {
		found = append(found, x.ids.Text(x.row(next-1).id))
	}
	slices.Sort(found)
	return found
}
