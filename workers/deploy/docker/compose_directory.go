package docker

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// The store in a stack's directory holds the files of every deployed commit, so that a
// rollback does not depend on the repository.
const (
	storeDir       = ".penstock-files"
	storeObjects   = storeDir + "/objects" // file contents, by digest
	storeManifests = storeDir + "/commits" // a manifest for each commit
	storeStateFile = storeDir + "/state.json"
)

// stackDirectory is the directory of a stack whose files come from commits. Its path is
// the same for every commit, and so are the project name and relative mounts. Files
// that are in no commit, such as .env and data, are never changed.
type stackDirectory struct {
	root  *os.Root
	state directoryState
}

type directoryState struct {
	Installation string `json:"installation"`
	Environment  string `json:"environment"`
	// Commits has the commits whose files may be in the directory: one, or several after
	// an interrupted checkout.
	Commits []string `json:"commits"`
}

// manifest lists the files of a commit by slash-separated path.
type manifest map[string]fileEntry

type fileEntry struct {
	Digest string      `json:"digest"` // of the content, or of a symlink's target
	Mode   fs.FileMode `json:"mode"`   // 0o644, 0o755, fs.ModeSymlink, or on disk, another type
}

// openStackDirectory opens an environment's directory, and creates it if needed.
func openStackDirectory(dir string, owner envScope) (*stackDirectory, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	d := &stackDirectory{root: root, state: directoryState{Installation: owner.installation, Environment: owner.environment}}
	err = errors.Join(root.MkdirAll(storeObjects, 0o700), root.MkdirAll(storeManifests, 0o700))
	if err == nil {
		if err = d.readJSON(storeStateFile, &d.state); errors.Is(err, fs.ErrNotExist) {
			err = d.writeJSON(storeStateFile, d.state)
		}
	}
	if other := (envScope{d.state.Installation, d.state.Environment}); err == nil && other != owner {
		name := other.environment
		if other.installation != owner.installation {
			name += " of another Penstock installation"
		}
		err = invalidTargetf("directory %s belongs to environment %s; give each environment its own directory, or delete %s to take it over", dir, name, filepath.Join(dir, storeStateFile))
	}
	if err != nil {
		root.Close()
		return nil, err
	}
	return d, nil
}

func (d *stackDirectory) close() { d.root.Close() }

// readManifest returns the files of a stored commit, or fs.ErrNotExist.
func (d *stackDirectory) readManifest(commit string) (files manifest, err error) {
	err = d.readJSON(path.Join(storeManifests, commit+".json"), &files)
	return files, err
}

// storeCommit copies the files of a Git checkout to the store.
func (d *stackDirectory) storeCommit(commit, checkout string) (manifest, error) {
	source, err := os.OpenRoot(checkout)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	files := manifest{}
	err = fs.WalkDir(source.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == ".git":
			return fs.SkipDir
		case strings.EqualFold(name, storeDir):
			return invalidTargetf("commit %s contains %s, which Penstock reserves; remove it from the repository", commit, storeDir)
		case entry.IsDir():
			return nil
		}
		if files[name], err = inspectFile(source, name); err != nil || d.isStored(files[name]) {
			return err
		}
		content, err := openContent(source, name, files[name].Mode)
		if err != nil {
			return err
		}
		defer content.Close()
		return d.replaceFile(path.Join(storeObjects, files[name].Digest), content, 0o600)
	})
	if err != nil {
		return nil, err
	}
	return files, d.writeJSON(path.Join(storeManifests, commit+".json"), files)
}

// isStored reports whether the store has a file's content, so that replacing the file
// loses nothing.
func (d *stackDirectory) isStored(file fileEntry) bool {
	_, err := d.root.Lstat(path.Join(storeObjects, file.Digest))
	return file.Digest != "" && err == nil
}

