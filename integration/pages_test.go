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
// the code in docs/bots.md, and PUBLISH and FOLLOW with the code in docs/events.md.
const program = `package main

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
	if len(os.Args) > 1 { // only compiled: it follows for ever
		log.Fatal(follow(ctx, ana, 0, nil))
	}
}
`

func TestTheGoCodeOfThePagesPublishesFollowsAndApproves(t *testing.T) {
	t.Parallel()
	d := newDesk(t, block(t, "events.md", "yaml", 0))
	source := strings.NewReplacer("BOT", block(t, "bots.md", "go", 0), "PUBLISH", block(t, "events.md", "go", 0),
		"FOLLOW", block(t, "events.md", "go", 1)).Replace(program)
	main := filepath.Join(d.dir, "main.go")
	require(t, os.WriteFile(main, []byte(source), 0o644))
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", filepath.Join(d.dir, "bot"), main).CombinedOutput(); err != nil {
		t.Fatalf("the code of the pages: %v\n%s", err, out)
	}
	d.types("penstock auth publisher add git --out git.json")
	for _, name := range []string{"ana", "marta"} {
		d.types("penstock auth user add " + name + " --out " + name + ".json")
	}
	d.types("penstock auth user add releases-bot --out bot.json")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := d.command(ctx, "./bot").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	at := 0
	for _, want := range []string{
		"approve waits for approval: 1 more release-manager\n",
		"this does not count: ana may not approve runs of checkout",
		"approved, record ",
		"succeeded in state done\n",
	} {
		i := strings.Index(string(out)[at:], want)
		if i < 0 {
			t.Fatalf("the bot does not say %q there:\n%s", want, out)
		}
		at += i + len(want)
	}
	d.everythingEmittedIsDocumented()
}

// workerSource wraps the Go code in docs/workers.md in a program.
const worker = `package main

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

func TestTheWorkersOfThePageDoTheirTasks(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("jq"); err != nil {
		missing(t, "jq", "jq is not on PATH")
	}
	for name, start := range map[string]string{
		"a script": block(t, "workers.md", "sh worker", 0),
		"in Go":    "penstock apply -f migrate.yaml; penstock auth worker add migrator --out migrator.json; ./migrator",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDesk(t, block(t, "events.md", "yaml", 0))
			require(t, os.WriteFile(filepath.Join(d.dir, "migrate.yaml"), []byte(block(t, "workers.md", "yaml", 0)), 0o644))
			require(t, os.WriteFile(filepath.Join(d.dir, "migrate.sh"), []byte(block(t, "workers.md", "sh migrate", 0)), 0o644))
			if name == "in Go" {
				source := strings.Replace(worker, "WORK", block(t, "workers.md", "go", 0), 1)
				main := filepath.Join(d.dir, "main.go")
				require(t, os.WriteFile(main, []byte(source), 0o644))
				if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", filepath.Join(d.dir, "migrator"), main).CombinedOutput(); err != nil {
					t.Fatalf("the code of the page: %v\n%s", err, out)
				}
			}
			d.types("penstock apply -f migrate.yaml") // the run may start before the worker does
			d.leaves(start)
			if out := d.types(block(t, "workers.md", "sh run", 0) + "penstock logs $(penstock runs -o json | jq -r '.runs[0].id')"); !strings.Contains(out, "migrating by add-index") {
				t.Errorf("the log of the task is not shown:\n%s", out)
			}
		})
	}
}

// extractJobScript returns the shell commands in a sample CI job: the YAML block
// scalar after the first "|".
func script(t *testing.T, job string) string {
	t.Helper()
	_, text, found := strings.Cut(job, "|\n")
	if !found {
		t.Fatalf("no script in %s", job)
	}
	return text
}

// A workflow and a one-line worker for the rollback examples.
const (
	deploys = `apiVersion: penstock/v1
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
spec: {target: {own: {}}}
`
	deployer = `penstock worker exec --kind deploy -- sh -c 'echo "$HTTPS_PROXY $GOPROXY" >&2; jq -c "{url: \"\", artifact: .with.artifact, previous: \"\", instances: 1, durationMs: 1}"'`
)

// waitForEvent waits for event number n of the given type, counting from the
// engine's start.
func (d *desk) nth(typ string, n int) (found events.Happening) {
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

func TestTheAnswersOfTheFirstWeekWork(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"jq", "curl", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			missing(t, program, program+" is not on PATH")
		}
	}
	const page = "first-week.md"
	d := newDesk(t, deploys)
	d.types("mkdir shop cart; echo 'module example.com/shop' > shop/go.mod; echo 'package main' > shop/main.go; penstock init shop; penstock apply -f shop/penstock; " + block(t, page, "sh several", 0))

	secrets := strings.Fields(d.types(block(t, page, "sh secrets", 0)))
	reach := fmt.Sprintf("export PENSTOCK_HTTP=%s PENSTOCK_TOKEN=%s ", secrets[len(secrets)-2], secrets[len(secrets)-1])
	for i, job := range [][2]string{{"yaml github", "GITHUB_SHA"}, {"yaml gitlab", "CI_COMMIT_SHA"}} {
		commit := strings.Repeat(fmt.Sprint(i+1), 40)
		d.types(reach + job[1] + "=" + commit + "\n" + script(t, block(t, page, job[0], 0)))
		if run := d.nth("run.started", i+1); run.Workflow != "shop" || run.Inputs["commit"] != commit {
			t.Errorf("the job of %s starts %+v", job[0], run)
		}
	}

	d.leaves(block(t, page, "sh proxy", 0) + deployer)
	d.types("penstock run release --wait --input artifact=one; penstock run release --wait --input artifact=two")
	if out := d.types("penstock logs " + d.nth("environment.deployed", 1).Run); !strings.Contains(out, "http://proxy.acme.example:3128 https://go.acme.example") {
		t.Errorf("the worker does not pass the proxies on:\n%s", out)
	}
	d.types(block(t, page, "sh rollback", 0))
	if now := d.nth("environment.deployed", 3); now.Artifact != "one" {
		t.Errorf("after the rollback %s is deployed", now.Artifact)
	}
	d.types(block(t, page, "sh upgrade", 0) + block(t, page, "sh upgraded", 0))
}
