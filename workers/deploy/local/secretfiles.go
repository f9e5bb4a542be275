package local

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/blank"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// filesVariable tells an instance where the files of its secrets are.
const filesVariable = "PENSTOCK_SECRETS"

// secretsDir returns the directory for the secret files of dir's instances. It is
// memory-backed if the system supports that, as Linux does.
func secretsDir(dir string) string {
	if private, err := privateDir("/dev/shm"); err == nil {
		return filepath.Join(private, shortName(dir))
	}
	return filepath.Join(dir, "secrets")
}

// writeSecrets writes an instance's secret files.
func writeSecrets(at host.Secrets, instance string, values map[string]string) error {
	dir := filepath.Join(at.Dir, instance)
	if err := os.MkdirAll(dir, at.Perm|at.Perm&0o444>>2); err != nil {
		return &deploy.Failure{Code: "start_failed", Message: fmt.Sprintf("cannot create a directory for the application's secrets: %v", err), Retryable: true}
	}
	return secret.WriteFiles(dir, values, at.Perm)
}

// readSecrets reads the secret files of an instance that an earlier supervisor started.
func readSecrets(at host.Secrets, instance string) map[string]string {
	values := map[string]string{}
	files, _ := os.ReadDir(filepath.Join(at.Dir, instance)) // an instance without secrets has no directory
	for _, f := range files {
		if text, err := os.ReadFile(filepath.Join(at.Dir, instance, f.Name())); err == nil {
			values[f.Name()] = string(text)
		}
	}
	return values
}

// sweepSecrets removes the files of instances that ended with an earlier supervisor.
func (s *supervisor) sweepSecrets() {
	runs := map[string]bool{}
	for _, list := range s.adopted {
		for _, in := range list {
			runs[in.Name()] = true
		}
	}
	dir := s.host.Secrets().Dir
	left, _ := os.ReadDir(dir)
	for _, folder := range left {
		if !runs[folder.Name()] {
			os.RemoveAll(filepath.Join(dir, folder.Name()))
		}
	}
}

// redactOutput returns a writer that redacts an instance's secrets from its output to
// out. Closing it, when the instance exits, removes the secret files.
func redactOutput(at host.Secrets, instance string, values map[string]string, out io.WriteCloser) io.WriteCloser {
	if len(values) == 0 {
		return out
	}
	return &redactingWriter{blank.New(values).Writer(out), filepath.Join(at.Dir, instance)}
}

type redactingWriter struct {
	io.WriteCloser
	files string
}

func (s *redactingWriter) Close() error {
	return errors.Join(os.RemoveAll(s.files), s.WriteCloser.Close())
}
