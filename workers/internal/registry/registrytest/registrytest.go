// Package registrytest runs in-process image registries for tests.
package registrytest

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// User and Password are the credentials for the test registries that require
// authentication.
const User, Password = "ci", "open sesame"

// Open starts a registry that requires no authentication.
func Open(t testing.TB) *httptest.Server { return serve(t, storage()) }

// Private starts a registry that requires basic authentication on every request.
func Private(t testing.TB) *httptest.Server {
	all := storage()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if !loggedIn(r) {
			refuse(w, `Basic realm="registry"`)
			return
		}
		all(w, r)
	})
}

// Tokens starts a registry that requires a bearer token, which it issues in exchange
// for User and Password.
func Tokens(t testing.TB) *httptest.Server {
	all := storage()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token" && !loggedIn(r):
			refuse(w, "")
		case r.URL.Path == "/token":
			_ = json.NewEncoder(w).Encode(map[string]string{"token": "t-1"})
		case r.Header.Get("Authorization") != "Bearer t-1":
			refuse(w, `Bearer realm="http://`+r.Host+`/token",service="registry"`)
		default:
			all(w, r)
		}
	})
}

func storage() http.HandlerFunc {
	return registry.New(registry.Logger(log.New(io.Discard, "", 0))).ServeHTTP
}

func serve(t testing.TB, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

func loggedIn(r *http.Request) bool {
	user, password, _ := r.BasicAuth()
	return user == User && password == Password
}

func refuse(w http.ResponseWriter, challenge string) {
	if challenge != "" {
		w.Header().Set("WWW-Authenticate", challenge)
	}
	w.WriteHeader(http.StatusUnauthorized)
	_, _ = io.WriteString(w, `{"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}`)
}

// Login stores credentials for the registry as docker login does, for the rest of
// the test.
func Login(t testing.TB, s *httptest.Server, password string) {
	t.Helper()
	dir := t.TempDir()
	auth := base64.StdEncoding.EncodeToString([]byte(User + ":" + password))
	config, _ := json.Marshal(map[string]any{"auths": map[string]any{Host(s): map[string]string{"auth": auth}}})
	if err := os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DOCKER_CONFIG", dir)
}

// Host returns the registry's host and port, as they appear in an image name.
func Host(s *httptest.Server) string { return strings.SplitN(s.URL, "://", 2)[1] }

// Image returns a test image with the given platform and labels.
func Image(t testing.TB, platform string, labels map[string]string) v1.Image {
	t.Helper()
	layer, err := random.Layer(1000, "application/vnd.docker.image.rootfs.diff.tar.gzip")
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		t.Fatal(err)
	}
	config, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, _ = strings.Cut(platform, "/")
	config.Config.Labels = labels
	if img, err = mutate.ConfigFile(img, config); err != nil {
		t.Fatal(err)
	}
	return img
}

// Push uploads an image or an index to a registry and returns its digest.
func Push(t testing.TB, image string, what remote.Taggable) string {
	t.Helper()
	ref, err := name.ParseReference(image)
	if err == nil {
		err = remote.Push(ref, what, remote.WithAuth(&authn.Basic{Username: User, Password: Password}))
	}
	if err != nil {
		t.Fatal(err)
	}
	d, err := remote.Head(ref, remote.WithAuth(&authn.Basic{Username: User, Password: Password}))
	if err != nil {
		t.Fatal(err)
	}
	return d.Digest.String()
}
