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

// Report is the human-readable result of verifying an archive. Holds lists the
// checks that passed.
type Report struct {
	Run      string    `json:"run"`
	At       time.Time `json:"at"` // when the archive was created
	By       string    `json:"by"`
	Version  string    `json:"version"`
	Key      string    `json:"key,omitempty"` // the key that signed the archive
	OK       bool      `json:"ok"`
	Holds    []string  `json:"holds"`
	Problems []string  `json:"problems,omitempty"`
	Unproven []string  `json:"unproven"` // what this archive cannot prove
}

func (r *Report) addPassed(format string, args ...any) {
	r.Holds = append(r.Holds, fmt.Sprintf(format, args...))
}

func (r *Report) addProblem(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

func (r *Report) addUnproven(format string, args ...any) {
	r.Unproven = append(r.Unproven, fmt.Sprintf(format, args...))
}

// Verify replays every record in an archive and checks all digests. trusted are
// base64 public keys, one of which must have signed the archive; if there are none,
// the report names the signing key. It returns an error if p is not a readable
// archive.
func Verify(p []byte, trusted ...string) (*Report, error) {
	files, intact, err := readZip(p)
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
	if m.Format < 1 || m.Format > archiveFormat {
		return nil, fmt.Errorf("the archive has format %d, but this version of Penstock supports up to %d; upgrade Penstock", m.Format, archiveFormat)
	}
	r := &Report{Run: m.Run, At: m.At, By: m.By, Version: m.Version}
	if !intact {
		r.addProblem("the archive was modified or repacked: its checksum does not match its contents")
	}
	if err := r.verifySignature(files, text, trusted); err != nil {
		r.addProblem("%v", err)
	}
	r.verifyFiles(&m, files)
	r.verifyRuns(&m, files)
	r.addLimitations(&m)
	r.OK = len(r.Problems) == 0
	return r, nil
}

// verifySignature checks who signed the manifest. It returns an error if the
// signature is invalid.
func (r *Report) verifySignature(files map[string][]byte, manifest []byte, trusted []string) error {
	var s signature
	err := json.Unmarshal(files[signatureFile], &s)
	key, err1 := base64.StdEncoding.Strict().DecodeString(s.Key)
	sig, err2 := base64.StdEncoding.Strict().DecodeString(s.Signature)
	again, err3 := json.Marshal(s)
	if err = errors.Join(err, err1, err2, err3); err != nil || !bytes.Equal(again, files[signatureFile]) ||
		len(key) != ed25519.PublicKeySize || !ed25519.Verify(key, signedMessage(manifest), sig) {
		return fmt.Errorf("%s is not signed by the key listed in %s", manifestFile, signatureFile)
	}
	r.Key = s.Key
	switch {
	case len(trusted) == 0:
		r.addPassed("%s is signed by the key %s", manifestFile, s.Key)
		r.addUnproven("who owns that key: ask the server's administrator for its keys (taskKeys in penstock status -o json) and pass them with --key")
	case slices.Contains(trusted, s.Key):
		r.addPassed("%s is signed by the key %s, which you trust", manifestFile, s.Key)
	default:
		r.addProblem("the archive is signed by the key %s, which is not one of your trusted keys", s.Key)
	}
	return nil
}

// verifyFiles compares the files with the manifest.
func (r *Report) verifyFiles(m *Manifest, files map[string][]byte) {
	left := maps.Clone(files)
	delete(left, manifestFile)
	delete(left, signatureFile)
	found := len(r.Problems)
	for _, f := range m.Files {
		content, there := left[f.Name]
		delete(left, f.Name)
		switch {
		case !there:
			r.addProblem("file %s is missing", f.Name)
		case sha256Hex(content) != f.SHA256:
			r.addProblem("file %s was modified: its digest is %s, but the manifest lists %s", f.Name, sha256Hex(content), f.SHA256)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(left)) {
		r.addProblem("file %s was added: it is not in the manifest", name)
	}
	if len(r.Problems) == found {
		r.addPassed("%d files match the digests in the manifest", len(m.Files))
	}
}

// verifyRuns replays the records of each run, and checks that no child run is
// missing.
func (r *Report) verifyRuns(m *Manifest, files map[string][]byte) {
	definitions := newCatalogCompiler(r.readCatalogs(files))
	started, listed := map[string]bool{m.Run: true}, map[string]bool{}
	for _, of := range m.Runs {
		listed[of.ID] = true
		if of.Records == 0 && files["runs/"+of.ID+".jsonl"] == nil {
			r.addUnproven("why child run %s has no records: its parent run shows what happened to it", of.ID)
			continue
		}
		var records [][]byte
		for line := range bytes.Lines(files["runs/"+of.ID+".jsonl"]) {
			records = append(records, bytes.TrimSuffix(line, []byte("\n")))
		}
		v := run.Verify(of.ID, records, definitions.lookupDefinitions)
		if v.Records == 0 {
			r.addProblem("run %s has no records", of.ID)
			continue
		}
		for _, p := range v.Problems {
			r.addProblem("run %s, %s", of.ID, p)
		}
		if v.Head != of.Head || v.Records != of.Records {
			r.addProblem("run %s has %d records ending in hash %.12s, but the manifest lists %d ending in %.12s", of.ID, v.Records, v.Head, of.Records, of.Head)
		}
		if v.OK {
			r.addPassed("run %s: %d records form an unbroken chain ending in hash %s and replay to the same results, including %d rule evaluations", of.ID, v.Records, v.Head, v.Decisions)
		}
		if v.OtherCore > 0 {
			r.addUnproven("%d records of run %s, which this version of Penstock replays differently: also verify the archive with version %s", v.OtherCore, of.ID, m.Version)
		}
		r.checkChildrenAndEnd(records, started)
	}
	for _, id := range slices.Sorted(maps.Keys(started)) {
		if !listed[id] {
			r.addProblem("child run %s is missing from the archive", id)
		}
	}
}

// checkChildrenAndEnd adds a run's child runs to started, and notes in the report if
// the run had not finished.
func (r *Report) checkChildrenAndEnd(records [][]byte, started map[string]bool) {
	for _, p := range records {
		rec, err := record.Decode(p)
		if err != nil {
			return // replaying the run has already reported this error
		}
		for _, e := range rec.Events {
			if e.Type == events.ChildStarted {
				started[e.Data.Child] = true
			}
		}
	}
	last, err := record.DecodeHead(records[len(records)-1])
	if err == nil && last.Status != run.StatusDone {
		r.addUnproven("how run %s ended: it was still running when the archive was created", last.ID)
	}
}

// readCatalogs reads the catalog listings and attaches the text of each document
// that the archive contains.
func (r *Report) readCatalogs(files map[string][]byte) map[string][]events.DefinitionText {
	all := map[string][]events.DefinitionText{}
	for name, content := range files {
		digest, under := strings.CutPrefix(name, "definitions/")
		digest, isList := strings.CutSuffix(digest, ".json")
		if !under || !isList {
			continue
		}
		var list []events.DefinitionText
		if err := json.Unmarshal(content, &list); err != nil {
			r.addProblem("%s: %v", name, err)
			continue
		}
		for i := range list {
			list[i].Text = string(files["definitions/"+digestHex(list[i].Digest)+".yaml"])
		}
		all["sha256:"+digest] = list
	}
	return all
}

// addLimitations lists what an archive cannot prove.
func (r *Report) addLimitations(m *Manifest) {
	for _, what := range m.Missing {
		r.addUnproven("%s", what)
	}
	r.addUnproven("what happened before and after these records, or in other runs: run penstock audit verify --all on the server to check for gaps")
	r.addUnproven("that someone with the server's data directory and key did not recreate these records: compare the run's last hash with one recorded elsewhere earlier")
	r.addUnproven("the timestamps: they come from the engine's clock")
	r.addUnproven("who actually acted: the names are those of the credentials that were used")
}
