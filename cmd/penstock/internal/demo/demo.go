// Package demo implements penstock demo, a narrated walkthrough in which a real
// server and real workers take a service to production.
//
// Everything lives in one temporary directory: the server's data, a Git repository,
// credentials and the deployed processes. The server and workers are child
// processes, so the demo can really kill them. Nothing outside that directory is
// read or written except the Go build cache, and no port is fixed, so several demos
// can run at the same time.
//
// Every claim in the narration is checked against the server, the deploy target and
// a client of the service. The first failed check ends the demo with an error. All
// processes are stopped however the demo ends.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// Options configures the demo.
type Options struct {
	Yes  bool // approve without prompting
	Keep bool // keep the directory and leave a server running
	// In and Out are the user's input and output. Terminal is set if both are a
	// terminal; otherwise the demo does not prompt.
	In       io.Reader
	Out      io.Writer
	Terminal bool
	Colour   bool
	// Executable is the path of the penstock binary to run as server and worker.
	Executable string
	// Command is what the user types to run that binary, such as "penstock".
	Command string
}

// ErrQuit indicates that the user quit the demo.
var ErrQuit = errors.New("demo stopped by the user")

// Run runs the demo. Its error names the failed check or missing prerequisite. It
// returns nil if the user quits.
func Run(ctx context.Context, o Options) (err error) {
	if err := checkPrerequisites(ctx); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "penstock-demo-")
	if err != nil {
		return fmt.Errorf("create demo directory: %w", err)
	}
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	signalCtx, stopSignals := handleSignals(ctx)
	defer stopSignals()
	n := newNarrator(o)
	defer n.close()
	if !o.Terminal && !o.Yes {
		n.printStep("not a terminal: approvals are automatic, as with --yes", "")
		o.Yes = true
	}
	ctx, abort := context.WithCancelCause(signalCtx)
	s := &walkthrough{options: o, dirLayout: dirLayout{dir}, narrator: n, start: time.Now(),
		procs: &processManager{dirLayout: dirLayout{dir}, executable: o.Executable, onUnexpectedExit: abort}}
	defer func() {
		interrupted := signalCtx.Err() != nil
		abort(nil)
		err = s.cleanUp(interrupted, err)
	}()
	return s.runChapters(ctx)
}

// checkPrerequisites returns an error if the platform or a required tool is missing.
func checkPrerequisites(ctx context.Context) error {
	if runtime.GOOS == "windows" {
		return errors.New("the demo deploys to local processes, which requires Linux, macOS or another Unix")
	}
	for _, tool := range []struct{ name, reason, fix string }{
		{"git", "the demo builds from a real repository", "install it from your package manager, or from https://git-scm.com"},
		{"go", "the demo compiles and tests a real service", "install the Go toolchain from https://go.dev/dl, or add its bin directory to PATH"},
	} {
		if _, err := exec.LookPath(tool.name); err != nil {
			return fmt.Errorf("%s was not found in PATH: %s; %s", tool.name, tool.reason, tool.fix)
		}
	}
	// A broken go command, such as a version manager's shim with no toolchain, would
	// otherwise show up only as a failed build.
	if out, err := exec.CommandContext(ctx, "go", "version").CombinedOutput(); err != nil {
		return fmt.Errorf("cannot run go: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

var errHangup = errors.New("the terminal was closed")

// handleSignals returns a context that is also canceled when the terminal closes. It
// also keeps a second Ctrl-C from killing the process during cleanup.
func handleSignals(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	ch := make(chan os.Signal, 8)
	signal.Notify(ch, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	go func() {
		for sig := range ch { // SIGINT and SIGTERM cancel the parent context
			if sig == syscall.SIGHUP {
				cancel(errHangup)
			}
		}
	}()
	return ctx, func() { signal.Stop(ch); close(ch); cancel(nil) }
}

// dirLayout provides the paths inside the demo's directory.
type dirLayout struct{ dir string }

func (l dirLayout) dataDir() string       { return filepath.Join(l.dir, "server") }
func (l dirLayout) targetsDir() string    { return filepath.Join(l.dir, "targets") }
func (l dirLayout) workDir() string       { return filepath.Join(l.dir, "work") }
func (l dirLayout) workflowsDir() string  { return filepath.Join(l.dir, "workflows") }
func (l dirLayout) repositoryDir() string { return filepath.Join(l.dir, "shop") }
func (l dirLayout) logDir() string        { return filepath.Join(l.dir, "log") }

// credentialFile returns the path of the named user's credential file.
func (l dirLayout) credentialFile(name string) string { return filepath.Join(l.dir, name+".json") }

func (l dirLayout) environmentDir(name string) string { return filepath.Join(l.targetsDir(), name) }
