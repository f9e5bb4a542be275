// Package proc runs a task's command and ensures that its processes do not
// outlive the task.
//
//   - A command is a list of arguments. No shell is involved, and arguments
//     are never expanded.
//   - It runs in the given directory with the given environment, and inherits
//     nothing else (see Env). If the run is traced, TRACEPARENT holds the
//     trace context.
//   - It leads its own process group. When the context ends, the whole group
//     gets SIGTERM and, after a grace period, SIGKILL. The same happens to any
//     background processes that remain after the command exits.
//   - Run returns once the group has exited and its output has been written. A
//     process that deliberately left the group (setsid) is not tracked, and
//     its output is disconnected.
//   - On Linux, the command is killed when the worker dies, even by kill -9.
//
// Windows has no signals, so the group is sent Ctrl-Break and then its process
// tree is killed.
package proc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/internal/traceparent"
)

// DefaultGrace is the time between asking a group to exit and killing it.
const DefaultGrace = 10 * time.Second

// outputGrace limits the wait for output after the group has exited. At that
// point, only a process that left the group can still hold the pipe.
const outputGrace = 2 * time.Second

// Command describes a command to run.
type Command struct {
	Args   []string  // the program, looked up in PATH of Env, and its arguments
	Dir    string    // the working directory; required
	Env    []string  // the complete environment, "NAME=value"; later entries take precedence
	Stdin  io.Reader // nil means no input
	Stdout io.Writer // nil discards the output; Write is never called concurrently
	Stderr io.Writer // may be the same as Stdout if that is safe for concurrent use
	// Grace overrides DefaultGrace. A negative value kills immediately.
	Grace time.Duration
}

// ExitError reports that a command ran and failed.
type ExitError struct {
	Program string
	Code    int    // exit code, -1 when a signal ended it
	Signal  string // name of that signal, for example "killed"
}

func (e *ExitError) Error() string {
	if e.Signal != "" {
		return fmt.Sprintf("%s was killed by a signal: %s", e.Program, e.Signal)
	}
	return fmt.Sprintf("%s failed with exit code %d", e.Program, e.Code)
}

// StartError reports that a command could not be started.
type StartError struct {
	Program string
	Err     error
}

func (e *StartError) Error() string {
	if errors.Is(e.Err, exec.ErrNotFound) {
		return fmt.Sprintf("%s is not installed on this worker or is not in its PATH", e.Program)
	}
	return fmt.Sprintf("cannot start %s: %v", e.Program, e.Err)
}

func (e *StartError) Unwrap() error { return e.Err }

// Run runs c to completion. The error is nil for exit code 0, an *ExitError if
// the command failed, and a *StartError if it could not be started. It wraps
// context.Cause(ctx) if ctx ended before the command did.
func Run(ctx context.Context, c Command) error {
	if len(c.Args) == 0 || c.Args[0] == "" {
		return &StartError{Program: "the command", Err: errors.New("no program was specified")}
	}
	if ctx.Err() != nil {
		return stoppedError(ctx, c)
	}
	path, err := lookPath(c)
	if err != nil {
		return &StartError{Program: c.Args[0], Err: err}
	}
	out, err := newOutput(c.Stdout, c.Stderr)
	if err != nil {
		return &StartError{Program: c.Args[0], Err: err}
	}
	defer out.close()
	cmd := &exec.Cmd{Path: path, Args: c.Args, Dir: c.Dir, Env: withTraceEnv(ctx, c.Env), Stdin: c.Stdin,
		Stdout: out.stdout.w, Stderr: out.stderr.w, WaitDelay: outputGrace}
	if cmd.Env == nil {
		cmd.Env = []string{} // a nil Env would inherit the worker's environment
	}
	setProcessGroup(cmd)
	return supervise(ctx, cmd, out, c)
}

// withTraceEnv adds the task's trace context to env. An existing value in env
// takes precedence.
func withTraceEnv(ctx context.Context, env []string) []string {
	if text := traceparent.Of(ctx); text != "" {
		return append([]string{traceparent.Variable + "=" + text}, env...)
	}
	return env
}

func stoppedError(ctx context.Context, c Command) error {
	return fmt.Errorf("%s was stopped: %w", c.Args[0], context.Cause(ctx))
}

func supervise(ctx context.Context, cmd *exec.Cmd, out *output, c Command) error {
	started, exited := make(chan error, 1), make(chan error, 1)
	go func() {
		// The kernel sends the parent-death signal when the thread that started the
		// process exits, so this thread must outlive the process.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			exited <- cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		return &StartError{Program: c.Args[0], Err: err}
	}
	out.startCopying()
	group := cmd.Process.Pid
	var err error
	ended := false
	select {
	case err = <-exited:
		endGroup(group, c.grace()) // stop leftover background processes
	case <-ctx.Done():
		ended = true
		stopGroup(group, c.grace(), exited)
	}
	out.drain()
	if ended {
		return stoppedError(ctx, c)
	}
	return exitError(c.Args[0], cmd, err)
}

