package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// process is the binary with a command line.
func process(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	program, err := exec.LookPath("penstock") // the one that TestMain installs
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "XDG_STATE_HOME="+t.TempDir())
	return cmd
}

// A command that only computes has nothing to end cleanly.
func TestASignalEndsAComputationAtOnce(t *testing.T) {
	for sent, want := range map[os.Signal]string{os.Interrupt: "130", syscall.SIGTERM: "143"} {
		cmd := process(t, "test", "--generate", "-")
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := in.Write(bytes.Repeat([]byte("# more than a pipe holds\n"), 10_000)); err != nil { // it is at work when it has read this
			t.Fatal(err)
		}
		if err := cmd.Process.Signal(sent); err != nil {
			t.Fatal(err)
		}
		if got := exitCode(cmd.Wait()); got != want {
			t.Errorf("%v: exit %s, want %s", sent, got, want)
		}
	}
}

// stopping is a process that was told to stop and takes its time.
func stopping() {
	ctx, stop := context.WithCancel(context.Background())
	stop()
	early := make(chan os.Signal, 1)
	signal.Notify(early, os.Interrupt, syscall.SIGTERM)
	fmt.Println("stops")
	hardStop(ctx, io.Discard)
}

func TestASecondSignalEndsAProcessThatStops(t *testing.T) {
	for sent, want := range map[os.Signal]string{os.Interrupt: "130", syscall.SIGTERM: "143"} {
		cmd := exec.CommandContext(t.Context(), "stopping")
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if !bufio.NewScanner(out).Scan() {
			t.Fatal("it does not start")
		}
		ended := make(chan string, 1)
		go func() { ended <- exitCode(cmd.Wait()) }()
		got := ""
		for tick := time.NewTicker(time.Millisecond); got == ""; { // the first ones may come too early
			select {
			case got = <-ended:
			case <-tick.C:
				_ = cmd.Process.Signal(sent)
			}
		}
		if got != want {
			t.Errorf("%v: exit %s, want %s", sent, got, want)
		}
	}
}

// Collectors read standard error as the log: each line is JSON.
func TestAServerWritesNothingButItsLog(t *testing.T) {
	cmd := process(t, "server", "--data", filepath.Join(t.TempDir(), "data"), "--listen", "127.0.0.1:0", "--http", "none", "--no-remember")
	var log bytes.Buffer
	cmd.Stderr = &log
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.Contains(lines.Text(), "Credential"); {
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, out)
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
	for line := range strings.Lines(log.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
}
