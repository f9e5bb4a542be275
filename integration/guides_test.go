package integration_test

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
)

// These tests follow the guides approvals.md, secrets.md, docker.md and compose.md.

// guideRepository is the repository URL that the guides tell the reader to replace.
const guideRepository = "https://git.acme.example/acme/shop.git"

// newGuideProject returns a shell whose working directory is a Git repository with
// files, committed by ana.
func newGuideProject(t *testing.T, files map[string]string) *shellEnv {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		skipMissingDependency(t, "git", "git is not on PATH")
	}
	d := newShellEnv(t, "")
	d.dir = t.TempDir()
	for name, content := range files {
		requireNoError(t, os.WriteFile(filepath.Join(d.dir, name), []byte(content), 0o755))
	}
	d.runScript("git init -q; git add .; git -c user.name=Ana -c user.email=ana@acme.example commit -qm first")
	return d
}

// applyGuideDocuments applies documents after replacing the guides' repository with
// the project's, and each further pair of strings in replacements.
func applyGuideDocuments(d *shellEnv, documents []string, replacements ...string) {
	d.t.Helper()
	text := strings.NewReplacer(append(replacements, guideRepository, d.dir)...).Replace(strings.Join(documents, "---\n"))
	requireNoError(d.t, os.WriteFile(filepath.Join(d.dir, "guide.yaml"), []byte(text), 0o644))
	d.runScript("penstock apply -f guide.yaml")
}

// commandTargetReplacements makes a guide's workflow build the file "app", and deploy
// it by running script instead of starting a process.
func commandTargetReplacements(script string) []string {
	return []string{
		"{task: build}", "{task: build, with: {command: [cp, app, out], artifact: out}}",
		"{local: {port: 8080}}", "{command: {apply: [sh, -c, '" + script + "']}}",
		"blue-green", "recreate",
	}
}

func TestApprovalsGuide_DeploysAfterTwoApprovals(t *testing.T) {
	t.Parallel()
	const page = "approvals.md"
	d := newGuideProject(t, map[string]string{"app": "v1"})
	deployed := filepath.Join(t.TempDir(), "deployed")
	applyGuideDocuments(d, []string{docsSnippet(t, page, "yaml", 0), docsSnippet(t, page, "yaml", 1), docsSnippet(t, page, "yaml", 2)},
		commandTargetReplacements(`cat "$PENSTOCK_FILE" > `+deployed)...)
	d.startScript("penstock worker --work-dir " + t.TempDir())
	d.runScript(docsSnippet(t, page, "sh users", 0))
	d.runScript(strings.TrimSpace(docsSnippet(t, page, "sh start", 0)) + " || [ $? = 6 ]") // 6: waiting for approval

	first, second, _ := strings.Cut(docsSnippet(t, page, "sh approve", 0), "\n")
	if out := d.runScript(first); !strings.Contains(out, "needs 1 more approval from release-manager") {
		t.Fatalf("after the first approval:\n%s", out)
	}
	d.runScript(second + "penstock watch --exit-status " + d.waitForEvent("approval.requested", 1).Run)
	if got := d.runScript("cat " + deployed); got != "v1" {
		t.Errorf("deployed %q, want v1", got)
	}
}

func TestSecretsGuide_PassesAndRotatesTheSecret(t *testing.T) {
	t.Parallel()
	const page = "secrets.md"
	const workflow = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: shop}
spec:
  repository: ` + guideRepository + `
  steps:
    build: {task: build}
    production: {deploy: {environment: shop-production, strategy: recreate, artifact: '${{ build.digest }}'}}
