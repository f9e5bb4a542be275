package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	stateKinds["forEach"] = stateKind{begin: (*step).beginForEach, outcome: (*step).forEachOutcome,
		expressions: func(st *workflows.State) []*workflows.Expr { return []*workflows.Expr{st.ForEach.In} }}
}

// maxMembers is the maximum number of members of a forEach state.
const maxMembers = 1000

// beginForEach determines the members of a forEach state. forEachOutcome starts
// them.
func (x *step) beginForEach(st *workflows.State) {
	e := &Each{}
	x.s.Each = e
	setEntry(&x.s.Values, st.Name, any(map[string]any{}))
	var err error
	code := events.CodeRuleError
	if f := st.ForEach; f.HasObjects() {
		e.Members, e.Objects, err = x.evalObjects(st)
	} else if f.In != nil {
		e.Members, err = x.evalMembers(f.In)
	} else if e.Members = x.d.Now.Selected(f.Environments); len(e.Members) == 0 {
		code, err = "no_members", fmt.Errorf("no environment has the labels %s", labelText(f.Environments.Labels))
	}
	if err == nil && len(e.Members) > maxMembers {
		code, err = "too_many_members", fmt.Errorf("forEach has %d members; the maximum is %d", len(e.Members), maxMembers)
	}
	if err != nil {
		e.Members, e.Objects, e.Outcome, e.Error = nil, nil, events.Failed, &events.TaskError{Code: code, Message: err.Error()}
	}
	e.WaveEnd = waveEnd(st.ForEach, e)
}

// evalMembers evaluates the member list, which must contain distinct strings.
func (x *step) evalMembers(in *workflows.Expr) ([]string, error) {
	v, err := x.evalValue(in, fmt.Sprintf("spec.states.%s.forEach.in", x.s.At), nil)
	if err != nil {
		return nil, err
	}
	list, ok := workflows.Normal(v).([]any)
	if !ok {
		return nil, fmt.Errorf("%s: %q returned %v, but must return a list", in.Pos, in.Source, v)
	}
	seen := map[string]bool{}
	var out []string
	for i, m := range list {
		name, ok := m.(string)
		if !ok || name == "" || len(name) > maxKeyBytes {
			return nil, fmt.Errorf("%s: element %d of %q is %v, but must be a string of 1 to %d bytes", in.Pos, i, in.Source, m, maxKeyBytes)
		}
		if seen[name] {
			return nil, fmt.Errorf("%s: %q contains %q twice", in.Pos, in.Source, name)
		}
		seen[name] = true
		out = append(out, name)
	}
	return out, nil
}

func labelText(labels map[string]string) string {
	var list []string
	for _, k := range sortedKeys(labels) {
		list = append(list, k+"="+labels[k])
	}
	return strings.Join(list, ", ")
}

// waveEnd returns the index after the last member of the current wave. Members that
// remain after the listed wave sizes form the last wave.
func waveEnd(f *workflows.ForEach, e *Each) int {
	if e.Wave >= len(f.Waves) {
		return len(e.Members)
	}
	size, ok := waveSize(f.Waves[e.Wave])
	if !ok {
		return len(e.Members)
	}
	return min(e.Next+size, len(e.Members))
}

// waveSize parses the size of a wave. It returns false for "rest".
func waveSize(v any) (int, bool) {
	switch n := v.(type) {
	case int:
		return n, n > 0
	case int64:
		return int(n), n > 0
	case uint64:
		return int(n), n > 0
	case float64:
		return int(n), n >= 1
	}
	return 0, false
}

// forEachOutcome collects the finished members, starts the next ones, and reports
// whether the state has finished.
func (x *step) forEachOutcome(st *workflows.State) (string, *events.TaskError, bool) {
	e, f := x.s.Each, st.ForEach
	if e.Asleep && x.s.WakeAt == 0 {
		x.nextWave(f)
	}
	for {
		x.skipClosedMembers(f)
		x.collectFinishedMembers(st)
		x.checkMemberMinimum(f)
		stop := e.Error != nil && (e.Failed >= max(f.StopAfterFailures, 1) || e.Members == nil || f.MinSuccesses > 0)
		if !stop && !e.Asleep && x.beginMembers(st) {
			continue // collect again, because a member that just started may have ended immediately
		}
		if stop && f.FailFast && !isNeutralOutcome(e.Outcome, e.Error) {
			x.cancelTasks()
			x.collectFinishedMembers(st)
		}
		switch through := e.Next >= len(e.Members); {
		case x.countActiveMembers() > 0:
			return "", nil, false
		case stop || through && e.Error != nil:
			return cmp.Or(e.Outcome, events.Failed), e.Error, true
		case through && e.Outdated > 0 && e.Outdated+len(e.Skipped) == len(e.Members):
			return events.Superseded, e.Superseded, true
		case through:
			return events.Succeeded, nil, true
		case e.Next < e.WaveEnd || e.Asleep:
			return "", nil, false
		case f.Between == nil || f.Between.Wait <= 0:
			x.nextWave(f)
		default:
			e.Asleep, x.s.WakeAt = true, x.now+f.Between.Wait.D().Milliseconds()
			return "", nil, false
		}
	}
}

