package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Process is a child process that reports its status as JSON on stdout.
type Process struct {
	cmd     *exec.Cmd
	stdin   io.Closer
	stdout  io.ReadCloser
	decoder *json.Decoder
	stderr  *tailBuffer
}

// StartProcess starts cmd with pipes for its input and output.
func StartProcess(cmd *exec.Cmd) (*Process, error) {
	p := &Process{cmd: cmd, stderr: &tailBuffer{}}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.stdin, p.stdout, p.decoder, cmd.Stderr = in, out, json.NewDecoder(out), p.stderr
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	return p, nil
}

// Hear decodes the next JSON value that the process prints into v. It kills the
// process if nothing arrives before the timeout.
func (p *Process) Hear(timeout time.Duration, v any) error {
	late := time.AfterFunc(timeout, func() { p.cmd.Process.Kill() })
	err := p.decoder.Decode(v)
	switch silent := !late.Stop(); {
	case err != nil && silent:
		return fmt.Errorf("process %d printed nothing for %v and was killed: %w: %s", p.cmd.Process.Pid, timeout, err, p.stderr)
	case err != nil:
		return fmt.Errorf("cannot read the output of process %d: %w: %s", p.cmd.Process.Pid, err, p.stderr)
	}
	return nil
}

// Stop closes the process's stdin, interrupts it, and waits for it to exit.
func (p *Process) Stop() error {
	p.stdin.Close()
	_ = p.cmd.Process.Signal(os.Interrupt) // fails on Windows, where closing stdin stops the process
	killTimer := time.AfterFunc(time.Minute, func() { p.cmd.Process.Kill() })
	defer killTimer.Stop()
	io.Copy(io.Discard, p.stdout)
	err := p.cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.String() == "signal: interrupt" {
		return nil // the process was already exiting and had stopped handling signals
	}
	if err != nil {
		return fmt.Errorf("process %d: %w: %s", p.cmd.Process.Pid, err, p.stderr)
	}
	return nil
}

// Kill kills the process, simulating a crash, and waits for it to exit.
func (p *Process) Kill() {
	p.cmd.Process.Kill()
	io.Copy(io.Discard, p.stdout)
	_ = p.cmd.Wait() // an error is expected from a killed process
}

// Resident returns the process's resident memory in bytes, or 0 if it is
// unavailable.
func (p *Process) Resident() int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kB, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
			if err == nil {
				return kB * 1024
			}
		}
	}
	return 0
}

// cancelOnEOF returns a context that is canceled with ctx or when in is closed, so
// that a child process does not outlive its parent.
func cancelOnEOF(ctx context.Context, in io.Reader) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		io.Copy(io.Discard, in)
		cancel()
	}()
	return ctx, cancel
}

// tailBuffer keeps the last 4 KiB written to it.
type tailBuffer struct {
	mu   sync.Mutex
	text []byte
}

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	t.text = t.text[max(0, len(t.text)-4096):]
	return len(p), nil
}

func (t *tailBuffer) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(string(t.text))
}
