// Package evidence makes an archive of all that there is about a run, and
// verifies one without a server: records, the definitions that they were decided
// by, reports, and a page for people.
//
// An archive is a zip file. manifest.json names every other file with its digest,
// and manifest.sig signs it with the engine's key. Its last bytes are the digest
// of all before them, so that no byte of it changes unnoticed.
package evidence

import (
	"archive/zip"
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// format is the newest form of an archive that this version reads, and the one
// that it writes. An archive contains stored records, so it has their format: an
// older verifier then asks for a newer version instead of reporting bad records.
const format = record.FormatVersion

// Evidence is what an archive is made of.
type Evidence struct {
	Manifest
	Records  map[string][][]byte                // of each run, as they are stored, oldest first
	Catalogs map[string][]events.DefinitionText // definitions that were in force, by the digest of all; without text where a run has nothing to do with one
	Reports  map[string][]byte                  // of tests and scans, by digest
}

// Manifest says what an archive holds.
type Manifest struct {
	Format       int       `json:"format"`
	Run          string    `json:"run"`
	Installation string    `json:"installation,omitempty"`
	Version      string    `json:"version"` // of the Penstock that made it
	At           time.Time `json:"at"`
	By           string    `json:"by"`                // who asked for it
	Runs         []Run     `json:"runs"`              // the run, and those that it has started
	Missing      []string  `json:"missing,omitempty"` // what there was no more, in words
	Files        []File    `json:"files"`
}

// Run is where the records of a run end.
type Run struct {
	ID      string `json:"id"`
	Records int    `json:"records"`
	Head    string `json:"head"` // hash of the last one
}

// File is a file of the archive.
type File struct {
	Name   string `json:"name"`
	Size   int    `json:"size"`
	SHA256 string `json:"sha256"`
}

// signature is manifest.sig.
type signature struct {
	Key       string `json:"key"` // public, ed25519, base64: as the server tells it
	Signature string `json:"signature"`
}

const (
	manifestFile  = "manifest.json"
	signatureFile = "manifest.sig"
	pageFile      = "summary.html"

	sealLength = 2 * sha256.Size
	sealed     = "penstock evidence sha256:" // before the seal, in the archive's comment
)

func sum(p []byte) string { h := sha256.Sum256(p); return hex.EncodeToString(h[:]) }

// signed is what the key signs. Tasks that it signs begin otherwise.
func signed(manifest []byte) []byte { return []byte("penstock evidence\n" + sum(manifest) + "\n") }

// Write gives the archive, signed.
func Write(e *Evidence, key ed25519.PrivateKey) ([]byte, error) {
	files, err := e.files()
	if err != nil {
		return nil, err
	}
	m := e.Manifest
	m.Format, m.Files = format, nil
	for _, name := range slices.Sorted(maps.Keys(files)) {
		m.Files = append(m.Files, File{name, len(files[name]), sum(files[name])})
	}
	if files[manifestFile], err = json.MarshalIndent(m, "", " "); err != nil {
		return nil, err
	}
	sig := signature{base64.StdEncoding.EncodeToString(key.Public().(ed25519.PublicKey)),
		base64.StdEncoding.EncodeToString(ed25519.Sign(key, signed(files[manifestFile])))}
	if files[signatureFile], err = json.Marshal(sig); err != nil {
		return nil, err
	}
	return pack(files, m.At)
}

// files are all but the manifest.
func (e *Evidence) files() (map[string][]byte, error) {
	files := map[string][]byte{}
	for id, records := range e.Records {
		files["runs/"+id+".jsonl"] = append(bytes.Join(records, []byte("\n")), '\n')
	}
	for digest, docs := range e.Catalogs {
		list := make([]events.DefinitionText, len(docs))
		for i, d := range docs {
			if d.Text != "" {
				files["definitions/"+hexOf(d.Digest)+".yaml"] = []byte(d.Text)
			}
			list[i], list[i].Text = d, ""
		}
		p, err := json.MarshalIndent(list, "", " ")
		if err != nil {
			return nil, err
		}
		files["definitions/"+hexOf(digest)+".json"] = p
	}
	for digest, p := range e.Reports {
		files["reports/"+hexOf(digest)] = p
	}
	var err error
	files[pageFile], err = e.page()
	return files, err
}

func hexOf(digest string) string { return strings.TrimPrefix(digest, "sha256:") }

// pack makes the zip file.
func pack(files map[string][]byte, at time.Time) ([]byte, error) {
	var out bytes.Buffer
	z := zip.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		f, err := z.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: at.UTC()})
		if err == nil {
			_, err = f.Write(files[name])
		}
		if err != nil {
			return nil, err
		}
	}
	if err := errors.Join(z.SetComment(sealed+strings.Repeat("0", sealLength)), z.Close()); err != nil {
		return nil, err
	}
	p := out.Bytes()
	copy(p[len(p)-sealLength:], sum(p[:len(p)-sealLength]))
	return p, nil
}

// maxSize bounds what an archive may unpack to: a small one could be endless.
const maxSize = 1 << 30

// unpack reads the zip file. whole tells that no byte of it was changed.
func unpack(p []byte) (files map[string][]byte, whole bool, err error) {
	z, err := zip.NewReader(bytes.NewReader(p), int64(len(p)))
	if err != nil {
		return nil, false, fmt.Errorf("not a valid zip file: %w", err)
	}
	whole = strings.HasPrefix(z.Comment, sealed) && len(z.Comment) == len(sealed)+sealLength &&
		string(p[len(p)-sealLength:]) == sum(p[:len(p)-sealLength])
	files = map[string][]byte{}
	left := int64(maxSize)
	for _, f := range z.File {
		if _, twice := files[f.Name]; twice {
			return nil, false, fmt.Errorf("the archive contains %q twice", f.Name)
		}
		r, err := f.Open()
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", f.Name, err)
		}
		content, err := io.ReadAll(io.LimitReader(r, left+1))
		if left -= int64(len(content)); err == nil && left < 0 {
			err = fmt.Errorf("the archive unpacks to more than %d bytes", maxSize)
		}
		if errors.Is(err, zip.ErrChecksum) { // the manifest tells the same of it
			err = nil
		}
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", f.Name, err)
		}
		files[f.Name] = content
	}
	return files, whole, nil
}
