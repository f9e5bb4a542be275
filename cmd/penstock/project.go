package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// project describes the project that init detected. It is the data for the init
// templates.
type project struct {
	Name       string // workflow name and prefix of all other names
	Sort       string // project type: "go", "node", "docker", "python", "java", "static" or "plain"
	About      string
	Folder     string // output directory, as the user would type it
	Repository string // URL or absolute path that builds fetch from
	ID         string // repository ID in the Git provider's events
	Directory  string // project path in the repository; empty for the root
	User       string
	Identity   string
	Shared     bool // the server already has Roles definitions
	Canary     bool // production is deployed as a canary

	Image      string // image to build and deploy
	LocalImage bool   // Image stays in the Docker engine instead of being pushed
	Dockerfile bool   // the project has a Dockerfile

	DockerTarget   bool     // the environments use the docker target
	StagingPort    int      // host port of the docker target
	ProductionPort int      // host port of the docker target
	ContainerPort  string   // set if the Dockerfile exposes several ports
	Volumes        []string // for the Dockerfile's VOLUME paths, without the environment's prefix

	Start   string   // shell command that starts the Python program
	Install []string // pip arguments for the program's dependencies
	Testing []string // pip arguments for the program's and its tests' dependencies
	Site    string   // directory of a static site
	Tool    string   // Java build command
	Tests   string   // "junit" for a runner that writes a report, "command" for one that does not
	Report  string   // glob pattern of the test reports
	Runner  string   // Python arguments that run the tests without pytest

	Commits        bool     // the repository has at least one commit
	Unpushed       bool     // the latest commit has not been pushed
	Starts         bool     // the Node package has a "start" script
	OtherProcesses []string // the Procfile's processes besides web, which the workflow does not run

	GitSaid string // git's error message if it cannot read the repository

	UnusableRemote string // URL of the origin, without credentials, if builds do not support its protocol
}

// Gradle reports whether Gradle builds the Java project.
func (p project) Gradle() bool { return strings.Contains(p.Tool, "gradle") }

// Artifact returns the name of the build output to deploy.
func (p project) Artifact() string {
	if p.Image != "" {
		return "image"
	}
	return "digest"
}

// HasBuildScript reports whether a shell script builds the project.
func (p project) HasBuildScript() bool { return p.Sort != "plain" && p.Sort != "go" && p.Image == "" }

// HasTestScript reports whether a shell script tests the project.
func (p project) HasTestScript() bool { return p.Tests != "" }

// HasScripts reports whether the project needs commandsFile.
func (p project) HasScripts() bool { return p.HasBuildScript() || p.HasTestScript() }

// BuildInputs returns the inputs of the build task, other than a script, as the entries
// of a YAML flow mapping.
func (p project) BuildInputs() string {
	var entries []string
	if p.Image != "" {
		entries = append(entries, "image: "+quoteYAML(p.Image))
	}
	if p.LocalImage {
		entries = append(entries, "push: false")
	}
	if p.Directory != "" {
		entries = append(entries, "directory: "+quoteYAML(p.Directory))
	}
	return strings.Join(entries, ", ")
}

// detectProject inspects dir to determine the project's type, repository and Git
// user.
func detectProject(dir, name string) (project, error) {
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() {
		return project{}, usagef("%s: no such directory", dir)
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return project{}, err
	}
	p := project{Folder: filepath.ToSlash(filepath.Join(dir, initFolder)), Name: cmp.Or(name, toDefinitionName(filepath.Base(abs)), "application")}
	if name != "" && toDefinitionName(name) != name {
		return p, usagef("invalid --name %q: use lowercase letters, digits and inner hyphens, up to %d characters", name, maxProjectNameLength)
	}
	if written := existingWorkflow(dir); name == "" && written != nil {
		p.Name = written.Metadata.Name
	}
	p.detectType(dir)
	p.detectRepository(dir, abs)
	email := gitOutput(dir, "config", "user.email")
	p.User = deriveUserName(email)
	p.Identity = workflows.Identity("git:" + email)
	if email == "" {
		p.Identity = "git:" + p.User + "@example.com"
	}
	return p, nil
}

