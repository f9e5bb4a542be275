package integration_test

import (
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

const releaseDefinitions = `
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {own: {}}, customTarget: true}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {release-manager: {users: [marta]}}
`

func TestCIImage_StartsRun(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"jq", "curl", "git"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	const page = "ci-images.md"
	s := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(s.Close)
	host, source := strings.TrimPrefix(s.URL, "http://"), t.TempDir()
	here := strings.NewReplacer("registry.acme.example", host, "https://git.acme.example/shop.git", source)

	d := newShellEnv(t, here.Replace(docsSnippet(t, page, "yaml image", 0))+releaseDefinitions)
	secrets := strings.Fields(d.runScript(docsSnippet(t, "ci-events.md", "sh secrets", 0)))
	d.startScript("penstock worker --kinds image")
	d.runScript("git init --quiet " + source)
	_, jenkins, _ := strings.Cut(docsSnippet(t, page, "groovy jenkins image", 0), "sh '''\n")
	jenkins, _, _ = strings.Cut(jenkins, "'''")
	for i, job := range [][2]string{{"GITHUB_SHA", extractJobScript(t, docsSnippet(t, page, "yaml github image", 0))},
		{"CI_COMMIT_SHA", extractJobScript(t, docsSnippet(t, page, "yaml gitlab image", 0))}, {"GIT_COMMIT", jenkins}} {
		lines := strings.Split(strings.TrimSpace(d.runScript(fmt.Sprintf("cd %s; git -c user.name=Ana -c user.email=ana@acme.example commit --quiet --allow-empty -m %d; git rev-parse HEAD", source, i))), "\n")
		commit := lines[len(lines)-1]
		image := host + "/shop:" + commit
		digest := pushImage(t, image, map[string]string{"org.opencontainers.image.revision": commit})
		d.runScript(fmt.Sprintf("docker() { :; }\nexport GITHUB_REF_NAME=main CI_COMMIT_BRANCH=main BRANCH_NAME=main PENSTOCK_HTTP=%s PENSTOCK_TOKEN=%s IMAGE=%s %s=%s\n%s",
			secrets[len(secrets)-2], secrets[len(secrets)-1], image, job[0], commit, here.Replace(job[1])))
		asked := d.waitForEvent("approval.requested", i+1)
		shown := d.runScript("penstock why " + asked.Run + " -o json | jq -c '.waiting[0].bound'")
		for _, want := range []string{`"image.tag":"` + commit + `"`, `"image.image":"shop@` + digest[:19] + `"`} {
			if !strings.Contains(shown, want) {
				t.Errorf("with the job for %s the approval does not show %s, but %s", job[0], want, shown)
			}
		}
		if wrote := d.waitForEvent("run.authors", i+1); len(wrote.Authors) != 1 || wrote.Authors[0] != "git:ana@acme.example" {
			t.Errorf("with the job for %s the authors are %v", job[0], wrote.Authors)
		}
	}
}

// pushImage uploads a random image with the given labels to the test registry.
func pushImage(t *testing.T, image string, labels map[string]string) (digest string) {
	t.Helper()
	img, err := random.Image(100, 1)
	requireNoError(t, err)
	img, err = mutate.Config(img, v1.Config{Labels: labels})
	requireNoError(t, err)
	ref, err := name.ParseReference(image)
	requireNoError(t, err)
	requireNoError(t, remote.Write(ref, img))
	hash, err := img.Digest()
	requireNoError(t, err)
	return hash.String()
}
