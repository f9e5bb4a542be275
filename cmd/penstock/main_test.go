package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// TestMain also installs the test binary in PATH as penstock, for tests that need a
// subprocess.
func TestMain(m *testing.M) {
	if strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == "penstock" {
		main()
	}
	testscript.Main(binaryInstaller{m}, map[string]func(){"stopping": slowShutdownMain})
}

type binaryInstaller struct{ tests *testing.M }

func (i binaryInstaller) Run() int {
	other, err := exec.LookPath("stopping")
	if err == nil {
		err = os.Link(other, filepath.Join(filepath.Dir(other), "penstock"+filepath.Ext(other)))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return i.tests.Run()
}

// TestScripts runs the scripts in testdata/script, with and without a server.
// UPDATE=1 rewrites their expected output.
func TestScripts(t *testing.T) {
	scripts, err := filepath.Abs("testdata/script") // the scripts change the working directory
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir:             scripts,
		UpdateScripts:   os.Getenv("UPDATE") != "",
		ContinueOnError: os.Getenv("UPDATE") != "",
		Setup: func(env *testscript.Env) error {
			home := filepath.Join(env.WorkDir, "home")
			for name, value := range map[string]string{
				"HOME": home, "XDG_STATE_HOME": filepath.Join(home, "state"), "XDG_CONFIG_HOME": filepath.Join(home, "config"),
				"USER": "ana", "TZ": "UTC", "GIT_CONFIG_NOSYSTEM": "1", "GITHUB_ACTIONS": "", "NO_COLOR": "", "NATS_URL": "",
				"PENSTOCK_CREDENTIAL": "", "PENSTOCK_DATA": "", "DOCKER_HOST": "unix://" + filepath.Join(home, "docker.sock"),
			} {
				env.Setenv(name, value)
			}
			return os.MkdirAll(home, 0o700)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"penstock": scriptCmdPenstock, "exits": scriptCmdExits, "eventually": scriptCmdEventually, "serves": scriptCmdServes},
	})
}

// scriptCmdPenstock runs penstock and expects success, or failure if negated: !
// penstock check bad.yaml.
func scriptCmdPenstock(ts *testscript.TestScript, neg bool, args []string) {
	if code := runScriptCommand(ts, args, nil); (code == "0") == neg {
		ts.Fatalf("penstock %q exited with %s", args, code)
	}
}

// scriptCmdExits runs penstock and checks its exit code: exits 2 check bad.yaml.
func scriptCmdExits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE ARGS...")
	}
	if got := runScriptCommand(ts, args[1:], nil); got != args[0] {
		ts.Fatalf("penstock %q exited with %s, want %s", args[1:], got, args[0])
	}
}

// scriptCmdEventually runs penstock until its output matches a pattern: eventually
// 'owner by admin' audit log. The audit log is written asynchronously.
func scriptCmdEventually(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: eventually REGEXP ARGS...")
	}
	want, err := regexp.Compile(args[0])
	ts.Check(err)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		var out strings.Builder
		code := runScriptCommand(ts, args[1:], &out)
		if found := want.MatchString(out.String()); found || code != "0" || time.Now().After(deadline) {
			fmt.Fprint(ts.Stdout(), out.String())
			if !found {
				ts.Fatalf("penstock %q does not print it; it exited with %s", args[1:], code)
			}
			return
		}
	}
}

// processStateMu is held while a script owns the process's working directory and
// environment.
var processStateMu sync.Mutex

// scriptEnvVars are the environment variables that scripts set, apart from PATH.
var scriptEnvVars = []string{"HOME", "TMPDIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "USER", "GIT_CONFIG_NOSYSTEM", "GIT_TEST_ASSUME_DIFFERENT_OWNER",
	"GITHUB_ACTIONS", "NATS_URL", "PENSTOCK_CREDENTIAL", "PENSTOCK_DATA", "DOCKER_HOST"}

// runScriptCommand runs a command line and returns its exit code. It runs in this
// process, because starting a process takes longer than most commands; only a server
// gets a subprocess. If stdout is nil, the output goes to the script.
func runScriptCommand(ts *testscript.TestScript, args []string, stdout io.Writer) string {
	if len(args) > 0 && args[0] == "server" {
		return exitCode(ts.Exec("penstock", args...))
	}
	if stdout == nil {
		stdout = ts.Stdout()
	}
	processStateMu.Lock()
	defer processStateMu.Unlock()
	before, dir := os.Environ(), ts.MkAbs(".")
	for _, v := range before {
		if name, _, _ := strings.Cut(v, "="); name != "PATH" {
			os.Unsetenv(name)
		}
	}
	for _, name := range scriptEnvVars {
		if value := ts.Getenv(name); value != "" {
			os.Setenv(name, value)
		}
	}
	was, err := os.Getwd()
	ts.Check(err)
	ts.Check(os.Chdir(dir))
	defer func() {
		for _, name := range scriptEnvVars {
			os.Unsetenv(name)
		}
		for _, v := range before {
			name, value, _ := strings.Cut(v, "=")
			os.Setenv(name, value)
		}
		ts.Check(os.Chdir(was))
	}()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return strconv.Itoa(newApp(strings.NewReader(""), stdout, ts.Stderr()).execute(ctx, args))
}

// scriptCmdServes starts a server in $WORK/data, waits until it is ready and points
// later commands at it: serves --workflows watched.
func scriptCmdServes(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: serves ARGS...")
	}
	data := ts.MkAbs("data")
	program, err := exec.LookPath("penstock")
	ts.Check(err)
	cmd := exec.Command(program, append([]string{"server", "--data", data, "--listen", "127.0.0.1:0", "--http", "none", "--no-remember"}, args...)...)
	cmd.Dir = ts.MkAbs(".")
	for _, name := range []string{"HOME", "PATH", "USER", "TMPDIR"} {
		cmd.Env = append(cmd.Env, name+"="+ts.Getenv(name))
	}
	out, err := cmd.StdoutPipe()
	ts.Check(err)
	ts.Check(cmd.Start())
	ts.Defer(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait() // it was interrupted
	})
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		if strings.Contains(lines.Text(), "ready") {
			go func() { _, _ = io.Copy(io.Discard, out) }()
			ts.Setenv("PENSTOCK_DATA", data)
			ts.Setenv("PENSTOCK_CREDENTIAL", filepath.Join(data, "admin.json"))
			return
		}
	}
	ts.Fatalf("the server does not get ready")
}
