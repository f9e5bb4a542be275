package evidence

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"flag"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var update = flag.Bool("update", false, "rewrite the format 1 archive in testdata")

const testDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  title: <script>alert(1)</script>
  initial: ask
  states:
    ask: {approval: {rule: 'approvals.exists(a, a.user != run.requestedBy)', expires: 24h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {managers: {users: [ana, li]}}
  permissions: [{roles: [managers], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: hidden}
spec: {url: 'generic://token-of-somebody-else'}
`

var signingKey = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{7}, 32))

// recordedCoreVersion is the core version that the test records contain.
var recordedCoreVersion = run.CoreVersion

func encodePublicKey(k ed25519.PrivateKey) string {
	return base64.StdEncoding.EncodeToString(k.Public().(ed25519.PublicKey))
}

// approvedRunEvidence returns the evidence of a run that ana started and approver
// approved.
func approvedRunEvidence(t testing.TB, approver string) *Evidence {
	t.Helper()
	set, problems := parse.Files([]parse.File{{Name: "d.yaml", Content: []byte(testDefinitions)}})
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	cat := set.Catalog()
	e := &Evidence{Manifest: Manifest{Run: "r1", Version: "v1", At: time.UnixMilli(1e12), By: "aino", Runs: []Run{{ID: "r1"}}},
		Records: map[string][][]byte{}, Catalogs: map[string][]events.DefinitionText{}, Reports: map[string][]byte{"sha256:" + sha256Hex([]byte("all is well")): []byte("all is well")}}
	for _, d := range set.Documents {
		text := events.DefinitionText{Definition: events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest, File: "d.yaml"}, Line: d.Origin.Pos.Line, Text: string(d.Source)}
		if d.Kind == "Channel" {
			text.Text = ""
		}
		e.Catalogs[cat.Digest] = append(e.Catalogs[cat.Digest], text)
	}
	d := run.Definitions{Workflow: cat.Workflows["release"], Kinds: cat.Kinds, Now: cat}
	var state *run.State
	of := &e.Runs[0]
	do := func(in record.Input) {
		of.Records++
		at := int64(1e12) + int64(of.Records)
		tr := run.Step(d, state, int64(of.Records), in, at)
		if !tr.Record || tr.Answer.Status != events.StatusApplied {
			t.Fatalf("%s: %+v", in.Kind, tr.Answer)
		}
		state = tr.State
		stored, err := json.Marshal(state)
		if err != nil {
			t.Fatal(err)
		}
		sum := state.Summary()
		r := record.Record{Aggregate: record.Run, ID: "r1", V: int64(of.Records), Prev: of.Head, T: at, Summary: &sum, Catalog: cat.Digest, Core: recordedCoreVersion,
			In: in, Answer: tr.Answer, Decisions: tr.Decisions, Events: tr.Events, Tasks: tr.Tasks, State: stored}
		p, err := r.Encode()
		if err != nil {
			t.Fatal(err)
		}
		of.Head = record.Hash(p)
		e.Records["r1"] = append(e.Records["r1"], p)
	}
	do(record.Input{ID: "s", Kind: record.InStart, By: "ana", Start: &record.Start{Run: "r1", Workflow: "release", Core: run.CoreVersion}})
	do(record.Input{ID: "a", Kind: record.InDecide, By: approver, Decide: &events.Decide{ID: "a", Run: "r1", Decision: events.Approve, Content: state.Open.Content, Comment: "<b>good</b>\u202e"}})
	return e
}

func mustWrite(t testing.TB, e *Evidence, key ed25519.PrivateKey) []byte {
	t.Helper()
	p, err := Write(e, key)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func mustVerify(t testing.TB, p []byte, trusted ...string) *Report {
	t.Helper()
	r, err := Verify(p, trusted...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestVerify_ValidArchive(t *testing.T) {
	p := mustWrite(t, approvedRunEvidence(t, "li"), signingKey)
	r := mustVerify(t, p, encodePublicKey(signingKey))
	if !r.OK || !strings.Contains(strings.Join(r.Holds, "\n"), "2 records form an unbroken chain") || r.Run != "r1" || r.By != "aino" {
		t.Errorf("%+v", r)
	}
	if text := strings.Join(r.Unproven, "\n"); !strings.Contains(text, "did not recreate these records") || !strings.Contains(text, "in other runs") || !strings.Contains(text, "clock") {
		t.Errorf("it does not say what it cannot prove: %s", text)
	}
	if r := mustVerify(t, p); !r.OK || !strings.Contains(strings.Join(r.Unproven, "\n"), "who owns that key") {
		t.Errorf("without a key that is trusted: %+v", r)
	}
	files, _, err := readZip(p)
	if err != nil {
		t.Fatal(err)
	}
	page := string(files[summaryFile])
	for _, bad := range []string{"<script", "<b>", "\u202e"} {
		if strings.Contains(page, bad) {
			t.Errorf("the page has %q of a user", bad)
		}
	}
	for _, want := range []string{"li approved", "&lt;b&gt;good&lt;/b&gt;", "managers: ana, li", "= true"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page does not say %q:\n%s", want, page)
		}
	}
	for name, content := range files {
		if bytes.Contains(content, []byte("token-of-somebody-else")) {
			t.Errorf("%s tells what the run has nothing to do with", name)
		}
	}
}

// A change to any byte of the archive is detected, as is a change to any file in a
// repacked archive.
func TestVerify_DetectsChangedBytes(t *testing.T) {
	p := mustWrite(t, approvedRunEvidence(t, "li"), signingKey)
	for i := range p {
		p[i] ^= 1 << (i % 8)
		if _, whole, err := readZip(p); err == nil && whole {
			t.Fatalf("byte %d of the archive was changed, and nothing noticed", i)
		}
		p[i] ^= 1 << (i % 8)
	}
	files, _, err := readZip(p)
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		good := files[name]
		at := []int{0, len(good) - 1}
		for range 10 {
			at = append(at, rng.IntN(len(good)))
		}
		for _, i := range at {
			files[name] = bytes.Clone(good)
			files[name][i] ^= 1 << rng.IntN(8)
			rewritten, err := writeZip(files, time.UnixMilli(1e12))
			if err != nil {
				t.Fatal(err)
			}
			if r, err := Verify(rewritten); err == nil && r.OK {
				t.Errorf("byte %d of %s was changed, and nothing noticed", i, name)
			}
		}
		files[name] = good
	}
	for _, name := range []string{manifestFile, signatureFile} { // no digest covers these files
		for i := range files[name] {
			bit := byte(1) << rng.IntN(8)
			files[name][i] ^= bit
			if r := (&Report{}); r.verifySignature(files, files[manifestFile], nil) == nil {
				t.Fatalf("byte %d of %s was changed, and the signature fits", i, name)
			}
			files[name][i] ^= bit
		}
	}
}

func TestVerify_DetectsMissingOrAddedFiles(t *testing.T) {
	files, _, err := readZip(mustWrite(t, approvedRunEvidence(t, "li"), signingKey))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		less := maps.Clone(files)
		delete(less, name)
		p, err := writeZip(less, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if r, err := Verify(p); err == nil && r.OK {
			t.Errorf("%s is missing, and nothing noticed", name)
		}
	}
	files["more.txt"] = []byte("x")
	p, err := writeZip(files, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if r := mustVerify(t, p); r.OK {
		t.Error("a file was added, and nothing noticed")
	}
}

// A forger can recompute all digests and the signature, but is detected by the
// replay or by the untrusted key.
func TestVerify_DetectsForgery(t *testing.T) {
	forger := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{9}, 32))
	e := approvedRunEvidence(t, "li")
	last := &e.Records["r1"][1]
	*last = bytes.ReplaceAll(*last, []byte(`"value":true`), []byte(`"value":null`))
	e.Runs[0].Head = record.Hash(*last)
	if r := mustVerify(t, mustWrite(t, e, forger)); r.OK || !strings.Contains(strings.Join(r.Problems, "\n"), "the replay differs in its decisions") {
		t.Errorf("a changed decision: %+v", r)
	}
	if r := mustVerify(t, mustWrite(t, approvedRunEvidence(t, "li"), forger), encodePublicKey(signingKey)); r.OK || !strings.Contains(strings.Join(r.Problems, "\n"), "not one of your trusted keys") {
		t.Errorf("another key: %+v", r)
	}
}

// Evidence is kept for years, so archives from earlier versions must still verify.
func TestVerify_OldArchiveFormat(t *testing.T) {
	const file = "testdata/format-1.zip" // written by the first version
	if *update {
		defer func(is int) { recordedCoreVersion = is }(recordedCoreVersion)
		recordedCoreVersion = 1
		if err := os.WriteFile(file, mustWrite(t, approvedRunEvidence(t, "li"), signingKey), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	p, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if r := mustVerify(t, p, encodePublicKey(signingKey)); !r.OK {
		t.Errorf("%+v", r)
	}
}

func TestVerify_RejectsInvalidArchives(t *testing.T) {
	zip, err := writeZip(map[string][]byte{"a.txt": []byte("a")}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	newer, err := writeZip(map[string][]byte{manifestFile: []byte(`{"format": 99}`)}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for want, p := range map[string][]byte{"not a valid zip file": []byte("hello"), "not a Penstock evidence archive": zip, "upgrade Penstock": newer} {
		if _, err := Verify(p); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