// checkOut replaces the files of the current commit with those of a stored one. It
// changes nothing if that would overwrite or delete a local change. With keepEdits, a
// local change to a file that is the same in both commits is kept instead of rejected.
func (d *stackDirectory) checkOut(commit string, want manifest, keepEdits bool) error {
	obsolete, changed := map[string]bool{}, map[string]bool{}
	for _, earlier := range d.state.Commits {
		files, err := d.readManifest(earlier)
		if err != nil {
			return err
		}
		for name := range files {
			if _, stays := want[name]; !stays {
				obsolete[name] = true
			}
		}
		for name, file := range want {
			changed[name] = changed[name] || files[name] != file
		}
	}
	write := maps.Clone(want)
	if keepEdits && len(d.state.Commits) > 0 {
		maps.DeleteFunc(write, func(name string, _ fileEntry) bool {
			_, err := d.root.Lstat(name)
			return !changed[name] && err == nil
		})
	}
	if err := d.checkLocalChanges(commit, write, obsolete); err != nil {
		return err
	}
	if !slices.Contains(d.state.Commits, commit) {
		d.state.Commits = append(d.state.Commits, commit)
		if err := d.writeJSON(storeStateFile, d.state); err != nil {
			return err
		}
	}
	for name := range obsolete { // directories stay, because a running container may have mounted them
		if info, err := d.root.Lstat(name); err == nil && !info.IsDir() {
			if err := d.root.Remove(name); err != nil {
				return err
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(write)) {
		if err := d.restoreFile(name, write[name]); err != nil {
			return err
		}
	}
	d.state.Commits = []string{commit}
	return d.writeJSON(storeStateFile, d.state)
}

// checkLocalChanges returns an error if writing or deleting the files would lose
// content that is in no stored commit.
func (d *stackDirectory) checkLocalChanges(commit string, write manifest, obsolete map[string]bool) error {
	var conflicts []string
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(write)), maps.Keys(obsolete)) {
		found, err := inspectFile(d.root, name)
		switch {
		case isMissing(err):
		case err != nil:
			return err
		case found.Mode.IsDir() && obsolete[name]:
		case found.Mode.IsDir():
			err = fs.WalkDir(d.root.FS(), name, func(inside string, entry fs.DirEntry, err error) error {
				if err == nil && !entry.IsDir() && !obsolete[inside] {
					conflicts = append(conflicts, inside)
				}
				return err
			})
			if err != nil {
				return err
			}
		case !d.isStored(found):
			conflicts = append(conflicts, name)
		}
	}
	if len(conflicts) == 0 {
		return nil
	}
	slices.Sort(conflicts)
	if n := len(conflicts); n > 5 {
		conflicts = append(conflicts[:4], fmt.Sprintf("%d more files", n-4))
	}
	return &deploy.Failure{Code: "local_changes", Message: fmt.Sprintf("checking out commit %.12s in %s would overwrite local changes to %s; commit the changes or move the files away", commit, d.root.Name(), render.And(conflicts))}
}

// restoreFile writes a file from the store, unless it is already up to date.
func (d *stackDirectory) restoreFile(name string, want fileEntry) error {
	found, err := inspectFile(d.root, name)
	switch {
	case err == nil && found == want:
		return nil
	case err == nil && found.Mode.IsDir():
		err = d.removeEmptyTree(name)
	case isMissing(err):
		err = d.createDirectory(path.Dir(name))
	}
	if err != nil {
		return err
	}
	content, err := d.root.Open(path.Join(storeObjects, want.Digest))
	if err != nil {
		return err
	}
	defer content.Close()
	return d.replaceFile(name, content, want.Mode)
}

// removeEmptyTree removes a directory that contains only directories.
func (d *stackDirectory) removeEmptyTree(name string) error {
	entries, err := fs.ReadDir(d.root.FS(), name)
	for _, entry := range entries {
		if err == nil && entry.IsDir() {
			err = d.removeEmptyTree(path.Join(name, entry.Name()))
		}
	}
	if err != nil {
		return err
	}
	return d.root.Remove(name)
}

// createDirectory creates a directory and its parents. It ignores the umask, because a
// container may read them as any user.
func (d *stackDirectory) createDirectory(name string) error {
	if info, err := d.root.Stat(name); err == nil && info.IsDir() || name == "." {
		return err
	}
	if err := d.createDirectory(path.Dir(name)); err != nil {
		return err
	}
	if err := d.root.Mkdir(name, 0o755); err != nil {
		return err
	}
	return d.root.Chmod(name, 0o755)
}

// replaceFile atomically replaces a file or symlink.
func (d *stackDirectory) replaceFile(name string, content io.Reader, mode fs.FileMode) error {
	temp := path.Join(path.Dir(name), ".penstock-"+rand.Text())
	defer d.root.Remove(temp)
	if mode == fs.ModeSymlink {
		target, err := io.ReadAll(content)
		if err == nil {
			err = d.root.Symlink(string(target), temp)
		}
		if err != nil {
			return err
		}
		return d.root.Rename(temp, name)
	}
	file, err := d.root.OpenFile(temp, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Chmod(mode), file.Sync(), file.Close()); err != nil {
		return err
	}
	return d.root.Rename(temp, name)
}

func (d *stackDirectory) readJSON(name string, v any) error {
	text, err := d.root.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (d *stackDirectory) writeJSON(name string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.replaceFile(name, strings.NewReader(string(text)), 0o600)
}

// inspectFile returns a file's mode as Git records it and, for a regular file or
// symlink, its digest.
func inspectFile(root *os.Root, name string) (fileEntry, error) {
	info, err := root.Lstat(name)
	if err != nil {
		return fileEntry{}, err
	}
	file := fileEntry{Mode: info.Mode().Type()}
	switch {
	case file.Mode == fs.ModeSymlink:
	case !file.Mode.IsRegular():
		return file, nil
	case info.Mode()&0o100 != 0:
		file.Mode = 0o755
	default:
		file.Mode = 0o644
	}
	content, err := openContent(root, name, file.Mode)
	if err != nil {
		return file, err
	}
	defer content.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, content)
	file.Digest = hex.EncodeToString(sum.Sum(nil))
	return file, err
}

// openContent returns a file's content or a symlink's target.
func openContent(root *os.Root, name string, mode fs.FileMode) (io.ReadCloser, error) {
	if mode != fs.ModeSymlink {
		return root.Open(name)
	}
	target, err := root.Readlink(name)
	return io.NopCloser(strings.NewReader(target)), err
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