// existingWorkflow returns the workflow that an earlier init wrote for the project in
// dir, or nil.
func existingWorkflow(dir string) *workflows.Workflow {
	var files []parse.File
	for _, name := range []string{workflowFile, commandsFile} {
		if text, err := os.ReadFile(filepath.Join(dir, initFolder, name)); err == nil {
			files = append(files, parse.File{Name: name, Content: text})
		}
	}
	set, _ := parse.Look(files)
	for _, w := range set.Catalog().Workflows {
		return w
	}
	return nil
}

// maxProjectNameLength leaves room for suffixes such as -production.
const maxProjectNameLength = 48

// yamlNonStringPattern matches names that YAML parses as something other than a
// string.
var yamlNonStringPattern = regexp.MustCompile(`^(true|false|null|[0-9-]+(e[0-9]+)?|0[xo][0-9a-f]+)$`)

// toDefinitionName converts a directory name to a valid definition name.
func toDefinitionName(s string) string {
	plain := strings.Map(func(r rune) rune { // drop accents: NFD splits é into e and a combining mark
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ToLower(s)))
	s = strings.Trim(invalidNameChars.ReplaceAllString(plain, "-"), "-")
	if yamlNonStringPattern.MatchString(s) {
		s = "app-" + s
	}
	return strings.Trim(s[:min(len(s), maxProjectNameLength)], "-")
}

// dirReader reads files in a directory, treating unreadable ones as missing.
type dirReader string

// readText returns a file's content as UTF-8 with LF line endings, or "" if it is
// missing.
func (f dirReader) readText(name string) string {
	b, _ := os.ReadFile(filepath.Join(string(f), name)) // an unreadable file counts as empty
	if text, err := events.Text(b); err == nil {        // if decoding fails, use the raw bytes, which the ASCII patterns can still match
		b = text
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b))
}

func (f dirReader) exists(name string) bool {
	_, err := os.Stat(filepath.Join(string(f), name))
	return err == nil
}

// glob returns the names that match pattern. Special characters in the directory's
// own path are not interpreted.
func (f dirReader) glob(pattern string) []string {
	names, _ := fs.Glob(os.DirFS(string(f)), pattern) // it fails only for a bad pattern
	return names
}

// firstExisting returns the first of names that exists, or "".
func (f dirReader) firstExisting(names ...string) string {
	for _, name := range names {
		if f.exists(name) {
			return name
		}
	}
	return ""
}

func (p *project) detectType(dir string) {
	in := dirReader(dir)
	p.Sort, p.About = "plain", "no known project type; add your own commands to the workflow"
	if in.exists("go.mod") {
		module := ""
		for line := range strings.Lines(in.readText("go.mod")) {
			if rest, ok := strings.CutPrefix(line, "module "); ok {
				module = strings.Trim(strings.TrimSpace(rest), `"`)
			}
		}
		if hasMainPackage(dir) {
			p.Sort, p.About = "go", "the Go module "+module
			return
		}
		p.About = "the Go module " + module + ", which has no program to deploy; add your own commands to the workflow"
	}
	switch {
	case in.exists("package.json"):
		p.detectNode(in)
	case in.exists("Dockerfile"):
		p.Sort, p.About = "docker", "a Dockerfile"
	case p.detectPython(in), p.detectJava(in), p.detectStaticSite(in):
	}
}

func (p *project) detectNode(in dirReader) {
	var pkg struct {
		Name    string
		Scripts map[string]string
	}
	_ = json.Unmarshal([]byte(in.readText("package.json")), &pkg) // an invalid file counts as empty
	_, p.Starts = pkg.Scripts["start"]
	p.Sort, p.About, p.Tests = "node", joinWords("the Node package", pkg.Name), "command"
}

func (p *project) detectJava(in dirReader) bool {
	switch {
	case in.exists("pom.xml"):
		p.Tool, p.About, p.Report = "mvn", "a Maven project", "**/target/surefire-reports/TEST-*.xml"
		if in.exists("mvnw") {
			p.Tool = "sh mvnw"
		}
	case in.firstExisting("build.gradle", "build.gradle.kts") != "":
		p.Tool, p.About, p.Report = "gradle", "a Gradle project", "**/build/test-results/test/TEST-*.xml"
		if in.exists("gradlew") {
			p.Tool = "sh gradlew"
		}
	default:
		return false
	}
	if p.Sort = "java"; in.exists("src/test") {
		p.Tests = "junit"
	}
	return true
}

