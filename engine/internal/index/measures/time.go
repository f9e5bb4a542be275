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

// stateTimes holds the time spent in one state, with one value per run.
type stateTimes struct {
	people, queue, tasks []int64
	positions            int // sum of the state's positions within the runs
}

// meanPosition returns the average position of the state within a run.
func (s *stateTimes) meanPosition() float64 { return float64(s.positions) / float64(len(s.tasks)) }

// addTimeBreakdown adds to out the time spent by the runs that made the
// deployments, and by their ancestors.
func (q *Query) addTimeBreakdown(runs []Run, list []*judged, out *events.Measures) {
	changes := changesOf(runs, list)
	at, waits := map[stateKey]*stateTimes{}, map[events.Wait][]int64{}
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
	for _, k := range slices.SortedFunc(maps.Keys(at), func(a, b stateKey) int {
		return cmp.Or(cmp.Compare(a.workflow, b.workflow), cmp.Compare(at[a].meanPosition(), at[b].meanPosition()), cmp.Compare(a.state, b.state), cmp.Compare(a.environment, b.environment))
	}) {
		s := at[k]
		out.Time = append(out.Time, events.TimeSpent{Workflow: k.workflow, State: k.state, Environment: q.name(k.environment),
			People: span(s.people), Queue: span(s.queue), Tasks: span(s.tasks)})
	}
	for w, ms := range waits {
		w.Span = span(ms)
		out.Waits = append(out.Waits, w)
	}
	slices.SortFunc(out.Waits, func(a, b events.Wait) int {
		return cmp.Or(-cmp.Compare(a.Median*int64(a.Of), b.Median*int64(b.Of)), cmp.Compare(a.What, b.What), cmp.Compare(a.Environment, b.Environment))
	})
	out.Time, out.Waits = out.Time[:min(maxTimeRows, len(out.Time))], out.Waits[:min(maxTimeRows, len(out.Waits))]
}

// changesOf returns the runs whose deployments went live, and their ancestors.
func changesOf(runs []Run, list []*judged) (changes []*Run) {
	byID, taken := make(map[string]*Run, len(runs)), make(map[string]bool, len(list))
	for i := range runs {
		byID[runs[i].ID] = &runs[i]
	}
	for _, d := range list {
		for r := d.run; d.Live > 0 && r != nil && !taken[r.ID]; r = byID[r.Parent] {
			taken[r.ID] = true
			changes = append(changes, r)
		}
	}
	return changes
}

// addRunTimes adds the time that one run spent in each state and wait.
func (q *Query) addRunTimes(r *Run, at map[stateKey]*stateTimes, waits map[events.Wait][]int64) {
	type share struct{ people, queue, tasks int64 }
	own, waited := map[stateKey]*share{}, map[events.Wait]int64{}
	for i, s := range r.Spent {
		k := stateKey{r.Workflow, s.State, s.Environment}
		if own[k] == nil {
			own[k] = &share{}
			if at[k] == nil {
				at[k] = &stateTimes{}
			}
			at[k].positions += i
		}
		w := events.Wait{Environment: q.name(s.Environment), What: s.What, Kind: kindOf(s.What)}
		switch w.Kind {
		case events.WaitPeople:
			own[k].people += s.Ms
		case events.WaitQueue:
			own[k].queue += s.Ms
		default:
			own[k].tasks += s.Ms
			continue
		}
		waited[w] += s.Ms
	}
	for k, s := range own {
		at[k].people, at[k].queue, at[k].tasks = append(at[k].people, s.people), append(at[k].queue, s.queue), append(at[k].tasks, s.tasks)
	}
	for w, ms := range waited {
		waits[w] = append(waits[w], ms)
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
