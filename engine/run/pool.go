package run

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// keptFrom says why a task is not given to its pool, or "". The lines of Roles
// that name the pool say what it is for. Messages to channels are the engine's
// own, and go to every pool.
func (x *step) keptFrom(t *Task) string {
	if t.Detached || t.releases() {
		return ""
	}
	return x.d.Now.KeptFrom(t.Pool, workflows.TaskOf(x.d.Workflow, x.environmentOf(t)))
}

// bars keeps a task from a pool that does not take it. Nobody has to wait for
// its environment meanwhile.
func (x *step) bars(t *Task) bool {
	if x.keptFrom(t) == "" {
		return false
	}
	t.Status, t.QueuedAt, t.RetryAt, t.RunBy, t.StartBy = taskBarred, x.now, 0, 0, 0
	if after := x.activity(t).StartTimeout; after > 0 {
		t.StartBy = x.now + after.D().Milliseconds()
	}
	inUse := func(o *Task) bool { return o.Env == t.Env && o.Status != taskDone && o.Status != taskBarred }
	if x.s.Grants[t.Env] > 0 && !slices.ContainsFunc(x.s.Tasks, inUse) {
		x.release(t.Env)
	}
	return true
}

// whyBarred says which tasks the pool takes, and what this one is.
func (x *step) whyBarred(t *Task) events.WaitReason {
	r := events.WaitReason{State: t.Path, What: events.WaitPool, Kind: t.Kind, Pool: t.Pool, Environment: x.d.Now.Called(t.Env), Since: timePtr(t.QueuedAt), Until: timePtr(t.StartBy),
		Reason: x.keptFrom(t), Next: []string{"penstock cancel " + x.s.ID}}
	if r.Reason == "" {
		r.Code = events.WaitCodeCleared
	}
	return r
}
