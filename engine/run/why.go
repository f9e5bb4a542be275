package run

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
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

func (x *step) why() []events.WaitReason {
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
		return append(reasons, events.WaitReason{State: x.s.At, What: "key", Key: x.s.Key.Key, Summary: "waits for the concurrency key " + x.s.Key.Key})
	}
	if h := x.s.Held; h != nil {
		reasons = append(reasons, events.WaitReason{State: x.s.At, What: "held",
			Summary: x.whyHeld(h), Rules: x.heldRules(h), Next: []string{"penstock retry " + x.s.ID, "penstock cancel " + x.s.ID}})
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
		if first := &reasons[0]; len(x.warnings()) > 0 {
			first.Warnings = x.warnings()
			first.Summary += ". " + strings.TrimSuffix(strings.Join(first.Warnings, " "), ".")
		}
		reasons = append(reasons, x.whyClaims()...)
	}
	return reasons
}

// StaysLocked stands in what is told of a run that has ended, between an environment
// and why its lock is kept.
const StaysLocked = " stays locked: "

// whyDoubted says that a closing task is done although its condition has no value.
func (x *step) whyDoubted(t *Task, r *events.WaitReason) {
	r.Summary += "; it is not skipped, because its condition cannot be evaluated"
	if f := x.closing(t); f != nil && f.When != nil {
		r.Rules = append(r.Rules, x.explain("when", x.wf(), f.When, nil))
	}
}

func (x *step) whyHeld(h *Held) string {
	err := errors.New(h.Reason)
	switch h.Of {
	case heldBegin:
		if st := x.state(); x.asked && st != nil {
			return fmt.Sprintf("%s cannot begin, because %s", x.s.At, kindOf(st).unmade)
		}
		return fmt.Sprintf("%s cannot begin: %s", x.s.At, h.Reason)
	case heldEvent:
		return fmt.Sprintf("%s received an event whose condition cannot be evaluated", x.s.At) + x.because(err)
	case heldInvariant:
		reason := h.Reason
		if what, _, fails := strings.Cut(reason, unevaluated); fails && x.asked {
			reason = what + strings.TrimSuffix(unevaluated, ": ")
		}
		return fmt.Sprintf("%s ended %s, and the run cannot continue: %s", x.s.At, h.Outcome, reason)
	}
	return fmt.Sprintf("%s ended %s, and the condition of a transition cannot be evaluated", x.s.At, h.Outcome) + x.because(err)
}

// unevaluated stands before the error of an invariant.
const unevaluated = " cannot be evaluated: "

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
		r.What, r.Since, r.Until = "worker", timePtr(t.QueuedAt), timePtr(t.StartBy)
		r.Kind, r.Pool = t.Kind, t.Pool
		r.Summary = fmt.Sprintf("waits for a worker of kind %s in pool %s", t.Kind, t.Pool) + x.whyStep(t)
		r.Next = startWorker(t.Kind, t.Pool)
	case taskRunning:
		r.What, r.Since, r.Until = "task", timePtr(t.BeganAt), timePtr(t.RunBy)
		r.Summary = fmt.Sprintf("the %s task runs on %s (attempt %d)", t.Kind, t.Worker, t.Attempt) + x.whyStep(t)
		if t.Lost != "" {
			r.Summary = fmt.Sprintf("%s checks what happened to an attempt whose worker was lost", t.Worker)
		}
		r.Next = []string{fmt.Sprintf("penstock logs %s %s", x.s.ID, t.Path)}
	case taskBackoff:
		r.What, r.Until = "timer", timePtr(t.RetryAt)
		if t.Error == nil { // it was put off
			r.Summary = "starts in a moment, after other tasks of this state"
			break
		}
		r.Summary = fmt.Sprintf("will be retried (attempt %d) at %s%s, after: %s", t.Attempt, Moment(t.RetryAt, x.now), x.whyLine(t, &r), t.Error.Message)
	case taskBarred:
		return x.whyBarred(t), true
	case taskChild, taskStopping:
		return x.whyChild(t), true
	case taskParked:
		return r, false // the pause says it
	case taskCancelling:
		r.What, r.Summary, r.Until = "task", fmt.Sprintf("waits for %s to stop the %s task", t.Worker, t.Kind), timePtr(t.GiveUpAt)
		if t.Roll != nil {
			r.Summary += prefixed(": ", t.Roll.Verdict)
		}
	default:
		return r, false
	}
	return r, true
}

