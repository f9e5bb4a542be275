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
func applyFromSource(t *testing.T, s *definitions.Store, source string, files ...parse.File) *events.Applied {
	t.Helper()
	applied, err := s.Apply(t.Context(), definitions.Change{Source: source, Files: files, Prune: true})
	if err != nil {
		t.Fatal(err)
	}
	return applied
}

// describeOutcomes returns the outcome for each definition that a change affected.
func describeOutcomes(a *events.Applied) string {
	var lines []string
	for _, d := range a.Definitions {
		if d.Change != "unchanged" {
			lines = append(lines, d.Name+" "+d.Change)
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, ", ")
}

func describeActive(s *definitions.Store) string {
	var names []string
	for _, d := range s.List().Definitions {
		names = append(names, d.Name+" of "+d.Source)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

func assertEqual(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func documentFile(name, text string) parse.File {
	return parse.File{Name: name, Content: []byte("apiVersion: penstock/v1\n" + text)}
}

func TestPrune_RemovesOnlyOwnDocuments(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	applyFromSource(t, s, "folder:/a", workflowFile("one", "notify"), workflowFile("two", "notify"))
	pinned := s.Current()
	applyFromSource(t, s, "folder:/b", workflowFile("three", "notify"))
	apply(t, s, workflowFile("four", "notify"))
	applied := applyFromSource(t, s, "folder:/a", workflowFile("two", "notify"))
	assertEqual(t, "the change", describeOutcomes(applied), "one removed")
	all := "four of , three of folder:/b, two of folder:/a"
	assertEqual(t, "active definitions", describeActive(s), all)
	assertEqual(t, "active definitions after a restart", describeActive(openStore(t, kv)), all)
	if cat, err := openStore(t, kv).ByDigest(pinned.Digest); err != nil || cat.Workflows["one"] == nil {
		t.Errorf("a run that is pinned to it finds %v, %v", cat, err)
	}
}

func TestPrune_SkippedWhileSourceIsPartlyUnreadable(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	applyFromSource(t, s, "folder:/a", workflowFile("one", "notify"), workflowFile("two", "notify"))
	half := parse.File{Name: "one.yaml", Content: workflowFile("one", "notify").Content[:70]}
	for name, files := range map[string][]parse.File{
		"a file that is cut off": {half, workflowFile("two", "notify")},
		"invalid YAML":           {{Name: "x.yaml", Content: []byte("\t}")}, workflowFile("two", "notify")},
		"a file too large":       {{Name: "x.yaml", Content: make([]byte, parse.MaxFile+1)}, workflowFile("two", "notify")},
		"nothing":                nil,
	} {
		if applied := applyFromSource(t, s, "folder:/a", files...); applied.Text == "" || strings.Contains(describeOutcomes(applied), "removed") {
			t.Errorf("%s: %s told %q", name, describeOutcomes(applied), applied.Text)
		}
		assertEqual(t, name, describeActive(s), "one of folder:/a, two of folder:/a")
	}
}

func TestPrune_KeepsDependencies(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	kind := documentFile("kind.yaml", "kind: TaskKind\nmetadata: {name: noop}\nspec: {runs: once, inputs: {text: string, channel: string}}\n")
	applyFromSource(t, s, "folder:/a", kind, workflowFile("one", "noop"))
	applyFromSource(t, s, "folder:/b", workflowFile("two", "noop"))
	applied := applyFromSource(t, s, "folder:/a", workflowFile("three", "notify"))
	assertEqual(t, "the change", describeOutcomes(applied), "one removed, three created")
	for _, part := range []string{"TaskKind noop was removed from folder:/a but stays active", "Workflow two (two.yaml:1:1)"} {
		if !strings.Contains(applied.Text, part) {
			t.Errorf("told %q, want %q in it", applied.Text, part)
		}
	}
	applyFromSource(t, s, "folder:/b", workflowFile("two", "notify"))
	assertEqual(t, "once nothing needs it", describeOutcomes(applyFromSource(t, s, "folder:/a", workflowFile("three", "notify"))), "noop removed")
}

func TestApply_RejectsChangeThatBreaksOthers(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	kind := func(inputs string) parse.File {
		return documentFile("kind.yaml", "kind: TaskKind\nmetadata: {name: noop}\nspec: {runs: once, inputs: {"+inputs+"}}\n")
	}
	applyFromSource(t, s, "folder:/a", kind("text: string, channel: string"))
	applyFromSource(t, s, "folder:/b", workflowFile("two", "noop"))
	applied := applyFromSource(t, s, "folder:/a", kind("other: string"), workflowFile("one", "notify"))
	assertEqual(t, "the change", describeOutcomes(applied), "noop refused, one created")
	if !strings.Contains(applied.Text, "TaskKind noop was not applied because it would break Workflow two (two.yaml:1:1)") {
		t.Errorf("told %q", applied.Text)
	}
	if s.Current().Workflows["two"] == nil || s.Current().Kinds["noop"].Spec.Inputs["text"] == "" {
		t.Error("the good definition is lost")
	}
}

func TestApply_TemplateUpdatesWorkflowsUnlessItBreaksThem(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	template := func(name, states string) parse.File {
		return documentFile(name, "kind: WorkflowTemplate\nmetadata: {name: base}\nspec: {initial: a, states: {"+states+"}}\n")
	}
	applyFromSource(t, s, "folder:/a", template("base.yaml", "a: {final: succeeded}"))
	applyFromSource(t, s, "folder:/b", documentFile("two.yaml", "kind: Workflow\nmetadata: {name: two}\nspec: {extends: base, states: {a: {message: here}}}\n"))
	before := s.Current().Workflows["two"]
	assertEqual(t, "a change", describeOutcomes(applyFromSource(t, s, "folder:/a", template("base.yaml", "a: {final: failed}"))), "base changed")
	if now := s.Current().Workflows["two"]; before.Spec.States["a"].Final != "succeeded" || now.Spec.States["a"].Final != "failed" || now.Spec.States["a"].Message == nil {
		t.Errorf("the workflow was %+v, and is %+v", before.Spec.States["a"], now.Spec.States["a"])
	}
	for name, applied := range map[string]*events.Applied{
		"one that breaks it": applyFromSource(t, s, "folder:/a", template("base.yaml", "a: {task: nothing, next: b}")),
		"none":               applyFromSource(t, s, "folder:/a", workflowFile("one", "notify")),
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
	s := openStore(t, kv)
	s.Hold("folder:/a", "folder:/b")
	roles := func(held string) parse.File {
		return documentFile("roles.yaml", "kind: Roles\nmetadata: {name: acme}\nspec: {roles: {"+held+"}}\n")
	}
	asks := documentFile("ask.yaml", `kind: Workflow
metadata: {name: ask}
spec:
  initial: a
  states:
    a: {approval: {quorum: [{role: manager, count: 1}], rule: 'approvals.exists(a, "manager" in a.roles)', expires: 1h}, next: z, onFail: z}
    z: {final: succeeded}
`)
	applyFromSource(t, s, "folder:/a", roles("manager: {users: [marta]}"))
	applyFromSource(t, s, "folder:/b", asks)
	for held, problem := range map[string]string{"manager: {}": "no eligible user has that role", "boss: {users: [marta]}": `role "manager" not found`} {
		applied := applyFromSource(t, s, "folder:/a", roles(held), workflowFile("one", "notify"))
		if !strings.Contains(describeOutcomes(applied), "acme changed") || !strings.Contains(applied.Text, problem) {
			t.Errorf("%s: %s, told %q", held, describeOutcomes(applied), applied.Text)
		}
		again := applyFromSource(t, s, "folder:/b", asks)
		if describeOutcomes(again) != "" || !strings.Contains(again.Text, problem) {
			t.Errorf("%s: the workflow itself: %s, told %q", held, describeOutcomes(again), again.Text)
		}
		for name, s := range map[string]*definitions.Store{"now": s, "after a restart": openStore(t, kv)} {
			if s.Current().Workflows["ask"] == nil || len(s.Current().Holders("manager")) > 0 {
				t.Errorf("%s, %s: marta is still a manager, or the workflow is lost", held, name)
			}
		}
		if other := apply(t, s, workflowFile("three", "notify")); other.Text != "" {
			t.Errorf("%s: who applies something else is told %q", held, other.Text)
		}
	}
	assertEqual(t, "the roles removed", describeOutcomes(applyFromSource(t, s, "folder:/a", workflowFile("one", "notify"))), "acme removed")
}

// An upgrade with stricter checks deactivates nothing.
func TestStricterChecksKeepDocumentActive(t *testing.T) {
	kv := natstest.Bucket(t)
	source := "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: prod}\nspec: {target: {a: {}, b: {}}, breakGlass: {roles: [nobody]}}\n"
	if set, _ := parse.Files([]parse.File{{Name: "x.yaml", Content: []byte(source)}}); len(set.Documents) > 0 {
		t.Fatal("today's checks accept it")
	}
	apply(t, openStore(t, kv), workflowFile("first", "notify"))
	sum := sha256.Sum256([]byte(source))
	digest := addStored(t, kv, "Environment", "prod", source, hex.EncodeToString(sum[:]))
	s := openStore(t, kv)
	if s.Current().Environments["prod"] == nil {
		t.Fatal("the environment has vanished")
	}
	if applied := apply(t, s, workflowFile("one", "notify")); describeOutcomes(applied) != "one created" || applied.Text != "" {
		t.Errorf("%s, told %q", describeOutcomes(applied), applied.Text)
	}
	if cat, err := s.ByDigest(digest); err != nil || cat.Environments["prod"] == nil {
		t.Errorf("a run that is pinned to it finds %v, %v", cat, err)
	}
	if applied := apply(t, s, documentFile("x.yaml", strings.Replace(source[len("apiVersion: penstock/v1\n"):], "nobody", "else", 1))); describeOutcomes(applied) != "prod refused" {
		t.Errorf("a new text with the same fault: %s", describeOutcomes(applied))
	}
}

func TestApply_FirstSourceWins(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	s.Hold("folder:/a", "folder:/b")
	applyFromSource(t, s, "folder:/a", workflowFile("one", "notify"))
	applied := applyFromSource(t, s, "folder:/b", workflowFile("one", "notify"), workflowFile("two", "notify"))
	assertEqual(t, "the change", describeOutcomes(applied), "one refused, two created")
	if !strings.Contains(applied.Text, "Workflow one is already defined at one.yaml:1:1 in folder:/a") {
		t.Errorf("told %q", applied.Text)
	}
	if applied := apply(t, s, workflowFile("one", "notify")); !strings.Contains(applied.Text, "in folder:/a") {
		t.Errorf("who applies it is told %q", applied.Text)
	}
	applyFromSource(t, s, "folder:/a", workflowFile("other", "notify"))
	applyFromSource(t, s, "folder:/b", workflowFile("one", "notify"), workflowFile("two", "notify"))
	assertEqual(t, "when the first gives it up", describeActive(s), "one of folder:/b, other of folder:/a, two of folder:/b")
}

func TestApply_ReplacesUnwatchedSourceAndKeepsNewOrigin(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	applyFromSource(t, s, "apply:release", workflowFile("one", "notify"))
	before := s.Current().Digest
	s.Hold("git+https://host/repository")
	one := workflowFile("one", "notify")
	one.Commit, one.Author = "c1", "ana@acme.example"
	applyFromSource(t, s, "git+https://host/repository", one)
	one.Commit, one.Author = "c2", "li@acme.example" // the same document in a later commit
	applyFromSource(t, s, "git+https://host/repository", one)
	for name, s := range map[string]*definitions.Store{"now": s, "after a restart": openStore(t, kv)} {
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
	if err := openStore(t, kv).Remember(t.Context(), "folder:/a b", m); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, kv)
	if got, err := s.Recall(t.Context(), "folder:/a b"); err != nil || got != m {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := s.Recall(t.Context(), "folder:/b"); err != nil || got != (definitions.Memory{}) {
		t.Errorf("%+v, %v", got, err)
	}
}
