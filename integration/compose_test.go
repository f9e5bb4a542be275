package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// composeProject is one test's instance of the shipped Compose file, run with
// Compose v1 or v2.
type composeProject struct {
	t       *testing.T
	command []string
	dir     string
	env     []string
	// approved holds the IDs of the runs that the test has approved so far.
	approved []string
}

// newComposeProject returns a project with unique names and ports. It starts no
// containers.
func newComposeProject(t *testing.T) *composeProject {
	t.Helper()
	dockerClient(t)
	for _, tool := range []string{"docker", "make"} {
		if _, err := exec.LookPath(tool); err != nil {
			skipMissingDependency(t, "compose", err.Error())
		}
	}
	program := composeCommand()
	if program == nil {
		skipMissingDependency(t, "compose", "neither docker-compose nor docker compose is installed")
	}
	made, err := buildComposeImages()
	requireNoError(t, err)
	c := &composeProject{t: t, dir: made.dir, command: slices.Concat(program, []string{"-p", "penstock-" + randomName()}), env: []string{
		"PENSTOCK_TAG=" + made.tag, "PENSTOCK_NATS_PORT=0", "PENSTOCK_HTTP_PORT=0",
		"PENSTOCK_NATS_PORT_2=0", "PENSTOCK_NATS_PORT_3=0", "PENSTOCK_HTTP_PORT_2=0", "PENSTOCK_HTTP_PORT_3=0"}}
	t.Cleanup(c.down)
	return c
}

// composeCommand returns the command that runs Compose, or nil if it is not
// installed.
func composeCommand() []string {
	if _, err := exec.LookPath("docker-compose"); err == nil {
		return []string{"docker-compose"}
	}
	if err := exec.Command("docker", "compose", "version").Run(); err == nil {
		return []string{"docker", "compose"}
	}
	return nil
}

// composeBuild is a directory with docker-compose.yml and the files that it needs,
// and the tag of the images built from it.
type composeBuild struct{ dir, tag string }

// buildComposeImages builds the images once for all tests, outside the checkout.
var buildComposeImages = sync.OnceValues(func() (composeBuild, error) {
	dir, err := sharedTempDir()
	if err != nil {
		return composeBuild{}, err
	}
	made := composeBuild{dir, randomName()}
	afterAllTests(func() {
		if out, err := exec.Command("docker", "rmi", "-f", "penstock:"+made.tag, "penstock-nats:"+made.tag).CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "the images %s stay: %v\n%s", made.tag, err, out)
		}
	})
	for _, step := range []struct {
		in   string
		args []string
	}{
		{"..", []string{"cp", "-R", "docker-compose.yml", "deployments", dir}},
		{"..", []string{"make", "dist", "DIST=" + filepath.Join(dir, "dist")}},
		{dir, append(composeCommand(), "build")},
	} {
		cmd := exec.Command(step.args[0], step.args[1:]...)
		cmd.Dir, cmd.Env = step.in, append(os.Environ(), "PENSTOCK_TAG="+made.tag, "DOCKER_BUILDKIT=0", "COMPOSE_DOCKER_CLI_BUILD=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return composeBuild{}, &buildError{strings.Join(step.args, " "), string(out), err}
		}
	}
	return made, nil
})

func (c *composeProject) run(args ...string) string {
	c.t.Helper()
	return runCommand(c.t, c.dir, c.env, slices.Concat(c.command, args)...)
}

// down removes the project's containers and volumes, even if the test failed midway.
func (c *composeProject) down() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	all := slices.Concat(c.command, []string{"down", "--volumes", "--remove-orphans"})
	cmd := exec.CommandContext(ctx, all[0], all[1:]...)
	cmd.Dir, cmd.Env = c.dir, append(os.Environ(), c.env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Errorf("docker-compose down: %v\n%s", err, out)
	}
}

func TestCompose_SingleServer(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := newComposeProject(t)
	c.run("config", "--quiet")
	defer func() {
		if t.Failed() {
			t.Log(c.run("logs"))
		}
	}()
	c.run("up", "-d") // waits until NATS and then the engine are healthy
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	run := c.startAndApproveRun(ctx, c.natsURL("nats"))
	c.run("exec", "-T", "engine", "/penstock", "status")

	// The data survives a restart of all containers.
	c.run("stop")
	for id := range strings.Lines(c.run("ps", "-q", "-a")) {
		id = strings.TrimSpace(id)
		if code := strings.TrimSpace(runCommand(t, c.dir, nil, "docker", "inspect", "--format", "{{.State.ExitCode}}", id)); code != "0" {
			t.Errorf("a container that was asked to stop ended with %s:\n%s", code, runCommand(t, c.dir, nil, "docker", "logs", "--tail", "20", id))
		}
	}
	c.run("up", "-d")
	again, end := context.WithTimeout(t.Context(), 3*time.Minute)
	defer end()
	var view events.RunView
	if _, err := c.connect(c.natsURL("nats"), "bot").Request(again, events.VerbGet, events.GetRun{Run: run}, &view); err != nil || view.Outcome != events.Succeeded {
		t.Errorf("the run after a restart: %+v, %v", view, err)
	}
}

