package docker

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
)

// Images must be pulled with the worker's registry credentials. The test runs its
// own private registry.
func TestPull_UsesWorkerCredentials(t *testing.T) {
	c := requireDocker(t)
	d := newTestDriver(t)
	s := envScope{d.engine.Info().Installation, "shop"}
	images := registry.New()
	private := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "marta" || password != "swordfish" {
			w.Header().Set("WWW-Authenticate", `Basic realm="shop"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}`, http.StatusUnauthorized)
			return
		}
		images.ServeHTTP(w, r)
	}))
	defer private.Close()
	host := strings.TrimPrefix(private.URL, "http://")
	image, err := random.Image(1000, 1)
	if err != nil {
		t.Fatal(err)
	}
	digest, err := image.Digest()
	if err != nil {
		t.Fatal(err)
	}
	ref, err := name.NewDigest(host + "/shop@" + digest.String())
	if err != nil {
		t.Fatal(err)
	}
	if err := remote.Write(ref, image, remote.WithAuth(&authn.Basic{Username: "marta", Password: "swordfish"})); err != nil {
		t.Fatal(err)
	}
	config := clearDockerEnv(t)
	r := d.Deploy(t.Context(), newRequest(1, ref.String(), nil), nil, testReporter{t})
	if r.Outcome != events.Failed || r.Error.Code != "artifact_unavailable" || !strings.Contains(r.Error.Message, "run docker login "+host) {
		t.Errorf("without a login: %+v %+v", r, r.Error)
	}
	writeFile(t, fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, host, base64.StdEncoding.EncodeToString([]byte("marta:swordfish"))), config, "config.json")
	gone := host + "/shop@sha256:" + strings.Repeat("0", 64)
	if r := d.Deploy(t.Context(), newRequest(2, gone, nil), nil, testReporter{t}); r.Error == nil || !strings.Contains(r.Error.Message, "rebuild it") {
		t.Errorf("an image that is not there: %+v %+v", r, r.Error)
	}
	r = d.Deploy(t.Context(), newRequest(3, ref.String(), nil), nil, testReporter{t}) // the pull succeeds, but the start fails because the image has no executable
	if r.Error == nil || r.Error.Code != "start_failed" {
		t.Errorf("with a login: %+v %+v", r, r.Error)
	}
	if _, _, err := s.findImage(t.Context(), c, ref.String()); err != nil {
		t.Error(err)
	}
	if text := fmt.Sprintf("%+v", r.Error); strings.Contains(text, "swordfish") {
		t.Error(text)
	}
}

func TestPruneImages(t *testing.T) {
	t.Parallel()
	c := requireDocker(t)
	s := envScope{newTestDriver(t).engine.Info().Installation, "shop"}
	var artifacts, want []string
	for i := range retainedImages + 3 {
		file := filepath.Join(t.TempDir(), "version")
		writeFile(t, fmt.Sprint("version ", i), file)
		artifact := fmt.Sprintf("registry.acme.example/shop@sha256:%064d", i)
		if err := loadScratchImage(t.Context(), c, s.retentionTag(artifact), map[string]string{"/version": file}, nil, s.roleLabels(roleInstance)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.ImageTag(t.Context(), client.ImageTagOptions{Source: s.retentionTag(artifact), Target: s.retentionTag(artifact)}); err != nil {
			t.Fatal(err)
		}
		artifacts = append(artifacts, artifact)
	}
	if err := s.pruneImages(t.Context(), c, []string{"", artifacts[0]}, retainedImages); err != nil {
		t.Fatal(err)
	}
	for i, artifact := range artifacts {
		if i == 0 || i >= 3 {
			want = append(want, s.retentionTag(artifact))
		}
	}
	list, err := c.ImageList(t.Context(), client.ImageListOptions{Filters: client.Filters{}.Add("reference", s.retentionRepository())})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, x := range list.Items {
		for _, tag := range x.RepoTags {
			got = append(got, shortTag(tag))
		}
	}
	slices.Sort(got)
	got = slices.Compact(got)
	if found, err := c.ImageInspect(t.Context(), want[0]); err == nil && found.Metadata.LastTagTime.IsZero() && len(got) == len(want) { // Podman cannot order these images
		return
	}
	if !slices.Equal(got, want) {
		t.Errorf("there are %v, not %v", got, want)
	}
}

func TestPullHint(t *testing.T) {
	for message, want := range map[string]string{
		"x509: certificate signed by unknown authority":           "/etc/docker/certs.d/registry.acme.example/ca.crt",
		"no matching manifest for linux/arm64/v8 in the manifest": "platform",
		"pull access denied for shop":                             "docker login registry.acme.example",
		"server gave HTTP response to HTTPS client":               "insecure-registries",
		"write /var/lib/docker/x: no space left on device":        "docker system df",
	} {
		if got := pullHint("registry.acme.example", errors.New(message)); !strings.Contains(got, want) {
			t.Errorf("%s: %q", message, got)
		}
	}
}
