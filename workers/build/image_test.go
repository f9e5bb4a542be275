//go:build linux

package build_test

import (
	"archive/tar"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestAProgramBecomesAnImageWithoutDocker(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///nowhere")
	s := registrytest.Private(t)
	registrytest.Login(t, s, registrytest.Password)
	r, with := repo(t, map[string]string{"go.mod": "module acme.example/shop\n", "main.go": hello, "Dockerfile": "FROM nowhere\n"})
	r.Git("tag", "v1.4.0")
	shop := registrytest.Host(s) + "/team/shop"
	with["image"], with["platforms"] = shop, []string{"linux/amd64", "linux/arm64"}
	job, first := mustBuild(t, with)
	digest, _ := first.Outputs["digest"].(string)
	if first.Outputs["image"] != shop+"@"+digest || first.Outputs["name"] != "shop" {
		t.Errorf("the outputs are %v", first.Outputs)
	}
	if sbom := workertest.Content(t, job, first.Outputs["sbom"].(string)); !strings.Contains(string(sbom), "pkg:golang/stdlib") {
		t.Errorf("the bill of materials is %s", sbom)
	}
	if _, again := mustBuild(t, with); again.Outputs["digest"] != digest {
		t.Error("the same commit makes another image")
	}

	ref, err := name.ParseReference(shop + ":" + with["commit"].(string))
	if err != nil {
		t.Fatal(err)
	}
	index, err := remote.Index(ref, remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if err != nil {
		t.Fatal(err)
	}
	list, err := index.IndexManifest()
	if err != nil || len(list.Manifests) != 2 {
		t.Fatalf("the index has %+v: %v", list, err)
	}
	img, err := index.Image(list.Manifests[1].Digest)
	if err != nil {
		t.Fatal(err)
	}
	config, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	if config.Architecture != "arm64" || config.Config.User != "65532:65532" || !slices.Equal(config.Config.Entrypoint, []string{"/shop"}) ||
		config.Config.Labels["org.opencontainers.image.revision"] != with["commit"] || config.Config.Labels["org.opencontainers.image.version"] != "v1.4.0" {
		t.Errorf("the image is configured as %+v", config)
	}
	var files []string
	content := mutate.Extract(img)
	defer content.Close()
	for all := tar.NewReader(content); ; {
		h, err := all.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, h.Name)
	}
	if !slices.Contains(files, "shop") || !slices.Contains(files, "etc/ssl/certs/ca-certificates.crt") {
		t.Errorf("the image has %v", files)
	}
}

func TestImage_WithBase(t *testing.T) {
	host := registrytest.Host(registrytest.Open(t))
	digest := registrytest.Push(t, host+"/base:1", registrytest.Image(t, "linux/amd64", map[string]string{"of": "base"}))
	_, with := repo(t, map[string]string{"run.sh": "#!/bin/sh\n"})
	with["image"], with["command"], with["artifact"], with["platforms"] = host+"/shop", []string{"true"}, "run.sh", []string{"linux/amd64"}
	_, res := runBuild(t, with)
	wantFailure(t, res, "no_program", false, "set `base`")
	with["base"] = host + "/base:1"
	_, res = runBuild(t, with)
	wantFailure(t, res, "bad_inputs", false, "by digest")
	with["base"] = host + "/base@" + digest
	mustBuild(t, with)
	with["platforms"] = []string{"linux/arm64"}
	_, res = runBuild(t, with)
	wantFailure(t, res, "no_platform", false, "is built for linux/amd64, not linux/arm64")
	with["image"] = host + "/shop:1"
	_, res = runBuild(t, with)
	wantFailure(t, res, "bad_inputs", false, "without a tag")
}

func TestADockerfileIsBuiltByTheEngine(t *testing.T) {
	if out, err := exec.Command("docker", "version", "--format", "{{.Server.Os}}").CombinedOutput(); err != nil {
		if os.Getenv("PENSTOCK_REQUIRE") != "" && strings.Contains(os.Getenv("PENSTOCK_REQUIRE"), "docker") {
			t.Fatalf("no Docker engine answers: %s", out)
		}
		t.Skipf("needs a Docker engine: %s", out)
	}
	host := registrytest.Host(registrytest.Open(t))
	_, with := repo(t, map[string]string{"shop/Dockerfile": "FROM scratch\nCOPY made /made\n", "package-lock.json": "{}"})
	with["image"], with["directory"], with["command"] = host+"/shop", "shop", []string{"sh", "-c", "echo made > made"}
	_, res := mustBuild(t, with)
	digest, _ := res.Outputs["digest"].(string)
	ref, err := name.ParseReference(host + "/shop:" + with["commit"].(string))
	if err != nil {
		t.Fatal(err)
	}
	there, err := remote.Image(ref)
	if err != nil {
		t.Fatal(err)
	}
	config, err := there.ConfigFile()
	if got, _ := there.Digest(); err != nil || got.String() != digest || config.Config.Labels["org.opencontainers.image.revision"] != with["commit"] {
		t.Errorf("%s is pushed as %s with %+v: %v", digest, got, config, err)
	}
	if left, _ := exec.Command("docker", "images", "--quiet", host+"/shop").Output(); len(left) > 0 {
		t.Errorf("the engine keeps %s", left)
	}
	private := registrytest.Private(t)
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	with["image"] = registrytest.Host(private) + "/shop"
	_, res = runBuild(t, with)
	wantFailure(t, res, "registry_denied", false, "run docker login")
}
