package workflows

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/go-playground/validator/v10"
)

// Check returns the problems in all documents of a catalog that can be found without
// compiling expressions. Each problem has the position of its document; package
// parse refines it to the key.
func Check(c *Catalog) []Problem {
	var problems []Problem
	ck := NewChecker(c)
	for _, doc := range allDocuments(c) {
		problems = append(problems, ck.Document(doc)...)
	}
	return problems
}

// A Checker checks the documents of one catalog and caches what they share. It is
// safe for concurrent use as long as the catalog does not change.
type Checker struct {
	catalog *Catalog

	roleNames      func() []string            // the names of all roles, sorted
	childWorkflows func() map[string][]string // the workflows that each workflow starts
	allLockOrders  func() lockOrders          // states that request an environment while the run holds another
	cycleIDs       func() map[string]int      // for workflows that start each other in a cycle, the ID of the cycle

	catalogDigest func() string // digest of all documents
}

// NewChecker returns a Checker for the documents of a catalog.
func NewChecker(c *Catalog) *Checker {
	ck := &Checker{catalog: c}
	ck.roleNames = sync.OnceValue(c.roleNames)
	ck.childWorkflows = sync.OnceValue(ck.findChildWorkflows)
	ck.allLockOrders = sync.OnceValue(ck.collectLockOrders)
	ck.cycleIDs = sync.OnceValue(ck.findCycles)
	ck.catalogDigest = sync.OnceValue(ck.computeCatalogDigest)
	return ck
}

// Document returns the problems in the keys and names of one document: a *Workflow,
// *Environment, *Roles, *Channel, *TaskKind, *Policy, *Flag, *Scenario or
// *WorkflowTemplate. References are resolved in the catalog.
func (ck *Checker) Document(doc any) []Problem {
	k := &docChecker{Checker: ck}
	if w, ok := doc.(*Workflow); ok {
		if _, whole := ck.catalog.Extended(w); !whole { // missing keys may be defined in the template
			k.origin = w.Origin.Pos
			requireKnownKey(k, "spec.extends", refWorkflowTemplate, w.Spec.Extends, ck.catalog.Templates)
			return k.collectProblems()
		}
	}
	k.checkValidateTags(doc)
	kind, m, origin := Head(doc)
	if k.origin = origin.Pos; kind != KindRoles && kind != KindScenario {
		k.checkDocumentName(m.Name)
	}
	switch d := doc.(type) {
	case *Workflow:
		k.checkWorkflow(d)
	case *Environment:
		k.checkEnvironment(d)
	case *Roles:
		k.checkRoles(d)
	case *Channel:
		k.checkChannel(d)
	case *Policy:
		k.checkPolicy(d)
	case *Flag:
		k.checkFlag(d)
	case *TaskKind:
		k.checkTaskKind(d)
	case *Scenario:
		k.checkScenario(d)
	case *WorkflowTemplate:
		k.checkTemplate(d)
	}
	return k.collectProblems()
}

// docChecker collects the problems of one document.
type docChecker struct {
	*Checker
	reading        *Reading
	origin         Pos
	workflow       *Workflow // set by checkWorkflow
	problems       []Problem
	rrulesExpanded int // recurrence rules expanded so far
}

// collectProblems returns the problems. Those without a position get the document's
// position.
func (k *docChecker) collectProblems() []Problem {
	for i := range k.problems {
		if k.problems[i].Pos.Line == 0 {
			k.problems[i].Pos = k.origin
		}
	}
	return k.problems
}

func (k *docChecker) errorAtKey(path, code, hint, format string, args ...any) *Problem {
	return k.addProblem(Problem{Path: path, Code: code, Hint: hint, Message: fmt.Sprintf(format, args...)})
}

// maxProblems is the maximum number of problems reported for one document.
const maxProblems = 200

