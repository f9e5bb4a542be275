package definitions_test

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// applyFromSource applies files as the full contents of a source.
func from(t *testing.T, s *definitions.Store, source string, files ...parse.File) *events.Applied {
	t.Helper()
	applied, err := s.Apply(t.Context(), definitions.Change{Source: source, Files: files, Prune: true})
	if err != nil {
		t.Fatal(err)
	}
	return applied
}

// describeOutcomes returns the outcome for each definition that a change affected.
func became(a *events.Applied) string {
	var lines []string
	for _, d := range a.Definitions {
		if d.Change != "unchanged" {
			lines = append(lines, d.Name+" "+d.Change)
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

func inForce(s *definitions.Store) string {
	var names []string
	for _, d := range s.List().Definitions {
		names = append(names, d.Name+" of "+d.Source)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

func want(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func document(name, text string) parse.File {
	return parse.File{Name: name, Content: []byte("apiVersion: penstock/v1\n" + text)}
}

func TestPrune_RemovesOnlyOwnDocuments(t *testing.T) {
	kv := natstest.Bucket(t)
	s := open(t, kv)
	from(t, s, "folder:/a", workflow("one", "notify"), workflow("two", "notify"))
	pinned := s.Current()
	from(t, s, "folder:/b", workflow("three", "notify"))
	apply(t, s, workflow("four", "notify"))
	applied := from(t, s, "folder:/a", workflow("two", "notify"))
	want(t, "the change", became(applied), "one removed")
	all := "four of , three of folder:/b, two of folder:/a"
	want(t, "in force", inForce(s), all)
	want(t, "in force after a restart", inForce(open(t, kv)), all)
	if cat, err := open(t, kv).ByDigest(pinned.Digest); err != nil || cat.Workflows["one"] == nil {
		t.Errorf("a run that is pinned to it finds %v, %v", cat, err)
	}
}

func TestPrune_SkippedWhileSourceIsPartlyUnreadable(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	from(t, s, "folder:/a", workflow("one", "notify"), workflow("two", "notify"))
	half := parse.File{Name: "one.yaml", Content: workflow("one", "notify").Content[:70]}
	for name, files := range map[string][]parse.File{
		"a file that is cut off": {half, workflow("two", "notify")},
		"a file that is no YAML": {{Name: "x.yaml", Content: []byte("\t}")}, workflow("two", "notify")},
		"a file too large":       {{Name: "x.yaml", Content: make([]byte, parse.MaxFile+1)}, workflow("two", "notify")},
		"nothing":                nil,
	} {
		if applied := from(t, s, "folder:/a", files...); applied.Text == "" || strings.Contains(became(applied), "removed") {
			t.Errorf("%s: %s told %q", name, became(applied), applied.Text)
		}
		want(t, name, inForce(s), "one of folder:/a, two of folder:/a")
	}
}

func TestPrune_KeepsDependencies(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	kind := document("kind.yaml", "kind: TaskKind\nmetadata: {name: noop}\nspec: {runs: once, inputs: {text: string, channel: string}}\n")
	from(t, s, "folder:/a", kind, workflow("one", "noop"))
	from(t, s, "folder:/b", workflow("two", "noop"))
	applied := from(t, s, "folder:/a", workflow("three", "notify"))
	want(t, "the change", became(applied), "one removed, three created")
	for _, part := range []string{"TaskKind noop was removed from folder:/a but stays active", "Workflow two (two.yaml:1:1)"} {
		if !strings.Contains(applied.Text, part) {
			t.Errorf("told %q, want %q in it", applied.Text, part)
		}
	}
	from(t, s, "folder:/b", workflow("two", "notify"))
	want(t, "once nothing needs it", became(from(t, s, "folder:/a", workflow("three", "notify"))), "noop removed")
}

func TestApply_RejectsChangeThatBreaksOthers(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	kind := func(inputs string) parse.File {
		return document("kind.yaml", "kind: TaskKind\nmetadata: {name: noop}\nspec: {runs: once, inputs: {"+inputs+"}}\n")
	}
	from(t, s, "folder:/a", kind("text: string, channel: string"))
	from(t, s, "folder:/b", workflow("two", "noop"))
	applied := from(t, s, "folder:/a", kind("other: string"), workflow("one", "notify"))
	want(t, "the change", became(applied), "noop refused, one created")
	if !strings.Contains(applied.Text, "TaskKind noop was not applied because it would break Workflow two (two.yaml:1:1)") {
		t.Errorf("told %q", applied.Text)
	}
	if s.Current().Workflows["two"] == nil || s.Current().Kinds["noop"].Spec.Inputs["text"] == "" {
		t.Error("the good definition is lost")
	}
}

func TestApply_TemplateUpdatesWorkflowsUnlessItBreaksThem(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	template := func(name, states string) parse.File {
		return document(name, "kind: WorkflowTemplate\nmetadata: {name: base}\nspec: {initial: a, states: {"+states+"}}\n")
	}
	from(t, s, "folder:/a", template("base.yaml", "a: {final: succeeded}"))
	from(t, s, "folder:/b", document("two.yaml", "kind: Workflow\nmetadata: {name: two}\nspec: {extends: base, states: {a: {message: here}}}\n"))
	before := s.Current().Workflows["two"]
	want(t, "a change", became(from(t, s, "folder:/a", template("base.yaml", "a: {final: failed}"))), "base changed")
	if now := s.Current().Workflows["two"]; before.Spec.States["a"].Final != "succeeded" || now.Spec.States["a"].Final != "failed" || now.Spec.States["a"].Message == nil {
		t.Errorf("the workflow was %+v, and is %+v", before.Spec.States["a"], now.Spec.States["a"])
	}
	for name, applied := range map[string]*events.Applied{
		"one that breaks it": from(t, s, "folder:/a", template("base.yaml", "a: {task: nothing, next: b}")),
		"none":               from(t, s, "folder:/a", workflow("one", "notify")),
	} {
		if !strings.Contains(applied.Text, "Workflow two (two.yaml:1:1)") {
			t.Errorf("%s: told %q", name, applied.Text)
		}
		if w := s.Current().Workflows["two"]; w == nil || w.Spec.States["a"].Final != "failed" {
			t.Errorf("%s: the good definition is lost", name)
		}
	}
}

func TestApply_RevokesRolesImmediately(t *testing.T) {
	kv := natstest.Bucket(t)
	s := open(t, kv)
	s.Hold("folder:/a", "folder:/b")
	roles := func(held string) parse.File {
		return document("roles.yaml", "kind: Roles\nmetadata: {name: acme}\nspec: {roles: {"+held+"}}\n")
	}
	asks := document("ask.yaml", `kind: Workflow
metadata: {name: ask}
spec:
  initial: a
  states:
    a: {approval: {quorum: [{role: manager, count: 1}], rule: 'approvals.exists(a, "manager" in a.roles)', expires: 1h}, next: z, onFail: z}
    z: {final: succeeded}
`)
	from(t, s, "folder:/a", roles("manager: {users: [marta]}"))
	from(t, s, "folder:/b", asks)
	for held, problem := range map[string]string{"manager: {}": "nobody who may approve has it", "boss: {users: [marta]}": "there is no role manager"} {
		applied := from(t, s, "folder:/a", roles(held), workflow("one", "notify"))
		if !strings.Contains(became(applied), "acme changed") || !strings.Contains(applied.Text, problem) {
			t.Errorf("%s: %s, told %q", held, became(applied), applied.Text)
		}
		again := from(t, s, "folder:/b", asks)
		if became(again) != "" || !strings.Contains(again.Text, problem) {
			t.Errorf("%s: the workflow itself: %s, told %q", held, became(again), again.Text)
		}
		for name, s := range map[string]*definitions.Store{"now": s, "after a restart": open(t, kv)} {
			if s.Current().Workflows["ask"] == nil || len(s.Current().Holders("manager")) > 0 {
				t.Errorf("%s, %s: marta is still a manager, or the workflow is lost", held, name)
			}
		}
		if other := apply(t, s, workflow("three", "notify")); other.Text != "" {
			t.Errorf("%s: who applies something else is told %q", held, other.Text)
		}
	}
	want(t, "the roles removed", became(from(t, s, "folder:/a", workflow("one", "notify"))), "acme removed")
}

// An upgrade with stricter checks deactivates nothing.
func TestStricterChecksKeepDocumentActive(t *testing.T) {
	kv := natstest.Bucket(t)
	source := "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: prod}\nspec: {target: {a: {}, b: {}}, breakGlass: {roles: [nobody]}}\n"
	if set, _ := parse.Files([]parse.File{{Name: "x.yaml", Content: []byte(source)}}); len(set.Documents) > 0 {
		t.Fatal("today's checks accept it")
	}
	apply(t, open(t, kv), workflow("first", "notify"))
	sum := sha256.Sum256([]byte(source))
	digest := addStored(t, kv, "Environment", "prod", source, hex.EncodeToString(sum[:]))
	s := open(t, kv)
	if s.Current().Environments["prod"] == nil {
		t.Fatal("the environment has vanished")
	}
	if applied := apply(t, s, workflow("one", "notify")); became(applied) != "one created" || applied.Text != "" {
		t.Errorf("%s, told %q", became(applied), applied.Text)
	}
	if cat, err := s.ByDigest(digest); err != nil || cat.Environments["prod"] == nil {
		t.Errorf("a run that is pinned to it finds %v, %v", cat, err)
	}
	if applied := apply(t, s, document("x.yaml", strings.Replace(source[len("apiVersion: penstock/v1\n"):], "nobody", "else", 1))); became(applied) != "prod refused" {
		t.Errorf("a new text with the same fault: %s", became(applied))
	}
}

func TestApply_FirstSourceWins(t *testing.T) {
	s := open(t, natstest.Bucket(t))
	s.Hold("folder:/a", "folder:/b")
	from(t, s, "folder:/a", workflow("one", "notify"))
	applied := from(t, s, "folder:/b", workflow("one", "notify"), workflow("two", "notify"))
	want(t, "the change", became(applied), "one refused, two created")
	if !strings.Contains(applied.Text, "Workflow one is already defined at one.yaml:1:1 of folder:/a") {
		t.Errorf("told %q", applied.Text)
	}
	if applied := apply(t, s, workflow("one", "notify")); !strings.Contains(applied.Text, "of folder:/a") {
		t.Errorf("who applies it is told %q", applied.Text)
	}
	from(t, s, "folder:/a", workflow("other", "notify"))
	from(t, s, "folder:/b", workflow("one", "notify"), workflow("two", "notify"))
	want(t, "when the first gives it up", inForce(s), "one of folder:/b, other of folder:/a, two of folder:/b")
}

func TestApply_ReplacesUnwatchedSourceAndKeepsNewOrigin(t *testing.T) {
	kv := natstest.Bucket(t)
	s := open(t, kv)
	from(t, s, "apply:release", workflow("one", "notify"))
	before := s.Current().Digest
	s.Hold("git+https://host/repository")
	one := workflow("one", "notify")
	one.Commit, one.Author = "c1", "ana@acme.example"
	from(t, s, "git+https://host/repository", one)
	one.Commit, one.Author = "c2", "li@acme.example" // the same document in a later commit
	from(t, s, "git+https://host/repository", one)
	for name, s := range map[string]*definitions.Store{"now": s, "after a restart": open(t, kv)} {
		d := s.List().Definitions[0]
		if d.Source != "git+https://host/repository" || d.Commit != "c1" || d.Author != "ana@acme.example" || s.Current().Digest != before {
			t.Errorf("%s: %+v", name, d)
		}
		if o := s.Current().Workflows["one"].Origin; o.Commit != "c1" || o.Source != d.Source {
			t.Errorf("%s: the workflow says %+v", name, o)
		}
	}
}

func TestRemember_RoundTrip(t *testing.T) {
	kv := natstest.Bucket(t)
	m := definitions.Memory{Told: "x", Commit: "c1", Unreachable: true}
	if err := open(t, kv).Remember(t.Context(), "folder:/a b", m); err != nil {
		t.Fatal(err)
	}
	s := open(t, kv)
	if got, err := s.Recall(t.Context(), "folder:/a b"); err != nil || got != m {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := s.Recall(t.Context(), "folder:/b"); err != nil || got != (definitions.Memory{}) {
		t.Errorf("%+v, %v", got, err)
	}
}
