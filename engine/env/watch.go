package env

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	runs "github.com/penstock-cd/penstock/engine/run"
)

// maxWatchers is how many waiting runs an environment notifies. A run that is
// dropped keeps waiting, and its order is checked when it gets the lock.
const maxWatchers = 100

// Watcher is a waiting run that is notified when its candidates become older than
// the live version.
type Watcher struct {
	Run        string             `json:"run"`
	Candidates []record.Candidate `json:"candidates"`
	Verdicts   []record.Verdict   `json:"verdicts,omitempty"` // the last ones that it was sent
	// Known is true if Verdicts matches what the run has. After a new request, it is
	// false if the run has assumed a downgrade based on its build.
	Known bool `json:"known,omitempty"`
}

// addWatcher registers a run, or replaces its candidates.
func (e *Environment) addWatcher(w *record.Watch) {
	e.removeWatcher(w.Run)
	e.Watchers = append(e.Watchers[max(0, len(e.Watchers)-maxWatchers+1):], Watcher{Run: w.Run, Candidates: w.Candidates,
		Known: !slices.ContainsFunc(w.Candidates, func(c record.Candidate) bool { return len(c.Ancestry.Behind) > 0 })})
}

func (e *Environment) removeWatcher(run string) {
	e.Watchers = slices.DeleteFunc(e.Watchers, func(w Watcher) bool { return w.Run == run })
}

// notifyWatchers sends each waiting run its verdicts if they have changed. It waits
// until the lock is released, because the holder may still undo its deployment.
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

// holderDeployed reports whether the run that holds the lock has completed a deployment under it.
func (e *Environment) holderDeployed() bool {
	return e.Holder != nil && slices.ContainsFunc(e.History.Recent, func(d record.DeploymentEntry) bool { return d.Grant == e.Holder.Grant && d.LiveAt > 0 })
}
