package evidence

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Report is what a verification found, in plain words.
type Report struct {
	Run      string    `json:"run"`
	At       time.Time `json:"at"` // when the archive was made
	By       string    `json:"by"`
	Version  string    `json:"version"`
	Key      string    `json:"key,omitempty"` // that signed it
	OK       bool      `json:"ok"`
	Holds    []string  `json:"holds"`
	Problems []string  `json:"problems,omitempty"`
	Unproven []string  `json:"unproven"` // what this archive cannot prove
}

func (r *Report) holds(format string, args ...any) {
	r.Holds = append(r.Holds, fmt.Sprintf(format, args...))
}

func (r *Report) problem(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

func (r *Report) unproven(format string, args ...any) {
	r.Unproven = append(r.Unproven, fmt.Sprintf(format, args...))
}

// Verify decides everything in an archive again and compares all digests.
// trusted are public keys, base64, of which one must have signed it; without any
// the report says which one did. The error says that it is no archive.
func Verify(p []byte, trusted ...string) (*Report, error) {
	files, whole, err := unpack(p)
	if err != nil {
		return nil, err
	}
	text := files[manifestFile]
	if text == nil {
		return nil, errors.New("not a Penstock evidence archive: " + manifestFile + " is missing")
	}
	var m Manifest
	if err := json.Unmarshal(text, &m); err != nil {
		return nil, fmt.Errorf("%s: %w", manifestFile, err)
	}
	if m.Format < 1 || m.Format > format {
		return nil, fmt.Errorf("the archive has format %d, but this version of Penstock supports up to %d; upgrade Penstock", m.Format, format)
	}
	r := &Report{Run: m.Run, At: m.At, By: m.By, Version: m.Version}
	if !whole {
		r.problem("the archive was modified or repacked: its checksum does not match its contents")
	}
	if err := r.sign(files, text, trusted); err != nil {
		r.problem("%v", err)
	}
	r.compare(&m, files)
	r.decide(&m, files)
	r.limits(&m)
	r.OK = len(r.Problems) == 0
	return r, nil
}

// sign checks who signed the manifest; the error says that nobody did as it is.
func (r *Report) sign(files map[string][]byte, manifest []byte, trusted []string) error {
	var s signature
	err := json.Unmarshal(files[signatureFile], &s)
	key, err1 := base64.StdEncoding.Strict().DecodeString(s.Key)
	sig, err2 := base64.StdEncoding.Strict().DecodeString(s.Signature)
	again, err3 := json.Marshal(s)
	if err = errors.Join(err, err1, err2, err3); err != nil || !bytes.Equal(again, files[signatureFile]) ||
		len(key) != ed25519.PublicKeySize || !ed25519.Verify(key, signed(manifest), sig) {
		return fmt.Errorf("%s is not signed by the key listed in %s", manifestFile, signatureFile)
	}
	r.Key = s.Key
	switch {
	case len(trusted) == 0:
		r.holds("%s is signed by the key %s", manifestFile, s.Key)
		r.unproven("who owns that key: ask the server's administrator for its keys (taskKeys in penstock status -o json) and pass them with --key")
	case slices.Contains(trusted, s.Key):
		r.holds("%s is signed by the key %s, which you trust", manifestFile, s.Key)
	default:
		r.problem("the archive is signed by the key %s, which is not one of your trusted keys", s.Key)
	}
	return nil
}

// compare compares the files with the manifest.
func (r *Report) compare(m *Manifest, files map[string][]byte) {
	left := maps.Clone(files)
	delete(left, manifestFile)
	delete(left, signatureFile)
	found := len(r.Problems)
	for _, f := range m.Files {
		content, there := left[f.Name]
		delete(left, f.Name)
		switch {
		case !there:
			r.problem("file %s is missing", f.Name)
		case sum(content) != f.SHA256:
			r.problem("file %s was modified: its digest is %s, but the manifest lists %s", f.Name, sum(content), f.SHA256)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(left)) {
		r.problem("file %s was added: it is not in the manifest", name)
	}
	if len(r.Problems) == found {
		r.holds("%d files match the digests in the manifest", len(m.Files))
	}
}

// decide verifies the records of each run, and that no run is left out which
// these have started.
func (r *Report) decide(m *Manifest, files map[string][]byte) {
	definitions := newCompiler(r.catalogs(files))
	started, listed := map[string]bool{m.Run: true}, map[string]bool{}
	for _, of := range m.Runs {
		listed[of.ID] = true
		if of.Records == 0 && files["runs/"+of.ID+".jsonl"] == nil {
			r.unproven("why child run %s has no records: its parent run shows what happened to it", of.ID)
			continue
		}
		var records [][]byte
		for line := range bytes.Lines(files["runs/"+of.ID+".jsonl"]) {
			records = append(records, bytes.TrimSuffix(line, []byte("\n")))
		}
		v := run.Verify(of.ID, records, definitions.lookup)
		if v.Records == 0 {
			r.problem("run %s has no records", of.ID)
			continue
		}
		for _, p := range v.Problems {
			r.problem("run %s, %s", of.ID, p)
		}
		if v.Head != of.Head || v.Records != of.Records {
			r.problem("run %s has %d records ending in hash %.12s, but the manifest lists %d ending in %.12s", of.ID, v.Records, v.Head, of.Records, of.Head)
		}
		if v.OK {
			r.holds("run %s: %d records form an unbroken chain ending in hash %s and replay to the same results, including %d rule evaluations", of.ID, v.Records, v.Head, v.Decisions)
		}
		if v.OtherCore > 0 {
			r.unproven("%d records of run %s, which this version of Penstock replays differently: also verify the archive with version %s", v.OtherCore, of.ID, m.Version)
		}
		r.beyond(records, started)
	}
	for _, id := range slices.Sorted(maps.Keys(started)) {
		if !listed[id] {
			r.problem("child run %s is missing from the archive", id)
		}
	}
}

// beyond notes the runs that a run has started, and says whether it goes on.
func (r *Report) beyond(records [][]byte, started map[string]bool) {
	for _, p := range records {
		rec, err := record.Decode(p)
		if err != nil {
			return // it is told already
		}
		for _, e := range rec.Events {
			if e.Type == events.ChildStarted {
				started[e.Data.Child] = true
			}
		}
	}
	last, err := record.DecodeHead(records[len(records)-1])
	if err == nil && last.Status != run.StatusDone {
		r.unproven("how run %s ended: it was still running when the archive was created", last.ID)
	}
}

// catalogs reads the lists of definitions, each with the documents that there are.
func (r *Report) catalogs(files map[string][]byte) map[string][]events.DefinitionText {
	all := map[string][]events.DefinitionText{}
	for name, content := range files {
		digest, under := strings.CutPrefix(name, "definitions/")
		digest, isList := strings.CutSuffix(digest, ".json")
		if !under || !isList {
			continue
		}
		var list []events.DefinitionText
		if err := json.Unmarshal(content, &list); err != nil {
			r.problem("%s: %v", name, err)
			continue
		}
		for i := range list {
			list[i].Text = string(files["definitions/"+hexOf(list[i].Digest)+".yaml"])
		}
		all["sha256:"+digest] = list
	}
	return all
}

// limits says what no such archive can prove.
func (r *Report) limits(m *Manifest) {
	for _, what := range m.Missing {
		r.unproven("%s", what)
	}
	r.unproven("what happened before and after these records, or in other runs: run penstock audit verify --all on the server to check for gaps")
	r.unproven("that someone with the server's data directory and key did not recreate these records: compare the run's last hash with one recorded elsewhere earlier")
	r.unproven("the timestamps: they come from the engine's clock")
	r.unproven("who actually acted: the names are those of the credentials that were used")
}
