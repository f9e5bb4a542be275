package workflows

import "github.com/penstock-cd/penstock/events/targets"

// runKind is the built-in task kind that runs an environment's application once.
const runKind = "run"

// IsBuiltinRun reports whether k is the built-in kind "run", rather than a custom
// kind of that name. k may be nil.
func (k *TaskKind) IsBuiltinRun() bool {
	return k != nil && k.Metadata.Name == runKind && k.Origin.Digest == ""
}

// RunsLive reports whether a task, and its undo if it has one, only run the live
// version of an application. kinds has the task kinds by name.
func (a *Activity) RunsLive(kinds map[string]*TaskKind) bool {
	return kinds[a.Task].IsBuiltinRun() && a.With["artifact"] == nil && (a.Undo == nil || a.Undo.Task == runKind)
}

// checkRunTasks checks an activity and its undo if they have the built-in kind "run".
func (k *docChecker) checkRunTasks(path string, a *Activity, each *ForEach) {
	if !k.catalog.Kinds[runKind].IsBuiltinRun() {
		return
	}
	if a.Task == runKind {
		k.checkRunTask(path, a, each)
	}
	if u := a.Undo; u != nil && u.Task == runKind {
		k.checkRunTask(path+".undo", &Activity{Task: runKind, With: u.With, Environment: a.Environment}, each)
		if u.With["artifact"] != nil { // an undo is exempt from the environment's rules
			k.errorAtKey(path+".undo.with.artifact", "misplaced-key", "remove it; the undo runs the artifact of the task that it undoes", "an undo cannot choose its artifact")
		}
	}
}

func (k *docChecker) checkRunTask(path string, a *Activity, each *ForEach) {
	if a.With["args"] == nil && a.With["command"] == nil {
		k.errorAtKey(path+".task", "missing-input", "add args under with, such as args: [migrate]", "a run task needs args or command")
	}
	if a.Environment == "" {
		k.errorAtKey(path+".task", "missing", "set environment", "a run task needs the environment whose application it runs")
		return
	}
	names, _ := k.catalog.bodyEnvironments(&Body{Activity: *a}, each)
	for _, name := range names {
		if e := k.catalog.Environments[name]; e != nil {
			if why, hint := targets.RunOnce(e.Spec.Target, a.With["command"] != nil, a.With["service"] != nil); why != "" {
				k.errorAtValue(path+".task", "target-cannot", hint, "environment %s: %s", name, why)
				return
			}
		}
	}
}

// checkFinallyRun rejects an artifact in a finally task, because approvals and
// promotion cover only the artifacts of states.
func (k *docChecker) checkFinallyRun(path string, a *Activity) {
	if k.catalog.Kinds[a.Task].IsBuiltinRun() && a.With["artifact"] != nil {
		k.errorAtKey(path+".with.artifact", "misplaced-key", "remove it to run the live version, or move the task to a state", "a finally task cannot choose its artifact")
	}
}
