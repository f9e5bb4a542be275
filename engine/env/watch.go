package env

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
)

// maxWatchers is the maximum number of waiting runs that an environment notifies
// about newer versions. A run that is dropped from the list keeps waiting, and
// learns whether its version is outdated when it gets the lock.
const maxWatchers = 100

// Watcher is a waiting run that is notified when the artifacts that it intends to
// deploy become older than the live version.
type Watcher struct {
	Run        string             `json:"run"`
	Candidates []record.Candidate `json:"candidates"`
	Verdicts   []record.Verdict   `json:"verdicts,omitempty"` // the version comparisons that were last sent to the run
	// Known is true if the run's copy of the verdicts matches Verdicts. It starts as
	// false if the run has already concluded, from the commit ancestry of its build,
	// that it would deploy a downgrade.
	Known bool `json:"known,omitempty"`
}

// addWatcher subscribes a run to version changes, replacing any earlier subscription
// of that run.
func (e *Environment) addWatcher(w *record.Watch) {
	e.removeWatcher(w.Run)
	e.Watchers = append(e.Watchers[max(0, len(e.Watchers)-maxWatchers+1):], Watcher{Run: w.Run, Candidates: w.Candidates,
		Known: !slices.ContainsFunc(w.Candidates, func(c record.Candidate) bool { return len(c.Ancestry.Behind) > 0 })})
}

func (e *Environment) removeWatcher(run string) {
	e.Watchers = slices.DeleteFunc(e.Watchers, func(w Watcher) bool { return w.Run == run })
}

// notifyWatchers tells each waiting run how its artifacts compare with the live
// version, if that has changed. It sends nothing while the lock holder could still
// undo its deployment.
func (e *Environment) notifyWatchers() {
	if len(e.Watchers) == 0 || e.History == nil || e.holderDeployed() {
		return
	}
	versions := e.History.versions()
	for i := range e.Watchers {
		w := &e.Watchers[i]
		var verdicts []record.Verdict
		for _, c := range w.Candidates {
			if v := runs.Judge(c, versions); v.NeedsNotice() {
				verdicts = append(verdicts, v)
			}
		}
		if w.Known && slices.Equal(verdicts, w.Verdicts) {
			continue
		}
		w.Verdicts, w.Known = verdicts, true
		e.sendToRun(w.Run, record.Input{Kind: record.InVerdicts, Watch: &record.Watch{Run: w.Run, Environment: e.Name, Verdicts: verdicts, N: e.Sent + 1}})
	}
}

// holderDeployed reports whether the lock holder has completed a deployment since it
// acquired the lock.
func (e *Environment) holderDeployed() bool {
	return e.Holder != nil && slices.ContainsFunc(e.History.Recent, func(d record.DeploymentEntry) bool { return d.Grant == e.Holder.Grant && d.LiveAt > 0 })
}
