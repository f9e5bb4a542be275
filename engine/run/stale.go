package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Each stale report creates a record, so they are limited: a report is recorded only
// if it concerns a task from one of the latest visits, and only a limited number are
// recorded within commandDedupWindow.
const (
	maxStaleReports     = 32
	staleLookbackVisits = 32
)

// recordStaleReport records, once, that a worker reported on an attempt that it does
// not hold.
func (x *step) recordStaleReport(a *record.Attempt) {
	n := 0
	for _, s := range x.s.Seen {
		if s.matches(a.Task, x.in.Kind, a.Worker) {
			x.out.At = s.V
			x.replyWithoutRecord(events.StatusStale, "", s.Answer.Reason)
			return
		}
		if s.Kind == record.InAttemptFinish {
			n++
		}
	}
	reason := "the attempt is no longer current or belongs to another worker"
	if n >= maxStaleReports || !x.isKnownAttempt(a.Task) {
		x.replyWithoutRecord(events.StatusStale, "", reason)
		return
	}
	x.out.Answer = record.Answer{Status: events.StatusStale, Reason: reason}
	x.rememberResponse(a.Task, a.Worker)
	x.emit(events.TaskRefused, events.Happening{State: x.s.At, Worker: a.Worker, Reason: reason})
}

// isKnownAttempt reports whether id belongs to a recent attempt of this run. IDs are
// derived, so they can be recognized without being stored.
func (x *step) isKnownAttempt(id string) bool {
	for _, st := range x.d.Workflow.Ordered() {
		visits := x.s.Visits[st.Name]
		for visit := max(1, visits-staleLookbackVisits+1); visit <= visits; visit++ {
			switch st.Kind() {
			case "parallel":
				for _, b := range st.Branches() {
					if x.matchesAttemptAt(id, st.Name+"."+b.Name, visit, &b.Body) {
						return true
					}
				}
			case "task", "deploy":
				if x.matchesAttemptAt(id, st.Name, visit, &st.Body) {
					return true
				}
			}
		}
	}
	for i, f := range x.d.Workflow.Spec.Finally {
		if x.s.Phase != phaseRunning && x.matchesAttemptOfPart(id, fmt.Sprintf("finally.%d", i+1), x.s.Ends, 0, maxAttemptsOf(&f.Activity)) {
			return true
		}
	}
	for n := max(1, x.s.Notes-staleLookbackVisits+1); n <= x.s.Notes; n++ {
		if x.matchesAttemptOfPart(id, fmt.Sprintf("notify.%d", n), 0, 0, notifyRetryPolicy(x.s.Core > 0).Attempts) {
			return true
		}
	}
	return x.isKnownAuxiliaryAttempt(id)
}

// isKnownAuxiliaryAttempt reports whether id belongs to a recent undo or sample.
func (x *step) isKnownAuxiliaryAttempt(id string) bool {
	for part := max(1, x.s.Parts-staleLookbackVisits+1); part <= x.s.Parts; part++ {
		for _, path := range x.auxiliaryTaskPaths() {
			if x.matchesAttemptOfPart(id, path, 0, part, workerLostAttempts) {
				return true
			}
		}
	}
	return false
}

// auxiliaryTaskPaths returns the possible paths of undo and sample tasks.
func (x *step) auxiliaryTaskPaths() []string {
	var paths []string
	add := func(path string, b *workflows.Body) {
		paths = append(paths, undoPathPrefix+path)
		if d := b.Rollout(); d != nil {
			for _, m := range d.Analysis {
				paths = append(paths, path+"."+m.Name)
			}
		}
	}
	for _, st := range x.d.Workflow.Ordered() {
		for _, b := range st.Branches() {
			add(st.Name+"."+b.Name, &b.Body)
		}
		add(st.Name, &st.Body)
	}
	for _, t := range x.s.Tasks { // covers forEach members
		if b := x.bodyAt(t.definitionPath()); b != nil && t.Of == "" {
			add(t.Path, b)
		}
	}
	return paths
}

// matchesAttemptAt reports whether id belongs to an attempt at a path, or to a
// status check of one.
func (x *step) matchesAttemptAt(id, path string, visit int, b *workflows.Body) bool {
	steps := 0
	if b.Deploy != nil {
		steps = len(b.Deploy.Expanded())
		if b.Deploy.Resume != "" {
			steps = len(x.rolloutSteps(&Task{Path: b.Deploy.Resume}))
		}
	}
	for part := range steps + 1 {
		if x.matchesAttemptOfPart(id, path, visit, part, maxAttemptsOf(&b.Activity)) {
			return true
		}
	}
	return false
}

// maxAttemptsOf returns the maximum number of attempts that a task can have.
func maxAttemptsOf(a *workflows.Activity) int {
	limit := workerLostAttempts
	if a.Retry != nil {
		limit = max(limit, a.Retry.Attempts)
	}
	for _, line := range a.RetryOn {
		limit += line.Attempts
	}
	return limit
}

func (x *step) matchesAttemptOfPart(id, path string, visit, part, attempts int) bool {
	for attempt := 1; attempt <= attempts; attempt++ {
		first := attemptID(x.s.ID, path, visit, attempt, "", 0, part)
		if id == first {
			return true
		}
		for asked := 1; asked <= maxStatusChecks; asked++ {
			if id == attemptID(x.s.ID, path, visit, attempt, first, asked, part) {
				return true
			}
		}
	}
	return false
}

// attemptID derives the ID of an attempt. For a status check, lost is the ID of the
// lost attempt and asked is the number of the check. part distinguishes consecutive
// tasks at the same path in one visit.
func attemptID(run, path string, visit, attempt int, lost string, asked, part int) string {
	if part == 0 {
		return record.Derive("task", run, path, visit, attempt, lost, asked)
	}
	return record.Derive("task", run, path, visit, attempt, lost, asked, part)
}
