package attest

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	ociregistry "github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/attest/attesttest"
	"github.com/penstock-cd/penstock/workers/internal/registry"
	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newRegistry(t *testing.T, referrers bool) string {
	s := httptest.NewServer(ociregistry.New(ociregistry.WithReferrersSupport(referrers), ociregistry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(s.Close)
	return registrytest.Host(s)
}

func pushImage(t *testing.T, host, tag string) registry.Reference {
	return must(registry.Parse(host + "/shop@" + registrytest.Push(t, host+"/shop:"+tag, registrytest.Image(t, "linux/amd64", nil))))
}

// wantSignatures checks the sorted signatures of an image, each written as type:problem.
func wantSignatures(t *testing.T, key attesttest.Key, image registry.Reference, want ...string) []events.Signature {
	t.Helper()
	found := must(must(NewVerifier([]string{key.Public})).Image(t.Context(), image))
	var got []string
	for _, s := range found {
		if got = append(got, s.Type+":"+s.Problem); (s.Problem == "") != (s.Key == events.KeyFingerprint(key.Public)) {
			t.Errorf("%+v has the wrong key", s)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	return found
}

func TestVerify_NamesEachProblem(t *testing.T) {
	key, other := attesttest.NewKey(t), attesttest.NewKey(t)
	signer := must(NewSigner([]byte(key.Private), attesttest.Password))
	for _, referrers := range []bool{true, false} {
		host := newRegistry(t, referrers)
		good, copied := pushImage(t, host, "good"), pushImage(t, host, "copied")
		wantSignatures(t, key, good, ":unsigned")
		signed, _, err := signer.Sign("shop", good.Digest, &Provenance{})
		if err != nil {
			t.Fatal(err)
		}
		for _, image := range []registry.Reference{good, copied} {
			if err := Attach(t.Context(), image, signed); err != nil {
				t.Fatal(err)
			}
		}
		wantSignatures(t, key, good, "build:")
		wantSignatures(t, other, good, "build:unknownKey")
		if found := wantSignatures(t, key, copied, "build:otherDigest"); found[0].Subject != good.Digest {
			t.Errorf("%+v", found)
		}
	}
}

func TestVerify_RegistryErrorIsNotUnsigned(t *testing.T) {
	storage := ociregistry.New(ociregistry.Logger(log.New(io.Discard, "", 0)))
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, ".sig") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		storage.ServeHTTP(w, r)
	}))
	defer s.Close()
	if found, err := must(NewVerifier(nil)).Image(t.Context(), pushImage(t, registrytest.Host(s), "1")); err == nil {
		t.Errorf("got %+v", found)
	}
}

func TestVerify_WhatCosignSigns(t *testing.T) {
	cosign := attesttest.Cosign(t)
	key, other := attesttest.NewKey(t), attesttest.NewKey(t)
	predicate := filepath.Join(t.TempDir(), "provenance.json")
	if err := os.WriteFile(predicate, []byte(`{"buildDefinition": {"buildType": "https://ci.example/v1", "externalParameters": {}, "resolvedDependencies":
		[{"uri": "git+https://git.example/shop@refs/heads/main", "digest": {"gitCommit": "4f3f3a4"}}]}, "runDetails": {"builder": {"id": "https://ci.example"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, bundles := range []bool{true, false} { // cosign 3, and the format of cosign 2
		host := newRegistry(t, bundles)
		image := pushImage(t, host, "1")
		flags := []string{"--yes", "--key", key.PrivateFile, "--use-signing-config=false", "--tlog-upload=false", fmt.Sprint("--new-bundle-format=", bundles), image.String()}
		cosign.Run(append([]string{"sign"}, flags...)...)
		cosign.Run(append([]string{"attest", "--type", "slsaprovenance1", "--predicate", predicate}, flags...)...)
		found := wantSignatures(t, key, image, "build:", "signature:")
		if p := found[0]; p.Repository != "https://git.example/shop" || p.Commit != "4f3f3a4" || p.Builder != "https://ci.example" {
			t.Errorf("the provenance is %+v", p)
		}
		wantSignatures(t, other, image, "build:unknownKey", "signature:unknownKey")
		if bundles {
			continue
		}
		copied := pushImage(t, host, "2")
		for _, suffix := range []string{".sig", ".att"} {
			tag := func(of registry.Reference) string { return strings.Replace(of.Digest, ":", "-", 1) + suffix }
			if err := remote.Tag(image.Repository.Tag(tag(copied)), must(remote.Get(image.Repository.Tag(tag(image))))); err != nil {
				t.Fatal(err)
			}
		}
		wantSignatures(t, key, copied, "build:otherDigest", "signature:otherDigest")
	}
}

// No change to a bundle may produce other claims that verify.
func FuzzCheckBundle(f *testing.F) {
	key, digest := attesttest.NewKey(f), "sha256:"+strings.Repeat("a", 64)
	signed, claims, err := must(NewSigner([]byte(key.Private), attesttest.Password)).Sign("shop", digest, &Provenance{})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(signed)
	f.Add([]byte(`{"dsseEnvelope": {"payloadType": "application/vnd.in-toto+json", "payload": "e30="}}`))
	verifier := must(NewVerifier([]string{key.Public}))
	f.Fuzz(func(t *testing.T, content []byte) {
		for _, s := range verifier.checkBundle(content, digest) {
			if s.Digest = digest; s.Problem == "" && s != claims {
				t.Errorf("%+v verifies", s)
			}
		}
	})
}