// The test starts three NATS servers, three engines, and a worker, and then kills
// one server and one engine.
func TestCompose_ClusterProfile(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	c := newComposeProject(t)
	defer func() {
		if t.Failed() {
			t.Log(c.run("logs"))
		}
	}()
	c.run("--profile", "cluster", "up", "-d", "cluster-worker") // also starts its dependencies
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	run := c.startAndApproveRun(ctx, c.natsURL("nats-1"))
	c.run("kill", "nats-1", "engine-1")
	second := c.natsURL("nats-2")
	var view events.RunView
	if _, err := c.connect(second, "bot").Request(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil || view.Outcome != events.Succeeded {
		t.Errorf("the run without a server and an engine: %+v, %v", view, err)
	}
	next := c.startAndApproveRun(ctx, second)
	if next == run {
		t.Error("the same run was approved again")
	}
}

// natsURL returns the address of a NATS service, which is valid until it restarts.
func (c *composeProject) natsURL(nats string) string {
	c.t.Helper()
	return "nats://" + strings.TrimSpace(c.run("port", nats, "4222"))
}

// connect connects to a NATS server with one of the shipped credentials.
func (c *composeProject) connect(url, name string) *bus.Conn {
	c.t.Helper()
	cred, err := bus.ReadCredential(filepath.Join(c.dir, "deployments", "compose", name+".json"))
	requireNoError(c.t, err)
	return connectFromHost(c.t, url, cred.Kind, cred.Name, cred.Password)
}

// startAndApproveRun publishes the sample event, approves the run that it starts,
// and waits for the run to finish.
func (c *composeProject) startAndApproveRun(ctx context.Context, url string) (run string) {
	c.t.Helper()
	t := c.t
	bot := c.connect(url, "bot")
	received := followEvents(t, bot, events.ApprovalRequested, events.RunFinished)
	next := func(typ string) (h events.Happening) {
		for {
			select {
			case e := <-received:
				requireNoError(t, json.Unmarshal(e.Data, &h))
				switch {
				case slices.Contains(c.approved, h.Run):
					continue // skip the events of earlier runs
				case e.Type != typ:
					t.Fatalf("%s was told, want %s", e.Type, typ)
				}
				return h
			case <-ctx.Done():
				t.Fatalf("%s is not told", typ)
			}
		}
	}

	p, err := os.ReadFile(filepath.Join(c.dir, "deployments", "compose", "event.json"))
	if err != nil {
		t.Fatal(err)
	}
	change, err := events.Parse(map[string][]string{"Content-Type": {events.ContentType}}, p)
	if err != nil {
		t.Fatal(err)
	}
	change.ID = randomName()
	requireNoError(t, c.connect(url, "ci").Publish(ctx, change))
	request := next(events.ApprovalRequested)
	decide := func(name string) error {
		_, err := c.connect(url, name).Request(ctx, events.VerbDecide, events.Decide{ID: name, Run: request.Run, Decision: events.Approve, Content: request.Content}, nil)
		return err
	}
	if decide("bot") == nil {
		t.Error("the bot may approve, though its role only reads")
	}
	if err := decide("marta"); err != nil {
		t.Fatal(err)
	}
	next(events.RunFinished)
	waitForWorker(ctx, t, c.connect(url, "admin"), []string{"notify", "scan"})
	c.approved = append(c.approved, request.Run)
	return request.Run
}

// waitForWorker waits until a worker for exactly these task kinds has registered.
func waitForWorker(ctx context.Context, t *testing.T, conn *bus.Conn, kinds []string) {
	t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		var info events.ServerInfo
		if _, err := conn.Request(ctx, events.VerbServer, nil, &info); err != nil {
			t.Fatal(err)
		}
		for _, w := range info.Workers {
			if slices.Equal(w.Kinds, kinds) {
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("no worker for %v is there: %+v", kinds, info.Workers)
		}
	}
}