// addProblem records p and returns a pointer to the stored problem. Past
// maxProblems, p is dropped and the pointer is to a copy.
func (k *docChecker) addProblem(p Problem) *Problem {
	if len(k.problems) == maxProblems { // always report an error, because the unchecked part of the document may have errors
		k.problems = append(k.problems, Problem{Code: "too-many-problems", Hint: "the rest of the document was not checked", Message: fmt.Sprintf("the document has more than %d problems", maxProblems)})
	}
	if len(k.problems) > maxProblems {
		return &p
	}
	k.problems = append(k.problems, p)
	return &k.problems[len(k.problems)-1]
}

// errorAtValue reports an error at the value of path rather than at its key.
func (k *docChecker) errorAtValue(path, code, hint, format string, args ...any) *Problem {
	p := k.errorAtKey(path, code, hint, format, args...)
	p.AtValue = true
	return p
}

func (k *docChecker) warnAtKey(path, code, hint, format string, args ...any) {
	k.errorAtKey(path, code, hint, format, args...).Warning = true
}

// warnAtValue reports a warning at the value of path.
func (k *docChecker) warnAtValue(path, code, hint, format string, args ...any) {
	k.errorAtValue(path, code, hint, format, args...).Warning = true
}

// reportMissingKey reports that a required key is absent. path is the key or its parent.
func (k *docChecker) reportMissingKey(path, key, hint string) {
	k.errorAtKey(path, "missing", hint, "%s is required", key).MissingKey = key
}

// refKind is a kind of thing that definitions refer to by name.
type refKind struct {
	noun string // for messages
	code string // the problem code for an unknown name
}

var (
	refAction           = refKind{"action", "unknown-action"}
	refChannel          = refKind{"channel", "unknown-channel"}
	refEnvironment      = refKind{"environment", "unknown-environment"}
	refFlag             = refKind{"flag", "unknown-flag"}
	refOutcome          = refKind{"outcome", "unknown-outcome"}
	refRole             = refKind{"role", "unknown-role"}
	refState            = refKind{"state", "unknown-state"}
	refTaskKind         = refKind{"task kind", "unknown-task-kind"}
	refVariant          = refKind{"variant", "unknown-variant"}
	refWorkflow         = refKind{"workflow", "unknown-workflow"}
	refWorkflowTemplate = refKind{"workflow template", "unknown-workflow-template"}
)

// requireKnownName reports an error unless name is empty or in names, and returns
// whether it is valid.
func (k *docChecker) requireKnownName(path string, what refKind, name string, names []string) bool {
	if name == "" || slices.Contains(names, name) {
		return true
	}
	if len(k.problems) > maxProblems {
		return false
	}
	k.errorAtValue(path, what.code, suggestName(name, names), "%s %q not found", what.noun, name)
	return false
}

// requireKnownKey is requireKnownName for the keys of m.
func requireKnownKey[T any](k *docChecker, path string, what refKind, name string, m map[string]T) bool {
	if _, ok := m[name]; ok || name == "" {
		return true
	}
	return k.requireKnownName(path, what, name, sortedKeys(m))
}

// rejectUndeclared reports the given inputs or outputs (what) that owner does not
// declare.
func rejectUndeclared[T, U any](k *docChecker, path, what, owner string, given map[string]T, declared map[string]U) {
	for _, name := range sortedKeys(given) {
		if _, ok := declared[name]; !ok {
			k.errorAtKey(Join(path, name), "unknown-"+what, suggestName(name, sortedKeys(declared)), "%s has no %s %q", owner, what, name)
		}
	}
}

// checkValueType reports a value that does not have its declared type, with name as
// the message prefix. An invalid type is reported at its declaration instead.
func (k *docChecker) checkValueType(path, name string, declared Type, value any) {
	if _, err := declared.convert(value); err != nil && declared.Valid() {
		k.errorAtValue(path, "wrong-type", "", "%s%s", name, err.Detail())
	}
}

