package gitclient

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// safetyArgs are the configuration options that precede every git subcommand. They
// disable hooks and other features that are unsafe or unwanted in an untrusted
// repository.
var safetyArgs = []string{
	"-c", "protocol.ext.allow=never", "-c", "core.hooksPath=/dev/null", "-c", "core.fsmonitor=false", "-c", "core.quotePath=false",
	"-c", "submodule.recurse=false", "-c", "fetch.recurseSubmodules=false", "-c", "fetch.writeCommitGraph=false",
	// Disable garbage collection and maintenance, which would run in the background.
	"-c", "gc.auto=0", "-c", "maintenance.auto=false",
	"-c", "init.defaultBranch=main", "-c", "advice.detachedHead=false", "-c", "log.showSignature=false", "-c", "diff.renames=false",
	// Abort stalled transfers, so that they do not block the caller until its timeout.
	"-c", "http.lowSpeedLimit=1000", "-c", "http.lowSpeedTime=60",
}

// inheritedEnv lists the environment variables passed to git, its credential helpers
// and its filters: those needed to find programs, reach a repository and authenticate.
var inheritedEnv = []string{
	"PATH", "HOME", "USER", "LOGNAME", "TZ", "TMPDIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME",
	"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "all_proxy", "no_proxy",
	"SSL_CERT_FILE", "SSL_CERT_DIR", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO", "GIT_SSL_CAPATH",
	"SSH_AUTH_SOCK", "GIT_ASKPASS", "GIT_CONFIG_GLOBAL",
	"SYSTEMROOT", "SystemRoot", "COMSPEC", "PATHEXT", "TEMP", "TMP", "USERPROFILE", "APPDATA", "LOCALAPPDATA",
}

// outputWaitDelay is how long to wait for remaining output after git exits.
const outputWaitDelay = 5 * time.Second

// Client runs git for one untrusted repository. Hooks are disabled, git never prompts,
// and only the allowed protocols are used.
type Client struct {
	repository string
	env        []string
}

// New returns a Client for a repository, given as a path, a URL or user@host:path.
// protocols is a colon-separated list of the protocols that git may use.
func New(ctx context.Context, repository, protocols string) *Client {
	env := []string{"GIT_TERMINAL_PROMPT=0", "GCM_INTERACTIVE=never", "LC_ALL=C", "GIT_OPTIONAL_LOCKS=0", "GIT_ALLOW_PROTOCOL=" + protocols}
	for _, name := range inheritedEnv {
		if v, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+v)
		}
	}
	if scheme, _, ok := strings.Cut(repository, "://"); scheme == "ssh" || !ok && strings.Contains(repository, "@") {
		env = append(env, SSH(ctx, env)...)
	}
	return &Client{repository, append(env, Origin(repository)...)}
}

// Command is a git subcommand.
type Command struct {
	Args   []string
	Dir    string   // working directory
	Env    []string // added to the client's environment
	Stdin  io.Reader
	Stdout io.Writer
}

// Run runs a command with the repository configured as the remote named origin. No
// child process outlives the call. The error is the cause of ctx if it is done, an
// *UnusableError, or an *Error.
func (c *Client) Run(ctx context.Context, command Command) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var said tailBuffer
	cmd := exec.CommandContext(ctx, "git", append(slices.Clone(safetyArgs), command.Args...)...)
	cmd.Dir, cmd.Env = command.Dir, append(slices.Clip(c.env), command.Env...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = command.Stdin, command.Stdout, &said, outputWaitDelay
	killGroupOnCancel(cmd)
	// The kernel sends the parent-death signal when the thread that started the process
	// exits, so that thread must outlive the process.
	runtime.LockOSThread()
	err := cmd.Run()
	runtime.UnlockOSThread()
	if cmd.Process != nil {
		killGroup(cmd.Process.Pid) // kill leftover background processes
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, exec.ErrWaitDelay): // a leftover process held the output open
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return &UnusableError{"git is not installed on this host or is not in this process's PATH: install the git package, or the command line tools on macOS"}
	}
	e := &Error{Err: err}
	for _, line := range said.lines() {
		e.Said = append(e.Said, redactOutput(line, c.repository))
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() >= fatalExitCode {
		if old := TooOld(ctx, cmd.Env); old != nil {
			return &UnusableError{old.Error() + " on this host"}
		}
	}
	return e
}

// fatalExitCode is git's exit code for a fatal error. 129 is for an unknown option.
const fatalExitCode = 128

// UnusableError means that git is not installed or is too old.
type UnusableError struct{ text string }

func (e *UnusableError) Error() string { return e.text }

// Error describes a failed git command.
type Error struct {
	Err  error
	Said []string // the last lines that git printed, with secrets redacted
}

func (e *Error) Error() string {
	if len(e.Said) == 0 {
		return "git failed: " + e.Err.Error()
	}
	return strings.Join(e.Said, "; ") + advice(e)
}

func (e *Error) Unwrap() error { return e.Err }

// Says reports whether err is an *Error whose output contains one of texts, ignoring
// the case of the output. texts must be lowercase.
func Says(err error, texts ...string) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return false
	}
	said := strings.ToLower(strings.Join(e.Said, "\n"))
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(said, text) })
}

// advice returns a suggested fix for known errors.
func advice(err error) string {
	switch {
	case Says(err, "dubious ownership"):
		return "; the repository belongs to another user: as the user that git runs as, run git config --global --add safe.directory PATH"
	case Says(err, "host key verification failed"):
		return "; add the host's key to the known_hosts of the user that git runs as"
	case Says(err, "could not read username", "authentication failed", "permission denied (publickey", "terminal prompts disabled"):
		return "; the user that git runs as needs credentials for it: a git credential helper or an ssh key"
	}
	return ""
}

// tailBuffer keeps the last tailSize bytes written to it.
type tailBuffer []byte

const tailSize = 4 << 10

func (t *tailBuffer) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-tailSize):]
	return len(p), nil
}

// noisePrefixes identify output lines that carry no useful information.
var noisePrefixes = []string{"warning: filtering not recognized", "Please make sure you have the correct access rights", "and the repository exists."}

// lines returns the last few lines, without the "fatal: " and "error: " prefixes.
func (t tailBuffer) lines() (kept []string) {
	lines := strings.Split(strings.TrimSpace(strings.ToValidUTF8(string(t), "?")), "\n")
	for _, line := range lines[max(0, len(lines)-5):] {
		line = strings.TrimSpace(events.Plain(line))
		line = strings.TrimPrefix(strings.TrimPrefix(line, "fatal: "), "error: ")
		if line != "" && !slices.ContainsFunc(noisePrefixes, func(words string) bool { return strings.HasPrefix(line, words) }) {
			kept = append(kept, line)
		}
	}
	return kept
}
