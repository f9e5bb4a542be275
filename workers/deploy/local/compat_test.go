//go:build unix

package local_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// buildRelease builds the penstock binary of an earlier commit of this repository,
// unless the directory $PENSTOCK_RELEASES has it as penstock-COMMIT.
func buildRelease(t *testing.T, commit string) string {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
	if dir := os.Getenv("PENSTOCK_RELEASES"); dir != "" && exists(filepath.Join(dir, "penstock-"+commit)) {
		return filepath.Join(dir, "penstock-"+commit)
	}
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("commit %s is not in this checkout; run git fetch --unshallow", commit)
	}
	dir := t.TempDir()
	build := exec.Command("sh", "-c", `git -C ../../.. archive "$1" | tar -x -C "$2" && cd "$2" && go build -o old ./cmd/penstock`, "sh", commit, dir)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", commit, err, out)
	}
	return filepath.Join(dir, "old")
}

func (b *fixture) canaryStep(version string, step, weight int) events.Result {
	j := b.job("canary", version, "ok")
	j.ID, j.With["step"], j.With["weight"] = fmt.Sprint(j.ID, "-", b.grant), step, weight
	return b.handler.Do(b.t.Context(), j)
}

func (b *fixture) guard() {
	ctx, cancel := context.WithCancel(b.t.Context())
	done := make(chan error)
	go func(guard func(context.Context) error) { done <- guard(ctx) }(b.driver.Guard)
	b.t.Cleanup(func() { cancel(); <-done })
}

func Test0962dedSupervisor_KeepsWorking(t *testing.T) {
	old := buildRelease(t, "0962ded")
	b := newFixture(t)
	delete(b.target, "bake")
	b.useSupervisor(old, "supervise")
	url := b.mustDeploy("blue-green", "v1", "ok")
	b.mustDeploy("blue-green", "v2", "ok")
	b.guard() // as a worker of the earlier release does

	before := b.status()
	b.useSupervisor("sh", "-c", "echo cannot execute >&2; exit 1")
	r := b.canaryStep("v3", 1, 50)
	if r.Error == nil || r.Error.Code != "supervisor_outdated" || !strings.Contains(r.Error.Message, "cannot execute") || !isUndone(r) ||
		!slices.Equal(pids(b.status()), pids(before)) {
		t.Fatalf("a canary with a broken new supervisor: %s", failure(r))
	}

	b.useSupervisor()
	b.mustDo(b.undoJob("blue-green", b.digest("v1"), "v2"))
	if before = b.status(); !b.isOutdated() {
		t.Fatal("a rollback replaced the supervisor")
	}
	if r := b.canaryStep("v3", 1, 50); r.Outcome != events.Succeeded {
		t.Fatal(failure(r))
	}
	if got := get(t, url) + get(t, url); b.isOutdated() || slices.ContainsFunc(pids(before), alive) || got != "v1v3" && got != "v3v1" {
		t.Errorf("the port serves %q; before %+v, after %+v", got, before, b.status())
	}
}

func TestEeef7c1Supervisor_KeepsWorking(t *testing.T) {
	old := buildRelease(t, "eeef7c1")
	t.Setenv("TEST_DSN", "hunter2-one")
	b := newFixture(t)
	b.useSupervisor(old, "supervise")
	j := b.job("recreate", "v1", "ok")
	j.Environment.Secrets = map[string]string{"db": "env:TEST_DSN"}
	url := b.mustDo(j).Outputs["url"].(string)
	if r := b.canaryStep("v2", 1, 20); r.Outcome != events.Succeeded {
		t.Fatal(failure(r))
	}
	os.Unsetenv("TEST_DSN") // only the running instance still has it

	before := b.status()
	b.useSupervisor()
	b.guard()
	if r := b.canaryStep("v2", 2, 30); r.Outcome != events.Succeeded || b.status().Supervisor != before.Supervisor {
		t.Fatalf("a step that the old supervisor supports: %s", failure(r))
	}
	b.target["stopTimeout"] = "4s" // needs a new supervisor
	b.handler.Do(t.Context(), b.job("blue-green", "broken", "crash"))
	after := b.status()
	if b.isOutdated() || slices.ContainsFunc(pids(before), alive) || after.URL != url || len(after.Groups) != 2 || after.Groups[1].Weight != 30 {
		t.Fatalf("before %+v, after %+v", before, after)
	}
	eventually(t, "v1 has its secret", func() bool { return environment(t, url)["PENSTOCK_SECRET_DB"] == "hunter2-one" })
}
