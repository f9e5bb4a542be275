package local

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/atomicfile"
	"github.com/penstock-cd/penstock/workers"
)

// keepArtifacts is how many executables are kept in addition to the live and the
// previous one, so that a rollback needs no transfer.
const keepArtifacts = 3

// artifactPath returns the path of an artifact's executable.
func artifactPath(dir, digest string) string {
	return filepath.Join(dir, artifactsDir, strings.TrimPrefix(digest, "sha256:"))
}

// fetchArtifact downloads an artifact into dir as an executable, unless an intact copy
// exists. It is stored under its digest and never modified.
func fetchArtifact(ctx context.Context, dir, digest string, from workers.Artifacts) error {
	path := artifactPath(dir, digest)
	if verifyArtifact(dir, digest) == nil {
		return os.Chtimes(path, time.Time{}, time.Now()) // it is in use: pruning takes older ones first
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	err := atomicfile.Write(path, 0o700, func(w *os.File) error {
		h := sha256.New()
		if err := from.Get(ctx, digest, io.MultiWriter(w, h)); err != nil {
			return err
		}
		if "sha256:"+hex.EncodeToString(h.Sum(nil)) != digest {
			return errors.New("the content does not match the digest")
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("artifact %s: %w", digest, err)
	}
	return nil
}

// verifyArtifact returns an error unless the artifact exists and matches its digest.
func verifyArtifact(dir, digest string) error {
	f, err := os.Open(artifactPath(dir, digest))
	if err != nil {
		return err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return err
	}
	if "sha256:"+hex.EncodeToString(h.Sum(nil)) != digest {
		return fmt.Errorf("artifact %s: the file %s does not match its digest", digest, f.Name())
	}
	return nil
}

// pruneArtifacts removes old artifacts and abandoned partial downloads.
func pruneArtifacts(dir string, inUse ...string) {
	prune(filepath.Join(dir, artifactsDir), keepArtifacts, func(name string) bool { return slices.Contains(inUse, "sha256:"+name) })
}

// prune removes from dir all but the newest keep files and those in use. Temporary
// files, whose names start with a dot, are removed after an hour.
func prune(dir string, keep int, inUse func(name string) bool) {
	entries, _ := os.ReadDir(dir)
	var old []fs.FileInfo
	for _, e := range entries {
		info, err := e.Info()
		switch {
		case err != nil || inUse(e.Name()):
		case !strings.HasPrefix(e.Name(), "."):
			old = append(old, info)
		case time.Since(info.ModTime()) > time.Hour:
			os.Remove(filepath.Join(dir, e.Name()))
		}
	}
	slices.SortFunc(old, func(a, b fs.FileInfo) int { return cmp.Compare(b.ModTime().UnixNano(), a.ModTime().UnixNano()) })
	for _, info := range old[min(keep, len(old)):] {
		os.Remove(filepath.Join(dir, info.Name()))
	}
}
