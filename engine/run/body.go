package run

import (
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func init() {
	body := stateKind{
		begin: func(x *step, st *workflows.State) { x.beginTask(st.Name, &st.Body, "") },
		outcome: func(x *step, st *workflows.State) (string, *events.TaskError, bool) {
			t := x.s.taskByPath(st.Name)
			if t == nil || t.Status != taskDone {
				return "", nil, false
			}
			return t.Outcome, t.Error, true
		},
	}
	stateKinds["task"], stateKinds["deploy"], stateKinds["release"], stateKinds["workflow"] = body, body, body, body
}

// A task is identified by a path: the name of its state, followed by "." and the
// branch or member if the state has several tasks. The path alone is enough to find
// the task's definition.

// bodyAt returns the definition of the work at a path, or nil.
func (x *step) bodyAt(path string) *workflows.Body {
	head, rest, inner := strings.Cut(path, ".")
	st := x.d.Workflow.Spec.States[head]
	switch {
	case st == nil:
		return nil
	case st.Kind() == "parallel":
		if b := st.Parallel[rest]; b != nil {
			return &b.Body
		}
		return nil
	case st.Kind() == "forEach":
		return st.ForEach.Do
	case inner:
		return nil
	}
	return &st.Body
}

// memberVariable returns the name of the loop variable of the forEach state that
// contains a path, or "".
func (x *step) memberVariable(path string) string {
	head, _, _ := strings.Cut(path, ".")
	if st := x.d.Workflow.Spec.States[head]; st != nil && st.ForEach != nil {
		return st.ForEach.As
	}
	return ""
}

// memberScope returns a scope that binds the forEach variable to the task's member.
func (x *step) memberScope(t *Task) map[string]any {
	scope := map[string]any{}
	if as := x.memberVariable(t.definitionPath()); as != "" && t.Member != "" {
		scope[as] = memberValue(t.Member, t.Object)
	}
	return scope
}

// bodyActivity converts a body to an activity. A deployment becomes a task of kind
// deploy.
func (x *step) bodyActivity(b *workflows.Body, as, member string) workflows.Activity {
	a := b.Activity
	if d := b.Deploy; d != nil {
		a.Task, a.Environment = "deploy", d.Environment
		a.With = maps.Clone(d.With)
		if a.With == nil {
			a.With = map[string]*workflows.Data{}
		}
		if addNamedInputs(a.With, d.Artifacts); len(d.Artifacts) == 0 {
			a.With["artifact"] = d.Artifact
		}
		a.With["strategy"] = &workflows.Data{Value: d.Strategy}
	}
	if b.Release != nil {
		a.Task, a.Environment = b.Kind(), b.Rollout().Environment
	}
	a.Environment = x.d.Now.Known(workflows.MemberName(a.Environment, as, member))
	return a
}

// finallySpec returns the definition of a finally task, or nil.
func (x *step) finallySpec(t *Task) *workflows.Finally {
	var n int
	fmt.Sscanf(t.Path, "finally.%d", &n)
	if all := x.d.Workflow.Spec.Finally; n >= 1 && n <= len(all) {
		return all[n-1]
	}
	return nil
}

// taskActivity returns the definition of a task.
func (x *step) taskActivity(t *Task) workflows.Activity {
	switch {
	case t.Detached: // the path is ambiguous, because a state can be named notify
		return workflows.Activity{Task: "notify", StartTimeout: workflows.Duration(notifyStartTimeout), Timeout: workflows.Duration(5 * time.Minute),
			Retry: notifyRetryPolicy(t.Note != nil)}
	case x.isUndo(t):
		return x.undoActivity(t)
	case t.Of != "": // the task samples a metric
		return workflows.Activity{Task: t.Kind, StartTimeout: workflows.Duration(sampleStartTimeout), Timeout: workflows.Duration(sampleTimeout)}
	case t.Closing:
		if f := x.finallySpec(t); f != nil {
			return f.Activity
		}
		return workflows.Activity{} // unreachable as long as the run uses the definition that it started with
	}
	b := x.bodyAt(t.Path)
	if b == nil {
		return workflows.Activity{} // unreachable as long as the run uses the definition that it started with
	}
	if t.Resumes != "" {
		return x.resumedActivity(t, b)
	}
	return x.bodyActivity(x.bindObject(t.Path, b, t.Object), x.memberVariable(t.Path), t.Member)
}

// notifyRetryPolicy returns the retry policy for notifications. long selects the
// policy of runs that started with core version 5 or later.
func notifyRetryPolicy(long bool) *workflows.Retry {
	if !long {
		return &workflows.Retry{Attempts: legacyNotifyAttempts, Backoff: workflows.Duration(10 * time.Second)}
	}
	return &workflows.Retry{Attempts: maxNotifyAttempts, Backoff: workflows.Duration(10 * time.Second), Max: workflows.Duration(time.Hour)}
}
