package git_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/git"
	"github.com/penstock-cd/penstock/workers/workertest"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const file = "shop/production/kustomization.yaml"

const kustomization = "# the shop in production\r\nkind: Kustomization\r\nimages:\r\n  - name: shop\r\n    newName: registry.acme.example/shop\r\n" +
	"    digest:   'sha256:0' # set by Penstock\r\n  - {name: web, newTag: \"1.2\"}\r\n"

func image(n string) string {
	return "registry.acme.example/shop@sha256:" + strings.Repeat(n, 64)
}

var v1, v2 = image("1"), image("2")

func deployInputs(artifact string) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "recreate"}
}

func undo(artifact, previous string) map[string]any {
	return map[string]any{"artifact": previous, "undo": artifact, "strategy": "recreate"}
}

func undone(r events.Result) bool { return r.Facts[deploy.FactUndone] == true }

// cluster is a fake environment that follows a branch of a bare repository.
type cluster struct {
	*testing.T
	people *workertest.Repo // a clone through which other users push to the repository
	bare   string
	target map[string]any
	driver *git.Driver
	memory string
	grant  atomic.Int64
	stuck  atomic.Bool // whether the cluster has stopped syncing
	url    string      // URL that reports what the cluster runs
}

func newCluster(t *testing.T, files map[string]string, initArgs ...string) *cluster {
	t.Parallel()
	c := &cluster{T: t, people: workertest.NewRepo(t, initArgs...), bare: filepath.Join(t.TempDir(), "clusters.git")}
	c.people.Commit("the clusters", files)
	c.people.Git("clone", "--quiet", "--bare", c.people.Dir, c.bare)
	c.people.Git("--git-dir", c.bare, "config", "uploadpack.allowFilter", "true")
	c.people.Git("remote", "add", "origin", c.bare)
	c.target = map[string]any{"repository": "file://" + c.bare, "file": file}
	c.memory = t.TempDir()
	c.restart()
	runs := c.show(file)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !c.stuck.Load() {
			runs = c.show(file)
		}
		fmt.Fprint(w, runs)
	}))
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

// restart simulates a restart of the worker.
func (c *cluster) restart() {
	c.driver = git.New(git.Options{Dir: c.memory, Edit: parse.Replace, AddKey: parse.AddKey, RemoveKey: parse.RemoveKey, Commands: true})
	c.driver.Greet(events.ServerInfo{Installation: "acme", HTTP: "https://penstock.acme.example"})
}

func (c *cluster) git(args ...string) string {
	return c.people.Git(append([]string{"--git-dir", c.bare}, args...)...)
}

func (c *cluster) show(file string) string { return c.git("show", "main:"+file) }

func (c *cluster) commits() string { return c.git("rev-list", "--count", "main") }

// hook installs a script that the repository runs before or after it receives a push.
func (c *cluster) hook(name, script string) {
	if err := os.WriteFile(filepath.Join(c.bare, "hooks", name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		c.Fatal(err)
	}
}

// push pushes a commit as another user.
func (c *cluster) push(files map[string]string) {
	c.people.Git("fetch", "--quiet", "origin")
	c.people.Git("reset", "--quiet", "--hard", "origin/main")
	c.people.Commit("something else", files)
	c.people.Git("push", "--quiet", "origin", "main")
}

func (c *cluster) job(with map[string]any) *workers.Job {
	job := workertest.New(c.T, with)
	grant := c.grant.Add(1)
	job.ID, job.Kind, job.Runs = fmt.Sprintf("task-%d", grant), deploy.Kind, events.RunsOnce
	job.Fence, job.Issued = events.Fence{Grant: grant, Version: 1}, time.Now()
	job.Environment = &events.TaskEnvironment{Name: "production", Target: map[string]any{"git": c.target}}
	return job
}

func (c *cluster) do(ctx context.Context, job *workers.Job) events.Result {
	again := *job
	again.Dir = c.TempDir()
	return deploy.New(map[string]deploy.Driver{"git": c.driver}).Do(ctx, &again)
}

func (c *cluster) mustDo(with map[string]any) events.Result {
	c.Helper()
	job := c.job(with)
	r := c.do(c.Context(), job)
	if r.Outcome != events.Succeeded {
		c.Fatalf("%v: %s %+v\n%s", with, r.Outcome, r.Error, job.Note)
	}
	return r
}

// settleLost returns the result that the engine gets after a task's worker is lost.
func (c *cluster) settleLost(job *workers.Job) events.Result {
	ask := *job
	ask.ID, ask.Mode = job.ID+"-status", events.ModeStatus
	ask.Fence.Version++
	ask.With = maps.Clone(job.With)
	ask.With["attempt"] = job.ID
	return c.do(c.Context(), &ask)
}
