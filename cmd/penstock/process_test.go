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

// newPenstockProcess returns a command that runs the penstock binary with args.
func newPenstockProcess(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	program, err := exec.LookPath("penstock") // installed by TestMain
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir(), "XDG_STATE_HOME="+t.TempDir())
	return cmd
}

// A command that only computes has nothing to clean up, so a signal must stop it
// immediately.
func TestSignal_StopsComputationImmediately(t *testing.T) {
	for sent, want := range map[os.Signal]string{os.Interrupt: "130", syscall.SIGTERM: "143"} {
		cmd := newPenstockProcess(t, "test", "--generate", "-")
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := in.Write(bytes.Repeat([]byte("# more than a pipe holds\n"), 10_000)); err != nil { // once the write returns, the command is running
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

// slowShutdownMain is the main function of a process that never finishes its
// graceful shutdown.
func slowShutdownMain() {
	ctx, stop := context.WithCancel(context.Background())
	stop()
	early := make(chan os.Signal, 1)
	signal.Notify(early, os.Interrupt, syscall.SIGTERM)
	fmt.Println("stops")
	exitOnSecondSignal(ctx, io.Discard)
}

func TestSignal_SecondSignalForcesExit(t *testing.T) {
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
		for tick := time.NewTicker(time.Millisecond); got == ""; { // early signals may arrive before the handler is installed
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

// Log collectors parse stderr, so every line must be JSON.
func TestServer_StderrIsOnlyJSONLogs(t *testing.T) {
	cmd := newPenstockProcess(t, "server", "--data", filepath.Join(t.TempDir(), "data"), "--listen", "127.0.0.1:0", "--http", "none", "--no-remember")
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
