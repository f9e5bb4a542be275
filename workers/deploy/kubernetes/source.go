package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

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
}

func manifestErrorf(format string, args ...any) error {
	return &deploy.Failure{Code: "invalid_manifests", Message: fmt.Sprintf(format, args...)}
}

// readObjects returns the unmodified objects of the manifests.
func (s *manifestSource) readObjects(ctx context.Context) ([]*object, error) {
	path, err := s.fetchManifests(ctx)
	if err != nil {
		return nil, err
	}
	text, err := s.renderManifests(ctx, path)
	if err != nil {
		return nil, err
	}
	var objects []*object
	for name, content := range text {
		found, err := decodeObjects(content)
		if err != nil {
			return nil, manifestErrorf("%s: %v", name, err)
		}
		objects = append(objects, found...)
	}
	if len(objects) == 0 {
		return nil, manifestErrorf("no manifests found in %s", s.displayPath())
	}
	slices.SortStableFunc(objects, func(a, b *object) int { return strings.Compare(keyOf(a).String(), keyOf(b).String()) }) // sort for a stable order, because the objects came from a map
	return objects, nil
}

// displayPath returns the location of the manifests, for messages.
func (s *manifestSource) displayPath() string {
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
		variables := s.request.Environ()
		maps.Copy(variables, s.Env)
		commit, err := driver.Expand(s.Commit, variables)
		if err != nil {
			return "", err
		}
		if _, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: s.Repository, Commit: commit, Dir: dir, Note: s.request.Job.Note}); err != nil {
			return "", err
		}
		return s.resolveInside(dir)
	case isImage(s.request.Artifact) && s.Path == "":
		return "", driver.Invalid(s.request, "kubernetes", errors.New("set path to the location of the image's manifests, and also repository and commit if they are not on the worker's host"))
	case isImage(s.request.Artifact) || filepath.IsAbs(s.Path):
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
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { _, err := os.Stat(filepath.Join(path, name)); return err == nil })
	}
	var out bytes.Buffer
	switch {
	case !info.IsDir():
		text, err := os.ReadFile(path)
		return map[string][]byte{s.displayPath(): text}, err
	case has("kustomization.yaml", "kustomization.yml", "Kustomization"):
		err := s.runTool(ctx, &out, "kustomize", "build", path)
		if _, missing := errors.AsType[*proc.StartError](err); missing {
			err = s.runTool(ctx, &out, "kubectl", "kustomize", path)
		}
		return map[string][]byte{"kustomize build " + s.displayPath(): out.Bytes()}, err
	case has("Chart.yaml"):
		args, err := s.helmCommand(path)
		if err == nil {
			err = s.runTool(ctx, &out, args...)
		}
		return map[string][]byte{"helm template " + s.displayPath(): out.Bytes()}, err
	}
	return readManifestDir(path)
}

// readManifestDir reads the files in a directory that kubectl apply would read.
func readManifestDir(path string) (map[string][]byte, error) {
	root, err := os.OpenRoot(path) // keeps symlinks from escaping the directory
	if err != nil {
		return nil, err
	}
	defer root.Close()
	files, err := fs.ReadDir(root.FS(), ".")
	text := map[string][]byte{}
	for _, f := range files {
		if !f.IsDir() && slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(f.Name())) && err == nil {
			text[f.Name()], err = root.ReadFile(f.Name())
		}
	}
	return text, err
}

// helmCommand returns the command that renders a chart. The environment's
// configuration overrides the chart's values.
func (s *manifestSource) helmCommand(path string) ([]string, error) {
	name := s.Release
	if name == "" {
		text, err := os.ReadFile(filepath.Join(path, "Chart.yaml"))
		if err != nil {
			return nil, err
		}
		var chart struct{ Name string }
		if err := yaml.Unmarshal(text, &chart); err != nil {
			return nil, manifestErrorf("Chart.yaml: %v", err)
		}
		name = chart.Name
	}
	args := []string{"helm", "template", name, path, "--include-crds"}
	if s.Namespace != "" {
		args = append(args, "--namespace", s.Namespace)
	}
	for _, file := range s.Values {
		args = append(args, "--values", filepath.Join(path, file))
	}
	if len(s.request.Config) > 0 {
		text, err := json.Marshal(s.request.Config)
		if err != nil {
			return nil, err
		}
		file := filepath.Join(s.request.Job.Dir, "config.json")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			return nil, err
		}
		args = append(args, "--values", file)
	}
	return args, nil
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
	var objects []*object
	for d := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(text), 4096); ; {
		var raw runtime.RawExtension
		err := d.Decode(&raw)
		if errors.Is(err, io.EOF) {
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
