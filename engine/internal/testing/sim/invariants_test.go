package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// invariant is a property that must always hold. onEntry is called for each LOG
// message before it is recorded, onResponse for each response to a client, and atEnd
// after the faults have stopped and the simulation is idle.
type invariant struct {
	id, description string
	onEntry         func(*observedState, *logEntry) error
	onResponse      func(*observedState, commandResponse) error
	onRemoval       func(*observedState, *logEntry) error // called for each message removed from LOG
	atEnd           func(*observedState) error
}

var invariants = []invariant{
	{id: "I1", description: "every acknowledged input is recorded", onResponse: checkAckedIsRecorded, atEnd: checkAckedRunsExist},
	{id: "I2", description: "a transition is applied once", onEntry: checkAppliedOnce},
	{id: "I3", description: "a log is a function of its inputs", atEnd: checkReplayMatches},
	{id: "I4", description: "every successful task had its effect", atEnd: checkSuccessHadEffect},
	{id: "I5", description: "one worker has an attempt, and one attempt is open at a time", onEntry: checkSingleWorker, atEnd: checkSingleWorkerNotified},
	{id: "I6", description: "one run uses an environment at a time", onEntry: checkLockGrants, atEnd: checkNoOverlap},
	{id: "I7", description: "no acknowledged decision is lost", onResponse: checkAckedVoteIsRecorded},
	{id: "I9", description: "a decision applies only to the content that it names", onEntry: checkVoteMatchesRequest},
	{id: "I11", description: "a decision after the approval closes does not count", onEntry: checkVoteInTime},
	{id: "I12", description: "a timer fires once, and not early", onEntry: checkTimerNotEarly},
	{id: "I13", description: "only cleanup starts after a cancellation", onEntry: checkOnlyCleanupAfterCancel},
	{id: "I14", description: "only the owner writes", onEntry: checkWrittenByOwner},
	{id: "I15", description: "the audit log has every record once, in order", atEnd: checkAuditLogComplete},
	{id: "I16", description: "only unneeded records that are in the audit log are removed", onRemoval: checkSafeToRemove},
	{id: "I18", description: "every run eventually ends or waits for approval", atEnd: (*observedState).checkLiveness},
	{id: "I19", description: "only partitions with a detectable loss stop", atEnd: checkOnlyDamagedPartitionsStop},
	{id: "I21", description: "a run keeps the definitions that it was started with", onEntry: checkDefinitionsPinned},
}

// checkAckedIsRecorded verifies that the record named in a response exists.
func checkAckedIsRecorded(t *observedState, a commandResponse) error {
	if a.answer.Record == 0 || a.answer.Status != events.StatusApplied && a.answer.Status != events.StatusAlready {
		return nil
	}
	life := t.recordsOf(a.agg, a.id)
	if int64(len(life)) < a.answer.Record {
		return fmt.Errorf("%s %s of %s %s was answered %s with record %d, and there are %d", a.in.Kind, a.in.ID, a.agg, a.id, a.answer.Status, a.answer.Record, len(life))
	}
	r := life[a.answer.Record-1].rec
	if a.answer.Status == events.StatusApplied && r.In.Kind != a.in.Kind {
		return fmt.Errorf("%s %s of %s %s was answered with record %d, which is of %s", a.in.Kind, a.in.ID, a.agg, a.id, a.answer.Record, r.In.Kind)
	}
	if a.in.Kind == record.InStart && a.agg == record.Run {
		t.requestedRuns[a.id] = true
	}
	return nil
}

func checkAckedRunsExist(t *observedState) error {
	for id, answered := range t.requestedRuns {
		if answered && !t.damagedPartitions[events.Partition(record.Run, id)] && len(t.recordsOf(record.Run, id)) == 0 {
			return fmt.Errorf("run %s was acknowledged and is not there", id)
		}
	}
	return nil
}

// checkAppliedOnce verifies that versions are consecutive, that each record links to
// the previous one, and that no external input is applied twice.
func checkAppliedOnce(t *observedState, e *logEntry) error {
	if e.rec == nil {
		return nil
	}
	v, head := int64(0), ""
	if before := t.previousRecord(e); before != nil {
		v, head = before.rec.V, before.hash
	}
	if e.rec.V != v+1 {
		return fmt.Errorf("version %d follows version %d", e.rec.V, v)
	}
	if e.rec.Prev != head {
		return fmt.Errorf("version %d does not follow the record before it", e.rec.V)
	}
	switch e.rec.In.Kind {
	case record.InStart, record.InDecide, record.InCancel, record.InAttemptFinish, record.InAttemptStart, record.InEvent:
		if e.rec.Answer.Status != events.StatusApplied {
			return nil
		}
		key := strings.Join([]string{e.rec.Aggregate, e.rec.ID, e.rec.In.Kind, e.rec.In.By, e.rec.In.ID}, " ")
		if t.applyCounts[key]++; t.applyCounts[key] > 1 {
			return errors.New("the input is applied for the second time")
		}
	}
	return nil
}

