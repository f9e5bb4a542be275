package docker

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestRunOnce_ComposeFilesFromCommit(t *testing.T) {
	f := newStackFixture(t)
	repo, project := workertest.NewRepo(t), filepath.Base(f.dir)
	f.target = map[string]any{"repository": repo.Dir, "commit": "$COMMIT", "directory": f.dir, "compose": "compose.yaml", "service": "web", "bake": "300ms"}
	stack := f.openProject(project)
	t.Cleanup(func() { stack.tearDown(context.Background()) })
	f.write(".env", "REGION=north\n")
	writeTree(t, f.dir, map[string]string{"data/log": ""})
	if err := os.Chmod(filepath.Join(f.dir, "data/log"), 0o666); err != nil {
		t.Fatal(err)
	}
	commit := func(version, dependency, mount string) string {
		return repo.Commit(version, map[string]string{"conf/app": version, "data/.gitkeep": "", "web.env": "MODE=" + version, "compose.yaml": strings.Replace(f.expand(`
services:
  web: {APP, env_file: [web.env], volumes: ["./conf:/conf", "./data:/data"], depends_on: [`+dependency+`]}
  `+dependency+`: {OTHER, volumes: ["./`+mount+`:/files"]}
`), "PORT:", "DB: '${REGION}-"+version+"', PORT:", 1)})
	}
	run := func(artifact, commit string) events.Result {
		r := f.request("shop", artifact)
		r.Attempt, r.Once = fmt.Sprint("task-", f.grant), &deploy.Once{Command: []string{programPath, "inspect", "files"}}
		if commit != "" {
			r.Once.Env = map[string]string{"COMMIT": commit}
		}
		return f.driver.RunOnce(t.Context(), r, nil, testReporter{t})
	}
	log := ""
	wantRun := func(artifact, commit, version string) {
		t.Helper()
		requireSuccess(t, run(artifact, commit))
		log += fmt.Sprintf("north-%[1]s %[1]s %[1]s\n", version)
		if got := readTree(t, f.dir)["data/log"]; got != log {
			t.Fatalf("the tasks wrote %q, want %q", got, log)
		}
	}
	wantRejected := func(artifact, commit, code, text string) {
		t.Helper()
		if got := run(artifact, commit); got.Error == nil || got.Error.Code != code || !strings.Contains(got.Error.Message, text) || got.Facts[deploy.FactUndone] != true {
			t.Fatalf("got %+v %+v, want %s with %q", got, got.Error, code, text)
		}
	}

	one, two := commit("one", "db", "conf"), commit("two", "db", "conf")
	wantRejected("", "", "nothing_live", "")
	wantRun(f.v1, one, "one")
	first := f.request("shop", f.v1)
	first.With.Env = map[string]string{"COMMIT": one}
	requireSuccess(t, f.run(first))
	before := f.containers(project)

	wantRejected(f.v2, "", "invalid_input", "with.env.COMMIT")
	wantRun(f.v2, two, "two")
	wantRun("", two, "one")
	wantRejected(f.v2, commit("three", "cache", "conf"), "needs_deployment", "service cache")
	wantRun(f.v2, commit("four", "cache", "data"), "four")
	writeTree(t, f.dir, map[string]string{"conf/key": "mine"})
	wantRejected(f.v2, two, "needs_deployment", "conf/key")

	after := f.containers(project)
	if mounts := after["cache"].Mounts; len(mounts) != 1 || realPath(mounts[0].Source) != realPath(filepath.Join(f.dir, "data")) {
		t.Errorf("the new dependency mounts %v, want the stack's data", mounts)
	}
	for service, was := range before {
		if now := after[service]; now.ID != was.ID || now.State.StartedAt != was.State.StartedAt {
			t.Errorf("the tasks changed the live service %s", service)
		}
	}
	if files := readTree(t, f.dir); files["conf/app"] != "one" || files["web.env"] != "MODE=one" {
		t.Errorf("the tasks changed the live files: %v", files)
	}
	if left, _ := os.ReadDir(filepath.Join(f.dir, storeRuns)); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}
