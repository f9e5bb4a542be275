// Package secret resolves secret references in the process that uses them: a
// worker or an application's supervisor.
//
//	env:NAME           an environment variable of the process
//	file:PATH          a file under a directory listed in PENSTOCK_SECRET_FOLDERS
//	systemd:NAME       a credential that systemd passes to the service
//	exec:COMMAND       the output of a program listed in PENSTOCK_SECRET_PROGRAMS
//	vault:PATH#FIELD   a field in HashiCorp Vault or OpenBao
//
// References come from definitions, whose authors may have less access than the
// process. The operator of the process therefore controls what they can refer
// to.
//
// Every error is an *events.TaskError that names the reference and never a value.
package secret

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/proc"
)

// Error codes for secrets that cannot be resolved.
const (
	CodeNotAllowed  = "secret_not_allowed" // the worker is not configured to read the secret
	codeDenied      = "secret_denied"      // the secret store denied access
	codeMissing     = "secret_missing"     // the secret does not exist or is unusable
	codeLeased      = "secret_leased"      // the secret would expire while an application uses it
	codeUnavailable = "secret_unavailable" // the secret cannot be read right now
)

// Limits on resolving a secret.
const (
	maxSize        = 64 << 10         // bytes, the same as for secret inputs; an environment variable can hold 128 KiB
	maxRawSize     = maxSize + 5      // with a byte order mark and a line ending
	resolveTimeout = 30 * time.Second // per secret
)

// Environment variables that a worker's operator sets to allow more sources.
const (
	foldersVariable  = "PENSTOCK_SECRET_FOLDERS"
	programsVariable = "PENSTOCK_SECRET_PROGRAMS"
)

func fail(code, format string, args ...any) error {
	return &events.TaskError{Code: code, Message: fmt.Sprintf(format, args...), Retryable: code == codeUnavailable}
}

// sources maps each scheme to a function that resolves the part after the
// colon.
var sources = map[string]func(ctx context.Context, rest string) (string, error){
	"env": fromVariable, "file": fromFolder, "systemd": fromSystemd, "exec": fromProgram, "vault": fromVault,
}

// IsReference reports whether text is a secret reference.
func IsReference(text string) bool {
	scheme, _, found := strings.Cut(text, ":")
	return found && sources[scheme] != nil
}

// Resolve returns the value of a reference, without a trailing newline.
func Resolve(ctx context.Context, reference string) (string, error) {
	scheme, rest, _ := strings.Cut(reference, ":")
	read := sources[scheme]
	if read == nil { // omit the reference from the error, because it may be a plaintext secret
		return "", fail(codeMissing, "unsupported secret reference; use one of %s", strings.Join(slices.Sorted(maps.Keys(sources)), ":, ")+":")
	}
	return resolve(ctx, reference, rest, read)
}

// ResolveURL is like Resolve for a channel's URL. Only the service at that URL
// sees the value, so a file reference may point anywhere.
func ResolveURL(ctx context.Context, reference string) (string, error) {
	if path, ok := strings.CutPrefix(reference, "file:"); ok {
		return resolve(ctx, reference, path, fromFile)
	}
	return Resolve(ctx, reference)
}

func resolve(ctx context.Context, reference, rest string, read func(context.Context, string) (string, error)) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, resolveTimeout, fmt.Errorf("no response within %s", resolveTimeout))
	defer cancel()
	value, err := read(ctx, rest)
	truncated := len(value) > maxRawSize
	value = strings.TrimSuffix(strings.TrimSuffix(withoutByteOrderMark(value), "\n"), "\r")
	switch {
	case err != nil:
	case strings.TrimSpace(value) == "":
		err = fail(codeMissing, "the value is empty")
	case truncated || len(value) > maxSize:
		err = fail(codeMissing, "the value exceeds %d KiB", maxSize>>10)
	case strings.Contains(value, "\x00"):
		err = fail(codeMissing, "the value contains a NUL byte, which an environment variable cannot hold; store it as base64")
	case strings.Contains(value, `"penstock_kind"`):
		err = fail(CodeNotAllowed, "the value is a Penstock credential, which is not allowed")
	default:
		return value, nil
	}
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		e.Message = reference + ": " + e.Message
	}
	return "", err
}

