package test

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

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
			return addMasked(archive, job, name, content)
		})
	case events.tooLarge:
		err = fmt.Errorf("the output of go test is larger than %d MiB", maxReportSize>>20)
	default:
		err = addMasked(archive, job, "go-test.json", events.text)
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
func addMasked(archive *zip.Writer, job *workers.Job, name string, content []byte) error {
	text, err := toUTF8(content)
	if err != nil {
		return err
	}
	if masked := []byte(job.MaskSecrets(string(text))); !bytes.Equal(masked, text) {
		content = masked
	}
	w, err := archive.Create(job.MaskSecrets(name))
	if err == nil {
		_, err = w.Write(content)
	}
	return err
}
