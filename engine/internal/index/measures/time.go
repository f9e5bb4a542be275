package measures

import (
	"cmp"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
)

// mostTime is how many states and waits an answer has.
const mostTime = 200

// spentAt is a state of a workflow, as far as it is about one environment.
type spentAt struct{ workflow, state, environment string }

// shares are what runs spent at one, each run once.
type shares struct {
	people, queue, tasks []int64
	places               int // sum of the places that it had on the way
}

// onTheWay is where it comes on the way of a run.
func (s *shares) onTheWay() float64 { return float64(s.places) / float64(len(s.tasks)) }

// timeOf adds where the time went of the runs that made some deployments, and of the
// runs that had started these.
func (q *Query) timeOf(runs []Run, list []*judged, out *events.Measures) {
	changes := changesOf(runs, list)
	at, waits := map[spentAt]*shares{}, map[events.Wait][]int64{}
	var before []int64
	for i := range changes {
		r := &changes[i]
		if !q.Reads(r.Workflow) {
			continue
		}
		q.spent(r, at, waits)
		for _, b := range r.Builds {
			if b.At > 0 {
				before = append(before, max(0, r.Started-b.At))
				break
			}
		}
	}
	out.Before = span(before)
	for _, k := range slices.SortedFunc(maps.Keys(at), func(a, b spentAt) int {
		return cmp.Or(cmp.Compare(a.workflow, b.workflow), cmp.Compare(at[a].onTheWay(), at[b].onTheWay()), cmp.Compare(a.state, b.state), cmp.Compare(a.environment, b.environment))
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
	out.Time, out.Waits = out.Time[:min(mostTime, len(out.Time))], out.Waits[:min(mostTime, len(out.Waits))]
}

// changesOf are the runs of deployments that came to be live, with their parents.
func changesOf(runs []Run, list []*judged) (changes []Run) {
	byID, taken := map[string]*Run{}, map[string]bool{}
	for i := range runs {
		byID[runs[i].ID] = &runs[i]
	}
	for _, d := range list {
		for r := d.run; d.Live > 0 && r != nil && !taken[r.ID]; r = byID[r.Parent] {
			taken[r.ID] = true
			changes = append(changes, *r)
		}
	}
	return changes
}

// spent adds what one run has spent.
func (q *Query) spent(r *Run, at map[spentAt]*shares, waits map[events.Wait][]int64) {
	type share struct{ people, queue, tasks int64 }
	own, waited := map[spentAt]*share{}, map[events.Wait]int64{}
	for i, s := range r.Spent {
		k := spentAt{r.Workflow, s.State, s.Environment}
		if own[k] == nil {
			own[k] = &share{}
			if at[k] == nil {
				at[k] = &shares{}
			}
			at[k].places += i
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

// kindOf says whom or what a run waits for; "" is its own work.
func kindOf(what string) string {
	switch what {
	case "task":
		return ""
	case "approval", "held", "paused":
		return events.WaitPeople
	}
	return events.WaitQueue
}

// name is how people call an environment.
func (q *Query) name(id string) string { return cmp.Or(q.Places[id].Name, id) }