// suggestName returns the hint for an unknown name.
func suggestName(name string, names []string) string {
	if near := Nearest(name, names); near != "" {
		return "did you mean " + near + "?"
	}
	if len(names) == 0 {
		return "none are defined"
	}
	names = slices.Sorted(slices.Values(names))
	if len(names) > 12 {
		names = append(names[:12:12], "…")
	}
	return "available: " + strings.Join(names, ", ")
}

func (k *docChecker) checkDocumentName(name string) {
	if name != "" && !documentNamePattern.MatchString(name) {
		k.errorAtValue("metadata.name", "bad-name", "use lowercase letters, digits and hyphens, at most 63 characters", "invalid document name %q", name)
	}
}

func indexPath(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }

func sortedKeys[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

// tagValidator returns the shared validator for the validate struct tags.
var tagValidator = sync.OnceValue(func() *validator.Validate {
	v := validator.New(validator.WithRequiredStructEnabled())
	v.RegisterTagNameFunc(func(f reflect.StructField) string {
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if option == "inline" {
			return inlineMarker
		}
		return name
	})
	return v
})

// inlineMarker is the name of an inlined struct in the validator's paths.
const inlineMarker = "inline~"

// checkValidateTags enforces the validate struct tags: required keys, enums and
// sizes.
func (k *docChecker) checkValidateTags(doc any) {
	err := tagValidator().Struct(doc)
	found, ok := errors.AsType[validator.ValidationErrors](err)
	if !ok {
		return
	}
	for _, e := range found {
		path := keyPath(e.Namespace())
		name := e.Field()
		switch e.Tag() {
		case "required":
			if e.Kind() == reflect.Int || e.Kind() == reflect.Int64 { // an integer of 0 is indistinguishable from an omitted key
				k.errorAtValue(path, "missing", "", "%s is required and must not be 0", name).MissingKey = name
				continue
			}
			k.reportMissingKey(path, name, "")
		case "oneof":
			words := strings.Fields(e.Param())
			value := e.Value().(string)
			hint := "use one of " + strings.Join(words, ", ")
			if near := Nearest(value, words); near != "" {
				hint = "did you mean " + near + "?"
			}
			k.errorAtValue(path, "unknown-word", hint, "invalid value for %s: %q", name, value)
		case "min":
			if e.Kind() == reflect.Map || e.Kind() == reflect.Slice {
				k.errorAtKey(path, "too-few", "", "%s must have %s or more entries", name, e.Param())
				continue
			}
			k.errorAtValue(path, "too-small", "", "%s must be at least %s, got %v", name, e.Param(), e.Value())
		case "len":
			k.errorAtValue(path, "wrong-size", "", "%s has %d entries, but must have exactly %s", name, reflect.ValueOf(e.Value()).Len(), e.Param())
		case "max":
			if e.Kind() == reflect.String {
				k.errorAtValue(path, "too-long", "", "%s must be at most %s characters long", name, e.Param())
				continue
			}
			k.errorAtValue(path, "too-large", "", "%s must be at most %s, got %v", name, e.Param(), e.Value())
		default:
			k.errorAtValue(path, "wrong-value", "", "%s fails validation rule %s", name, e.Tag())
		}
	}
}

// keyPath turns the validator's Workflow.spec.states[build].inline~.task into
// spec.states.build.task. Digits in brackets are the index of a list.
func keyPath(namespace string) string {
	_, rest, _ := strings.Cut(namespace, ".")
	path := ""
	for rest != "" {
		if rest[0] == '.' {
			rest = rest[1:]
			continue
		}
		if rest[0] == '[' {
			end := strings.IndexByte(rest, ']')
			if end < 0 {
				break
			}
			key := rest[1:end]
			if _, err := strconv.Atoi(key); err == nil {
				path += "[" + key + "]"
			} else {
				path = Join(path, key)
			}
			rest = rest[end+1:]
			continue
		}
		end := strings.IndexAny(rest, ".[")
		if end < 0 {
			end = len(rest)
		}
		if key := rest[:end]; key != inlineMarker {
			path = Join(path, key)
		}
		rest = rest[end:]
	}
	return path
}
