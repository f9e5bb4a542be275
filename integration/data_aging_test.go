package integration_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// buildWithClockOffset links a penstock binary whose clock runs the given number of
// days ahead. Only the runtime's clock function is recompiled, not its callers.
func buildWithClockOffset(t *testing.T, days int) string {
	t.Helper()
	top, dir := repoRoot(t), t.TempDir()
	read := func(args ...string) string {
		t.Helper()
		return runCommand(t, top, nil, append([]string{"go"}, args...)...)
	}
	clock := filepath.Join(strings.TrimSpace(read("env", "GOROOT")), "src/runtime/time_linux_amd64.s")
	source, err := os.ReadFile(clock)
	requireNoError(t, err)
	const seconds = "\tMOVQ\t16(SP), AX\t// realtime sec\n"
	changed := strings.Replace(string(source), seconds, fmt.Sprintf("%s\tADDQ\t$%d, AX\n", seconds, days*86400), 1)
	if changed == string(source) {
		t.Skip("this version of Go reads the clock in another way")
	}
	write := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		requireNoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{clock: write("clock.s", changed)}})
	requireNoError(t, err)
	later := strings.TrimSpace(read("list", "-overlay", write("overlay.json", string(overlay)), "-export", "-f", "{{.Export}}", "runtime"))
	var config strings.Builder
	program := ""
	for line := range strings.Lines(read("list", "-export", "-deps", "-f", "{{if .Export}}{{.ImportPath}}={{.Export}}{{end}}", "./cmd/penstock")) {
		pkg, object, ok := strings.Cut(strings.TrimSpace(line), "=")
		switch {
		case !ok:
			continue
		case pkg == "runtime":
			object = later
		case strings.HasSuffix(pkg, "/cmd/penstock"):
			program = object
		}
		fmt.Fprintf(&config, "packagefile %s=%s\n", pkg, object)
	}
	binary := filepath.Join(dir, "penstock")
	read("tool", "link", "-importcfg", write("importcfg", config.String()), "-buildmode=exe", "-s", "-w", "-o", binary, program)
	return binary
}

// agingServer is a server that is restarted on the same data at later dates.
type agingServer struct {
	t    *testing.T
	data string
	env  []string
	proc *exec.Cmd
}

func (a *agingServer) start(binary string) {
	a.t.Helper()
	a.proc = exec.Command(binary, "server", "--data", a.data, "--listen", "127.0.0.1:0", "--http", "none", "--no-remember", "-o", "json")
	out, err := a.proc.StdoutPipe()
	requireNoError(a.t, err)
	requireNoError(a.t, a.proc.Start())
	a.t.Cleanup(func() { _ = a.proc.Process.Kill() })
	var info struct{ NATS string }
	requireNoError(a.t, json.NewDecoder(out).Decode(&info))
	a.env = []string{"NATS_URL=" + info.NATS, "HOME=" + a.data}
}

func (a *agingServer) stop() {
	a.t.Helper()
	requireNoError(a.t, a.proc.Process.Signal(os.Interrupt))
	_ = a.proc.Wait() // the exit status is not under test
}

func (a *agingServer) runCLI(args ...string) string {
	a.t.Helper()
	return runCommand(a.t, a.data, a.env, append([]string{binaryPath(a.t)}, append(args, "--credential", filepath.Join(a.data, "admin.json"))...)...)
}

// The server is checked on both sides of every retention limit, after a fresh start
// and after a cleanup. Finished runs must remain readable, no partition may stop,
// and an unclaimed task must still be dispatched.
func TestAgedData_RemainsUsable(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes some minutes: PENSTOCK_LONG=1 runs it")
	}
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		t.Skip("the clock is put ahead on linux/amd64 only")
	}
	a := &agingServer{t: t, data: t.TempDir()}
	a.start(binaryPath(t))
	file := filepath.Join(a.data, "w.yaml")
	requireNoError(t, os.WriteFile(file, []byte(`apiVersion: penstock/v1
kind: TaskKind
metadata: {name: noop}
spec: {runs: once}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: short}
spec:
  initial: pause
  states:
    pause: {wait: {for: 1ms}, next: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: waits}
spec:
  initial: work
  states:
    work: {task: noop, next: done, onFail: bad}
    done: {final: succeeded}
    bad: {final: failed}
`), 0o600))
	a.runCLI("apply", "-f", file)
	var ended, waiting []string
	for range 5 {
		ended = append(ended, strings.Fields(a.runCLI("run", "short"))[0])
		a.runCLI("watch", ended[len(ended)-1], "--timeout", "1m")
	}
	for range 4 {
		waiting = append(waiting, strings.Fields(a.runCLI("run", "waits"))[0])
	}
	a.stop()
	checkData := func(when string) {
		t.Helper()
		if status := a.runCLI("status", "-o", "json"); strings.Contains(status, `"stopped"`) {
			t.Errorf("%s: partitions are stopped: %s", when, status)
		}
		for _, id := range ended {
			if got := a.runCLI("get", id) + a.runCLI("why", id); strings.Count(got, "Succeeded") < 2 {
				t.Errorf("%s: of a run that has succeeded it says %s", when, got)
			}
			a.runCLI("audit", "verify", id)
		}
	}
	for i, days := range []int{6, 8, 31, 400} {
		when, binary := fmt.Sprintf("after %d days", days), buildWithClockOffset(t, days)
		a.start(binary)
		checkData(when)
		worker := exec.Command(binary, "worker", "exec", "--kind", "noop", "--credential", filepath.Join(a.data, "worker.json"), "--", "echo", "{}")
		worker.Env, worker.Dir = append(os.Environ(), a.env...), a.data
		requireNoError(t, worker.Start())
		a.runCLI("watch", waiting[i], "--timeout", "1m")
		if got := a.runCLI("get", waiting[i]); !strings.Contains(got, "Succeeded") {
			t.Errorf("%s: a task that nobody had taken: %s", when, got)
		}
		_ = worker.Process.Kill()
		_ = worker.Wait()
		if days == 400 {
			time.Sleep(70 * time.Second) // the server cleans up once a minute
			a.stop()
			a.start(binary)
			checkData("after it has tidied up")
		}
		a.stop()
	}
}
