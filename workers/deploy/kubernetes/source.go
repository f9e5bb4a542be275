package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/proc"
)

// manifestSource reads the manifests of one deployment.
type manifestSource struct {
	config
	request   deploy.Request
	artifacts workers.Artifacts
	reporter  deploy.Reporter
	location  *manifestLocation // nil until the manifests are fetched
}

// manifestLocation is where the fetched manifests are on this host.
type manifestLocation struct {
	path      string
	isChart   bool
	valuesDir string // the base of relative values files
}

const codeInvalidManifests = "invalid_manifests"

func manifestErrorf(format string, args ...any) error {
	return &deploy.Failure{Code: codeInvalidManifests, Message: fmt.Sprintf(format, args...)}
}

// locate fetches the manifests, once for all clusters.
func (s *manifestSource) locate(ctx context.Context, helm *helmClient) (*manifestLocation, error) {
	if s.location != nil {
		return s.location, nil
	}
	l := &manifestLocation{}
	var err error
	if l.path, err = s.fetchManifests(ctx); err != nil {
		return nil, err
	}
	l.valuesDir = l.path
	if info, err := os.Stat(l.path); err == nil && !info.IsDir() && s.Chart != "" { // the artifact is a values file
		l.valuesDir, s.Values = "", append([]string{l.path}, s.Values...)
	}
	switch l.isChart = s.Chart != "" || hasFile(l.path, "Chart.yaml") && !hasFile(l.path, kustomizationFiles...); {
	case s.Chart != "":
		l.path, err = s.pullChart(ctx, helm)
	case l.isChart:
		l.path, err = s.buildDependencies(ctx, helm, l.path)
	}
	if err == nil {
		s.location = l
	}
	return l, err
}

var kustomizationFiles = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}

// hasFile reports whether a directory has one of the named files.
func hasFile(dir string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil })
}

// expand substitutes the deployment's variables in a setting.
func (s *manifestSource) expand(setting string) (string, error) {
	variables := s.request.Environ()
	maps.Copy(variables, s.Env)
	return driver.Expand(setting, variables)
}

// readObjects returns the unmodified objects of the plain manifests at path.
func (s *manifestSource) readObjects(ctx context.Context, path string) ([]*object, error) {
	text, err := s.renderManifests(ctx, path)
	if err != nil {
		return nil, err
	}
	var objects []*object
	for _, name := range slices.Sorted(maps.Keys(text)) {
		found, err := decodeObjects(text[name])
		if err != nil {
			return nil, manifestErrorf("%s: %v", name, err)
		}
		objects = append(objects, found...)
	}
	slices.SortStableFunc(objects, func(a, b *object) int { return strings.Compare(keyOf(a).String(), keyOf(b).String()) })
	return objects, nil
}

// displayPath returns the location of the manifests, for messages.
func (s *manifestSource) displayPath() string {
	if s.Chart != "" {
		return "chart " + s.Chart
	}
	if s.Repository == "" && s.Path == "" {
		return "the artifact"
	}
	return filepath.Join(".", s.Path)
}

// fetchManifests makes the manifests available on this host and returns their path.
func (s *manifestSource) fetchManifests(ctx context.Context) (string, error) {
	dir := filepath.Join(s.request.Job.Dir, "manifests")
	switch {
	case s.Repository != "":
		commit, err := s.expand(s.Commit)
		if err != nil {
			return "", err
		}
		if _, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: s.Repository, Commit: commit, Dir: dir, Note: s.request.Job.Note}); err != nil {
			return "", err
		}
		return s.resolveInside(dir)
	case isImage(s.deployedRef()) && s.Path == "" && s.Chart == "":
		return "", driver.Invalid(s.request, "kubernetes", errors.New("set path to the location of the image's manifests, and also repository and commit if they are not on the worker's host"))
	case isImage(s.deployedRef()) || filepath.IsAbs(s.Path):
		return filepath.Abs(s.Path) // relative to the worker's working directory
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	file := filepath.Join(dir, "artifact.yaml")
	f, err := os.Create(file)
	if err != nil {
		return "", err
	}
	err = errors.Join(s.artifacts.Get(ctx, s.request.Artifact, f), f.Close())
	if err != nil {
		return "", driver.ArtifactUnavailable(s.request.Artifact, err)
	}
	if !isGzip(file) {
		return file, nil
	}
	files := filepath.Join(dir, "files")
	if err := os.Mkdir(files, 0o700); err != nil {
		return "", err
	}
	if err := s.runTool(ctx, nil, "tar", "-xzf", file, "-C", files); err != nil {
		return "", err
	}
	if entries, _ := os.ReadDir(files); s.Path == "" && len(entries) == 1 && entries[0].IsDir() && hasFile(filepath.Join(files, entries[0].Name()), "Chart.yaml") {
		return filepath.Join(files, entries[0].Name()), nil // the layout of helm package
	}
	return s.resolveInside(files)
}

