package workflows

import (
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

func (k *docChecker) checkState(w *Workflow, path string, s *State) {
	if what := CheckName(s.Name); what != "" {
		k.errorAtKey(path, "bad-name", "", "%s", what)
	}
	switch does := kindKeys(s); len(does) {
	case 0:
		k.errorAtKey(path, "no-body", "add one of task, deploy, release, workflow, parallel, forEach, approval, wait, emit, compensate, final", "state %q has no action", s.Name)
		return
	case 1:
	default:
		k.errorAtKey(Join(path, does[1]), "many-bodies", "split it into two consecutive states", "state %q can have only one action, but has %s", s.Name, strings.Join(does, " and "))
		return
	}
	k.rejectMisplacedKeys(path, "state", s.Kind(), s)
	s.behavior().check(k, w, path)
	for i, r := range s.Gate {
		if r.Require == nil && r.Warn == nil {
			k.errorAtKey(indexPath(path+".gate", i), "missing", "", "a gate condition needs require or warn")
		}
	}
	for i, arm := range s.Events {
		k.checkEventPattern(indexPath(path+".events", i)+".event", arm.Event)
	}
}

// kindsByKey maps each restricted key to the kinds of states and bodies that accept
// it. nil means every kind except final.
var kindsByKey = map[string][]string{
	"with": {"task"}, "environment": {"task"}, "undo": {"task"},
	"secrets": {"task", "deploy"}, "outputs": {"task", "deploy"}, "pool": {"task", "deploy", "release"},
	"retry": {"task", "deploy"}, "retryOn": {"task", "deploy"},
	"startTimeout": {"task", "deploy"}, "timeout": {"task", "deploy"}, // a parallel state sets timeouts on each branch instead
	"join": {"parallel"}, "failFast": {"parallel"}, "gate": {"parallel"}, "minSuccesses": {"parallel"},
	"page": {"final"}, "message": {"final"},
	"events": nil, "next": nil, "onFail": nil, "transitions": nil,
	"onReject":       {"approval", "workflow", "deploy", "release"},
	"onExpire":       {"approval", "workflow", "deploy", "release"},
	"onTimeout":      {"task", "deploy", "parallel", "forEach", "wait"},
	"onInconclusive": {"task", "deploy", "release"},
}

// rejectMisplacedKeys reports keys that a state or body of this kind does not
// accept.
func (k *docChecker) rejectMisplacedKeys(path, what, kind string, of any) {
	for _, key := range keys.Given(of) {
		kinds, limited := kindsByKey[key]
		if !limited || slices.Contains(kinds, kind) || kinds == nil && kind != "final" {
			continue
		}
		hint := "it is valid only with these kinds: " + strings.Join(kinds, ", ")
		switch {
		case kind == "final":
			hint = "the run ends in a final state; remove the key"
		case kind == "deploy" && (key == "with" || key == "environment"), kind == "release" && key == "environment":
			hint = "move it under " + kind
		case (kind == "deploy" || kind == "release") && key == "undo":
			hint = "a " + kind + " is rolled back without undo; remove the key"
		case kind == "forEach" && key == "minSuccesses":
			hint = "move it under forEach"
		case kind == "workflow" && key == "with":
			hint = "use inputs under workflow"
		case kind == "parallel" && what == "state" && slices.Contains([]string{"timeout", "startTimeout", "retry", "retryOn", "environment", "with"}, key):
			hint = "move it to the branches"
		case kind == "forEach" && slices.Contains([]string{"timeout", "startTimeout", "retry", "retryOn", "environment", "with", "undo", "secrets"}, key):
			hint = "move it to the body under do"
		}
		k.errorAtKey(path+"."+key, "misplaced-key", hint, "%[3]s is not allowed in a %[1]s of kind %[2]s", what, kind, key)
	}
}

// checkNestedBody checks the body of a branch or a forEach. what names it in
// messages.
func (k *docChecker) checkNestedBody(w *Workflow, path, what string, b *Body, each *ForEach) {
	switch does := keys.Given(b, bodyKeys...); len(does) {
	case 0:
		k.errorAtKey(path, "no-body", "add task, deploy, release or workflow", "the %s has no action", what)
		return
	case 1:
	default:
		k.errorAtKey(Join(path, does[1]), "many-bodies", "keep one of them", "a %s can have only one action, but this one has %s", what, strings.Join(does, " and "))
		return
	}
	k.rejectMisplacedKeys(path, what, b.Kind(), b)
	k.checkBody(w, path, b, each, nil)
}

// checkBody checks a task, deployment, release or child run. each is the enclosing
// forEach and s is the state that owns the body directly; both may be nil.
func (k *docChecker) checkBody(w *Workflow, path string, b *Body, each *ForEach, s *State) {
	k.checkPool(w, path, b, each)
	k.checkRetries(path, &b.Activity)
	switch b.Kind() {
	case "deploy":
		k.checkDeploy(w, path, b, each, s)
	case "release":
		k.checkRelease(w, path, b, each, s)
	case "workflow":
		k.checkChild(path+".workflow", b.Workflow)
	default:
		k.checkActivity(path, &b.Activity, each)
	}
}

// checkBodyEnvironment checks that the environment of a body is a known name, an enum
// input, or the member of the enclosing forEach or one of its fields.
func (k *docChecker) checkBodyEnvironment(path, environment string, each *ForEach) {
	if !strings.Contains(environment, "${{") {
		requireKnownKey(k, path, refEnvironment, environment, k.catalog.Environments)
		return
	}
	switch input := fieldRef(environment, "inputs"); {
	case input != "":
		k.checkEnvironmentInput(k.workflow, path, input)
	case each == nil:
		k.errorAtValue(path, "wrong-value", "the only expressions allowed are an enum input, as in '${{ inputs.env }}', and the variable of a forEach", "environment must be a name, not an expression")
	case each.HasObjects():
		k.checkMemberEnvironment(path, environment, each)
	case !isMemberRef(environment, each.As):
		k.errorAtValue(path, "wrong-value", "use '${{ "+each.As+" }}'", "environment must be a name or the forEach variable alone")
	}
}