func (x *step) nextWave(f *workflows.ForEach) {
	e := x.s.Each
	e.Asleep = false
	e.Wave++
	e.WaveEnd = waveEnd(f, e)
}

// countActiveMembers returns the number of members in progress.
func (x *step) countActiveMembers() (n int) {
	for _, t := range x.s.Tasks {
		if !t.Detached && t.Status != taskDone {
			n++
		}
	}
	return n
}

// beginMembers starts as many members of the wave as may run concurrently, and
// reports whether it started any.
func (x *step) beginMembers(st *workflows.State) (begun bool) {
	e, f := x.s.Each, st.ForEach
	for n := x.countActiveMembers(); e.Next < e.WaveEnd && (f.MaxParallel == 0 || n < f.MaxParallel) && !x.isRecordFull(n); n++ {
		member := e.Members[e.Next]
		e.Next++
		x.beginTask(st.Name+"."+member, f.Do, member)
		begun = true
	}
	x.requestEnvironmentApproval()
	return begun
}

// collectFinishedMembers removes the tasks of finished members and releases their
// locks. Their results remain in the state's value, and the first failures in its
// error.
func (x *step) collectFinishedMembers(st *workflows.State) {
	e := x.s.Each
	var over []*Task
	x.s.Tasks = slices.DeleteFunc(x.s.Tasks, func(t *Task) bool {
		done := !t.Detached && t.Member != "" && t.Of == "" && t.Status == taskDone
		if done {
			over = append(over, t)
		}
		return done
	})
	for _, t := range over {
		switch {
		case isOutdated(t.Outcome, t.Error):
			e.Outdated++
			e.Superseded = cmp.Or(e.Superseded, t.Error)
		case st.ForEach.MinSuccesses > 0 && e.Error == nil && x.isTolerable(t):
			e.Failed++
			x.currentVisit().addTolerated(t)
		case t.Outcome != events.Succeeded:
			e.Failed++
			x.recordMemberFailure(t)
		}
	}
	if len(over) > 0 {
		x.releaseIdleLocks()
	}
}

// maxReportedFailures is the number of failed members that a state's error lists.
const maxReportedFailures = 5

func (x *step) recordMemberFailure(t *Task) {
	e, err := x.s.Each, branchError(t.Member, t)
	switch {
	case e.Error != nil && t.Outcome == events.Cancelled && x.currentState().ForEach.FailFast: // do not report a member that failFast canceled after the first failure
	case e.Error == nil:
		e.Outcome, e.Error = branchOutcome(t.Outcome), err
	case e.Failed <= maxReportedFailures:
		e.Error = &events.TaskError{Code: e.Error.Code, Message: e.Error.Message + "; " + err.Message}
	case e.Failed == maxReportedFailures+1:
		e.Error = &events.TaskError{Code: e.Error.Code, Message: e.Error.Message + "; other members also failed"}
	}
}

// skipsWhenClosed reports whether a task belongs to a member that is skipped if its
// environment is closed.
func (x *step) skipsWhenClosed(t *Task) bool {
	st := x.currentState()
	return t.Member != "" && t.Of == "" && st != nil && st.ForEach != nil && st.ForEach.OnHold == "skip"
}

// maxReportedSkips is the number of skipped members that a visit names.
const maxReportedSkips = 5

// skipClosedMembers skips the members whose environment is closed, if the state has
// onHold: skip.
func (x *step) skipClosedMembers(f *workflows.ForEach) {
	if f.OnHold != "skip" {
		return
	}
	x.s.Tasks = slices.DeleteFunc(x.s.Tasks, func(t *Task) bool {
		d := x.s.Doors[t.Env]
		if !x.skipsWhenClosed(t) || t.Status != taskAwaitingEnv || !d.isClosed() {
			return false
		}
		e := x.s.Each
		setEntry(&e.Skipped, t.Member, d.Reason)
		visit := x.currentVisit()
		if visit.Skips++; visit.Skips <= maxReportedSkips {
			visit.Skipped = append(slices.Clip(visit.Skipped), t.Member)
		}
		x.emit(events.MemberLeft, events.Happening{State: t.Path, Environment: t.Env, Reason: d.Reason})
		return true
	})
}
