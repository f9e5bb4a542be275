package definitions_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func openStore(t *testing.T, kv jetstream.KeyValue) *definitions.Store {
	t.Helper()
	s, err := definitions.Open(t.Context(), kv, slog.New(slog.DiscardHandler), true)
	if err != nil {
		t.Fatal(err)
	}
	if s.Owner() == definitions.ByHand { // without an owner, sources may apply anything
		setOwner(t, s, "")
	}
	return s
}

func setOwner(t *testing.T, s *definitions.Store, source string) {
	t.Helper()
	if _, err := s.SetOwner(t.Context(), source, nil, func() bool { return true }); err != nil {
		t.Fatal(err)
	}
}

func workflowFile(name, kind string) parse.File {
	return parse.File{Name: name + ".yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: " + name +
		"}\nspec:\n  initial: a\n  states:\n    a: {task: " + kind + ", with: {text: hello, channel: c}, next: z, onFail: z}\n    z: {final: succeeded}\n")}
}

// addStored adds a document to the current catalog, as an older version that
// accepted it would have, and returns the catalog's digest.
func addStored(t *testing.T, kv jetstream.KeyValue, kind, name, source, digest string) string {
	t.Helper()
	current, err := kv.Get(t.Context(), "current")
	if err != nil {
		t.Fatal(err)
	}
	list, err := kv.Get(t.Context(), "catalog."+strings.TrimPrefix(string(current.Value()), "sha256:"))
	if err != nil {
		t.Fatal(err)
	}
	more := strings.TrimSuffix(string(list.Value()), "]") + `,{"kind":"` + kind + `","name":"` + name + `","digest":"sha256:` + digest + `","origin":{}}]`
	for key, value := range map[string]string{"doc." + digest: source, "catalog.01d0": more, "current": "sha256:01d0"} {
		if _, err := kv.PutString(t.Context(), key, value); err != nil {
			t.Fatal(err)
		}
	}
	return "sha256:01d0"
}

func TestOpen_SkipsOnlyUnparsableDocument(t *testing.T) {
	kv := natstest.Bucket(t)
	apply(t, openStore(t, kv), workflowFile("release", "notify"))
	old := addStored(t, kv, "Workflow", "late", "kind: [", "0ld")
	s := openStore(t, kv)
	now := s.Current()
	if now.Workflows["release"] == nil || now.Workflows["late"] != nil {
		t.Fatalf("in force are %v", now.Workflows)
	}
	if cat, err := s.ByDigest(old); err != nil || cat.Digest != old || cat.Workflows["release"] == nil {
		t.Errorf("a run that was started before finds %v, %v", cat, err)
	}
	// A run started now can still load its definitions after a restart.
	later := openStore(t, kv)
	apply(t, later, workflowFile("another", "notify"))
	for _, s := range []*definitions.Store{later, openStore(t, kv)} {
		if cat, err := s.ByDigest(now.Digest); err != nil || cat.Workflows["release"] == nil {
			t.Errorf("a run that was started meanwhile finds %v, %v", cat, err)
		}
	}
}

func TestOpen_DetectsDigestMismatch(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	apply(t, s, workflowFile("release", "notify"))
	old := addStored(t, kv, "Workflow", "late", string(workflowFile("late", "notify").Content), "0ld")
	if _, err := s.ByDigest(old); err == nil || !strings.Contains(err.Error(), "Workflow/late was modified") {
		t.Errorf("got %v", err)
	}
	if _, err := definitions.Open(t.Context(), kv, slog.New(slog.DiscardHandler), true); err == nil {
		t.Error("it is in force")
	}
}

func apply(t *testing.T, s *definitions.Store, files ...parse.File) *events.Applied {
	t.Helper()
	applied, err := s.Apply(t.Context(), definitions.Change{Files: files})
	if err != nil {
		t.Fatal(err)
	}
	return applied
}

func TestApply_SurvivesRestart(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	empty := s.Current().Digest
	if applied := apply(t, s, workflowFile("one", "notify")); applied.Definitions[0].Change != "created" {
		t.Errorf("%+v %s", applied.Definitions, applied.Text)
	}
	first := s.Current().Digest
	apply(t, s, workflowFile("two", "notify"))
	again := openStore(t, kv)
	if again.Current().Digest != s.Current().Digest || again.Current().Workflows["one"] == nil || again.Current().Workflows["two"] == nil {
		t.Errorf("after a restart: %+v", again.List())
	}
	for _, digest := range []string{empty, first} { // earlier catalogs must stay loadable, because runs refer to them
		if cat, err := again.ByDigest(digest); err != nil || cat.Digest != digest {
			t.Errorf("catalog %s: %v", digest, err)
		}
	}
	if _, err := again.ByDigest("sha256:00"); err == nil {
		t.Error("there are definitions that nobody stored")
	}
}

