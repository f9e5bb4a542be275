// Package index is a read model for user queries; no decision depends on it. It
// indexes runs, environments, runs that wait for people, and runs that listen for
// events. It observes every record: from the partition owner as it is stored if
// there is one engine, or from the log follower if there are several. A record
// that is not newer than the indexed state changes nothing. Everything in the
// index is derived from records.
//
// Each run takes about 50 bytes, whether it is running, waiting or finished: only
// the fields needed to find, filter and sort it. Other details are read from its
// last record.
package index

import (
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Index holds a summary of each run and the state of each environment.
type Index struct {
	mu        sync.RWMutex
	runs      *runs
	envs      map[string]environment
	marks     map[string]marks                 // marks on artifacts, by artifact digest
	marked    atomic.Int64                     // how many digests have marks
	authors   map[string]record.Identification // by canonical identity
	openers   map[string][]string              // by abbreviated commit: who opened the pull requests that it merged
	listeners *listeners
	schedules map[string]bool // IDs of all schedules ever observed
	last      map[int]uint64  // sequence of the last record by partition
	watch     map[chan struct{}]bool
	flagged   atomic.Uint64 // incremented for each flag record

	flagEnvironments map[string][]string // by flag: the environments in which it has a state
	environmentFlags map[string][]string // by environment: the flags that have a state in it
}

// environment is the state of an environment after its v-th record.
type environment struct {
	v     int64
	state *env.Environment
}

// Page is one page of a list of runs.
type Page struct {
	Lines []Line
	Next  string // the cursor of the next page, if there is one
}

// New returns an empty index.
func New() *Index {
	return &Index{runs: newRuns(), envs: map[string]environment{}, marks: map[string]marks{}, authors: map[string]record.Identification{}, listeners: newListeners(), schedules: map[string]bool{}, last: map[int]uint64{}, watch: map[chan struct{}]bool{},
		openers: map[string][]string{}, flagEnvironments: map[string][]string{}, environmentFlags: map[string][]string{}}
}

// Observe indexes the state of an aggregate after a record. It is a
// partition.Observer.
func (x *Index) Observe(e partition.Entry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	partitionID := events.Partition(e.Aggregate, e.ID)
	x.last[partitionID] = max(x.last[partitionID], e.Seq)
	switch e.Aggregate {
	case record.Run:
		if x.runs.observe(e) {
			x.listeners.set(e.ID, e.Summary.Listen)
		}
	case record.Environment:
		if s, ok := e.State.(*env.Environment); ok && e.V >= x.envs[e.ID].v {
			_, known := x.envs[e.ID]
			x.envs[e.ID] = environment{e.V, s}
			if flag, in, ok := workflows.CutFlagPlace(e.ID); ok {
				if !known {
					x.flagEnvironments[flag] = append(x.flagEnvironments[flag], in)
					x.environmentFlags[in] = append(x.environmentFlags[in], flag)
				}
				x.flagged.Add(1)
			}
		}
	case record.Marks:
		x.observeMarks(e)
	case record.Author:
		x.observeAuthor(e)
	case record.Schedule:
		x.schedules[e.ID] = true
	}
	for ch := range x.watch {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// Parents returns the parent of every run that another run started.
func (x *Index) Parents() map[string]string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	parents := map[string]string{}
	for parent, next := range x.runs.children {
		for id := x.runs.ids.Text(parent); next != 0; next = x.runs.row(next - 1).sibling {
			parents[x.runs.ids.Text(x.runs.row(next-1).id)] = id
		}
	}
	return parents
}

// Children returns the observed child runs of a run.
func (x *Index) Children(id string) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.runs.childrenOf(id)
}

// Schedules returns the sorted IDs of all schedules ever observed.
func (x *Index) Schedules() []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return slices.Sorted(maps.Keys(x.schedules))
}

// rlockSorted sorts the runs if needed and returns with the read lock held. At
// startup, runs arrive in the order of their last record, not their first.
func (x *Index) rlockSorted() {
	for {
		x.mu.RLock()
		if !x.runs.unsorted {
			return
		}
		x.mu.RUnlock()
		x.mu.Lock()
		if x.runs.unsorted {
			x.runs.sort()
		}
		x.mu.Unlock()
	}
}

// Last returns the sequence number of the last record of each partition.
func (x *Index) Last() map[int]uint64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return maps.Clone(x.last)
}

// Changed returns a channel that is signaled after changes, and a function that
// unsubscribes.
func (x *Index) Changed() (<-chan struct{}, func()) {
	ch := make(chan struct{}, 1)
	x.mu.Lock()
	x.watch[ch] = true
	x.mu.Unlock()
	return ch, func() {
		x.mu.Lock()
		delete(x.watch, ch)
		x.mu.Unlock()
	}
}