`
	d := newGuideProject(t, map[string]string{"app": "v1"})
	etc := t.TempDir()
	received := filepath.Join(etc, "received")
	withoutRoot := strings.NewReplacer("/etc/penstock", etc, "sudo ", "", ` -o "$USER"`, "")
	d.runScript(withoutRoot.Replace(docsSnippet(t, page, "sh store", 0)))
	d.startScript(withoutRoot.Replace(docsSnippet(t, page, "sh worker", 0)))
	applyGuideDocuments(d, []string{withoutRoot.Replace(docsSnippet(t, page, "yaml", 0)), workflow},
		commandTargetReplacements(`echo "$DATABASE_URL" >> `+received)...)

	d.runScript(docsSnippet(t, page, "sh deploy", 0))
	d.runScript("echo postgres://rotated > " + etc + "/secrets/database-url\n" + docsSnippet(t, page, "sh rotate", 0))
	want := "postgres://shop:change-this-password@db.acme.example/shop\npostgres://rotated\n"
	if got := d.runScript("cat " + received); got != want {
		t.Errorf("the deployments got %q, want %q", got, want)
	}
}

// newDockerGuideProject returns a project whose Dockerfile builds initDockerProgram,
// and a unique name for its images. What the test deploys is removed when it ends.
func newDockerGuideProject(t *testing.T) (d *shellEnv, name string) {
	t.Helper()
	dockerClient(t)
	for _, program := range []string{"docker", "curl"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	source := t.TempDir()
	requireNoError(t, os.WriteFile(filepath.Join(source, "main.go"), []byte(strings.Replace(initDockerProgram, ":3000", ":8080", 1)), 0o644))
	runCommand(t, source, []string{"CGO_ENABLED=0"}, "go", "build", "-ldflags=-s", "-o", "app", "main.go")
	program, err := os.ReadFile(filepath.Join(source, "app"))
	requireNoError(t, err)
	d = newGuideProject(t, map[string]string{"app": string(program), "Dockerfile": "FROM scratch\nCOPY app /app\nEXPOSE 8080\nENTRYPOINT [\"/app\"]\n"})
	d.env = append(d.env, "no_proxy=127.0.0.1")
	name = randomName()

	var server events.ServerInfo
	_, err = d.conn.Request(t.Context(), events.VerbServer, nil, &server)
	requireNoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		driver := docker.New(docker.Options{})
		driver.Greet(server)
		if err := driver.Down(ctx); err != nil {
			t.Error(err)
		}
		script := "docker images --format '{{.Repository}}:{{.Tag}}' localhost/" + name + " | xargs -r docker image rm\n" +
			"docker volume ls --quiet --filter name=" + name + " | xargs -r docker volume rm"
		if out, err := d.command(ctx, script).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	return d, name
}

// deployAndRequest runs the deploy step of a guide, which ends with a request to the
// application at address, and checks the response.
func deployAndRequest(d *shellEnv, page, address, want string) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), 10*time.Minute) // runScript's timeout is too short for an image build
	defer cancel()
	script := strings.ReplaceAll(docsSnippet(d.t, page, "sh deploy", 0), "127.0.0.1:8080", address)
	if out, err := d.command(ctx, script).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
		d.t.Fatalf("%s\nerror %v, want the response %q:\n%s", script, err, want, out)
	}
}

func TestDockerGuide_DeploysTheImage(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	const page = "docker.md"
	d, name := newDockerGuideProject(t)
	address := freeAddress(t)
	_, port, err := net.SplitHostPort(address)
	requireNoError(t, err)
	applyGuideDocuments(d, []string{docsSnippet(t, page, "yaml", 0), docsSnippet(t, page, "yaml", 1)},
		"localhost/shop", "localhost/"+name, "port: 8080", "port: "+port, "MODE: production", "MODE: from-the-target")
	d.startScript("penstock worker")
	deployAndRequest(d, page, address, "from-the-target")
}

func TestComposeGuide_DeploysTheStack(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	const page = "compose.md"
	if composeCommand() == nil {
		skipMissingDependency(t, "compose", "neither docker-compose nor docker compose is installed")
	}
	stacks := t.TempDir() // created first, so that it is removed after the stack
	d, name := newDockerGuideProject(t)
	address, stack := freeAddress(t), filepath.Join(stacks, name)
	database := "localhost/" + name + ":database" // replaces postgres, so that the test needs no registry
	d.runScript("mkdir " + stack + "; docker build --quiet --label role=database --tag " + database + " .")
	file := strings.NewReplacer("postgres:17", database, "localhost/shop", "localhost/"+name, "127.0.0.1:8080", address).Replace(docsSnippet(t, page, "yaml compose.yaml", 0))
	requireNoError(t, os.WriteFile(filepath.Join(stack, "compose.yaml"), []byte(file), 0o644))
	applyGuideDocuments(d, []string{docsSnippet(t, page, "yaml", 0)}, "localhost/shop", "localhost/"+name, "/srv/shop", stack)
	_, worker, _ := strings.Cut(docsSnippet(t, page, "sh", 0), "\n")
	d.startScript(worker)
	deployAndRequest(d, page, address, "postgres://postgres:change-this-password@db/postgres")
}