func TestApply_InvalidDocumentKeepsPreviousVersion(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	apply(t, s, workflowFile("one", "notify"))
	stood := s.Current().Workflows["one"].Origin.Digest
	applied := apply(t, s, workflowFile("one", "nothing"), workflowFile("two", "notify"))
	if !strings.Contains(applied.Text, "one.yaml:") || !strings.Contains(applied.Text, "nothing") {
		t.Errorf("told: %s", applied.Text)
	}
	if got := s.Current().Workflows["one"]; got == nil || got.Origin.Digest != stood {
		t.Error("the bad document has replaced the good one")
	}
	if s.Current().Workflows["two"] == nil {
		t.Error("the bad document has stopped a good one")
	}
}

func TestApply_DryRun(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	before := s.Current().Digest
	applied, err := s.Apply(t.Context(), definitions.Change{Files: []parse.File{workflowFile("one", "notify")}, DryRun: true})
	if err != nil || len(applied.Definitions) != 1 {
		t.Fatalf("%+v %v", applied, err)
	}
	if s.Current().Digest != before {
		t.Error("something is in force")
	}
}

func TestApply_Idempotent(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	apply(t, s, workflowFile("one", "notify"))
	before := s.Current().Digest
	if applied := apply(t, s, workflowFile("one", "notify")); applied.Definitions[0].Change != "unchanged" || s.Current().Digest != before {
		t.Errorf("%+v", applied.Definitions)
	}
}

func TestRead_ReturnsSourceText(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	apply(t, s, workflowFile("one", "notify"))
	first := s.Current().Workflows["one"].Origin.Digest
	old := workflowFile("one", "notify")
	apply(t, s, parse.File{Name: "again.yaml", Content: append([]byte("# newer\n"), old.Content...), Commit: "1f2e3d4", Author: "ana"}, workflowFile("two", "notify"))
	catalog := s.Current().Digest
	var read []events.DefinitionText
	for q := (events.ReadDefinitions{}); ; {
		page, err := s.Read(t.Context(), q, 1) // a one-byte limit yields one document per page
		if err != nil || len(page.Documents) != 1 {
			t.Fatalf("%+v, %v", page, err)
		}
		read = append(read, page.Documents...)
		if len(read) == 1 {
			apply(t, s, workflowFile("three", "notify")) // a change during pagination must not affect later pages
		}
		if page.Next == 0 {
			break
		}
		q = events.ReadDefinitions{Catalog: page.Catalog, After: page.Next}
	}
	if len(read) != 2 || catalog == s.Current().Digest {
		t.Fatalf("%d documents: %+v", len(read), read)
	}
	for _, d := range read {
		if d.Name == "one" && (!strings.HasPrefix(d.Text, "# newer\n") || d.Commit != "1f2e3d4" || d.Author != "ana" || d.File != "again.yaml") {
			t.Errorf("%+v", d)
		}
	}
	page, err := s.Read(t.Context(), events.ReadDefinitions{Digest: first}, 1<<20)
	if err != nil || len(page.Documents) != 1 || page.Documents[0].Text != string(old.Content) {
		t.Errorf("the one that is no longer in force: %+v, %v", page, err)
	}
	if _, err := s.Read(t.Context(), events.ReadDefinitions{Digest: "sha256:00"}, 1<<20); !errors.Is(err, jetstream.ErrKeyNotFound) {
		t.Errorf("one that never was: %v", err)
	}
}

