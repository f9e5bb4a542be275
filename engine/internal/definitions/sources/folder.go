package sources

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const (
	// folderPollInterval is how often folders are polled. A change is accepted only
	// when two polls agree, so that a half-written file is not applied.
	folderPollInterval = 500 * time.Millisecond
	// removeAfter is how long a folder must stay unchanged before missing documents
	// are removed. Files may be copied in one at a time, and a program that rewrites a
	// file may truncate it first.
	removeAfter = 3 * time.Second
)

// folder is a folder of definitions, or one file.
type folder struct {
	*parse.Folder
	path     string
	files    []parse.File // files found by the last poll
	problems []workflows.Problem
	seen     string // fingerprint of files and problems
	since    time.Time
	given    string // fingerprint of the last snapshot returned
	removed  bool   // whether that snapshot had Prune set
}

func newFolder(path string) *folder { return &folder{Folder: parse.NewFolder(path), path: path} }

func (f *folder) pollInterval() time.Duration { return folderPollInterval }

func (f *folder) isLocal() bool { return true }

func (f *folder) check(_ context.Context, first bool) (*snapshot, error) {
	files, problems, err := f.Read()
	if err != nil {
		f.seen = ""
		if errors.Is(err, fs.ErrNotExist) {
			err = errNoFolder
		}
		return nil, err
	}
	if f.seen == "" || !parse.Same(files, f.files) || !slices.Equal(problems, f.problems) {
		print := fingerprintOf(f.path, files, problems)
		f.files, f.problems = files, problems
		if print != f.seen {
			f.seen, f.since = print, time.Now()
			if !first {
				return nil, nil
			}
		}
	}
	whole := time.Since(f.since) >= removeAfter
	if f.seen == f.given && (f.removed || !whole) {
		return nil, nil
	}
	f.given, f.removed = f.seen, whole
	change := definitions.Change{Files: f.files, Problems: f.problems, Prune: whole}
	return &snapshot{Delivery: service.Delivery{Change: change}, fingerprint: f.seen, changed: f.Changed()}, nil
}

var errNoFolder = errors.New("folder not found; create one with penstock init")

// fingerprintOf hashes the names and contents of files, independent of the
// folder's location.
func fingerprintOf(path string, files []parse.File, problems []workflows.Problem) string {
	path = filepath.ToSlash(filepath.Clean(path))
	parts := make([]string, 0, 2*len(files)+len(problems))
	for _, file := range files {
		parts = append(parts, strings.TrimPrefix(file.Name, path), string(file.Content))
	}
	for _, p := range problems {
		parts = append(parts, strings.TrimPrefix(p.Pos.File, path), p.Code)
	}
	return digestOf(parts)
}
