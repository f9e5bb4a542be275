package reference

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// stateVisit tracks one execution of a state.
type stateVisit struct {
	interp          *interpreter
	state           *workflows.State
	jobs            []*job
	errorCode       string
	held            bool // the run cannot leave the state
	transitionError bool // held because a transition's condition failed to evaluate
	eventError      bool // held because an event's condition failed to evaluate
	stopped         bool // no new work may start

	deadline         int64 // end of a sleep, a wait, or an approval
	awaitingApproval bool
	approvalSpec     *workflows.Approval
	awaitingEvent    bool
	eventReceived    bool
	deadlinePassed   bool
	votes            []vote

	winner       *job
	firstFailed  *job
	members      []string
	nextMember   int // index into members
	wave         int
	waveEnd      int
	betweenWaves bool
}

// vote is a user's latest decision.
type vote struct {
	user     string
	approved bool
	at       int64
}

// start begins the state's work.
func (w *stateVisit) start() {
	switch st := w.state; st.Kind() {
	case "task":
		w.startJob(st.Name, &st.Activity)
	case "parallel":
		for _, b := range st.Branches() {
			w.startJob(st.Name+"."+b.Name, &b.Activity)
		}
	case "forEach":
		v, _ := st.ForEach.In.Program.Eval(context.Background(), w.interp.exprScope(nil))
		list, _ := v.([]any)
		for _, m := range list {
			w.members = append(w.members, m.(string))
		}
		w.waveEnd = w.waveSize(0)
	case "approval":
		w.openApproval(st.Approval)
	case "wait":
		w.startWait(st.Wait)
	case "compensate":
		for _, e := range w.interp.effects {
			e.undoFailed = false
		}
	case "deploy", "release":
		w.startDeployment()
	}
}

func (w *stateVisit) startWait(wait *workflows.Wait) {
	switch {
	case wait.Event != "":
		w.awaitingEvent = true
		if d := wait.Timeout.D().Milliseconds(); d > 0 {
			w.deadline = w.interp.now + d
		}
	case wait.Until != nil:
		v, _ := wait.Until.Program.Eval(context.Background(), w.interp.exprScope(nil))
		w.deadline = toUnixMillis(v)
	default:
		w.deadline = w.interp.now + wait.For.D().Milliseconds()
	}
	w.deadlinePassed = !w.awaitingEvent && w.deadline <= w.interp.now
	if w.deadlinePassed {
		w.deadline = 0
	}
}

// handleInput applies a worker report, timer, or vote to the state.
func (w *stateVisit) handleInput(in Input) {
	switch in.Kind {
	case "take", "finish", "lost":
		for _, j := range w.jobs {
			if j.taskIndex == in.Task && j.status != statusDone && j.status != statusBackoff {
				w.handleAttemptInput(j, in)
				return
			}
		}
	case "timer":
		for _, j := range w.jobs {
			if j.deadline > 0 && j.deadline <= w.interp.now {
				w.handleDeadline(j)
			}
			if d := w.nextWatchSampleTime(j); d > 0 && d <= w.interp.now {
				w.startDueSamples(j, j.watchAnalysis)
			}
		}
		if w.deadline > 0 && w.deadline <= w.interp.now && !w.awaitingApproval {
			w.deadlinePassed, w.deadline, w.betweenWaves = true, 0, false
		}
	case "approve", "reject":
		w.recordVote(in)
	}
}

// acceptsEventType reports whether the state waits for, or has a transition on, an
// event type.
func (w *stateVisit) acceptsEventType(typ string) bool {
	return w.awaitingEvent && !w.eventReceived && workflows.Match(w.state.Wait.Event, typ) ||
		slices.ContainsFunc(w.state.Events, func(a *workflows.EventArm) bool { return workflows.Match(a.Event, typ) })
}

// handleAwaitedEvent ends the wait if the event satisfies its condition.
func (w *stateVisit) handleAwaitedEvent(in Input) {
	if when := w.state.Wait.When; when != nil {
		ok, err := w.interp.evalCondition(when, map[string]any{"event": eventForExpr(in)})
		w.eventError = err != nil
		if !ok {
			return
		}
	}
	w.eventReceived, w.deadline = true, 0
	w.interp.stateOutputs[w.state.Name] = map[string]any{"event": eventForExpr(in)}
}

// stop cancels all of the state's jobs and waits.
func (w *stateVisit) stop() {
	w.stopped = true
	w.held, w.awaitingApproval, w.awaitingEvent, w.deadline = false, false, false, 0
	for _, j := range w.jobs {
		w.stopJob(j)
	}
}

// allJobsDone reports whether every job has ended.
func (w *stateVisit) allJobsDone() bool {
	return !slices.ContainsFunc(w.jobs, func(j *job) bool { return j.status != statusDone })
}