// checkReplayMatches verifies that replaying each run's inputs produces the same
// records.
func checkReplayMatches(t *observedState) error {
	for _, id := range t.runIDs() {
		var stored [][]byte
		for _, e := range t.recordsOf(record.Run, id) {
			stored = append(stored, e.data)
		}
		if v := run.Verify(id, stored, t.loadDefinitions); !v.OK {
			return fmt.Errorf("run %s: %s", id, strings.Join(v.Problems, "; "))
		}
	}
	return nil
}

// checkSuccessHadEffect verifies that a worker ran every task that is recorded as
// succeeded.
func checkSuccessHadEffect(t *observedState) error {
	for _, id := range t.runIDs() {
		s := t.runState(id)
		wf := t.workflow(s)
		for _, v := range s.Path {
			st := wf.Spec.States[v.State]
			if v.Outcome == events.Succeeded && st != nil && st.Task != "" && t.target.effectCount(id, v.State) == 0 {
				return fmt.Errorf("run %s: %s has succeeded, and nobody has done it", id, v.State)
			}
		}
	}
	return nil
}

func (t *observedState) workflow(s *run.State) *workflows.Workflow {
	d, err := t.loadDefinitions(s.Catalog, s.Catalog, s.Workflow)
	if err != nil {
		return &workflows.Workflow{}
	}
	return d.Workflow
}

// checkSingleWorker verifies that an attempt is granted to only one worker, and that
// a task has only one open attempt at a time.
func checkSingleWorker(t *observedState, e *logEntry) error {
	if e.rec == nil || e.rec.Aggregate != record.Run {
		return nil
	}
	in := e.rec.In
	if in.Kind == record.InAttemptStart && e.rec.Answer.Status == events.StatusApplied {
		if t.grantedWorkers[in.Attempt.Task] == nil {
			t.grantedWorkers[in.Attempt.Task] = map[string]bool{}
		}
		if t.grantedWorkers[in.Attempt.Task][in.Attempt.Worker] = true; len(t.grantedWorkers[in.Attempt.Task]) > 1 {
			return fmt.Errorf("attempt %s is granted to a second worker, %s", in.Attempt.Task, in.Attempt.Worker)
		}
	}
	s, _ := e.state.(*run.State)
	open := map[string]string{}
	for _, task := range s.Tasks {
		if worker := s.Running()[task.ID]; worker != "" && task.Lost == "" {
			if other, twice := open[task.Path]; twice {
				return fmt.Errorf("%s has two open attempts, %s and %s", task.Path, other, task.ID)
			}
			open[task.Path] = task.ID
		}
	}
	return nil
}

// checkSingleWorkerNotified verifies that no two workers were told that they hold
// the same attempt.
func checkSingleWorkerNotified(t *observedState) error {
	for task, workers := range t.notifiedWorkers {
		if of := t.issuedTasks[task]; len(workers) > 1 && (of == nil || !t.damagedPartitions[events.Partition(record.Run, of.Run)]) {
			return fmt.Errorf("%d workers were told that they have attempt %s: %v", len(workers), task, sortedKeys(workers))
		}
	}
	return nil
}

// checkLockGrants verifies that each environment grant belongs to one run, that
// grant numbers increase, and that tasks are issued under their run's grant.
func checkLockGrants(t *observedState, e *logEntry) error {
	if e.rec == nil {
		return nil
	}
	if s, ok := e.state.(*env.Environment); ok && s.Holder != nil {
		name := e.rec.ID
		if t.grants[name] == nil {
			t.grants[name] = map[int64]string{}
		}
		if before, known := t.grants[name][s.Holder.Grant]; known && before != s.Holder.Run {
			return fmt.Errorf("grant %d of %s was %s's and is %s's", s.Holder.Grant, name, before, s.Holder.Run)
		}
		for grant := range t.grants[name] {
			if _, known := t.grants[name][s.Holder.Grant]; !known && grant >= s.Holder.Grant {
				return fmt.Errorf("grant %d of %s comes after grant %d", s.Holder.Grant, name, grant)
			}
		}
		t.grants[name][s.Holder.Grant] = s.Holder.Run
	}
	for _, task := range e.rec.Tasks {
		if task.Environment == nil || t.damagedPartitions[events.Partition(record.Environment, task.Environment.Name)] {
			continue
		}
		if holder := t.grants[task.Environment.Name][task.Fence.Grant]; holder != task.Run {
			return fmt.Errorf("task %s of %s is issued for %s under grant %d, which is %q's", task.ID, task.Run, task.Environment.Name, task.Fence.Grant, holder)
		}
	}
	return nil
}

