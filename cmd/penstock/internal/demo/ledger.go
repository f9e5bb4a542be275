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

// ledger counts the tasks and deployments in the runs' records, so that the counts
// can be compared with the processes that the deploy target actually started.
type ledger struct {
	records  int
	repeated int            // transitions or attempts that were recorded more than once
	deploys  map[string]int // started deployments, by environment
	started  map[string]int // attempt starts, by task ID; attempts that started immediately may be missing
	queued   map[string]int
	finished map[string]int
}

func newLedger() *ledger {
	return &ledger{deploys: map[string]int{}, started: map[string]int{}, queued: map[string]int{}, finished: map[string]int{}}
}

// addRun counts the records of one run, given oldest first.
func (l *ledger) addRun(stored []events.StoredRecord) {
	environments := map[string]string{} // environment names by deploy task ID
	prev := ""
	for i, st := range stored {
		r := must(record.Decode(st.Record))
		if r.V < int64(i+1) {
			l.repeated++
		} else if r.V > int64(i+1) || r.Prev != prev {
			abortOnError(fmt.Errorf("run %s: record %d at position %d is out of order or does not chain to the previous record", r.ID, r.V, i+1))
		}
		prev = st.Hash
		l.records++
		for _, t := range r.Tasks {
			l.countOnce(l.queued, t.ID)
			if t.Kind == "deploy" && t.Environment != nil && startsProcesses(t.With) {
				environments[t.ID] = t.Environment.Name
			}
		}
		if r.Answer.Status != events.StatusApplied || r.In.Attempt == nil {
			continue
		}
		switch id := r.In.Attempt.Task; r.In.Kind {
		case record.InAttemptStart:
			l.countOnce(l.started, id)
			if env := environments[id]; env != "" {
				l.deploys[env]++
			}
		case record.InAttemptFinish:
			l.countOnce(l.finished, id)
		}
	}
}

// startsProcesses reports whether a deploy task starts new processes. Later canary
// steps and undo tasks do not.
func startsProcesses(with record.Values) bool {
	step, later := with["step"]
	return with["undo"] == nil && (!later || fmt.Sprint(step) == "1")
}

// countOnce increments counts[id] and notes a repeat if the task was already
// counted.
func (l *ledger) countOnce(counts map[string]int, id string) {
	if counts[id]++; counts[id] > 1 {
		l.repeated++
	}
}

// checkNoRepeatedWork compares the records with the processes that were actually
// started.
func (s *walkthrough) checkNoRepeatedWork(ctx context.Context) {
	l := newLedger()
	for _, run := range s.runs {
		l.addRun(s.fetchRecords(ctx, run))
	}
	s.totals.repeated = l.repeated
	attempts := maps.Clone(l.started)
	maps.Copy(attempts, l.finished)
	s.verifyClaim(l.repeated == 0 && len(attempts) > 0, "%d records of %d runs: no gaps, %d attempts, each started once and finished once, %d repeated transitions",
		l.records, len(s.runs), len(attempts), l.repeated)
	for _, environment := range []string{"staging", "production"} {
		// The target writes one log file for each process that it starts.
		logs := must(fs.Glob(os.DirFS(s.environmentDir(environment)), "logs/*.log"))
		s.verifyClaim(len(logs) == l.deploys[environment], "%s: %d deployments and %d started processes", environment, l.deploys[environment], len(logs))
	}
}