// stopGroup stops a group whose leader is still running.
func stopGroup(group int, grace time.Duration, exited <-chan error) {
	deadline := time.Now().Add(grace)
	if grace > 0 {
		terminateGroup(group)
		select {
		case <-exited: // the leader exited; do not signal again, which would make some processes abort their cleanup
			waitOrKill(group, time.Until(deadline))
			return
		case <-time.After(grace):
		}
	}
	killGroup(group)
	<-exited
	waitOrKill(group, 0)
}

// endGroup stops what remains of a group after its leader was reaped. Polling
// is the only way to detect the exit of processes that are not children.
func endGroup(group int, grace time.Duration) {
	if !groupAlive(group) {
		return
	}
	if grace > 0 {
		terminateGroup(group)
	}
	waitOrKill(group, grace)
}

// waitOrKill waits for a group to exit, and kills it after the grace period.
func waitOrKill(group int, grace time.Duration) {
	if !waitForGroupExit(group, grace) {
		killGroup(group)
		waitForGroupExit(group, outputGrace)
	}
}

func waitForGroupExit(group int, within time.Duration) bool {
	deadline := time.Now().Add(within)
	for wait := time.Millisecond; groupAlive(group); wait = min(2*wait, 50*time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(wait)
	}
	return true
}

func (c Command) grace() time.Duration {
	if c.Grace == 0 {
		return DefaultGrace
	}
	return c.Grace
}

func exitError(program string, cmd *exec.Cmd, err error) error {
	if err == nil || cmd.ProcessState.Success() { // if the command succeeded, err only means that it did not read all of stdin
		return nil
	}
	return &ExitError{Program: program, Code: cmd.ProcessState.ExitCode(), Signal: signalName(cmd.ProcessState)}
}

// lookPath finds the program in the command's PATH rather than the worker's. A
// relative program path is resolved from the command's directory.
func lookPath(c Command) (string, error) {
	program := c.Args[0]
	switch {
	case filepath.Base(program) != program:
		return program, nil // program is already a path, which exec resolves from Dir
	case runtime.GOOS == "windows": // Windows has its own lookup rules, including PATHEXT
		return exec.LookPath(program)
	}
	var path string
	for _, kv := range c.Env {
		if v, ok := strings.CutPrefix(kv, "PATH="); ok {
			path = v
		}
	}
	for dir := range strings.SplitSeq(path, string(os.PathListSeparator)) {
		if !strings.HasPrefix(dir, string(os.PathSeparator)) {
			continue // a relative PATH would let a checkout replace a program
		}
		file := dir + string(os.PathSeparator) + program
		if info, err := os.Stat(file); err == nil && !info.IsDir() && info.Mode()&0o111 != 0 {
			return file, nil
		}
	}
	return "", exec.ErrNotFound
}

// output copies a command's output to its writers. It uses its own pipes
// instead of os/exec's, so that the leader's exit is detected while other group
// members still hold them.
type output struct {
	stdout, stderr pipe
	copying        sync.WaitGroup
}

type pipe struct {
	r, w *os.File
	to   io.Writer
}

func newOutput(stdout, stderr io.Writer) (*output, error) {
	o := &output{stdout: pipe{to: stdout}, stderr: pipe{to: stderr}}
	for _, p := range []*pipe{&o.stdout, &o.stderr} {
		var err error
		if p.to == nil {
			p.to = io.Discard
		}
		if p.r, p.w, err = os.Pipe(); err != nil {
			o.close()
			return nil, fmt.Errorf("cannot create an output pipe: %w", err)
		}
	}
	return o, nil
}

// startCopying starts copying the command's output. Call it after the command has
// inherited the write ends of the pipes.
func (o *output) startCopying() {
	for _, p := range []*pipe{&o.stdout, &o.stderr} {
		p.w.Close()
		o.copying.Go(func() {
			if _, err := io.Copy(p.to, p.r); err != nil {
				io.Copy(io.Discard, p.r) // a writer that fails must not block the command
			}
		})
	}
}

// drain waits until all output has been copied, at most outputGrace.
func (o *output) drain() {
	done := make(chan struct{})
	go func() { o.copying.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(outputGrace):
		o.stdout.r.Close()
		o.stderr.r.Close()
		<-done
	}
}

func (o *output) close() {
	for _, f := range []*os.File{o.stdout.r, o.stdout.w, o.stderr.r, o.stderr.w} {
		if f != nil {
			f.Close()
		}
	}
}
