//go:build linux

package build_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/build"
	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// stubDocker puts a docker command on the PATH that runs the given branches of a
// shell case statement on its arguments, and otherwise succeeds.
func stubDocker(t *testing.T, branches string) {
	t.Helper()
	dir := t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in\n" + branches + "\nesac\n"
	if err := os.WriteFile(filepath.Join(dir, "docker"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// buildWithSecret runs a build whose state lists the secret npm.
func buildWithSecret(t *testing.T, with map[string]any, value string) (*workers.Job, events.Result) {
	t.Helper()
	t.Setenv("SHOP_NPM", value)
	job := workertest.New(t, with)
	job.Environment = &events.TaskEnvironment{Name: "ci", Secrets: map[string]string{"npm": "env:SHOP_NPM"}}
	return job, build.New(build.Options{}).Do(t.Context(), job)
}

func mergeInputs(base, more map[string]any) map[string]any {
	merged := maps.Clone(base)
	maps.Copy(merged, more)
	return merged
}

func TestDockerfileOptions_Errors(t *testing.T) {
	stubDocker(t, `buildx*|"build --help") exit 1;;`) // Docker 23 or later without buildx
	_, with := repo(t, map[string]string{"Dockerfile": "FROM scratch\n", "plain/go.mod": "module shop\n"})
	with["image"] = "localhost/shop"
	type inputs = map[string]any
	for _, c := range []struct {
		with       inputs
		code, says string
	}{
		{inputs{"image": "", "stage": "web"}, "bad_inputs", "stage applies only to images"},
		{inputs{"directory": "plain", "buildArgs": inputs{"A": "1"}}, "bad_inputs", "buildArgs requires a Dockerfile"},
		{inputs{"directory": "plain", "push": false}, "bad_inputs", "push: false requires a Dockerfile"},
		{inputs{"push": false, "platforms": []string{"linux/amd64", "linux/arm64"}}, "bad_inputs", "requires a registry"},
		{inputs{"stage": "--push"}, "bad_inputs", "stage: invalid name"},
		{inputs{"buildArgs": inputs{"A=B": "1"}}, "bad_inputs", "buildArgs: invalid name"},
		{inputs{"buildArgs": inputs{"A": 1}}, "bad_inputs", "buildArgs"},
		{inputs{"buildArgs": inputs{"A": "secret:npm"}}, "bad_inputs", "move it to `buildSecrets`"},
		{inputs{"buildSecrets": inputs{"a,src=b": "secret:npm"}}, "bad_inputs", "invalid ID"},
		{inputs{"buildSecrets": inputs{"a": "secret:pip"}}, "bad_inputs", "add secrets: [pip]"},
		{inputs{"buildSecrets": inputs{"a": "env:NPM"}}, "bad_inputs", "must be secret:NAME or a secret input"},
		{inputs{"buildSecrets": inputs{"a": "secret:npm"}}, "no_buildkit", "install the docker buildx plugin"},
	} {
		t.Run(c.says, func(t *testing.T) {
			_, res := buildWithSecret(t, mergeInputs(with, c.with), "s3cret-value")
			wantFailure(t, res, c.code, false, c.says)
		})
	}
}

func TestDockerfileOptions_NoFallbackWithoutDocker(t *testing.T) {
	stubDocker(t, `*) exit 1;;`)
	_, with := repo(t, map[string]string{"go.mod": "module shop\n", "main.go": hello, "Dockerfile": "FROM scratch\n"})
	with["image"], with["stage"] = "localhost/shop", "web"
	_, res := runBuild(t, with)
	wantFailure(t, res, "no_docker", true)
}

func TestDockerfileOptions_TagIdentifiesOptions(t *testing.T) {
	id := strings.Repeat("a", 64)
	stubDocker(t, `"image inspect"*) echo `+id+` 42;;`)
	_, with := repo(t, map[string]string{"Dockerfile": "FROM scratch\n"})
	with["image"], with["push"] = "localhost/shop", false
	tagOf := func(more map[string]any, secret string) string {
		t.Helper()
		job, res := buildWithSecret(t, mergeInputs(with, more), secret)
		log := workertest.Text(job.Note)
		if res.Outputs["image"] != "localhost/shop@sha256:"+id || res.Outputs["size"] != int64(42) || strings.Contains(log, secret) {
			t.Fatalf("outputs %v, error %v, log:\n%s", res.Outputs, res.Error, log)
		}
		return regexp.MustCompile(`--tag localhost/shop:(\S+)`).FindStringSubmatch(log)[1]
	}
	if tag := tagOf(nil, "first-value"); tag != with["commit"] {
		t.Errorf("the tag without options is %s, want the commit", tag)
	}
	seen := map[any]bool{with["commit"]: true}
	for _, more := range []map[string]any{
		{"stage": "web"}, {"stage": "worker"},
		{"buildArgs": map[string]any{"A": "1"}}, {"buildArgs": map[string]any{"A": "2"}},
		{"buildSecrets": map[string]any{"npm": "secret:npm"}},
	} {
		tag := tagOf(more, "first-value")
		if seen[tag] || tagOf(more, "second-value") != tag {
			t.Errorf("%v: tag %s is not unique, or depends on the secret's value", more, tag)
		}
		seen[tag] = true
	}
}

func TestPush_DigestComesFromRegistryIfNotPrinted(t *testing.T) {
	stubDocker(t, `push*) echo Storing signatures >&2;;`) // Podman
	_, with := repo(t, map[string]string{"Dockerfile": "FROM scratch\n"})
	image := registrytest.Host(registrytest.Open(t)) + "/shop"
	with["image"] = image
	_, res := runBuild(t, with)
	wantFailure(t, res, "no_such_image", false)
	digest := registrytest.Push(t, fmt.Sprint(image, ":", with["commit"]), registrytest.Image(t, "linux/amd64", nil))
	if _, res := mustBuild(t, with); res.Outputs["digest"] != digest || res.Outputs["image"] != image+"@"+digest {
		t.Errorf("outputs %v, want digest %s", res.Outputs, digest)
	}
}

// useDockerWithBuildKit puts the first docker command that supports build secrets
// at the front of the PATH, or skips the test.
func useDockerWithBuildKit(t *testing.T) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("needs Docker; set PENSTOCK_LONG=1")
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		docker := filepath.Join(dir, "docker")
		help := exec.Command(docker, "build", "--help")
		help.Env = append(os.Environ(), "DOCKER_BUILDKIT=1")
		if out, _ := help.Output(); bytes.Contains(out, []byte("--secret")) && exec.Command(docker, "version").Run() == nil {
			bin := t.TempDir()
			if err := os.Symlink(docker, filepath.Join(bin, "docker")); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
			return
		}
	}
	t.Skip("needs a Docker engine and a docker command with BuildKit")
}

func TestDockerfileOptions_WithDocker(t *testing.T) {
	useDockerWithBuildKit(t)
	_, with := repo(t, map[string]string{"go.mod": "module shop\n", "main.go": `package main

import "os"

func main() {
	secret, err := os.ReadFile("/run/secrets/npm")
	if err != nil {
		panic(err)
	}
	println("secret length", len(secret))
}
`, "Dockerfile": `FROM scratch AS web
COPY shop /shop
ARG REVISION
RUN --mount=type=secret,id=npm ["/shop"]
LABEL revision=$REVISION

FROM web
LABEL revision=wrong-stage
`})
	revision, secret := strings.ToLower(rand.Text()), rand.Text()+"\n"+rand.Text()
	image := "localhost/build-test-" + revision
	t.Cleanup(func() {
		ids, _ := exec.Command("docker", "images", "--quiet", image).Output()
		for id := range strings.FieldsSeq(string(ids)) {
			if out, err := exec.Command("docker", "image", "rm", id).CombinedOutput(); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		}
	})
	job, res := buildWithSecret(t, mergeInputs(with, map[string]any{"image": image, "push": false, "stage": "web",
		"command":   []string{"env", "CGO_ENABLED=0", "go", "build", "-buildvcs=false", "-o", "shop"},
		"buildArgs": map[string]any{"REVISION": revision}, "buildSecrets": map[string]any{"npm": "secret:npm"}}), secret)
	log := workertest.Text(job.Note) + workertest.Text(job.Stdout) + workertest.Text(job.Stderr)
	if res.Outcome != events.Succeeded || !strings.Contains(log, fmt.Sprint("secret length ", len(secret))) {
		t.Fatalf("outcome %s: %v\n%s", res.Outcome, res.Error, log)
	}
	id := res.Outputs["digest"].(string)
	if got, err := exec.Command("docker", "image", "inspect", "--format", "{{.Config.Labels.revision}}", id).Output(); err != nil || string(got) != revision+"\n" {
		t.Errorf("the label is %q, want the build argument %s: %v", got, revision, err)
	}
	saved, err := exec.Command("docker", "save", id).Output() // the layers, configuration and history
	if err != nil {
		t.Fatal(err)
	}
	for part := range strings.FieldsSeq(secret) {
		if bytes.Contains(saved, []byte(part)) || strings.Contains(log, part) {
			t.Errorf("the secret is in the image or the log:\n%s", log)
		}
	}
}
