package integration_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// botSource wraps the Go code from the docs in a runnable file. BOT is replaced with
// the code in docs/bots-reference.md, and PUBLISH and FOLLOW with that in docs/events.md.
const botSource = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

BOT

func publish(ctx context.Context) error {
	PUBLISH
	return err
}

func follow(ctx context.Context, conn *bus.Conn, cursor uint64, store func(uint64)) error {
	FOLLOW
	return err
}

func connect(ctx context.Context, file string) *bus.Conn {
	credential, err := bus.ReadCredential(file)
	if err != nil {
		log.Fatal(err)
	}
	conn, err := bus.Connect(ctx, credential)
	if err != nil {
		log.Fatal(err)
	}
	return conn
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := publish(ctx); err != nil {
		log.Fatal(err)
	}
	ana, marta := connect(ctx, "ana.json"), connect(ctx, "marta.json")
	post := func(text string, about *events.Decide) {
		fmt.Println(text)
		if about == nil { // the run has ended
			cancel()
			return
		}
		for _, person := range []*bus.Conn{ana, marta} {
			fmt.Println(click(ctx, person, "click-1", events.Approve, "looks good", *about))
		}
	}
	err := show(ctx, connect(ctx, "bot.json"), 1, func(uint64) {}, post)
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	if len(os.Args) > 1 { // only compiled: it follows forever
		log.Fatal(follow(ctx, ana, 0, nil))
	}
}
`

func TestBotsPage_GoCodePublishesFollowsAndApproves(t *testing.T) {
	t.Parallel()
	d := newShellEnv(t, docsSnippet(t, "events.md", "yaml", 0))
	source := strings.NewReplacer("BOT", docsSnippet(t, "bots-reference.md", "go", 0), "PUBLISH", docsSnippet(t, "events.md", "go", 0),
		"FOLLOW", docsSnippet(t, "events.md", "go", 1)).Replace(botSource)
	main := filepath.Join(d.dir, "main.go")
	requireNoError(t, os.WriteFile(main, []byte(source), 0o644))
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", filepath.Join(d.dir, "bot"), main).CombinedOutput(); err != nil {
		t.Fatalf("the code of the pages: %v\n%s", err, out)
	}
	d.runScript("penstock auth publisher add git --out git.json")
	for _, name := range []string{"ana", "marta"} {
		d.runScript("penstock auth user add " + name + " --out " + name + ".json")
	}
	d.runScript("penstock auth user add releases-bot --out bot.json")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := d.command(ctx, "./bot").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	at := 0
	for _, want := range []string{
		": Waiting for release-manager to approve\n",
		": ana is not allowed to approve runs of checkout",
		"approved, record ",
		": Succeeded\n",
	} {
		i := strings.Index(string(out)[at:], want)
		if i < 0 {
			t.Fatalf("the bot does not say %q there:\n%s", want, out)
		}
		at += i + len(want)
	}
	d.assertEventsDocumented()
}

// workerSource wraps the Go code in docs/workers.md in a program.
const workerSource = `package main

import (
	"context"
	"fmt"
	"log"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
)

func work(ctx context.Context) error {
	WORK
}

