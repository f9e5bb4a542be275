package console

import (
	"path"
	"regexp"
	"strings"
)

// Paths on the server mean nothing to most users, so pages show only their last element.
// Administrators see the full paths on the server page.

// fileLabel returns the name to show for a definition file.
func fileLabel(file string) string {
	if path.IsAbs(file) || strings.HasPrefix(file, "../") {
		return path.Base(file)
	}
	return file
}

// sourceLabel returns the name to show for a source of definitions. It returns a user's
// name or the URL of a remote repository unchanged.
func sourceLabel(source string) string {
	if dir, ok := strings.CutPrefix(source, "folder:"); ok {
		return path.Base(dir) + " folder"
	}
	if name, ok := strings.CutPrefix(source, "apply:"); ok {
		return "penstock apply (" + fileLabel(name) + ")"
	}
	if local := strings.TrimPrefix(strings.TrimPrefix(source, "git+"), "file://"); path.IsAbs(local) {
		return path.Base(local) + " repository"
	}
	return source
}

// serverPathPattern matches the directories of a folder source or of a YAML file.
var serverPathPattern = regexp.MustCompile(`(folder:)/(?:[^\s/]+/)*|(^|[\s("])/(?:[^\s/]+/)*([^\s/]+\.ya?ml\b)`)

// hideServerPaths removes those directories from a message of the engine.
func hideServerPaths(message string) string {
	return serverPathPattern.ReplaceAllString(message, "$1$2$3")
}
