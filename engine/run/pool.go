package run

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// poolDeniedReason returns why a task may not run in its pool, or "". The
// permissions in Roles that name a pool define what it may run. Notifications belong
// to the engine and may run in any pool.
func (x *step) poolDeniedReason(t *Task) string {
	if t.Detached || t.isFlagRelease() {
		return ""
	}
	return x.d.Now.KeptFrom(t.Pool, workflows.TaskOf(x.d.Workflow, x.environmentOf(t)))
}

// blockIfPoolDenied blocks a task that its pool may not run, and reports whether it
// did. It releases the environment's lock so that other runs do not have to wait.
func (x *step) blockIfPoolDenied(t *Task) bool {
	if x.poolDeniedReason(t) == "" {
		return false
	}
	t.Status, t.QueuedAt, t.RetryAt, t.RunBy, t.StartBy = taskPoolDenied, x.now, 0, 0, 0
	if after := x.taskActivity(t).StartTimeout; after > 0 {
		t.StartBy = x.now + after.D().Milliseconds()
	}
	inUse := func(o *Task) bool { return o.Env == t.Env && o.Status != taskDone && o.Status != taskPoolDenied }
	if x.s.Grants[t.Env] > 0 && !slices.ContainsFunc(x.s.Tasks, inUse) {
		x.releaseLock(t.Env)
	}
	return true
}

// explainPoolDenied returns the wait reason of a task that its pool may not run.
func (x *step) explainPoolDenied(t *Task) events.WaitReason {
	r := events.WaitReason{State: t.Path, What: events.WaitPool, Kind: t.Kind, Pool: t.Pool, Environment: x.d.Now.Called(t.Env), Since: timePtr(t.QueuedAt), Until: timePtr(t.StartBy),
		Reason: x.poolDeniedReason(t), Next: []string{"penstock cancel " + x.s.ID}}
	if r.Reason == "" {
		r.Code = events.WaitCodeCleared
	}
	return r
}