func checkNoOverlap(t *observedState) error {
	t.target.mu.Lock()
	defer t.target.mu.Unlock()
	for _, o := range t.target.overlaps {
		if !t.damagedPartitions[events.Partition(record.Environment, o.environment)] {
			return errors.New(o.what)
		}
	}
	return nil
}

// checkAckedVoteIsRecorded verifies that an acknowledged decision is in the run's
// records.
func checkAckedVoteIsRecorded(t *observedState, a commandResponse) error {
	if a.in.Kind != record.InDecide || a.answer.Status != events.StatusApplied {
		return nil
	}
	for _, e := range t.recordsOf(a.agg, a.id) {
		if e.rec.In.Kind == record.InDecide && e.rec.In.ID == a.in.ID && e.rec.In.By == a.in.By && e.rec.Answer.Status == events.StatusApplied {
			return nil
		}
	}
	return fmt.Errorf("the decision %s of %s on %s was acknowledged and stands nowhere", a.in.ID, a.in.By, a.id)
}

// checkVoteMatchesRequest verifies that each counted decision was sent to this run,
// by the user that it names, for the content that was requested.
func checkVoteMatchesRequest(t *observedState, e *logEntry) error {
	s, ok := e.state.(*run.State)
	if !ok {
		return nil
	}
	for _, a := range append(slices.Clone(s.Given), s.Open) {
		if a == nil {
			continue
		}
		for _, d := range a.Said {
			if !slices.ContainsFunc(append(t.recordsOf(record.Run, s.ID), e), func(x *logEntry) bool {
				return x.rec.In.Kind == record.InDecide && x.rec.In.By == d.User && x.rec.In.Decide.Decision == d.Decision && x.rec.In.Decide.Run == s.ID &&
					x.rec.Answer.Status == events.StatusApplied
			}) {
				return fmt.Errorf("the decision of %s on %s counts, and was never given to this run", d.User, a.State)
			}
		}
	}
	if d := e.rec.In.Decide; d != nil && e.rec.Answer.Status == events.StatusApplied {
		before, _ := t.previousRecord(e).state.(*run.State)
		if before.Open == nil || before.Open.State != d.State || before.Open.Content != d.Content {
			return fmt.Errorf("a decision counts that is about %s in %s, which was not asked", d.Content, d.State)
		}
	}
	return nil
}

// checkVoteInTime verifies that a decision counts only while its approval is open.
func checkVoteInTime(t *observedState, e *logEntry) error {
	if e.rec == nil || e.rec.In.Kind != record.InDecide || e.rec.Answer.Status != events.StatusApplied {
		return nil
	}
	before := t.previousRecord(e)
	if before == nil {
		return errors.New("a decision was applied to a run that does not exist")
	}
	s, _ := before.state.(*run.State)
	switch {
	case s.Open == nil:
		return errors.New("a decision was applied without an open approval")
	case s.Cancel != nil:
		return errors.New("a decision is applied to a run that was cancelled")
	case s.Open.Expires > 0 && e.rec.T >= s.Open.Expires:
		return fmt.Errorf("a decision is applied at %d, after the question has expired at %d", e.rec.T, s.Open.Expires)
	case !e.rec.In.Decide.NotAfter.IsZero() && e.rec.T > e.rec.In.Decide.NotAfter.UnixMilli():
		return errors.New("a decision is applied after the time until which it was to count")
	}
	return nil
}

// checkTimerNotEarly verifies that a timer fires once, only when a deadline is due,
// and by a clock that is within maxToleratedSkew.
func checkTimerNotEarly(t *observedState, e *logEntry) error {
	if e.rec == nil || e.rec.In.Kind != record.InTimer {
		return nil
	}
	if by := time.Duration(e.rec.T-e.observedAt.UnixMilli()) * time.Millisecond; !e.observedAt.IsZero() && by > maxToleratedSkew {
		return fmt.Errorf("a timer fires by a clock that is %v ahead", by)
	}
	key := strings.Join([]string{e.rec.Aggregate, e.rec.ID, e.rec.In.ID}, " ")
	if t.timerFireCounts[key]++; t.timerFireCounts[key] > 1 {
		return errors.New("a timer fires for the second time")
	}
	before := t.previousRecord(e)
	if before == nil {
		return errors.New("a timer fired for an aggregate that does not exist")
	}
	d, ok := before.state.(interface{ NextDeadline() int64 })
	if !ok {
		return nil
	}
	if at := d.NextDeadline(); at == 0 || at > e.rec.T {
		return fmt.Errorf("a timer fires at %d, and the next deadline is %d", e.rec.T, at)
	}
	return nil
}

