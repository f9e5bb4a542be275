// Package evidence creates an archive of everything about a run, and verifies such
// archives without a server. An archive contains the records, the definitions that
// they were produced with, reports, and an HTML summary.
//
// An archive is a zip file. manifest.json lists every other file with its digest,
// and manifest.sig signs the manifest with the engine's key. The archive ends with
// the digest of all preceding bytes, so that any change is detected.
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

// archiveFormat is the archive format that this version writes, and the newest that
// it reads. It equals the record format because an archive contains stored records.
// An older verifier therefore asks for an upgrade instead of reporting invalid
// records.
const archiveFormat = record.FormatVersion

// Evidence is the content of an archive.
type Evidence struct {
	Manifest
	Records  map[string][][]byte                // stored records by run, oldest first
	Catalogs map[string][]events.DefinitionText // documents by catalog digest; those that the run does not use have no text
	Reports  map[string][]byte                  // test and scan reports, by digest
}

// Manifest describes the content of an archive.
type Manifest struct {
	Format       int       `json:"format"`
	Run          string    `json:"run"`
	Installation string    `json:"installation,omitempty"`
	Version      string    `json:"version"` // the Penstock version that created the archive
	At           time.Time `json:"at"`
	By           string    `json:"by"`                // who requested it
	Runs         []Run     `json:"runs"`              // the run and its descendants
	Missing      []string  `json:"missing,omitempty"` // descriptions of data that was no longer available
	Files        []File    `json:"files"`
}

// Run is the number of records of a run and the hash of the last one.
type Run struct {
	ID      string `json:"id"`
	Records int    `json:"records"`
	Head    string `json:"head"` // hash of the last record
}

// File is a file in the archive.
type File struct {
	Name   string `json:"name"`
	Size   int    `json:"size"`
	SHA256 string `json:"sha256"`
}

// signature is the content of manifest.sig.
type signature struct {
	Key       string `json:"key"` // Ed25519 public key in base64, as the server reports it
	Signature string `json:"signature"`
}

const (
	manifestFile  = "manifest.json"
	signatureFile = "manifest.sig"
	summaryFile   = "summary.html"

	checksumLength = 2 * sha256.Size
	checksumPrefix = "penstock evidence sha256:" // precedes the checksum in the zip comment
)

func sha256Hex(p []byte) string { h := sha256.Sum256(p); return hex.EncodeToString(h[:]) }

// signedMessage returns the bytes to sign for a manifest. Its prefix differs from
// that of tasks, which are signed with the same key.
func signedMessage(manifest []byte) []byte {
	return []byte("penstock evidence\n" + sha256Hex(manifest) + "\n")
}

// Write returns the signed archive.
func Write(e *Evidence, key ed25519.PrivateKey) ([]byte, error) {
	files, err := e.contentFiles()
	if err != nil {
		return nil, err
	}
	m := e.Manifest
	m.Format, m.Files = archiveFormat, nil
	for _, name := range slices.Sorted(maps.Keys(files)) {
		m.Files = append(m.Files, File{name, len(files[name]), sha256Hex(files[name])})
	}
	if files[manifestFile], err = json.MarshalIndent(m, "", " "); err != nil {
		return nil, err
	}
	sig := signature{base64.StdEncoding.EncodeToString(key.Public().(ed25519.PublicKey)),
		base64.StdEncoding.EncodeToString(ed25519.Sign(key, signedMessage(files[manifestFile])))}
	if files[signatureFile], err = json.Marshal(sig); err != nil {
		return nil, err
	}
	return writeZip(files, m.At)
}

// contentFiles returns the files of the archive, except for the manifest and its
// signature.
func (e *Evidence) contentFiles() (map[string][]byte, error) {
	files := map[string][]byte{}
	for id, records := range e.Records {
		files["runs/"+id+".jsonl"] = append(bytes.Join(records, []byte("\n")), '\n')
	}
	for digest, docs := range e.Catalogs {
		list := make([]events.DefinitionText, len(docs))
		for i, d := range docs {
			if d.Text != "" {
				files["definitions/"+digestHex(d.Digest)+".yaml"] = []byte(d.Text)
			}
			list[i], list[i].Text = d, ""
		}
		p, err := json.MarshalIndent(list, "", " ")
		if err != nil {
			return nil, err
		}
		files["definitions/"+digestHex(digest)+".json"] = p
	}
	for digest, p := range e.Reports {
		files["reports/"+digestHex(digest)] = p
	}
	var err error
	files[summaryFile], err = e.renderSummary()
	return files, err
}

func digestHex(digest string) string { return strings.TrimPrefix(digest, "sha256:") }

// writeZip returns a zip file that ends with its own checksum.
func writeZip(files map[string][]byte, at time.Time) ([]byte, error) {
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
	if err := errors.Join(z.SetComment(checksumPrefix+strings.Repeat("0", checksumLength)), z.Close()); err != nil {
		return nil, err
	}
	p := out.Bytes()
	copy(p[len(p)-checksumLength:], sha256Hex(p[:len(p)-checksumLength]))
	return p, nil
}

// maxUnpackedBytes limits the uncompressed size of an archive, to guard against zip
// bombs.
const maxUnpackedBytes = 1 << 30

// readZip extracts a zip file. intact reports whether its trailing checksum matches.
func readZip(p []byte) (files map[string][]byte, intact bool, err error) {
	z, err := zip.NewReader(bytes.NewReader(p), int64(len(p)))
	if err != nil {
		return nil, false, fmt.Errorf("not a valid zip file: %w", err)
	}
	intact = strings.HasPrefix(z.Comment, checksumPrefix) && len(z.Comment) == len(checksumPrefix)+checksumLength &&
		string(p[len(p)-checksumLength:]) == sha256Hex(p[:len(p)-checksumLength])
	files = map[string][]byte{}
	left := int64(maxUnpackedBytes)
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
			err = fmt.Errorf("the archive unpacks to more than %d bytes", maxUnpackedBytes)
		}
		if errors.Is(err, zip.ErrChecksum) { // the manifest check reports this file
			err = nil
		}
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", f.Name, err)
		}
		files[f.Name] = content
	}
	return files, intact, nil
}
