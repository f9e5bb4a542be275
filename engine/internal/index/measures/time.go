package measures

import (
	"cmp"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// maxTimeRows limits the number of states, and of waits, in a response.
const maxTimeRows = 200

// stateKey identifies a workflow state for one environment.
type stateKey struct{ workflow, state, environment string }

// runTimes holds durations in milliseconds, with one value per run.
type runTimes struct {
	ms   []int64
	last *Run // the run of the last value
}

// add adds ms to the value of r. The calls for one run must be consecutive.
func (t *runTimes) add(r *Run, ms int64) {
	if t.last != r {
		t.ms, t.last = append(t.ms, 0), r
	}
	t.ms[len(t.ms)-1] += ms
}

// stateTimes holds the time spent in one state.
type stateTimes struct {
	stateKey
	people, queue, tasks runTimes
	positions            int // sum of the state's positions within the runs
}

// meanPosition returns the average position of the state within a run.
func (s *stateTimes) meanPosition() float64 { return float64(s.positions) / float64(len(s.tasks.ms)) }

// waitKey identifies what runs waited for. environment is a display name.
type waitKey struct{ environment, what string }

// addTimeBreakdown adds to out the time spent by the runs that made the
// deployments, and by their ancestors.
func (q *Query) addTimeBreakdown(h *History, list []*judged, out *events.Measures) {
	changes := h.changesOf(list)
	at, waits := map[stateKey]*stateTimes{}, map[waitKey]*runTimes{}
	var before []int64
	for _, r := range changes {
		if !q.Reads(r.Workflow) {
			continue
		}
		q.addRunTimes(r, at, waits)
		for _, b := range r.Builds {
			if b.At > 0 {
				before = append(before, max(0, r.Started-b.At))
				break
			}
		}
	}
	out.Before = span(before)
	states := slices.SortedFunc(maps.Values(at), func(a, b *stateTimes) int {
		if a.workflow != b.workflow {
			return cmp.Compare(a.workflow, b.workflow)
		}
		return cmp.Or(cmp.Compare(a.meanPosition(), b.meanPosition()), cmp.Compare(a.state, b.state), cmp.Compare(a.environment, b.environment))
	})
	for _, s := range states[:min(maxTimeRows, len(states))] {
		out.Time = append(out.Time, events.TimeSpent{Workflow: s.workflow, State: s.state, Environment: q.name(s.environment),
			People: span(s.people.ms), Queue: span(s.queue.ms), Tasks: span(s.tasks.ms)})
	}
	for k, w := range waits {
		out.Waits = append(out.Waits, events.Wait{Environment: k.environment, What: k.what, Kind: kindOf(k.what), Span: span(w.ms)})
	}
	slices.SortFunc(out.Waits, func(a, b events.Wait) int {
		return cmp.Or(-cmp.Compare(a.Median*int64(a.Of), b.Median*int64(b.Of)), cmp.Compare(a.What, b.What), cmp.Compare(a.Environment, b.Environment))
	})
	out.Waits = out.Waits[:min(maxTimeRows, len(out.Waits))]
}

// changesOf returns the runs whose deployments went live, and their ancestors.
func (h *History) changesOf(list []*judged) (changes []*Run) {
	byID, taken := h.runsByID(), make(map[*Run]bool, len(list))
	for _, d := range list {
		for r := d.run; d.Live > 0 && r != nil && !taken[r]; r = byID[r.Parent] {
			taken[r] = true
			changes = append(changes, r)
		}
	}
	return changes
}

// addRunTimes adds the time that one run spent in each state and wait.
func (q *Query) addRunTimes(r *Run, at map[stateKey]*stateTimes, waits map[waitKey]*runTimes) {
	for i, s := range r.Spent {
		k := stateKey{r.Workflow, s.State, s.Environment}
		state := at[k]
		if state == nil {
			state = &stateTimes{stateKey: k}
			at[k] = state
		}
		if state.tasks.last != r { // the run's first time in this state counts in all three medians
			state.positions += i
			state.people.add(r, 0)
			state.queue.add(r, 0)
			state.tasks.add(r, 0)
		}
		switch kindOf(s.What) {
		case events.WaitPeople:
			state.people.add(r, s.Ms)
		case events.WaitQueue:
			state.queue.add(r, s.Ms)
		default:
			state.tasks.add(r, s.Ms)
			continue
		}
		w := waitKey{q.name(s.Environment), s.What}
		wait := waits[w]
		if wait == nil {
			wait = &runTimes{}
			waits[w] = wait
		}
		wait.add(r, s.Ms)
	}
}

// kindOf returns the kind of wait, or "" if the run is executing a task.
func kindOf(what string) string {
	switch what {
	case "task":
		return ""
	case "approval", "held", "paused":
		return events.WaitPeople
	}
	return events.WaitQueue
}

// name returns the display name of an environment.
func (q *Query) name(id string) string { return cmp.Or(q.Places[id].Name, id) }