// whyLine says which line of retryOn counts, if one does.
func (x *step) whyLine(t *Task, r *events.WaitReason) string {
	lines := x.activity(t).RetryOn
	n := len(t.Lines)
	if n == 0 || t.Lines[n-1] == 0 || t.Lines[n-1] > len(lines) {
		return ""
	}
	line := lines[t.Lines[n-1]-1]
	if line.When != nil {
		r.Rule = line.When.Source
	}
	text := fmt.Sprintf(" by line %d of retryOn", t.Lines[n-1])
	if len(line.Codes) > 0 {
		text += " (" + strings.Join(line.Codes, ", ") + ")"
	}
	return text
}

// Moment writes a time for people who read it now: that of another day has its date.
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

// Shortly is one line of why.
func Shortly(reasons []events.WaitReason) string {
	if len(reasons) == 0 {
		return "waits for nothing"
	}
	var lines []string
	for _, r := range reasons {
		lines = append(lines, r.State+" "+r.Summary)
	}
	return strings.Join(lines, "; ")
}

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

// endedIn says in short how a run has ended, and where.
func endedIn(s *State) string { return fmt.Sprintf("%s in state %s", s.Outcome, s.At) }

// maxCause is how many bytes of the reason stand in one line, and no more than
// its first line.
const maxCause = 500

// cause is ": " and what the end of a run says of itself, or else why it has not
// succeeded, as far as that is known: its own error, who cancelled it, or the
// last state that did not succeed.
func cause(s *State) string {
	text := ""
	switch {
	case s.Message != "":
		text = s.Message
	case s.Outcome == events.Succeeded:
	case s.Error != nil:
		text = s.Error.Message
	case s.Cancel != nil:
		text = s.Cancel.text()
	default:
		for _, p := range slices.Backward(s.Path) {
			if p.Error != nil {
				text = fmt.Sprintf("%s %s: %s", p.State, p.Outcome, p.Error.Message)
				break
			}
		}
	}
	return prefixed(": ", firstLine(text))
}

// firstLine is the first line of a text, and no more of it than a reason has.
func firstLine(text string) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	if len(text) > maxCause {
		text = strings.ToValidUTF8(text[:maxCause], "") + "…"
	}
	return text
}

// text says who cancelled the run, and why.
func (c *Cancelled) text() string {
	if c == nil { // it began again since
		return "the run was cancelled"
	}
	return strings.TrimSuffix(fmt.Sprintf("cancelled by %s: %s", c.By, c.Reason), ": ")
}

// Explain is the whole answer to why: what a run waits for, or how a run that
// has ended came to its end.
func Explain(d Definitions, s *State, records, now int64) events.WhyView {
	v := events.WhyView{Run: View(s, records)}
	v.Run.Untold, v.Run.Glass, v.Run.Decisions = s.untold(now), glassFor(d, s), s.decisions()
	if !s.Done() {
		v.Waiting = Why(d, s, now)
		v.Short = Shortly(v.Waiting)
		return v
	}
	v.Short = endedIn(s) + cause(s)
	for _, p := range s.Path {
		line := p.State
		if p.Outcome != "" {
			line += " " + p.Outcome
		}
		if p.Error != nil {
			line += ": " + p.Error.Message
		}
		v.Ended = append(v.Ended, line)
		for _, d := range v.Run.Decisions {
			if d.State == p.State && d.Visit == p.Visit && d.Decision == events.Approve {
				v.Ended = append(v.Ended, fmt.Sprintf("%s approved it at %s, as %s%s", d.By, d.At.Format("2006-01-02 15:04:05Z"), rolesText(d.Roles), prefixed(": ", d.Comment)))
			}
		}
	}
	if c := s.Cancel; c != nil {
		v.Ended = append(v.Ended, c.text())
	}
	v.Ended = append(v.Ended, (&step{d: d.For(s), s: s}).warnings()...)
	for _, env := range sortedKeys(s.Kept) {
		v.Ended = append(v.Ended, workflows.PlaceInWords(d.Now.Called(env))+StaysLocked+s.Kept[env])
	}
	return v
}
