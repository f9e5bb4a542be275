package docker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// composeSetting is the compose setting of a target: one path, or a list of paths.
type composeSetting struct {
	paths  []string
	isList bool // use exactly these files, as docker compose -f does
}

// UnmarshalJSON accepts a string or a list of strings.
func (s *composeSetting) UnmarshalJSON(p []byte) error {
	var path string
	if json.Unmarshal(p, &path) == nil {
		*s = singleComposeFile(path)
		return nil
	}
	if s.isList = true; json.Unmarshal(p, &s.paths) != nil || len(s.paths) == 0 {
		return errors.New("compose must be the path of a Compose file, or a list of one or more paths")
	}
	return nil
}

func singleComposeFile(path string) composeSetting {
	if path == "" {
		return composeSetting{}
	}
	return composeSetting{paths: []string{path}}
}

// mainFile returns the first path, or "" if the target is not a Compose stack.
func (s composeSetting) mainFile() string {
	if len(s.paths) == 0 {
		return ""
	}
	return s.paths[0]
}

// The files that docker compose looks for when it is run without -f.
var (
	defaultFileNames  = []string{"compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"}
	overrideFileNames = []string{"compose.override.yaml", "compose.override.yml", "docker-compose.override.yaml", "docker-compose.override.yml"}
)

// composeVariables are the variables in a .env file that select a stack.
type composeVariables struct{ files, separator, project, profiles string }

// resolveFiles returns the files that docker compose up reads in the main file's
// directory.
func (s composeSetting) resolveFiles(variables composeVariables) ([]string, error) {
	if s.isList {
		return s.paths, nil
	}
	main := filepath.Clean(s.mainFile())
	dir := filepath.Dir(main)
	var listed []string
	if variables.files != "" {
		for path := range strings.SplitSeq(variables.files, cmp.Or(variables.separator, string(os.PathListSeparator))) {
			listed = append(listed, absolutePath(dir, path))
		}
	}
	switch {
	case slices.Contains(listed, main):
		return listed, nil
	case !slices.Contains(defaultFileNames, filepath.Base(main)):
		return []string{main}, nil
	case len(listed) > 0:
		return nil, invalidTargetf("COMPOSE_FILE in %s does not include %s; set compose to the list of files to use", filepath.Join(dir, ".env"), main)
	}
	var overrides []string
	for _, name := range overrideFileNames {
		if _, err := os.Lstat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) { // Compose reports an unreadable file
			overrides = append(overrides, filepath.Join(dir, name))
		}
	}
	if len(overrides) > 1 {
		return nil, invalidTargetf("found more than one override file (%s); set compose to the list of files to use", render.And(overrides))
	}
	return append([]string{main}, overrides...), nil
}

func absolutePath(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}

// isSameFile reports whether two paths are equal or lead to the same file.
func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// readComposeVariables has Compose evaluate the .env file next to the main file,
// because the file's syntax differs between Compose versions.
func (c *stackDeployment) readComposeVariables(ctx context.Context) (composeVariables, error) {
	dir := filepath.Dir(c.config.Compose.mainFile())
	path := filepath.Join(dir, ".env")
	if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && info.IsDir() {
		return composeVariables{}, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return composeVariables{}, invalidTargetf("cannot read the stack's variables: %v", err)
	}
	if !bytes.Contains(text, []byte("COMPOSE_")) {
		return composeVariables{}, nil
	}
	probe, err := writeTempComposeFile(`{"services": {"probe": {"image": "probe", "labels": {"files": "${COMPOSE_FILE:-}",
 "separator": "${COMPOSE_PATH_SEPARATOR:-}", "project": "${COMPOSE_PROJECT_NAME:-}", "profiles": "${COMPOSE_PROFILES:-}"}}}}`)
	if err != nil {
		return composeVariables{}, err
	}
	defer os.Remove(probe)
	var parsed struct {
		Services map[string]struct{ Labels map[string]string }
	}
	err = c.readConfig(ctx, c.request, &parsed, "--project-directory", dir, "-f", probe)
	labels := parsed.Services["probe"].Labels
	return composeVariables{labels["files"], labels["separator"], labels["project"], labels["profiles"]}, err
}

// fileArgs returns the arguments that make Compose read the given files.
func (c *stackDeployment) fileArgs(files []string) (args []string) {
	if dir := filepath.Dir(c.config.Compose.mainFile()); filepath.Dir(files[0]) != dir { // COMPOSE_FILE starts in another directory
		args = []string{"--env-file", filepath.Join(dir, ".env")}
	}
	for _, file := range files {
		args = append(args, "-f", file)
	}
	return args
}

// tempFilePattern matches the names of the Compose files that Penstock generates.
const tempFilePattern = "penstock-*.yaml"

// writeTempComposeFile writes a temporary file, which the caller must remove.
func writeTempComposeFile(text string) (path string, err error) {
	file, err := os.CreateTemp("", tempFilePattern)
	if err != nil {
		return "", err
	}
	_, err = file.WriteString(text)
	if err := errors.Join(err, file.Close()); err != nil {
		os.Remove(file.Name())
		return "", err
	}
	return file.Name(), nil
}

func invalidTargetf(format string, args ...any) error {
	return &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf(format, args...)}
}
