package main

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/events"
)

func TestAuditExport_VerifiesOffline(t *testing.T) {
	f := newFakeEngine(t)
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	archive, err := evidence.Write(&evidence.Evidence{Manifest: evidence.Manifest{Run: "k3f9", By: "aino", At: now, Version: "v1", Runs: []evidence.Run{{ID: "k3f9"}}}}, key)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(archive)
	digest := "sha256:" + hex.EncodeToString(sum[:])
	f.stubResults(events.VerbExport, events.Exported{Run: "k3f9", Digest: digest, Size: int64(len(archive))})
	f.stubResults(events.VerbArtifact, events.ArtifactPart{Data: archive, Size: uint64(len(archive)), Done: true})
	file := filepath.Join(t.TempDir(), "e.zip")
	if got := runCLI(t, "audit", "export", "k3", "--out", file); got.code != 0 {
		t.Fatalf("exit %d: %s", got.code, got.stderr)
	}
	if got := runCLI(t, "audit", "export", "k3", "--out", file); got.code != exitUsage || !strings.Contains(got.stderr, "file already exists") {
		t.Errorf("a second time: exit %d: %s", got.code, got.stderr)
	}
	t.Setenv("PENSTOCK_CREDENTIAL", filepath.Join(t.TempDir(), "none.json")) // verification must not need a server
	if got := runCLI(t, "audit", "verify", file); got.code != 0 || !strings.Contains(got.out, "verified  e.zip: evidence for run k3f9") || !strings.Contains(got.out, "Not proven:") {
		t.Errorf("exit %d: %s%s", got.code, got.out, got.stderr)
	}
	archive[len(archive)/2] ^= 1
	if err := os.WriteFile(file, archive, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := runCLI(t, "audit", "verify", file); got.code != exitFailed {
		t.Errorf("a changed file: exit %d: %s", got.code, got.out)
	}
	if got := runCLI(t, "audit", "verify", "k3f9", "--key", "x"); got.code != exitUsage {
		t.Errorf("a key for a run: exit %d: %s", got.code, got.stderr)
	}
}