// withoutByteOrderMark removes the mark that Windows editors and shells write, and
// converts UTF-16 to UTF-8. Other bytes are kept, because a secret need not be text.
func withoutByteOrderMark(value string) string {
	if strings.Contains(value, "\x00") {
		if text, err := events.Text([]byte(value)); err == nil {
			return string(text)
		}
	}
	return strings.TrimPrefix(value, "\ufeff")
}

// reservedVariables matches the variables that hold the worker's own
// credentials.
var reservedVariables = regexp.MustCompile(`(?i)^(NATS|VAULT|BAO)_|^PROMETHEUS_(TOKEN|PASSWORD|HEADERS)$|^PENSTOCK_(CREDENTIAL|TOKEN|[A-Z_]*PASSWORD)$`)

func fromVariable(_ context.Context, name string) (string, error) {
	if reservedVariables.MatchString(name) {
		return "", fail(CodeNotAllowed, "this variable is reserved for the worker; use another name")
	}
	value, ok := os.LookupEnv(name)
	if !ok {
		return "", fail(codeMissing, "the variable is not set on this worker")
	}
	return value, nil
}

func fromFolder(ctx context.Context, path string) (string, error) {
	if path = filepath.Clean(path); !filepath.IsAbs(path) {
		return "", fail(codeMissing, "the file path must be absolute")
	}
	for _, folder := range filepath.SplitList(os.Getenv(foldersVariable)) {
		if inside, err := filepath.Rel(folder, path); err == nil && filepath.IsAbs(folder) && filepath.IsLocal(inside) {
			return fromFile(ctx, path)
		}
	}
	return "", fail(CodeNotAllowed, "this worker is not allowed to read the file; set %s=%s in its environment to allow that directory", foldersVariable, filepath.Dir(path))
}

func fromFile(_ context.Context, path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", fail(codeMissing, "cannot read the file: %v", errors.Unwrap(err))
	}
	defer f.Close()
	value, err := io.ReadAll(io.LimitReader(f, maxRawSize+1))
	if err != nil {
		return "", fail(codeMissing, "cannot read the file: %v", errors.Unwrap(err))
	}
	return string(value), nil
}

func fromSystemd(ctx context.Context, name string) (string, error) {
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	switch {
	case name == "" || name == "." || name == ".." || strings.ContainsAny(name, `/\`):
		return "", fail(codeMissing, "a systemd credential name must be a file name without slashes")
	case dir == "":
		return "", fail(codeMissing, "this worker has no systemd credentials; add LoadCredential=%s:PATH to its unit", name)
	}
	return fromFile(ctx, filepath.Join(dir, name))
}

func fromProgram(ctx context.Context, command string) (string, error) {
	args := strings.Fields(command)
	if len(args) == 0 {
		return "", fail(codeMissing, "specify a program, followed by its arguments")
	}
	if !slices.Contains(filepath.SplitList(os.Getenv(programsVariable)), args[0]) {
		return "", fail(CodeNotAllowed, "this worker is not allowed to run the program; set %s=%s in its environment to allow it", programsVariable, args[0])
	}
	var out limitedBuffer
	err := proc.Run(ctx, proc.Command{Args: args, Dir: os.TempDir(), Env: os.Environ(), Stdout: &out, Grace: time.Second})
	switch _, failed := errors.AsType[*proc.ExitError](err); {
	case failed: // omit the program's output, which may contain the secret
		return "", fail(codeUnavailable, "%v; run it as the worker's user to see why", err)
	case ctx.Err() != nil:
		return "", fail(codeUnavailable, "%v", err)
	case err != nil:
		return "", fail(codeMissing, "%v", err)
	}
	return out.String(), nil
}

// limitedBuffer stores just enough to detect that maxSize was exceeded.
type limitedBuffer struct{ bytes.Buffer }

func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.Buffer.Write(p[:min(len(p), max(0, maxRawSize+1-l.Len()))])
	return len(p), nil
}
