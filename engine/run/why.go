package run

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Why returns everything that a run is waiting for. It has no side effects.
func Why(d Definitions, s *State, now int64) []events.WaitReason {
	return queryWaitReasons(d, s, now, false)
}

// WhyBriefly is like Why, but for run lists: it omits who can act and how the
// conditions were evaluated.
func WhyBriefly(d Definitions, s *State, now int64) []events.WaitReason {
	return queryWaitReasons(d, s, now, true)
}

func queryWaitReasons(d Definitions, s *State, now int64, summaryOnly bool) []events.WaitReason {
	if s.Done() {
		return nil
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), summaryOnly: summaryOnly, forQuery: true}
	x.updateUserNames()
	if x.s.Open != nil {
		x.revokeIneligibleVotes(x.s.Open)
	}
	return x.summarizedWaitReasons()
}

// summarizedWaitReasons returns what the run is waiting for, with summaries.
func (x *step) summarizedWaitReasons() []events.WaitReason {
	reasons := x.waitReasons()
	render.Summarize(reasons, x.clock())
	return reasons
}

// clock formats times in UTC, relative to the time of the step.
func (x *step) clock() render.Clock { return render.Clock{Now: fromMillis(x.now)} }

func (x *step) waitReasons() []events.WaitReason {
	defer func(mute bool) { x.dryRun = mute }(x.dryRun)
	x.dryRun = true
	if x.s.Done() {
		return nil
	}
	var reasons []events.WaitReason
	if x.isPaused() {
		reasons = append(reasons, x.explainPause())
	}
	if x.waitsForKey() {
		return append(reasons, events.WaitReason{State: x.s.At, What: events.WaitKey, Key: x.s.Key.Key})
	}
	if h := x.s.Held; h != nil {
		reasons = append(reasons, x.explainHeld(h))
	}
	if x.s.Open != nil {
		reasons = append(reasons, x.explainApproval(x.s.Open))
	}
	if r, ok := x.explainWait(); ok {
		reasons = append(reasons, r)
	}
	for _, t := range x.s.Tasks {
		if t.Detached {
			continue // the run does not wait for notifications
		}
		if r, ok := x.explainTask(t); ok {
			if t.Doubt {
				x.explainFinallyCondition(t, &r)
			}
			reasons = append(reasons, r)
		}
	}
	if len(reasons) > 0 {
		reasons[0].Warnings = slices.Concat(x.orderWarnings(), reasons[0].Warnings, x.s.toleratedWarnings())
		reasons = append(reasons, x.explainRetainedLocks()...)
	}
	return reasons
}

// StaysLocked appeared in the lines of WhyView.Ended for an environment that stays locked.
//
// Deprecated: Read events.WhyView.Locks instead.
const StaysLocked = " stays locked: "

// explainFinallyCondition adds a note to r that a finally task was not skipped
// because its "when" condition cannot be evaluated.
func (x *step) explainFinallyCondition(t *Task, r *events.WaitReason) {
	r.Notes = append(r.Notes, "The task was not skipped because its condition cannot be evaluated")
	if f := x.finallySpec(t); f != nil && f.When != nil {
		r.Rules = append(r.Rules, x.explainCondition("when", x.workflowDocName(), f.When, nil))
	}
}

// explainHeld returns the wait reason of a run that cannot leave its state because a
// condition cannot be evaluated or an invariant would be violated.
func (x *step) explainHeld(h *Held) events.WaitReason {
	r := events.WaitReason{State: x.s.At, What: events.WaitHeld, Code: events.WaitCodeTransitionError, Outcome: h.Outcome, Reason: h.Reason,
		Rules: x.explainHeldRules(h), Next: []string{"penstock retry " + x.s.ID, "penstock cancel " + x.s.ID}}
	if x.forQuery { // r.Rules already contains the error, so do not repeat it
		r.Reason = ""
	}
	switch h.Of {
	case heldBegin:
		if r.Code = events.WaitCodeCannotStart; x.forQuery && x.currentState() != nil {
			r.Reason = kindOf(x.currentState()).beginErrorText
		}
	case heldEvent:
		r.Code = events.WaitCodeEventError
	case heldInvariant:
		if r.Code, r.Reason = events.WaitCodeInvariant, h.Reason; x.forQuery && h.failedRule() != nil {
			r.Reason = "an invariant cannot be evaluated"
		}
	}
	return r
}

// errorSuffix returns ": " followed by err, to append to a message that is stored in
// a record. When the step only serves a query, it returns "", because the response
// shows the error next to its rule.
func (x *step) errorSuffix(err error) string {
	if x.forQuery {
		return ""
	}
	return ": " + err.Error()
}

