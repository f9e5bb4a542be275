package reference

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// stateVisit tracks one execution of a state.
type work struct {
	t       *teller
	st      *workflows.State
	jobs    []*job
	code    string
	held    bool // the run cannot leave the state
	noWay   bool // held because a transition's condition failed to evaluate
	doubt   bool // held because an event's condition failed to evaluate
	stopped bool // no new work may start

	due     int64 // end of a sleep, a wait, or an approval
	asks    bool
	ask     *workflows.Approval
	listens bool
	heard   bool
	late    bool
	said    []word

	winner  *job
	first   *job
	members []string
	next    int // index into members
	wave    int
	waveEnd int
	sleeps  bool
}

// vote is a user's latest decision.
type word struct {
	user string
	yes  bool
	at   int64
}

// start begins the state's work.
func (w *work) start() {
	switch st := w.st; st.Kind() {
	case "task":
		w.begin(st.Name, &st.Activity)
	case "parallel":
		for _, b := range st.Branches() {
			w.begin(st.Name+"."+b.Name, &b.Activity)
		}
	case "forEach":
		v, _ := st.ForEach.In.Program.Eval(context.Background(), w.t.scope(nil))
		list, _ := v.([]any)
		for _, m := range list {
			w.members = append(w.members, m.(string))
		}
		w.waveEnd = w.waveSize(0)
	case "approval":
		w.askPeople(st.Approval)
	case "wait":
		w.startWait(st.Wait)
	case "compensate":
		for _, e := range w.t.effects {
			e.stuck = false
		}
	case "deploy", "release":
		w.deploy()
	}
}

func (w *work) startWait(wait *workflows.Wait) {
	switch {
	case wait.Event != "":
		w.listens = true
		if d := wait.Timeout.D().Milliseconds(); d > 0 {
			w.due = w.t.now + d
		}
	case wait.Until != nil:
		v, _ := wait.Until.Program.Eval(context.Background(), w.t.scope(nil))
		w.due = millis(v)
	default:
		w.due = w.t.now + wait.For.D().Milliseconds()
	}
	w.late = !w.listens && w.due <= w.t.now
	if w.late {
		w.due = 0
	}
}

// handleInput applies a worker report, timer, or vote to the state.
func (w *work) take(in Input) {
	switch in.Kind {
	case "take", "finish", "lost":
		for _, j := range w.jobs {
			if j.index == in.Task && j.status != done && j.status != backoff {
				w.report(j, in)
				return
			}
		}
	case "timer":
		for _, j := range w.jobs {
			if j.due > 0 && j.due <= w.t.now {
				w.dueNow(j)
			}
			if d := w.watchDue(j); d > 0 && d <= w.t.now {
				w.measure(j, j.watch)
			}
		}
		if w.due > 0 && w.due <= w.t.now && !w.asks {
			w.late, w.due, w.sleeps = true, 0, false
		}
	case "approve", "reject":
		w.hear(in)
	}
}

// acceptsEventType reports whether the state waits for, or has a transition on, an
// event type.
func (w *work) hears(typ string) bool {
	return w.listens && !w.heard && workflows.Match(w.st.Wait.Event, typ) ||
		slices.ContainsFunc(w.st.Events, func(a *workflows.EventArm) bool { return workflows.Match(a.Event, typ) })
}

// handleAwaitedEvent ends the wait if the event satisfies its condition.
func (w *work) hearEvent(in Input) {
	if when := w.st.Wait.When; when != nil {
		ok, err := w.t.holds(when, map[string]any{"event": event(in)})
		w.doubt = err != nil
		if !ok {
			return
		}
	}
	w.heard, w.due = true, 0
	w.t.values[w.st.Name] = map[string]any{"event": event(in)}
}

// stop cancels all of the state's jobs and waits.
func (w *work) stop() {
	w.stopped = true
	w.held, w.asks, w.listens, w.due = false, false, false, 0
	for _, j := range w.jobs {
		w.stopJob(j)
	}
}

// allJobsDone reports whether every job has ended.
func (w *work) quiet() bool {
	return !slices.ContainsFunc(w.jobs, func(j *job) bool { return j.status != done })
}

// checkFinished advances the state and returns its outcome if it has ended.
func (w *work) over() (outcome, code string, over bool) {
	switch w.st.Kind() {
	case "task", "deploy", "release":
		w.decided()
		j := w.jobs[0]
		return j.outcome, j.code, j.status == done && !w.doubt && !w.t.paused // votes count while paused, but the run continues only later
	case "parallel":
		return w.joined()
	case "forEach":
		return w.each()
	case "approval":
		return w.approval()
	case "emit":
		return "succeeded", "", true
	case "wait":
		switch {
		case w.heard, w.late && !w.listens:
			return "succeeded", "", true
		case w.late:
			return "timedOut", "timeout", true
		}
		return "", "", false
	}
	return w.compensated()
}

