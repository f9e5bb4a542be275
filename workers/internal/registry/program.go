package registry

import (
	"archive/tar"
	"bufio"
	"errors"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// imageFile is an entry of an image's file system.
type imageFile struct {
	link       string   // the target of a symbolic or hard link
	executable bool     // any execute bit is set
	script     bool     // the file starts with #!
	handoff    []string // the words of the command that a script ends with
}

// imageFiles holds the regular files and links of an image by absolute path.
type imageFiles map[string]imageFile

// Limits on finding an image's program.
const (
	maxLinks      = 40 // as in Linux
	maxLaunchers  = 10
	maxScriptSize = 256 << 10
)

// indexFiles reads a flattened image.
func indexFiles(archive io.Reader) (imageFiles, error) {
	files, content := imageFiles{}, bufio.NewReader(nil)
	for entries := tar.NewReader(archive); ; {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		name := path.Join("/", h.Name)
		switch h.Typeflag {
		case tar.TypeSymlink:
			files[name] = imageFile{link: h.Linkname}
		case tar.TypeLink:
			files[name] = imageFile{link: path.Join("/", h.Linkname)}
		case tar.TypeReg:
			file := imageFile{executable: h.Mode&0o111 != 0}
			content.Reset(entries)
			if start, _ := content.Peek(2); string(start) == "#!" && h.Size <= maxScriptSize {
				text, err := io.ReadAll(content)
				if err != nil {
					return nil, err
				}
				file.script, file.handoff = true, scriptHandoff(string(text))
			}
			files[name] = file
		}
	}
}

// handoffLine matches a line with which a shell script runs the real program.
var handoffLine = regexp.MustCompile(`(?m)^[ \t]*(exec[ \t].*|"\$@".*)$`)

// scriptHandoff returns the words of a script's last handoff line, or nil.
func scriptHandoff(script string) []string {
	lines := handoffLine.FindAllString(strings.ReplaceAll(script, "\\\n", " "), -1)
	if len(lines) == 0 {
		return nil
	}
	return lastCommand(lines[len(lines)-1])
}

// lastCommand returns the unquoted words of the last command in a shell command list.
func lastCommand(line string) (words []string) {
	for command := range strings.SplitSeq(strings.ReplaceAll(line, "&&", ";"), ";") {
		if fields := strings.Fields(strings.NewReplacer(`"`, "", "'", "").Replace(command)); len(fields) > 0 {
			words = fields
		}
	}
	return words
}

// resolve follows the links in an absolute path. It returns "" unless that leads to a
// regular file.
func (files imageFiles) resolve(name string) string {
	at, rest := "/", strings.Split(name, "/")
	for links := 0; len(rest) > 0; {
		next := path.Join(at, rest[0])
		rest = rest[1:]
		link := files[next].link
		if link == "" {
			at = next
			continue
		}
		if links++; links > maxLinks {
			return ""
		}
		if path.IsAbs(link) {
			at = "/"
		}
		rest = append(strings.Split(link, "/"), rest...)
	}
	if _, ok := files[at]; !ok {
		return ""
	}
	return at
}

// lookPath returns the file that a command name refers to, or "".
func (files imageFiles) lookPath(name string, config v1.Config) string {
	inWorkingDir := func(name string) string {
		if path.IsAbs(name) {
			return files.resolve(name)
		}
		return files.resolve("/" + config.WorkingDir + "/" + name)
	}
	if !strings.Contains(name, "/") {
		dirs := "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" // Docker's default
		for _, variable := range config.Env {
			if value, ok := strings.CutPrefix(variable, "PATH="); ok {
				dirs = value
			}
		}
		for dir := range strings.SplitSeq(dirs, ":") {
			if found := inWorkingDir(path.Join(dir, name)); files[found].executable {
				return found
			}
		}
	}
	return inWorkingDir(name)
}

// launchers lists programs that only start another one, with the number of operands
// that precede that program.
var launchers = map[string]int{"tini": 0, "tini-static": 0, "docker-init": 0, "dumb-init": 0, "catatonit": 0, "env": 0, "exec": 0, "nohup": 0, "gosu": 1, "su-exec": 1}

var shells = []string{"sh", "bash", "ash", "dash"}

// findProgram returns the path of the program that an image runs, or "". It looks past
// init programs, shells and entrypoint scripts, but does not guess: the scan of some
// other program would say nothing about the application.
func (files imageFiles) findProgram(config v1.Config) string {
	command := slices.Concat(config.Entrypoint, config.Cmd)
	for range maxLaunchers {
		if len(command) == 0 {
			break
		}
		name, args := path.Base(command[0]), command[1:]
		found := files.lookPath(command[0], config)
		operands, isLauncher := launchers[name]
		switch {
		case isLauncher:
			args = skipOptions(args)
			command = args[min(operands, len(args)):]
		case slices.Contains(shells, name):
			command = skipOptions(args)
			if i := slices.IndexFunc(args, isCommandOption); i >= 0 && i+1 < len(args) {
				command = skipOptions(expandArgs(lastCommand(args[i+1]), args[min(i+3, len(args)):]))
			}
		case files[found].script:
			command = expandArgs(files[found].handoff, args)
		default:
			return found
		}
	}
	return ""
}

// isCommandOption reports whether a shell's argument is -c, alone or as in -ec.
func isCommandOption(arg string) bool {
	return strings.HasPrefix(arg, "-") && !strings.HasPrefix(arg, "--") && strings.Contains(arg, "c")
}

// skipOptions removes leading options and variable assignments.
func skipOptions(words []string) []string {
	for len(words) > 0 && (strings.HasPrefix(words[0], "-") || strings.Contains(words[0], "=")) {
		words = words[1:]
	}
	return words
}

// expandArgs replaces $@ in words with args.
func expandArgs(words, args []string) []string {
	if i := slices.Index(words, "$@"); i >= 0 {
		return slices.Concat(words[:i], args, words[i+1:])
	}
	return words
}