// checkFinished advances the state and returns its outcome if it has ended.
func (w *stateVisit) checkFinished() (outcome, code string, over bool) {
	switch w.state.Kind() {
	case "task", "deploy", "release":
		w.applyStepApproval()
		j := w.jobs[0]
		return j.outcome, j.code, j.status == statusDone && !w.eventError && !w.interp.paused // votes count during a pause, but the state ends only after the run is resumed
	case "parallel":
		return w.joinBranches()
	case "forEach":
		return w.advanceForEach()
	case "approval":
		return w.approvalOutcome()
	case "emit":
		return "succeeded", "", true
	case "wait":
		switch {
		case w.eventReceived, w.deadlinePassed && !w.awaitingEvent:
			return "succeeded", "", true
		case w.deadlinePassed:
			return "timedOut", "timeout", true
		}
		return "", "", false
	}
	return w.advanceCompensation()
}

// joinBranches returns the combined outcome of a parallel state.
func (w *stateVisit) joinBranches() (string, string, bool) {
	join := w.state.Join
	if w.winner == nil && (join == "any" || join == "race" || w.state.FailFast) {
		for _, j := range w.jobs {
			if j.status == statusDone && (join == "race" || (j.outcome == "succeeded") == (join == "any")) && (w.winner == nil || j.endedAt < w.winner.endedAt) {
				w.winner = j
			}
		}
		if w.winner != nil {
			w.stop()
		}
	}
	if !w.allJobsDone() {
		return "", "", false
	}
	if w.winner != nil {
		return parentOutcome(w.winner.outcome), w.winner.code, true
	}
	for _, j := range w.jobs {
		switch {
		case j.outcome == "succeeded":
		case join == "any":
			return "failed", "no_branch", true
		default:
			return parentOutcome(j.outcome), j.code, true
		}
	}
	return w.evaluateGate()
}

// evaluateGate checks the conditions of a parallel state whose branches have all
// succeeded.
func (w *stateVisit) evaluateGate() (string, string, bool) {
	branches, _ := w.interp.stateOutputs[w.state.Name].(map[string]any)
	outcome, code := "succeeded", ""
	for _, r := range w.state.Gate {
		ok, err := w.interp.evalCondition(r.Require, branches)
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
func parentOutcome(outcome string) string {
	if outcome == "inconclusive" {
		return "failed"
	}
	return outcome
}

// advanceForEach starts the next members and returns the outcome once the loop has
// ended.
func (w *stateVisit) advanceForEach() (string, string, bool) {
	f := w.state.ForEach
	for {
		active, failed := 0, 0
		for _, j := range w.jobs {
			switch {
			case j.status != statusDone:
				active++
			case j.outcome != "succeeded":
				failed++
				if w.firstFailed == nil {
					w.firstFailed = j
				}
			}
		}
		switch {
		case failed >= max(1, f.StopAfterFailures):
			if f.FailFast && active > 0 && !w.stopped {
				w.stop()
				continue
			}
			return parentOutcome(w.firstFailed.outcome), w.firstFailed.code, active == 0
		case w.nextMember < w.waveEnd && (f.MaxParallel == 0 || active < f.MaxParallel):
			m := w.members[w.nextMember]
			w.nextMember++
			w.startJob(w.state.Name+"."+m, &f.Do.Activity)
			continue
		case active > 0 || w.nextMember < w.waveEnd:
			return "", "", false
		case w.nextMember == len(w.members) && w.firstFailed != nil:
			return parentOutcome(w.firstFailed.outcome), w.firstFailed.code, true
		case w.nextMember == len(w.members):
			return "succeeded", "", true
		case f.Between != nil && !w.betweenWaves && !w.deadlinePassed:
			w.betweenWaves, w.deadline = true, w.interp.now+f.Between.Wait.D().Milliseconds()
			return "", "", false
		case w.betweenWaves:
			return "", "", false
		}
		w.deadlinePassed = false
		w.wave++
		w.waveEnd += w.waveSize(w.wave)
	}
}

// waveSize returns the number of members in a wave.
func (w *stateVisit) waveSize(wave int) int {
	left := len(w.members) - w.nextMember
	if waves := w.state.ForEach.Waves; wave < len(waves) {
		switch n := workflows.Normal(waves[wave]).(type) {
		case int64:
			return min(int(n), left)
		}
	}
	return left
}

// storeOutputs makes a task's outputs available to expressions.
func (w *stateVisit) storeOutputs(j *job, outputs map[string]any) {
	state, part, inner := strings.Cut(j.path, ".")
	if w.state == nil || j.undoes != nil {
		return
	}
	kept := map[string]any{}
	for k, v := range outputs {
		kept[k] = workflows.Normal(v)
	}
	if !inner {
		w.interp.stateOutputs[state] = kept
		return
	}
	all, _ := w.interp.stateOutputs[state].(map[string]any)
	all = maps.Clone(all)
	if all == nil {
		all = map[string]any{}
	}
	all[part] = kept
	w.interp.stateOutputs[state] = all
}

// advanceCompensation undoes the next effect and returns the outcome once none
// remains.
func (w *stateVisit) advanceCompensation() (string, string, bool) {
	for w.allJobsDone() {
		if n := len(w.jobs); n > 0 && w.jobs[n-1].outcome != "succeeded" {
			return "failed", "undo_failed", true
		}
		var next *effect
		for _, e := range w.interp.effects {
			if slices.Contains(w.state.Compensate, e.state) && !e.undoFailed {
				next = e
			}
		}
		if next == nil {
			return "succeeded", "", true
		}
		w.startUndo(next)
	}
	return "", "", false
}
