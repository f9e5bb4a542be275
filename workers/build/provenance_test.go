package build_test

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/build"
	"github.com/penstock-cd/penstock/workers/image"
	"github.com/penstock-cd/penstock/workers/internal/attest/attesttest"
	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func buildSigned(t *testing.T, key attesttest.Key, job *workers.Job) events.Result {
	t.Helper()
	loaded, err := build.LoadSigningKey([]byte(key.Private), attesttest.Password)
	if err != nil {
		t.Fatal(err)
	}
	r := build.New(build.Options{SigningKey: loaded}).Do(t.Context(), job)
	if r.Error != nil {
		t.Fatal(r.Error)
	}
	return r
}

func TestProvenance_ImageIsVerifiedByPenstockAndCosign(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///nowhere")
	s := registrytest.Private(t)
	registrytest.Login(t, s, registrytest.Password)
	_, with := repo(t, map[string]string{"go.mod": "module acme.example/shop\n", "main.go": hello})
	with["image"] = registrytest.Host(s) + "/team/shop"
	key := attesttest.NewKey(t)
	built := buildSigned(t, key, workertest.New(t, with))
	signed := built.Facts[events.FactSignatures].([]events.Signature)[0]
	if signed.Type != events.SignatureBuild || signed.Commit != with["commit"] || signed.Repository != with["repository"] || signed.Key != events.KeyFingerprint(key.Public) {
		t.Errorf("the build reports %+v", signed)
	}
	found := image.Handler{}.Do(t.Context(), workertest.New(t, map[string]any{"image": built.Outputs["image"], events.InputSignerKeys: []string{key.Public}}))
	if list, _ := found.Facts[events.FactSignatures].([]events.Signature); len(list) != 1 || list[0] != signed {
		t.Errorf("the image task found %+v (%v), want %+v", list, found.Error, signed)
	}

	cosign := attesttest.Cosign(t)
	verify := func(key attesttest.Key) (string, error) {
		return cosign.Try("verify-attestation", "--key", key.PublicFile, "--type", "slsaprovenance1", "--insecure-ignore-tlog", built.Outputs["image"].(string))
	}
	if out, err := verify(key); err != nil {
		t.Errorf("cosign rejects the provenance: %v\n%s", err, out)
	}
	if _, err := verify(attesttest.NewKey(t)); err == nil {
		t.Error("cosign accepts the provenance with another key")
	}
}

func TestProvenance_FileIsVerifiedByCosignAndHoldsNoSecret(t *testing.T) {
	_, with := repo(t, map[string]string{"README": "x"})
	with["command"], with["artifact"] = []string{"sh", "-c", "echo built > app # hunter2"}, "app"
	job, key := workertest.New(t, with), attesttest.NewKey(t)
	job.Masked = true
	built := buildSigned(t, key, job)
	signed := workertest.Content(t, job, built.Outputs["provenance"].(string))
	var bundle struct{ DsseEnvelope struct{ Payload string } }
	if err := json.Unmarshal(signed, &bundle); err != nil {
		t.Fatal(err)
	}
	if payload, _ := base64.StdEncoding.DecodeString(bundle.DsseEnvelope.Payload); strings.Contains(string(payload), "hunter2") || !strings.Contains(string(payload), with["commit"].(string)) {
		t.Errorf("the statement is %s", payload)
	}

	cosign, dir := attesttest.Cosign(t), t.TempDir()
	for name, content := range map[string][]byte{"bundle": signed, "app": []byte("built\n"), "other": []byte("other\n")} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for file, valid := range map[string]bool{"app": true, "other": false} {
		out, err := cosign.Try("verify-blob-attestation", "--key", key.PublicFile, "--type", "slsaprovenance1", "--insecure-ignore-tlog", "--bundle", filepath.Join(dir, "bundle"), filepath.Join(dir, file))
		if (err == nil) != valid {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
}

func TestLoadSigningKey_WrongPassword(t *testing.T) {
	if _, err := build.LoadSigningKey([]byte(attesttest.NewKey(t).Private), "wrong"); err == nil {
		t.Error("the key was loaded")
	}
}
