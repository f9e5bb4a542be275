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

// Why tells everything that a run waits for. It decides nothing.
func Why(d Definitions, s *State, now int64) []events.WaitReason { return why(d, s, now, false) }

// WhyBriefly is Why for a list of runs: it leaves out who can act, and how the
// conditions come to their values.
func WhyBriefly(d Definitions, s *State, now int64) []events.WaitReason { return why(d, s, now, true) }

func why(d Definitions, s *State, now int64, terse bool) []events.WaitReason {
	if s.Done() {
		return nil
	}
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), terse: terse, asked: true}
	x.rename()
	if x.s.Open != nil {
		x.lapse(x.s.Open)
	}
	return x.why()
}

// why returns what the run is waiting for, with summaries.
func (x *step) why() []events.WaitReason {
	reasons := x.waitReasons()
	render.Summarize(reasons, x.clock())
	return reasons
}

// clock formats times in UTC, relative to the time of the step.
func (x *step) clock() render.Clock { return render.Clock{Now: at(x.now)} }

func (x *step) waitReasons() []events.WaitReason {
	defer func(mute bool) { x.mute = mute }(x.mute)
	x.mute = true
	if x.s.Done() {
		return nil
	}
	var reasons []events.WaitReason
	if x.paused() {
		reasons = append(reasons, x.whyPaused())
	}
	if x.waitsForKey() {
		return append(reasons, events.WaitReason{State: x.s.At, What: events.WaitKey, Key: x.s.Key.Key})
	}
	if h := x.s.Held; h != nil {
		reasons = append(reasons, x.whyHeld(h))
	}
	if x.s.Open != nil {
		reasons = append(reasons, x.whyApproval(x.s.Open))
	}
	if r, ok := x.whySleep(); ok {
		reasons = append(reasons, r)
	}
	for _, t := range x.s.Tasks {
		if t.Detached {
			continue // nothing waits for it
		}
		if r, ok := x.whyTask(t); ok {
			if t.Doubt {
				x.whyDoubted(t, &r)
			}
			reasons = append(reasons, r)
		}
	}
	if len(reasons) > 0 {
		reasons[0].Warnings = x.warnings()
		reasons = append(reasons, x.whyClaims()...)
	}
	return reasons
}

// StaysLocked appeared in the lines of WhyView.Ended for an environment that stays locked.
//
// Deprecated: Read events.WhyView.Locks instead.
const StaysLocked = " stays locked: "

// whyDoubted says that a closing task is done although its condition has no value.
func (x *step) whyDoubted(t *Task, r *events.WaitReason) {
	r.Notes = append(r.Notes, "The task was not skipped because its condition cannot be evaluated")
	if f := x.closing(t); f != nil && f.When != nil {
		r.Rules = append(r.Rules, x.explain("when", x.wf(), f.When, nil))
	}
}

// whyHeld returns the wait reason of a run that a condition holds in its state.
func (x *step) whyHeld(h *Held) events.WaitReason {
	r := events.WaitReason{State: x.s.At, What: events.WaitHeld, Code: events.WaitCodeTransitionError, Outcome: h.Outcome, Reason: h.Reason,
		Rules: x.heldRules(h), Next: []string{"penstock retry " + x.s.ID, "penstock cancel " + x.s.ID}}
	if x.asked { // Rules has the error
		r.Reason = ""
	}
	switch h.Of {
	case heldBegin:
		if r.Code = events.WaitCodeCannotStart; x.asked && x.state() != nil {
			r.Reason = kindOf(x.state()).unmade
		}
	case heldEvent:
		r.Code = events.WaitCodeEventError
	case heldInvariant:
		if r.Code, r.Reason = events.WaitCodeInvariant, h.Reason; x.asked && h.failedRule() != nil {
			r.Reason = "an invariant cannot be evaluated"
		}
	}
	return r
}

// because is ": " and an error, for what is stored. Who asks finds the error at
// its rule, and reads a plain sentence.
func (x *step) because(err error) string {
	if x.asked {
		return ""
	}
	return ": " + err.Error()
}

func (x *step) whyTask(t *Task) (events.WaitReason, bool) {
	r := events.WaitReason{State: t.Path}
	if x.whyRoll(t, &r) {
		return r, true
	}
	if t.Status == taskSharing || t.Status == taskCancelling && t.releases() {
		x.whyShared(t, &r)
		return r, true
	}
	switch t.Status {
	case taskLocked:
		if x.s.Open != nil && slices.Contains(x.s.Open.Envs, t.Env) {
			return r, false // the approval says it
		}
		x.whyLocked(t, &r)
	case taskQueued:
		r.What, r.Since, r.Until = events.WaitWorker, timePtr(t.QueuedAt), timePtr(t.StartBy)
		r.Kind, r.Pool, r.Next = t.Kind, t.Pool, startWorker(t.Kind, t.Pool)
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
		if t.Error == nil { // postponed, not failed
			r.Code = events.WaitCodeStarting
			break
		}
		r.Code, r.Attempt, r.Reason = events.WaitCodeRetry, t.Attempt, t.Error.Message
		x.addRetryRule(t, &r)
	case taskBarred:
		return x.whyBarred(t), true
	case taskChild, taskStopping:
		return x.whyChild(t), true
	case taskParked:
		return r, false // the pause says it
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
	lines := x.activity(t).RetryOn
	n := len(t.Lines)
	if n == 0 || t.Lines[n-1] == 0 || t.Lines[n-1] > len(lines) {
		return
	}
	line := lines[t.Lines[n-1]-1]
	if line.When != nil {
		r.Rule = line.When.Source
	}
	r.Notes = append(r.Notes, fmt.Sprintf("The error matched retryOn entry %d", t.Lines[n-1])+bracketed(strings.Join(line.Codes, ", ")))
}

// Moment formats a time in UTC, with its date unless it is on the same day as now.
//
// Deprecated: Use render.Clock.
func Moment(ms, now int64) string {
	layout := "2006-01-02 15:04:05"
	if at(ms).Format(time.DateOnly) == at(now).Format(time.DateOnly) {
		layout = time.TimeOnly
	}
	return at(ms).Format(layout)
}

var shippedKinds = workflows.ShippedKinds()

// startWorker gives the commands that start a worker of a kind in a pool. A
// kind that does not come with Penstock needs a program of its own.
func startWorker(kind, pool string) []string {
	command, credential := "penstock worker --kinds "+kind, ""
	var before []string
	if pool != events.DefaultPool {
		before, credential = []string{fmt.Sprintf("penstock auth worker add NAME --pool %s --out worker.json", pool)}, " --credential worker.json"
	}
	if shippedKinds[kind] == nil {
		return append(before, fmt.Sprintf("penstock worker exec --kind %s%s -- PROGRAM", kind, credential))
	}
	return append(before, command+credential)
}

// Shortly returns the summaries of wait reasons on one line.
//
// Deprecated: Use render.Waiting.
func Shortly(reasons []events.WaitReason) string { return render.Waiting(reasons) }

// maxWhy is how many bytes of why an event has at most, as JSON.
const maxWhy = 8 << 10

// bounded is why with so much left out that it fits into an event: first the
// parts of rules, then the rules, then whole reasons.
func bounded(reasons []events.WaitReason) []events.WaitReason {
	fits := func() bool {
		p, err := json.Marshal(reasons)
		return err == nil && len(p) <= maxWhy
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