func (x *step) explainTask(t *Task) (events.WaitReason, bool) {
	r := events.WaitReason{State: t.Path}
	if x.explainRollout(t, &r) {
		return r, true
	}
	if t.Status == taskUpdatingFlag || t.Status == taskCancelling && t.isFlagRelease() {
		x.explainFlagUpdate(t, &r)
		return r, true
	}
	switch t.Status {
	case taskAwaitingEnv:
		if x.s.Open != nil && slices.Contains(x.s.Open.Envs, t.Env) {
			return r, false // the open approval has its own wait reason, which covers this task
		}
		x.explainEnvironmentWait(t, &r)
	case taskQueued:
		r.What, r.Since, r.Until = events.WaitWorker, timePtr(t.QueuedAt), timePtr(t.StartBy)
		r.Kind, r.Pool, r.Next = t.Kind, t.Pool, startWorkerCommands(t.Kind, t.Pool, t.Kind == "plan" && !x.isPlanKind(t.Kind))
		x.addTaskPurpose(t, &r)
	case taskRunning:
		r.What, r.Since, r.Until = events.WaitTask, timePtr(t.BeganAt), timePtr(t.RunBy)
		r.Kind, r.Worker, r.Attempt = t.Kind, t.Worker, t.Attempt
		if t.Lost != "" {
			r.Code = events.WaitCodeRecovering
		} else {
			x.addTaskPurpose(t, &r)
		}
		r.Next = []string{fmt.Sprintf("penstock logs %s %s", x.s.ID, t.Path)}
	case taskBackoff:
		r.What, r.Until = events.WaitTimer, timePtr(t.RetryAt)
		if t.Error == nil { // the task was postponed and has not failed
			r.Code = events.WaitCodeStarting
			break
		}
		r.Code, r.Attempt, r.Reason = events.WaitCodeRetry, t.Attempt, t.Error.Message
		x.addRetryRule(t, &r)
	case taskPoolDenied:
		return x.explainPoolDenied(t), true
	case taskChildRunning, taskChildStopping:
		return x.explainChild(t), true
	case taskParked:
		return r, false // the paused run has its own wait reason, which covers this task
	case taskCancelling:
		r.What, r.Code, r.Until = events.WaitTask, events.WaitCodeStopping, timePtr(t.GiveUpAt)
		r.Kind, r.Worker = t.Kind, t.Worker
		if t.Roll != nil {
			r.Reason = t.Roll.Verdict
		}
	default:
		return r, false
	}
	return r, true
}

// addRetryRule adds the retryOn entry that caused a retry, if there is one.
func (x *step) addRetryRule(t *Task, r *events.WaitReason) {
	lines := x.taskActivity(t).RetryOn
	n := len(t.Lines)
	if n == 0 || t.Lines[n-1] == 0 || t.Lines[n-1] > len(lines) {
		return
	}
	line := lines[t.Lines[n-1]-1]
	if line.When != nil {
		r.Rule = line.When.Source
	}
	r.Notes = append(r.Notes, fmt.Sprintf("The error matched retryOn entry %d", t.Lines[n-1])+parenthesize(strings.Join(line.Codes, ", ")))
}

// Moment formats a time in UTC, with its date unless it is on the same day as now.
//
// Deprecated: Use render.Clock.
func Moment(ms, now int64) string {
	layout := "2006-01-02 15:04:05"
	if fromMillis(ms).Format(time.DateOnly) == fromMillis(now).Format(time.DateOnly) {
		layout = time.TimeOnly
	}
	return fromMillis(ms).Format(layout)
}

var builtinTaskKinds = workflows.ShippedKinds()

// startWorkerCommands returns the commands that start a worker of a kind in a pool.
// A kind that is not built in needs its own program, as does a custom kind that
// replaces a built-in one.
func startWorkerCommands(kind, pool string, replaced bool) []string {
	command, credential := "penstock worker --kinds "+kind, ""
	var before []string
	if pool != events.DefaultPool {
		before, credential = []string{fmt.Sprintf("penstock auth worker add NAME --pool %s --out worker.json", pool)}, " --credential worker.json"
	}
	if builtinTaskKinds[kind] == nil || replaced {
		return append(before, fmt.Sprintf("penstock worker exec --kind %s%s -- PROGRAM", kind, credential))
	}
	return append(before, command+credential)
}

// Shortly returns the summaries of wait reasons on one line.
//
// Deprecated: Use render.Waiting.
func Shortly(reasons []events.WaitReason) string { return render.Waiting(reasons) }

// maxWaitReasonBytes is the maximum JSON size of the wait reasons in an event.
const maxWaitReasonBytes = 8 << 10

// truncateWaitReasons shortens wait reasons to fit in an event. It drops
// subexpressions first, then rules, then ineligible users, and finally whole
// reasons.
func truncateWaitReasons(reasons []events.WaitReason) []events.WaitReason {
	fits := func() bool {
		p, err := json.Marshal(reasons)
		return err == nil && len(p) <= maxWaitReasonBytes
	}
	cut := func(from func(r *events.WaitReason)) bool {
		reasons = slices.Clone(reasons)
		for i := range reasons {
			reasons[i].Rules = slices.Clone(reasons[i].Rules)
			from(&reasons[i])
		}
		return fits()
	}
	done := fits() || cut(func(r *events.WaitReason) {
		for i := range r.Rules {
			r.Rules[i].Parts = nil
		}
	}) || cut(func(r *events.WaitReason) { r.Rules, r.Rule = nil, "" }) || cut(func(r *events.WaitReason) { r.Cannot = nil })
	for !done && len(reasons) > 0 {
		reasons = reasons[:len(reasons)-1]
		done = fits()
	}
	return reasons
}
