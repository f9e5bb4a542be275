package integration_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
)

const initDockerProgram = `package main

import (
	"fmt"
	"net/http"
	"os"
)

func main() {
	http.ListenAndServe(":3000", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, os.Getenv("REVISION"), " ", os.Getenv("MODE"), " ", os.Getenv("DATABASE_URL"))
	}))
}
`

const initDockerfile = `FROM scratch
COPY app /app
ARG REVISION
ENV REVISION=$REVISION
EXPOSE 3000 9090
ENTRYPOINT ["/app"]
`

// A project with a Dockerfile reaches production and rolls back without a registry,
// on the printed ports and with the settings that the generated files suggest.
func TestInit_DeploysDockerfileProject(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	dockerClient(t)
	for _, program := range []string{"docker", "curl", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	name := randomName()
	d := newShellEnv(t, "")
	d.env = append(d.env, "GOCACHE="+strings.TrimSpace(runCommand(t, ".", nil, "go", "env", "GOCACHE")))
	var server events.ServerInfo
	_, err := d.conn.Request(t.Context(), events.VerbServer, nil, &server)
	requireNoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		driver := docker.New(docker.Options{})
		driver.Greet(server)
		if err := driver.Down(ctx); err != nil {
			t.Error(err)
		}
		script := "docker images --format '{{.Repository}}:{{.Tag}}' localhost/" + name + " | xargs -r docker image rm"
		if out, err := d.command(ctx, script).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	project := filepath.Join(d.dir, name)
	requireNoError(t, os.Mkdir(project, 0o755))
	for file, text := range map[string]string{"go.mod": "module shop\n\ngo 1.26\n", "main.go": initDockerProgram, "Dockerfile": initDockerfile} {
		requireNoError(t, os.WriteFile(filepath.Join(project, file), []byte(text), 0o644))
	}
	runCommand(t, project, []string{"CGO_ENABLED=0"}, "go", "build", "-buildvcs=false", "-ldflags=-s", "-o", "app")
	run := func(script string) string { // runScript's timeout is too short for a release
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		out, err := d.command(ctx, "cd "+name+"; "+script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s\n%v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}

	printed := run("git init --quiet; git config user.name Ana; git config user.email ana@acme.example; penstock init")
	urls := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindAllString(printed, -1)
	if len(urls) != 2 {
		t.Fatalf("init did not print two URLs:\n%s", printed)
	}
	staging, production := urls[0], urls[1]
	run(`sed -i -E 's/# (secretEnv|env):/\1:/' penstock/environments.yaml
sed -i 's/push: false/&, buildArgs: {REVISION: "${{ inputs.commit }}"}/' penstock/release.yaml
sed -i 's/^      port: .*unless you set bind$/&\n      bind: 127.0.0.1/' penstock/environments.yaml
penstock apply -f penstock`)
	d.startScript("STAGING_DATABASE_URL=staging-db PRODUCTION_DATABASE_URL=production-db penstock worker")
	wantResponse := func(url, want string) {
		t.Helper()
		if got := run("curl --silent --show-error --noproxy '*' " + url); got != want {
			t.Fatalf("%s responded with %q, want %q", url, got, want)
		}
	}

	var commits []string
	for i := range 2 {
		commit := run(fmt.Sprintf("git add .; git commit --quiet --allow-empty -m v%d; git rev-parse HEAD", i))
		commits = append(commits, commit)
		run("penstock run " + name + " --input commit=" + commit + " --wait --exit-status || [ $? = 6 ]") // 6: waiting for approval
		wantResponse(staging, commit+" staging staging-db")
		id := d.waitForEvent("approval.requested", i+1).Run
		run("penstock approve " + id + " --yes; penstock watch --exit-status " + id)
		wantResponse(production, commit+" production production-db")
	}
	run("penstock rollback " + name + "-staging --yes --wait --reason test")
	wantResponse(staging, commits[0]+" staging staging-db")

	port := staging[strings.LastIndex(staging, ":"):]
	if got := run("docker ps --format '{{.Ports}}' --filter label=penstock.environment=" + name + "-staging"); !strings.Contains(got, "127.0.0.1"+port+"->") {
		t.Errorf("staging is published as %q, want only 127.0.0.1", got)
	}
}
