package demo

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// ledger counts what was done, from two sides that do not know each other:
// the records of the runs, and what the target started.
type ledger struct {
	records  int
	repeated int            // transitions or attempts that are recorded more than once
	deploys  map[string]int // deployments that were granted, by environment
	started  map[string]int // attempts that were granted, by task id; those that began at once may be missing
	queued   map[string]int
	finished map[string]int
}

func newLedger() *ledger {
	return &ledger{deploys: map[string]int{}, started: map[string]int{}, queued: map[string]int{}, finished: map[string]int{}}
}

// enter reads the records of a run, oldest first.
func (l *ledger) enter(stored []events.StoredRecord) {
	environments := map[string]string{} // of tasks that deploy
	prev := ""
	for i, st := range stored {
		r := must(record.Decode(st.Record))
		if r.V < int64(i+1) {
			l.repeated++
		} else if r.V > int64(i+1) || r.Prev != prev {
			check(fmt.Errorf("run %s: record %d stands at place %d, or does not follow the one before", r.ID, r.V, i+1))
		}
		prev = st.Hash
		l.records++
		for _, t := range r.Tasks {
			l.count(l.queued, t.ID)
			if t.Kind == "deploy" && t.Environment != nil && startsProcesses(t.With) {
				environments[t.ID] = t.Environment.Name
			}
		}
		if r.Answer.Status != events.StatusApplied || r.In.Attempt == nil {
			continue
		}
		switch id := r.In.Attempt.Task; r.In.Kind {
		case record.InAttemptStart:
			l.count(l.started, id)
			if env := environments[id]; env != "" {
				l.deploys[env]++
			}
		case record.InAttemptFinish:
			l.count(l.finished, id)
		}
	}
}

// startsProcesses tells the first step of a canary from those behind it, and from
// an undo, which only ends what it started.
func startsProcesses(with record.Values) bool {
	step, later := with["step"]
	return with["undo"] == nil && (!later || fmt.Sprint(step) == "1")
}

// count counts a task that may stand in a column once.
func (l *ledger) count(column map[string]int, id string) {
	if column[id]++; column[id] > 1 {
		l.repeated++
	}
}

// nothingTwice compares what the records say with what was really started.
func (s *story) nothingTwice(ctx context.Context) {
	l := newLedger()
	for _, run := range s.runs {
		l.enter(s.records(ctx, run))
	}
	s.notes.repeated = l.repeated
	attempts := maps.Clone(l.started)
	maps.Copy(attempts, l.finished)
	s.claim(l.repeated == 0 && len(attempts) > 0, "%d records of %d runs: no gaps, %d attempts, each started once and finished once, %d repeated transitions",
		l.records, len(s.runs), len(attempts), l.repeated)
	for _, environment := range []string{"staging", "production"} {
		// One file for each process that was ever started there.
		logs := must(fs.Glob(os.DirFS(s.environment(environment)), "logs/*.log"))
		s.claim(len(logs) == l.deploys[environment], "%s: %d deployments and %d started processes", environment, l.deploys[environment], len(logs))
	}
}
