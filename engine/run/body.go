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
	body := kind{
		begin: func(x *step, st *workflows.State) { x.begin(st.Name, &st.Body, "") },
		over: func(x *step, st *workflows.State) (string, *events.TaskError, bool) {
			t := x.s.taskAt(st.Name)
			if t == nil || t.Status != taskDone {
				return "", nil, false
			}
			return t.Outcome, t.Error, true
		},
	}
	kinds["task"], kinds["deploy"], kinds["release"], kinds["workflow"] = body, body, body, body
}

// A piece of work stands at a path: the state's name, with "." and the branch
// or the member behind it where the state does several things. What is done
// there is found in the definition by the path alone.

// bodyAt finds the body of the work at a path; nil when there is none.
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

// memberName is what the body of a forEach state calls its member; path is that of
// work in there.
func (x *step) memberName(path string) string {
	head, _, _ := strings.Cut(path, ".")
	if st := x.d.Workflow.Spec.States[head]; st != nil && st.ForEach != nil {
		return st.ForEach.As
	}
	return ""
}

// memberScope holds the member that a task is for, by its name.
func (x *step) memberScope(t *Task) map[string]any {
	scope := map[string]any{}
	if as := x.memberName(t.definedAt()); as != "" && t.Member != "" {
		scope[as] = t.Member
	}
	return scope
}

// activityOf is the task that a body is: a deployment is one of the kind deploy.
func (x *step) activityOf(b *workflows.Body, as, member string) workflows.Activity {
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

// closing finds the definition of a closing task by its path.
func (x *step) closing(t *Task) *workflows.Finally {
	var n int
	fmt.Sscanf(t.Path, "finally.%d", &n)
	if all := x.d.Workflow.Spec.Finally; n >= 1 && n <= len(all) {
		return all[n-1]
	}
	return nil
}

// activity finds the definition of a task by its path.
func (x *step) activity(t *Task) workflows.Activity {
	switch {
	case t.Detached: // not by its path: a state may be called notify
		return workflows.Activity{Task: "notify", StartTimeout: workflows.Duration(notTakenNotice), Timeout: workflows.Duration(5 * time.Minute),
			Retry: noticeRetry(t.Note != nil)}
	case x.undoes(t):
		return x.undoActivity(t.Of, t.Member)
	case t.Of != "": // a sample
		return workflows.Activity{Task: t.Kind, StartTimeout: workflows.Duration(sampleStart), Timeout: workflows.Duration(sampleTimeout)}
	case t.Closing:
		if f := x.closing(t); f != nil {
			return f.Activity
		}
		return workflows.Activity{} // unreachable unless the definition is not the pinned one
	}
	b := x.bodyAt(t.Path)
	if b == nil {
		return workflows.Activity{} // likewise
	}
	if t.Resumes != "" {
		return x.resumedActivity(t, b)
	}
	return x.activityOf(b, x.memberName(t.Path), t.Member)
}

// noticeRetry says how a notification is tried again; long is the way of runs
// that began with version 5 or later.
func noticeRetry(long bool) *workflows.Retry {
	if !long {
		return &workflows.Retry{Attempts: noticeAttempts, Backoff: workflows.Duration(10 * time.Second)}
	}
	return &workflows.Retry{Attempts: noticeMost, Backoff: workflows.Duration(10 * time.Second), Max: workflows.Duration(time.Hour)}
}
