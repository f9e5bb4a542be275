//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/demo"
)

// outputWatcher collects output and calls onMatch once, as soon as the output
// contains trigger.
type outputWatcher struct {
	mu      sync.Mutex
	text    bytes.Buffer
	trigger string
	onMatch func()
}

func (w *outputWatcher) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.text.Write(p)
	if w.onMatch != nil && strings.Contains(w.text.String(), w.trigger) {
		w.onMatch()
		w.onMatch = nil
	}
	return len(p), nil
}

func (w *outputWatcher) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

// setUpDemoTest creates a temporary directory for demos and returns it with the path
// of the penstock binary.
func setUpDemoTest(t *testing.T) (dir, penstock string) {
	t.Helper()
	if testing.Short() {
		t.Skip("the demonstration compiles and deploys a service")
	}
	for _, tool := range []string{"git", "go"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("the demonstration needs %s", tool)
		}
	}
	penstock, err := exec.LookPath("penstock") // installed by TestMain
	if err != nil {
		t.Fatal(err)
	}
	dir, err = os.MkdirTemp("", "demo[1]") // brackets catch paths that are used as globs
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	t.Setenv("TMPDIR", dir)
	return dir, penstock
}

// newDemoCommand returns a command that runs the demo in a subprocess.
func newDemoCommand(t *testing.T, penstock string, out *outputWatcher, args ...string) *exec.Cmd {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, penstock, append([]string{"demo"}, args...)...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	return cmd
}

// checkDemoCleanedUp checks that the demo left no files or processes behind.
func checkDemoCleanedUp(t *testing.T, dir string) {
	t.Helper()
	if left := dirReader(dir).glob("penstock-demo-*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	if runtime.GOOS != "linux" {
		return
	}
	for deadline := time.Now().Add(15 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		found := findProcessesUnder(dir + "/")
		if len(found) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Errorf("processes are left:\n%s", strings.Join(found, "\n"))
			return
		}
	}
}

// findProcessesUnder lists the processes whose command line or working directory is
// under dir. Zombies have neither, so they are excluded.
func findProcessesUnder(dir string) []string {
	var found []string
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range all {
		line, _ := os.ReadFile(filepath.Join(p, "cmdline"))
		cwd, _ := os.Readlink(filepath.Join(p, "cwd"))
		if bytes.Contains(line, []byte(dir)) || strings.HasPrefix(cwd, dir) {
			found = append(found, fmt.Sprintf("%s in %s: %s", p, cwd, bytes.ReplaceAll(line, []byte{0}, []byte{' '})))
		}
	}
	return found
}

func TestDemo_TwoConcurrentRunsComplete(t *testing.T) {
	skipUnlessLong(t)
	dir, penstock := setUpDemoTest(t)
	state := t.TempDir()
	t.Setenv("XDG_STATE_HOME", state)
	t.Setenv("PENSTOCK_CREDENTIAL", "/nowhere/of-another-server.json") // the demo must not pass this variable to its child processes
	outs := make([]outputWatcher, 2)
	var both sync.WaitGroup
	for i := range outs {
		args := [][]string{{"--yes"}, nil}[i] // without a terminal, the demo does not prompt even if --yes is omitted
		both.Go(func() {
			if err := newDemoCommand(t, penstock, &outs[i], args...).Run(); err != nil {
				t.Errorf("demo %d: %v\n%s", i+1, err, &outs[i])
			}
		})
	}
	both.Wait()
	for i := range outs {
		said := outs[i].String()
		for _, want := range []string{
			"test and scan were queued in parallel",
			"an author cannot approve their own change",
			"Waiting for release-manager to approve production (0 of 2 approvals)",
			"ran alongside the old one",
			"the gate stopped a failing test",
			"it never became healthy and was removed",
			"the run resumed where it left off",
			"a statistical comparison with the old version rolled it back after",
			"production is back on v6",
			"staging is untouched and still serves v7",
			"the late event deployed nothing",
			"9 runs verified",
			"failed requests               0\n",
			"engine kills                  2\n",
			"repeated transitions          0\n",
		} {
			if !strings.Contains(said, want) {
				t.Errorf("demo %d does not say %q", i+1, want)
			}
		}
		if strings.Contains(said, "\x1b") || strings.Contains(said, "\r") {
			t.Errorf("demo %d writes for a terminal, where there is none", i+1)
		}
	}
	if !strings.Contains(outs[1].String(), "not a terminal") {
		t.Error("the demo does not say that it asks nothing")
	}
	checkDemoCleanedUp(t, dir)
	if touched, _ := os.ReadDir(state); len(touched) > 0 {
		t.Errorf("the demo touched the user's state: %v", touched)
	}
}

