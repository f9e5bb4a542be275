package test

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/penstock-cd/penstock/workers"
)

// eventBuffer keeps up to maxReportSize bytes of go test events.
type eventBuffer struct {
	text     []byte
	tooLarge bool
}

func (b *eventBuffer) Write(p []byte) (int, error) {
	if b.tooLarge = b.tooLarge || len(b.text)+len(p) > maxReportSize; !b.tooLarge {
		b.text = append(b.text, p...)
	}
	return len(p), nil
}

// saveReport stores the task's report files as a ZIP archive, with secrets masked as in
// its output, and returns the digest.
func saveReport(ctx context.Context, job *workers.Job, in inputs, checkout string, events *eventBuffer) (digest string, err error) {
	f, err := os.Create(filepath.Join(job.Dir, "test-report.zip"))
	if err != nil {
		return "", err
	}
	defer f.Close()
	archive := zip.NewWriter(f)
	switch {
	case in.Format == formatJUnit:
		_, err = eachReport(checkout, in.Report, func(root *os.Root, name string) error {
			content, err := root.ReadFile(name)
			if err != nil {
				return err
			}
			return addMasked(archive, job, name, content, decodeXMLText)
		})
	case events.tooLarge:
		err = fmt.Errorf("the output of go test is larger than %d MiB", maxReportSize>>20)
	default:
		err = addMasked(archive, job, "go-test.json", events.text, decodeGoOutput)
	}
	if err != nil {
		return "", err
	}
	if err := archive.Close(); err != nil {
		return "", err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	digest, _, err = job.Artifacts.Put(ctx, "test-report.zip", f)
	return digest, err
}

// addMasked adds a file to the archive. It keeps its encoding unless it has a secret.
// decode returns the text that a reader of the file sees. If that still has a secret,
// which was escaped in an unusual way or split into pieces, the file is rejected.
func addMasked(archive *zip.Writer, job *workers.Job, name string, content []byte, decode func([]byte) string) error {
	text, err := toUTF8(content)
	if err != nil {
		return err
	}
	masked := []byte(job.MaskSecrets(string(text)))
	if !bytes.Equal(masked, text) {
		content = masked
	}
	if decoded := decode(masked); job.MaskSecrets(decoded) != decoded {
		return fmt.Errorf("%s contains a secret in a form that cannot be masked", name)
	}
	w, err := archive.Create(job.MaskSecrets(name))
	if err == nil {
		_, err = w.Write(content)
	}
	return err
}

// decodeXMLText returns the unescaped attributes and text of an XML document.
func decodeXMLText(document []byte) string {
	d := xml.NewDecoder(bytes.NewReader(stripInvalidChars(document)))
	d.Strict = false
	var text strings.Builder
	for {
		token, err := d.RawToken()
		if err != nil {
			return text.String()
		}
		switch t := token.(type) {
		case xml.CharData:
			text.Write(t)
		case xml.StartElement:
			for _, a := range t.Attr {
				text.WriteString(a.Value + " ")
			}
		}
	}
}

// decodeGoOutput returns the output in go test events, which split long lines.
func decodeGoOutput(events []byte) string {
	var text strings.Builder
	for line := range bytes.Lines(events) {
		var e struct{ Output string }
		if json.Unmarshal(line, &e) == nil {
			text.WriteString(e.Output)
		}
	}
	return text.String()
}