func (p *project) detectStaticSite(in dirReader) bool {
	page := in.firstExisting("index.html", "public/index.html", "site/index.html", "www/index.html")
	if page == "" {
		return false
	}
	p.Sort, p.About, p.Site = "static", "a static site, "+page, filepath.ToSlash(filepath.Dir(page))
	return true
}

// hasMainPackage reports whether the Go module has a main package at its root, or
// exactly one under cmd. The build worker finds those automatically.
func hasMainPackage(dir string) bool {
	if isMainPackage(dir) {
		return true
	}
	n := 0
	_ = filepath.WalkDir(filepath.Join(dir, "cmd"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && isMainPackage(name) {
			n++
		}
		return nil // the cmd directory may not exist
	})
	return n == 1
}

var packageClause = regexp.MustCompile(`(?m)^package\s+(\w+)`)

func isMainPackage(dir string) bool {
	return slices.ContainsFunc(dirReader(dir).glob("*.go"), func(name string) bool {
		m := packageClause.FindStringSubmatch(dirReader(dir).readText(name))
		return len(m) > 1 && m[1] == "main" && !strings.HasSuffix(name, "_test.go")
	})
}

// detectRepository fills in the Git repository that contains dir. If there is none,
// it uses dir itself.
func (p *project) detectRepository(dir, abs string) {
	p.Repository = abs
	top, gitErr := runGit(dir, "rev-parse", "--show-toplevel")
	if top == "" {
		if !strings.Contains(gitErr, "not a git repository") {
			p.GitSaid = gitErr
		}
		return
	}
	p.Repository = filepath.FromSlash(top)
	p.Directory = strings.TrimSuffix(gitOutput(dir, "rev-parse", "--show-prefix"), "/")
	p.Commits = gitOutput(dir, "rev-parse", "--verify", "--quiet", "HEAD") != ""
	origin := gitOutput(dir, "remote", "get-url", "origin")
	if u, err := url.Parse(origin); err == nil && u.Host != "" && !isBuildableURL(u) {
		_, p.ID, _ = strings.Cut(repositoryName(origin), "/") // events still name the repository by its path on the server
		p.UnusableRemote = u.Scheme + "://" + u.Host + u.Path
	}
	if address, id := parseRemoteURL(origin); address != "" {
		p.Repository, p.ID = address, id
		p.Unpushed = p.Commits && gitOutput(dir, "branch", "--remotes", "--contains", "HEAD") == ""
	}
}

var scpAddress = regexp.MustCompile(`^[^/:@]+@[^/:@]+:.`)

// parseRemoteURL returns a Git remote's URL without secrets, and the repository's
// path on the server. It returns empty strings for local paths and for protocols
// that builds do not support.
func parseRemoteURL(origin string) (address, id string) {
	_, id, _ = strings.Cut(repositoryName(origin), "/")
	if scpAddress.MatchString(origin) {
		return origin, id
	}
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" || !isBuildableURL(u) {
		return "", ""
	}
	if u.User != nil && u.Scheme == "ssh" {
		u.User = url.User(u.User.Username())
	} else {
		u.User = nil
	}
	return u.String(), id
}

// isBuildableURL reports whether builds on any host can fetch from a remote.
func isBuildableURL(u *url.URL) bool { return u.Scheme == "https" || u.Scheme == "ssh" }

// gitOutput returns the output of a git command, or "" if it fails.
func gitOutput(dir string, args ...string) string {
	out, _ := runGit(dir, args...)
	return out
}

// runGit returns the output of a git command, or its error message if it fails.
func runGit(dir string, args ...string) (out, errText string) {
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "LC_ALL=C")
	printed, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", strings.TrimSpace(string(exit.Stderr))
	} else if err != nil {
		return "", err.Error()
	}
	return strings.TrimSpace(string(printed)), ""
}

var invalidNameChars = regexp.MustCompile(`[^a-z0-9]+`)

// deriveUserName derives a Penstock user name from an email address or the login
// name.
func deriveUserName(email string) string {
	local, _, _ := strings.Cut(email, "@")
	for _, s := range []string{local, os.Getenv("USER"), os.Getenv("LOGNAME"), os.Getenv("USERNAME")} {
		s = strings.Trim(invalidNameChars.ReplaceAllString(strings.ToLower(s), "-"), "-")
		reserved := []string{"admin", "true", "false", "null"} // the last three are not strings in YAML
		if s != "" && s[0] >= 'a' && !slices.Contains(reserved, s) {
			return s
		}
	}
	return "me"
}