func main() { log.Fatal(work(context.Background())) }
`

func TestWorkersPage_WorkersRunTasks(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("jq"); err != nil {
		skipMissingDependency(t, "jq", "jq is not on PATH")
	}
	for name, start := range map[string]string{
		"a script": docsSnippet(t, "workers.md", "sh worker", 0),
		"in Go":    "penstock apply -f migrate.yaml; penstock auth worker add migrator --out migrator.json; ./migrator",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newShellEnv(t, docsSnippet(t, "events.md", "yaml", 0))
			requireNoError(t, os.WriteFile(filepath.Join(d.dir, "migrate.yaml"), []byte(docsSnippet(t, "workers.md", "yaml", 0)), 0o644))
			requireNoError(t, os.WriteFile(filepath.Join(d.dir, "migrate.sh"), []byte(docsSnippet(t, "workers.md", "sh migrate", 0)), 0o644))
			if name == "in Go" {
				source := strings.Replace(workerSource, "WORK", docsSnippet(t, "workers.md", "go", 0), 1)
				main := filepath.Join(d.dir, "main.go")
				requireNoError(t, os.WriteFile(main, []byte(source), 0o644))
				if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", filepath.Join(d.dir, "migrator"), main).CombinedOutput(); err != nil {
					t.Fatalf("the code of the page: %v\n%s", err, out)
				}
			}
			d.runScript("penstock apply -f migrate.yaml") // the run may start before the worker does
			d.startScript(start)
			if out := d.runScript(docsSnippet(t, "workers.md", "sh run", 0) + "penstock logs $(penstock runs -o json | jq -r '.runs[0].id')"); !strings.Contains(out, "migrating by add-index") {
				t.Errorf("the log of the task is not shown:\n%s", out)
			}
		})
	}
}

// extractJobScript returns the shell commands in a sample CI job: the YAML block
// scalar after the first "|".
func extractJobScript(t *testing.T, job string) string {
	t.Helper()
	_, text, found := strings.Cut(job, "|\n")
	if !found {
		t.Fatalf("no script in %s", job)
	}
	return text
}

// A workflow and a one-line worker for the rollback examples.
const (
	deployDefinitions = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {artifact: {type: string}}
  initial: production
  states:
    production: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.artifact }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {own: {}}, customTarget: true}
`
	deployWorkerCommand = `penstock worker exec --kind deploy -- sh -c 'echo "$HTTPS_PROXY $GOPROXY" >&2; jq -c "{url: \"\", artifact: .with.artifact, previous: \"\", instances: 1, durationMs: 1}"'`
)

// waitForEvent waits for event number n of the given type, counting from the
// engine's start.
func (d *shellEnv) waitForEvent(typ string, n int) (found events.Happening) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()
	err := d.conn.Follow(ctx, bus.FollowOptions{Types: []string{typ}, After: 1}, func(_ context.Context, e *events.Event) error {
		h, err := events.DecodeHappening(e)
		if n--; err == nil && n == 0 {
			found = *h
			cancel()
		}
		return err
	})
	if n > 0 {
		d.t.Fatalf("%d events %s are missing: %v", n, typ, err)
	}
	return found
}

func TestSetupGuides_CommandsWork(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"jq", "curl", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	const page = "ci-events.md"
	d := newShellEnv(t, deployDefinitions)
	d.runScript("mkdir shop cart; echo 'module example.com/shop' > shop/go.mod; echo 'package main' > shop/main.go; penstock init shop; penstock apply -f shop/penstock; " + docsSnippet(t, "init.md", "sh several", 0))

	secrets := strings.Fields(d.runScript(docsSnippet(t, page, "sh secrets", 0)))
	reach := fmt.Sprintf("export PENSTOCK_HTTP=%s PENSTOCK_TOKEN=%s ", secrets[len(secrets)-2], secrets[len(secrets)-1])
	for i, job := range [][2]string{{"yaml github", "GITHUB_SHA"}, {"yaml gitlab", "CI_COMMIT_SHA"}} {
		commit := strings.Repeat(fmt.Sprint(i+1), 40)
		d.runScript(reach + job[1] + "=" + commit + "\n" + extractJobScript(t, docsSnippet(t, page, job[0], 0)))
		if run := d.waitForEvent("run.started", i+1); run.Workflow != "shop" || run.Inputs["commit"] != commit {
			t.Errorf("the job of %s starts %+v", job[0], run)
		}
	}

	d.startScript(docsSnippet(t, "proxies.md", "sh proxy", 0) + deployWorkerCommand)
	d.runScript("penstock run release --wait --input artifact=one; penstock run release --wait --input artifact=two")
	if out := d.runScript("penstock logs " + d.waitForEvent("environment.deployed", 1).Run); !strings.Contains(out, "http://proxy.acme.example:3128 https://go.acme.example") {
		t.Errorf("the worker does not pass the proxies on:\n%s", out)
	}
	d.runScript(docsSnippet(t, "rollback.md", "sh history", 0) + docsSnippet(t, "rollback.md", "sh rollback", 0))
	if now := d.waitForEvent("environment.deployed", 3); now.Artifact != "one" {
		t.Errorf("after the rollback %s is deployed", now.Artifact)
	}
	d.runScript(docsSnippet(t, "upgrade.md", "sh upgrade", 0) + docsSnippet(t, "upgrade.md", "sh upgraded", 0))
}