// The user tries each menu choice, then stops the demo while production is running.
func TestDemo_InteractiveChoices(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
	dir, penstock := setUpDemoTest(t)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	enough := errors.New("enough")
	ctx, stop := context.WithCancelCause(ctx)
	out := &outputWatcher{trigger: "production serves v1", onMatch: func() { stop(enough) }}
	err := demo.Run(ctx, demo.Options{In: strings.NewReader("x\na\nw\nr\n"), Out: out, Terminal: true, Executable: penstock, Command: "penstock"})
	if !errors.Is(err, enough) {
		t.Errorf("the demo ended with %v\n%s", err, out)
	}
	said := out.String()
	for _, want := range []string{"What do you want to do?", "m, a, w, r or q?", "Did not count ana's approval: ana is an author", "excluded: ana is an author",
		"marta rejected", "the same commit is pushed again", "li approved"} {
		before, after, ok := strings.Cut(said, want)
		if !ok {
			t.Fatalf("after %q the demo does not say %q", before[max(0, len(before)-200):], want)
		}
		said = after
	}
	if n := strings.Count(out.String(), "tries to approve it"); n != 1 {
		t.Errorf("ana tried %d times", n)
	}
	checkDemoCleanedUp(t, dir)
}

func TestDemo_Quit(t *testing.T) {
	skipUnlessLong(t)
	dir, penstock := setUpDemoTest(t)
	out := &outputWatcher{}
	err := demo.Run(t.Context(), demo.Options{In: strings.NewReader("q\n"), Out: out, Terminal: true, Executable: penstock, Command: "penstock"})
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	checkDemoCleanedUp(t, dir)
}

func TestDemo_KeepLeavesServerRunning(t *testing.T) {
	skipUnlessLong(t)
	dir, penstock := setUpDemoTest(t)
	out := &outputWatcher{}
	err := demo.Run(t.Context(), demo.Options{In: strings.NewReader("q\n"), Out: out, Terminal: true, Executable: penstock, Command: "penstock", Keep: true})
	said := out.String()
	end := regexp.MustCompile(`(?s)in a browser.*?(http://\S+)/signin\?to=(/runs/\S+)#(\S+).*\n +kill (\d+)\n`).FindStringSubmatch(said[strings.LastIndex(said, "the server is still running")+1:])
	if err != nil || end == nil {
		t.Fatalf("%v\n%s", err, said)
	}
	pid, _ := strconv.Atoi(end[4])
	t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGKILL) })
	jar, _ := cookiejar.New(nil)
	answer, err := (&http.Client{Jar: jar}).PostForm(end[1]+"/signin", url.Values{"to": {end[2]}, "token": {end[3]}})
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != 200 || answer.Request.URL.Path != end[2] || !strings.Contains(string(page), "shop: add the shop") {
		t.Errorf("%v: %s leads to %s:\n%s", err, end[2], answer.Status, page)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	for deadline := time.Now().Add(15 * time.Second); syscall.Kill(pid, 0) == nil && time.Now().Before(deadline); {
		time.Sleep(20 * time.Millisecond)
	}
	for _, name := range dirReader(dir).glob("penstock-demo-*") {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
	checkDemoCleanedUp(t, dir)
}

func TestDemo_InterruptCleansUp(t *testing.T) {
	dir, penstock := setUpDemoTest(t)
	var cmd *exec.Cmd
	out := &outputWatcher{trigger: "Started 1 run"} // printed when go build starts
	cmd = newDemoCommand(t, penstock, out, "--yes")
	out.onMatch = func() {
		for range 2 { // a second Ctrl-C must not skip cleanup
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Error(err)
			}
		}
	}
	if got := exitCode(cmd.Run()); got != "130" {
		t.Errorf("it exits with %s, want 130\n%s", got, out)
	}
	checkDemoCleanedUp(t, dir)
}

func TestDemo_ReportsMissingTool(t *testing.T) {
	_, penstock := setUpDemoTest(t)
	git, err := exec.LookPath("git")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ tools, want string }{
		{"", "git was not found in PATH"},
		{git, "go was not found in PATH"},
	} {
		bin := t.TempDir()
		if c.tools != "" {
			if err := os.Symlink(c.tools, filepath.Join(bin, filepath.Base(c.tools))); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("PATH", bin)
		out := &outputWatcher{}
		if got := exitCode(newDemoCommand(t, penstock, out, "--yes").Run()); got != "1" || !strings.Contains(out.String(), c.want) {
			t.Errorf("exit %s, want 1 and %q:\n%s", got, c.want, out)
		}
	}
}
