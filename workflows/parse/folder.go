package parse

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// Defines reports whether a path, relative to a definitions folder, is a definition
// file: it ends in .yaml or .yml, ignoring case, and no path element starts with a
// dot. Folders, repositories and the CLI share this rule.
func Defines(name string) bool {
	for part := range strings.SplitSeq(name, "/") {
		if strings.HasPrefix(part, ".") {
			return false
		}
	}
	ext := strings.ToLower(path.Ext(name))
	return ext == ".yaml" || ext == ".yml"
}

// Dir recursively reads the files of a directory that Defines accepts. path may also
// be a single file. File names start with path as given. Unlike Folder, it returns
// an error if any file is unreadable.
func Dir(path string) ([]File, error) {
	files, problems, err := NewFolder(path).Read()
	if err == nil && len(problems) > 0 {
		err = errors.New(problems[0].Pos.File + ": " + problems[0].Message)
	}
	return files, err
}

// A Folder is a directory of definitions, or a single file, that is read repeatedly.
// A file is read again only if its size, modification time or identity has changed.
// A Folder is not safe for concurrent use.
type Folder struct {
	path         string
	files        map[string]cachedFile
	lastFullRead time.Time

	lastModified time.Time
}

// cachedFile is the result of reading a file.
type cachedFile struct {
	info    fs.FileInfo
	readAt  time.Time
	content []byte
	problem *workflows.Problem
}

const (
	// modTimeResolution is how old a modification time must be to identify a version.
	// Some file systems have a resolution of two seconds.
	modTimeResolution = 3 * time.Second
	// fullReadInterval is how often all files are read regardless of their modification
	// times, which programs can reset.
	fullReadInterval = time.Minute
)

// NewFolder returns the Folder at path without reading it.
func NewFolder(path string) *Folder { return &Folder{path: path} }

// Read returns the files of the folder, and a problem for each unreadable file. It
// returns an error only if the folder itself is unreadable.
func (f *Folder) Read() ([]File, []workflows.Problem, error) {
	found, err := f.listFiles()
	if err != nil {
		return nil, nil, err
	}
	now := time.Now()
	if now.Sub(f.lastFullRead) >= fullReadInterval {
		f.files, f.lastFullRead = nil, now
	}
	var files []File
	var problems []workflows.Problem
	seen := make(map[string]cachedFile, len(found))
	for _, name := range found {
		k := f.readCached(name, now)
		seen[name] = k
		if k.problem != nil {
			problems = append(problems, *k.problem)
			continue
		}
		files = append(files, File{Name: filepath.ToSlash(name), Content: k.content})
	}
	f.files = seen
	return files, problems, nil
}

// Changed returns the latest modification time that the last Read saw.
func (f *Folder) Changed() time.Time { return f.lastModified }

func (f *Folder) observeModTime(info fs.FileInfo) {
	if info.ModTime().After(f.lastModified) {
		f.lastModified = info.ModTime()
	}
}

// listFiles returns the paths of definition files and of unreadable directories.
func (f *Folder) listFiles() (found []string, err error) {
	info, err := os.Stat(f.path)
	if err != nil {
		return nil, err
	}
	f.lastModified = info.ModTime()
	if link, err := os.Lstat(f.path); err == nil { // a symlink may have been retargeted
		f.observeModTime(link)
	}
	if !info.IsDir() {
		return []string{f.path}, nil
	}
	root := os.DirFS(f.path)
	err = fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		full := filepath.Join(f.path, filepath.FromSlash(name))
		switch {
		case name == ".":
			return err
		case err != nil && entry.IsDir():
			found = append(found, full)
			return fs.SkipDir
		case entry.IsDir() && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case entry.IsDir():
			if info, err := entry.Info(); err == nil {
				f.observeModTime(info)
			}
		case Defines(name):
			found = append(found, full)
		}
		return nil
	})
	return found, err
}

// readCached reads a file, or returns the cached content if it is unchanged.
func (f *Folder) readCached(name string, now time.Time) cachedFile {
	info, err := os.Stat(name)
	if err == nil {
		f.observeModTime(info)
	}
	if old, ok := f.files[name]; ok && err == nil && old.problem == nil && old.info.Size() == info.Size() &&
		old.info.ModTime().Equal(info.ModTime()) && old.readAt.Sub(info.ModTime()) > modTimeResolution && os.SameFile(old.info, info) {
		return old
	}
	k := cachedFile{info: info, readAt: now}
	switch {
	case err != nil:
	case info.IsDir():
		_, err = os.ReadDir(name)
		err = cmp.Or(err, errors.New("it is a directory"))
	case !info.Mode().IsRegular():
		err = errors.New("it is not a regular file")
	default:
		k.content, err = readFile(name)
	}
	if err != nil {
		k.problem = unreadableFileProblem(name, err)
	}
	return k
}

// unreadableFileProblem returns the problem for an unreadable file or directory.
func unreadableFileProblem(name string, err error) *workflows.Problem {
	p := &workflows.Problem{Pos: workflows.Pos{File: filepath.ToSlash(name)}, Code: "unreadable", Hint: "make it readable, or remove it"}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	p.Message = fmt.Sprintf("cannot read this path: %v", err)
	if link, bad := os.Readlink(name); bad == nil && errors.Is(err, fs.ErrNotExist) {
		p.Message = fmt.Sprintf("broken symbolic link to %s", link)
	}
	return p
}

// readFile reads up to MaxFile+1 bytes, which is enough to detect an oversized file.
func readFile(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, MaxFile+1))
}

// Same reports whether two lists of files have the same names and contents.
func Same(a, b []File) bool {
	return slices.EqualFunc(a, b, func(x, y File) bool {
		return x.Name == y.Name && len(x.Content) == len(y.Content) && (len(x.Content) == 0 || &x.Content[0] == &y.Content[0] || string(x.Content) == string(y.Content))
	})
}
