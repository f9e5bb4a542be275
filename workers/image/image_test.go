package image_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/image"
	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func runHandler(t *testing.T, with map[string]any) events.Result {
	t.Helper()
	return image.Handler{}.Do(t.Context(), workertest.New(t, with))
}

func wantFailure(t *testing.T, with map[string]any, code string, retryable bool, parts ...string) {
	t.Helper()
	r := runHandler(t, with)
	if r.Error == nil || r.Error.Code != code || r.Error.Retryable != retryable {
		t.Fatalf("got %s %+v, want code %s, retryable %v", r.Outcome, r.Error, code, retryable)
	}
	for _, part := range parts {
		if !strings.Contains(r.Error.Message, part) {
			t.Errorf("%q does not say %q", r.Error.Message, part)
		}
	}
}

func TestATagBecomesADigest(t *testing.T) {
	r := workertest.NewRepo(t)
	since := r.Commit("the old one", nil)
	r.Author = "Ben <ben@acme.example>"
	commit := r.Commit("the new one", nil)
	name := registrytest.Host(registrytest.Open(t)) + "/team/shop"
	digest := registrytest.Push(t, name+":1.4", registrytest.Image(t, "linux/amd64", map[string]string{
		"org.opencontainers.image.revision": commit, "org.opencontainers.image.source": "https://git.acme.example/shop",
		"org.opencontainers.image.version": "1.4.0", "org.opencontainers.image.created": "2026-11-23T12:00:00Z"}))

	got := runHandler(t, map[string]any{"image": name + ":1.4", "repository": r.Dir, "running": []string{since}})
	if got.Error != nil {
		t.Fatal(got.Error)
	}
	if size, _ := got.Outputs["size"].(int64); size < 1000 {
		t.Errorf("the size is %v", got.Outputs["size"])
	}
	delete(got.Outputs, "size")
	if diff := cmp.Diff(map[string]any{"image": name + "@" + digest, "digest": digest, "tag": "1.4", "platforms": []string{"linux/amd64"},
		"commit": commit, "repository": r.Dir, "version": "1.4.0", "created": "2026-11-23T12:00:00Z"}, got.Outputs); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"ben@acme.example"}, got.Facts["authors"]); diff != "" || got.Facts["commit"] != commit || got.Facts["branch"] != "main" || got.Facts[events.FactAncestry] == nil {
		t.Errorf("%s\n%v", diff, got.Facts)
	}

	registrytest.Push(t, name+":1.4", registrytest.Image(t, "", nil)) // some tools set no platform
	if got := runHandler(t, map[string]any{"image": name + ":1.4"}); got.Error != nil || !cmp.Equal(got.Outputs["platforms"], []string{}) {
		t.Errorf("%v %v", got.Outputs, got.Error)
	}
	for image, tag := range map[string]string{name + "@" + digest: "", name + ":1.4@" + digest: ""} { // tag 1.4 now points to another image, so the result has no tag
		if got := runHandler(t, map[string]any{"image": image}); got.Error != nil || got.Outputs["digest"] != digest || got.Outputs["tag"] != tag {
			t.Errorf("%s: %v %v", image, got.Outputs, got.Error)
		}
	}
}

func TestLabelsAloneProveNothing(t *testing.T) {
	name := registrytest.Host(registrytest.Open(t)) + "/shop"
	registrytest.Push(t, name, registrytest.Image(t, "linux/amd64", map[string]string{
		"org.opencontainers.image.revision": strings.Repeat("a", 40), "org.opencontainers.image.source": "https://git.acme.example/shop"}))
	got := runHandler(t, map[string]any{"image": name})
	if got.Error != nil || got.Outputs["tag"] != "latest" || got.Outputs["repository"] != "https://git.acme.example/shop" {
		t.Fatal(got.Outputs, got.Error)
	}
	if reason, _ := got.Facts["authorsReason"].(string); len(got.Facts) != 2 || got.Facts[events.FactLabelCommit] != strings.Repeat("a", 40) || !strings.Contains(reason, "set `repository`") {
		t.Errorf("the facts are %v", got.Facts)
	}
}

func TestRequiredPlatforms(t *testing.T) {
	name := registrytest.Host(registrytest.Open(t)) + "/shop:1"
	var index v1.ImageIndex = empty.Index
	for _, arch := range []string{"amd64", "arm64"} {
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: registrytest.Image(t, "linux/"+arch, map[string]string{"org.opencontainers.image.version": "1.0"}),
			Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
	}
	digest := registrytest.Push(t, name, index)
	got := runHandler(t, map[string]any{"image": name, "platforms": []string{"linux/arm64"}})
	if got.Error != nil || got.Outputs["digest"] != digest || got.Outputs["version"] != "1.0" || !cmp.Equal(got.Outputs["platforms"], []string{"linux/amd64", "linux/arm64"}) {
		t.Errorf("%v %v", got.Outputs, got.Error)
	}
	wantFailure(t, map[string]any{"image": name, "platforms": []string{"linux/s390x"}}, "no_platform", false, "is built for linux/amd64, linux/arm64, not linux/s390x")
	wantFailure(t, map[string]any{"image": name, "platforms": []string{"arm64"}}, "bad_inputs", false, "like linux/arm64")
}

func TestPrivateRegistryRequiresLogin(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for kind, start := range map[string]func(testing.TB) *httptest.Server{"basic": registrytest.Private, "token": registrytest.Tokens} {
		t.Run(kind, func(t *testing.T) {
			s := start(t)
			with := map[string]any{"image": registrytest.Host(s) + "/shop:1"}
			registrytest.Push(t, registrytest.Host(s)+"/shop:1", registrytest.Image(t, "linux/amd64", nil))
			t.Setenv("DOCKER_CONFIG", t.TempDir())
			wantFailure(t, with, "registry_denied", false, "run docker login "+registrytest.Host(s))
			registrytest.Login(t, s, "expired")
			wantFailure(t, with, "registry_denied", false, "missing, expired or insufficient")
			registrytest.Login(t, s, registrytest.Password)
			if got := runHandler(t, with); got.Error != nil {
				t.Error(got.Error)
			}
			wantFailure(t, map[string]any{"image": registrytest.Host(s) + "/shop:2"}, "no_such_image", false, "shop:2", "that the image was pushed")
		})
	}
}

func TestUnreachableRegistryIsRetryable(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	s.Close()
	wantFailure(t, map[string]any{"image": registrytest.Host(s) + "/shop:1"}, "registry_away", true, "cannot reach")
	for _, image := range []string{"", "https://registry.acme.example/shop", "Shop:1", "shop@sha256:12"} {
		wantFailure(t, map[string]any{"image": image}, "bad_image", false, "like registry.acme.example/shop:1.4")
	}
}