func TestApply_WarnsAboutSubmittedAndAffectedDocuments(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	loose := documentFile("loose.yaml", "kind: Workflow\nmetadata: {name: loose}\nspec:\n  initial: a\n  states:\n"+
		"    a: {approval: {quorum: [{role: lead, count: 2}], exclude: [starter], expires: 1h}, next: z}\n    z: {final: succeeded}\n")
	people := func(names string) parse.File {
		return documentFile("roles.yaml", "kind: Roles\nmetadata: {name: people}\nspec:\n  users: {ana: {}, li: {}, marta: {}}\n"+
			"  roles: {lead: {users: ["+names+"]}}\n  permissions: [{roles: [lead], allow: ['*']}]\n")
	}
	told := func(what string, files []parse.File, want ...string) {
		t.Helper()
		text := apply(t, s, files...).Text
		for _, part := range want {
			if !strings.Contains(text, part) {
				t.Errorf("%s: %q is not told: %s", what, part, text)
			}
		}
		if len(want) == 0 && text != "" {
			t.Errorf("%s: told %s", what, text)
		}
	}
	told("what is new", []parse.File{loose, people("ana, li, marta")}, `loose.yaml:7:5: warning: state "a" may have no transition`)
	told("something else", []parse.File{workflowFile("one", "notify")})
	told("the same again", []parse.File{loose}, `loose.yaml:7:5: warning: state "a" may have no transition`)
	told("what makes another doubtful", []parse.File{people("ana, li")}, "loose.yaml:7", "warning", "lead")

	asked := ""
	applied, err := s.Apply(t.Context(), definitions.Change{Source: "apply:test", Files: []parse.File{workflowFile("one", "notify"), workflowFile("two", "notify")},
		Warn: func(_ *workflows.Catalog, w *workflows.Workflow) []workflows.Problem {
			asked += w.Metadata.Name
			return []workflows.Problem{{Pos: w.Origin.Pos, Warning: true, Message: "nobody does it"}}
		}})
	if err != nil || asked != "two" || !strings.Contains(applied.Text, "two.yaml:1:1: warning: nobody does it") {
		t.Errorf("of what is new it asks about %q and tells %q, %v", asked, applied.Text, err)
	}
}

func TestOwner_SharedByAllEngines(t *testing.T) {
	kv := natstest.Bucket(t)
	one, two := openStore(t, kv), openStore(t, kv)
	if one.Owner() != "" {
		t.Errorf("it belongs to %s", one.Owner())
	}
	for _, owner := range []string{"folder:/srv/platform", ""} {
		setOwner(t, one, owner)
		if changed, err := two.Refresh(t.Context()); !changed || err != nil || one.Owner() != owner || two.Owner() != owner || openStore(t, kv).Owner() != owner {
			t.Errorf("engines know %q and %q, changed %t, %v", one.Owner(), two.Owner(), changed, err)
		}
	}
}

// racingBucket is a bucket that lets another engine write right after a key is read.
type racingBucket struct {
	jetstream.KeyValue
	raceKey  string
	afterGet func()
}

func (o *racingBucket) Get(ctx context.Context, key string) (jetstream.KeyValueEntry, error) {
	e, err := o.KeyValue.Get(ctx, key)
	if by := o.afterGet; key == o.raceKey && by != nil {
		o.afterGet = nil
		by()
	}
	return e, err
}

func TestOpen_ConcurrentFirstStartKeepsOwner(t *testing.T) {
	for _, key := range []string{"installation", "current", "owner"} {
		t.Run(key, func(t *testing.T) { testConcurrentFirstStart(t, key) })
	}
}

func testConcurrentFirstStart(t *testing.T, key string) {
	kv := natstest.Bucket(t)
	const platform, team = "folder:/srv/platform", "folder:/srv/team"
	slow, err := definitions.Open(t.Context(), &racingBucket{kv, key, func() {
		fast := openStore(t, kv)
		setOwner(t, fast, platform)
		apply(t, fast, workflowFile("one", "notify"))
	}}, slog.New(slog.DiscardHandler), true)
	if err != nil {
		t.Fatal(err)
	}
	if slow.Owner() != platform || len(slow.List().Definitions) != 1 || openStore(t, kv).Owner() != platform {
		t.Errorf("the slower engine knows %q as the owner, the next one %q", slow.Owner(), openStore(t, kv).Owner())
	}

	// The engine that lost the race must not make its own folder the owner either.
	setOwner(t, openStore(t, kv), definitions.ByHand)
	if _, err := slow.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	setOwner(t, openStore(t, kv), platform)
	isNew := func() bool { return slow.Owner() == definitions.ByHand }
	if before, err := slow.SetOwner(t.Context(), team, nil, isNew); before != nil || err != nil || slow.Owner() != platform {
		t.Errorf("it took the installation from %v, %v; it belongs to %s", before, err, slow.Owner())
	}
}

func TestFollow_NoWarningWhenCanceledAtStart(t *testing.T) {
	var log strings.Builder
	s, err := definitions.Open(t.Context(), natstest.Bucket(t), slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})), true)
	if err != nil {
		t.Fatal(err)
	}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if s.Follow(stopped, func(context.Context) {}); log.Len() > 0 {
		t.Errorf("it logs %s", &log)
	}
}