// checkOnlyCleanupAfterCancel verifies that a canceled run grants only cleanup
// tasks.
func checkOnlyCleanupAfterCancel(t *observedState, e *logEntry) error {
	if e.rec == nil || e.rec.In.Kind != record.InAttemptStart || e.rec.Answer.Status != events.StatusApplied {
		return nil
	}
	before := t.previousRecord(e)
	if before == nil {
		return errors.New("an attempt was granted in a run that does not exist")
	}
	s, _ := before.state.(*run.State)
	if s.Cancel == nil || s.Cancel.Through {
		return nil
	}
	for _, task := range s.Tasks {
		if task.ID == e.rec.In.Attempt.Task && !task.Closing && !task.Detached && task.Part == 0 && task.Lost == "" {
			return fmt.Errorf("%s of a cancelled run is granted", task.Path)
		}
	}
	return nil
}

// checkWrittenByOwner verifies that each record comes from the engine named in the
// partition's latest owner record.
func checkWrittenByOwner(t *observedState, e *logEntry) error {
	if e.rec == nil {
		return nil
	}
	own := t.owners[e.partitionID]
	if own == nil {
		return errors.New("nobody owns the partition")
	}
	if own.owner != e.rec.Engine {
		return fmt.Errorf("the partition is %s's, since sequence %d", own.owner, own.seq)
	}
	return nil
}

// checkAuditLogComplete verifies that the audit log has no gaps and contains every
// record once, unchanged.
func checkAuditLogComplete(t *observedState) error {
	if t.audit == nil {
		return nil
	}
	if t.audit.err != nil {
		return t.audit.err
	}
	if len(t.audit.problems) > 0 {
		return errors.New(strings.Join(t.audit.problems, "; "))
	}
	for _, seq := range sortedKeys(t.currentLog) {
		if e := t.currentLog[seq]; t.auditedHashes[seq] != e.hash && !t.damagedPartitions[e.partitionID] {
			return fmt.Errorf("it is not in the audit log as it was stored: %v", e)
		}
	}
	return nil
}

// checkSafeToRemove verifies that a removed record is in the audit log, unchanged,
// and that it is either an older record of a finished aggregate or a last record
// past its retention.
func checkSafeToRemove(t *observedState, e *logEntry) error {
	switch {
	case e.rec == nil:
		return errors.New("an owner record is removed")
	case t.auditedHashes[e.seq] != e.hash:
		return errors.New("it is removed, and is not in the audit log as it was stored")
	}
	life := t.recordsOf(e.rec.Aggregate, e.rec.ID)
	last := life[len(life)-1]
	switch s := last.state.(type) {
	case *run.State:
		if !s.Done() {
			return fmt.Errorf("it is removed, and run %s goes on", s.ID)
		}
	case *env.Environment:
		if len(life) < 64 {
			return fmt.Errorf("it is removed, and the environment has %d records only", len(life))
		}
	}
	if e == last && (!t.now.IsZero() && t.now.Sub(e.observedAt) < lastRecordRetention) {
		return errors.New("the last record was removed while it can still be requested")
	}
	return nil
}

// checkDefinitionsPinned verifies that a run keeps the definitions that it started
// with.
func checkDefinitionsPinned(t *observedState, e *logEntry) error {
	s, ok := e.state.(*run.State)
	before := t.histories[[2]string{record.Run, ""}]
	if ok {
		before = t.recordsOf(record.Run, s.ID)
	}
	if !ok || len(before) == 0 {
		return nil
	}
	first, _ := before[0].state.(*run.State)
	if first.Catalog != s.Catalog || first.Def != s.Def {
		return fmt.Errorf("it was started with definitions %.12s and goes on with %.12s", first.Catalog, s.Catalog)
	}
	return nil
}

// checkOnlyDamagedPartitionsStop verifies that partitions with a detectable loss are
// stopped, and that undamaged ones are not.
func checkOnlyDamagedPartitionsStop(t *observedState) error {
	for _, vp := range sortedKeys(t.stopped) {
		if !t.damagedPartitions[vp] {
			return fmt.Errorf("partition %d has lost nothing and is stopped: %w", vp, t.stopped[vp])
		}
	}
	for _, vp := range sortedKeys(t.mustStop) {
		if t.stopped[vp] == nil {
			return fmt.Errorf("partition %d is still running: %s", vp, t.mustStop[vp])
		}
	}
	return nil
}