// resolveInside returns the path of the manifests under dir. It fails if a symlink
// leads outside dir.
func (s *manifestSource) resolveInside(dir string) (string, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer root.Close()
	if _, err := root.Stat(filepath.Join(".", s.Path)); err != nil {
		return "", manifestErrorf("cannot find %s: %v", s.displayPath(), errors.Unwrap(err))
	}
	return filepath.Join(dir, s.Path), nil
}

// isGzip reports whether a file is gzip-compressed.
func isGzip(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	head := make([]byte, 2)
	_, err = io.ReadFull(f, head)
	return err == nil && bytes.Equal(head, []byte{0x1f, 0x8b})
}

// renderManifests returns the text of the manifests, keyed by the file or command
// that produced it.
func (s *manifestSource) renderManifests(ctx context.Context, path string) (map[string][]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, manifestErrorf("cannot find %s: %v", s.displayPath(), errors.Unwrap(err))
	}
	var out bytes.Buffer
	switch {
	case !info.IsDir():
		text, err := os.ReadFile(path)
		return map[string][]byte{s.displayPath(): text}, err
	case hasFile(path, kustomizationFiles...):
		err := s.runTool(ctx, &out, "kustomize", "build", path)
		if _, missing := errors.AsType[*proc.StartError](err); missing {
			err = s.runTool(ctx, &out, "kubectl", "kustomize", path)
		}
		return map[string][]byte{"kustomize build " + s.displayPath(): out.Bytes()}, err
	}
	return s.readManifestDir(path)
}

// readManifestDir reads the files in a directory that kubectl apply would read.
func (s *manifestSource) readManifestDir(path string) (map[string][]byte, error) {
	root, err := os.OpenRoot(path) // keeps symlinks from escaping the directory
	if err != nil {
		return nil, err
	}
	defer root.Close()
	files, err := fs.ReadDir(root.FS(), ".")
	text := map[string][]byte{}
	for _, f := range files {
		switch extensions := []string{".yaml", ".yml", ".json"}; {
		case err != nil, strings.HasPrefix(f.Name(), ".") && f.IsDir():
		case f.IsDir():
			s.reporter.Note(fmt.Sprintf("skipping the directory %s; use a Kustomization to include subdirectories", f.Name()))
		case slices.Contains(extensions, filepath.Ext(f.Name())):
			text[f.Name()], err = root.ReadFile(f.Name())
		case containsFold(extensions, filepath.Ext(f.Name())):
			s.reporter.Note(fmt.Sprintf("skipping %s because its extension is not lowercase", f.Name()))
		}
	}
	return text, err
}

// runTool runs a local program. It returns a *proc.StartError if the program is
// missing.
func (s *manifestSource) runTool(ctx context.Context, out io.Writer, args ...string) error {
	env, err := proc.EnvIn(s.request.Job.Dir)
	if err != nil {
		return err
	}
	var stderr proc.Tail
	err = proc.Run(ctx, proc.Command{Args: args, Dir: s.request.Job.Dir, Env: env, Stdout: out, Stderr: &stderr})
	if _, failed := errors.AsType[*proc.ExitError](err); failed {
		return manifestErrorf("%s %s: %v: %s", args[0], args[1], err, stderr.Lines(5))
	}
	return err
}

// decodeObjects parses the documents of a YAML or JSON file.
func decodeObjects(text []byte) ([]*object, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text) // in UTF-16, only the first document would be read
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("the file is not UTF-8 text; save it as UTF-8")
	}
	var objects []*object
	for d := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(text), 4096); ; {
		var raw runtime.RawExtension
		err := d.Decode(&raw)
		if errors.Is(err, io.EOF) {
			for _, o := range objects {
				normalize(o)
			}
			return objects, nil
		}
		if err != nil {
			return nil, err
		}
		if raw.Raw = bytes.TrimSpace(raw.Raw); len(raw.Raw) == 0 || bytes.Equal(raw.Raw, []byte("null")) {
			continue
		}
		o := &object{}
		if err := o.UnmarshalJSON(raw.Raw); err != nil {
			return nil, err
		}
		if !o.IsList() {
			objects = append(objects, o)
			continue
		}
		if err := o.EachListItem(func(item runtime.Object) error {
			objects = append(objects, item.(*object))
			return nil
		}); err != nil {
			return nil, err
		}
	}
}