// Resolve finds the run whose ID equals or starts with prefix. Unless exactly one
// run matches, it returns "" and the number of matches.
func (x *Index) Resolve(prefix string) (id string, fits int) {
	if prefix == "" {
		return "", 0
	}
	x.mu.RLock()
	defer x.mu.RUnlock()
	if id, fits = x.runs.resolve(prefix); fits != 1 {
		return "", fits
	}
	return id, 1
}

// Environment returns the state of an environment, or nil if it was never used.
func (x *Index) Environment(name string) *env.Environment {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.envs[name].state
}

// Listening returns the sorted IDs of the runs that listen for event, a CloudEvent
// in JSON. The result is never nil.
func (x *Index) Listening(event []byte) []string {
	return x.listeners.matching(event)
}

// Run returns the summary of a run.
func (x *Index) Run(id string) (Line, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	i, ok := x.runs.find(id)
	if !ok {
		return Line{}, false
	}
	return x.runs.line(i), true
}

// Has reports whether a run was observed.
func (x *Index) Has(id string) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	_, ok := x.runs.find(id)
	return ok
}

// Flagged returns a counter that changes whenever the state of a flag does. It
// takes no lock.
func (x *Index) Flagged() uint64 { return x.flagged.Load() }

// FlagEnvironments returns the original names of the environments in which a flag has
// been released, locked or switched.
func (x *Index) FlagEnvironments(flag string) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return slices.Clone(x.flagEnvironments[flag])
}

// EnvironmentFlags returns the flags that have been released, locked or switched in an
// environment, including flags that are no longer defined.
func (x *Index) EnvironmentFlags(environment string) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return slices.Clone(x.environmentFlags[environment])
}

// Environments returns the sorted original names of all environments that are
// defined or were used.
func (x *Index) Environments(cat *workflows.Catalog) []string {
	return slices.DeleteFunc(x.Places(cat), func(name string) bool {
		_, _, flag := workflows.CutFlagPlace(name)
		return flag
	})
}

// Places returns the sorted names of everything that has a lock: environments, and
// flags in environments.
func (x *Index) Places(cat *workflows.Catalog) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	names := slices.Collect(maps.Keys(x.envs))
	for name := range cat.Environments {
		names = append(names, cat.Known(name))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Counts returns the total number of runs and the number that wait for people.
func (x *Index) Counts() (all, waiting int) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return int(x.runs.n), x.runs.waiting
}

// maxUntold is the maximum number of runs that Untold returns.
const maxUntold = 10

// Untold returns the newest runs started since the given time that have an
// undelivered notification.
func (x *Index) Untold(since time.Time) []string {
	x.rlockSorted()
	defer x.mu.RUnlock()
	return x.runs.undeliveredSince(since, maxUntold)
}

// OldestWaiting returns the start time of the oldest run that waits for people, or
// the zero time if there is none.
func (x *Index) OldestWaiting() time.Time {
	x.rlockSorted()
	defer x.mu.RUnlock()
	if x.runs.waiting == 0 {
		return time.Time{}
	}
	for _, i := range x.runs.order {
		if x.runs.phases.values[x.runs.row(i).phase].status == run.StatusWaiting {
			return x.runs.line(i).StartedAt
		}
	}
	return time.Time{}
}

// List returns a page of runs, newest first, limited to the workflows for which may
// returns true. The cursor is the ID of the last run on the previous page.
func (x *Index) List(q events.ListRuns, may func(workflow string) bool) Page {
	x.rlockSorted()
	defer x.mu.RUnlock()
	if q.Mine && x.runs.waiting == 0 { // every console page asks for these
		return Page{}
	}
	return x.runs.list(x.runs.order, q, may, phaseFilter(q))
}

// phaseFilter returns a function that reports whether a request selects a phase.
func phaseFilter(q events.ListRuns) func(phase) bool {
	return func(p phase) bool {
		return (q.Status == "" || p.status == q.Status || p.outcome == q.Status) && (!q.Mine || p.status == run.StatusWaiting)
	}
}

// All iterates over the runs with the given status, newest first.
func (x *Index) All(status string) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		for q := (events.ListRuns{Status: status, Limit: 1000}); ; {
			page := x.List(q, func(string) bool { return true })
			for _, line := range page.Lines {
				if !yield(line) {
					return
				}
			}
			if q.Cursor = page.Next; q.Cursor == "" {
				return
			}
		}
	}
}

// Reviews returns a page of the runs with an emergency override that awaits
// review, newest first.
func (x *Index) Reviews(q events.ListReviews) Page {
	x.rlockSorted()
	defer x.mu.RUnlock()
	return x.runs.list(x.runs.order, events.ListRuns{Limit: q.Limit, Cursor: q.Cursor}, func(string) bool { return true }, func(p phase) bool { return p.review != "" })
}

// LateReviews returns the number of runs with an emergency override whose review
// is overdue.
func (x *Index) LateReviews() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.runs.late
}