// joinBranches returns the combined outcome of a parallel state.
func (w *work) joined() (string, string, bool) {
	join := w.st.Join
	if w.winner == nil && (join == "any" || join == "race" || w.st.FailFast) {
		for _, j := range w.jobs {
			if j.status == done && (join == "race" || (j.outcome == "succeeded") == (join == "any")) && (w.winner == nil || j.ended < w.winner.ended) {
				w.winner = j
			}
		}
		if w.winner != nil {
			w.stop()
		}
	}
	if !w.quiet() {
		return "", "", false
	}
	if w.winner != nil {
		return plain(w.winner.outcome), w.winner.code, true
	}
	for _, j := range w.jobs {
		switch {
		case j.outcome == "succeeded":
		case join == "any":
			return "failed", "no_branch", true
		default:
			return plain(j.outcome), j.code, true
		}
	}
	return w.gate()
}

// evaluateGate checks the conditions of a parallel state whose branches have all
// succeeded.
func (w *work) gate() (string, string, bool) {
	branches, _ := w.t.values[w.st.Name].(map[string]any)
	outcome, code := "succeeded", ""
	for _, r := range w.st.Gate {
		ok, err := w.t.holds(r.Require, branches)
		switch {
		case err != nil:
			outcome, code = "failed", "rule_error"
		case !ok && code == "":
			outcome, code = "failed", "gate"
		}
	}
	return outcome, code, true
}

// parentOutcome maps a branch's or member's outcome to that of its state.
func plain(outcome string) string {
	if outcome == "inconclusive" {
		return "failed"
	}
	return outcome
}

// advanceForEach starts the next members and returns the outcome once the loop has
// ended.
func (w *work) each() (string, string, bool) {
	f := w.st.ForEach
	for {
		active, failed := 0, 0
		for _, j := range w.jobs {
			switch {
			case j.status != done:
				active++
			case j.outcome != "succeeded":
				failed++
				if w.first == nil {
					w.first = j
				}
			}
		}
		switch {
		case failed >= max(1, f.StopAfterFailures):
			if f.FailFast && active > 0 && !w.stopped {
				w.stop()
				continue
			}
			return plain(w.first.outcome), w.first.code, active == 0
		case w.next < w.waveEnd && (f.MaxParallel == 0 || active < f.MaxParallel):
			m := w.members[w.next]
			w.next++
			w.begin(w.st.Name+"."+m, &f.Do.Activity)
			continue
		case active > 0 || w.next < w.waveEnd:
			return "", "", false
		case w.next == len(w.members) && w.first != nil:
			return plain(w.first.outcome), w.first.code, true
		case w.next == len(w.members):
			return "succeeded", "", true
		case f.Between != nil && !w.sleeps && !w.late:
			w.sleeps, w.due = true, w.t.now+f.Between.Wait.D().Milliseconds()
			return "", "", false
		case w.sleeps:
			return "", "", false
		}
		w.late = false
		w.wave++
		w.waveEnd += w.waveSize(w.wave)
	}
}

// waveSize returns the number of members in a wave.
func (w *work) waveSize(wave int) int {
	left := len(w.members) - w.next
	if waves := w.st.ForEach.Waves; wave < len(waves) {
		switch n := workflows.Normal(waves[wave]).(type) {
		case int64:
			return min(int(n), left)
		}
	}
	return left
}

// storeOutputs makes a task's outputs available to expressions.
func (w *work) keep(j *job, outputs map[string]any) {
	state, part, inner := strings.Cut(j.path, ".")
	if w.st == nil || j.undoes != nil {
		return
	}
	kept := map[string]any{}
	for k, v := range outputs {
		kept[k] = workflows.Normal(v)
	}
	if !inner {
		w.t.values[state] = kept
		return
	}
	all, _ := w.t.values[state].(map[string]any)
	all = maps.Clone(all)
	if all == nil {
		all = map[string]any{}
	}
	all[part] = kept
	w.t.values[state] = all
}

// advanceCompensation undoes the next effect and returns the outcome once none
// remains.
func (w *work) compensated() (string, string, bool) {
	for w.quiet() {
		if n := len(w.jobs); n > 0 && w.jobs[n-1].outcome != "succeeded" {
			return "failed", "undo_failed", true
		}
		var next *effect
		for _, e := range w.t.effects {
			if slices.Contains(w.st.Compensate, e.state) && !e.stuck {
				next = e
			}
		}
		if next == nil {
			return "succeeded", "", true
		}
		w.undo(next)
	}
	return "", "", false
}
