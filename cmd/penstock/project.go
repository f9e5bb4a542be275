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

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
	"golang.org/x/text/unicode/norm"
)

// project is what init found, and what its templates are filled with.
type project struct {
	Name       string // of the workflow, and what the names of all the rest begin with
	Sort       string // "go", "node", "docker", "python", "java", "static" or "plain"
	About      string
	Folder     string // where the files go, as the user would write it
	Repository string // where a build fetches the commit from: an address, or the absolute path
	ID         string // of the repository, as a Git server calls it in its events
	Branch     string // that changes are merged into
	Directory  string // of the project in its repository; empty for the top
	User       string
	Identity   string
	Shared     bool // the server has Roles of others already

	Image      string // to build and deploy, where the user names one
	Dockerfile bool   // there is one for it

	Port    string   // that a container listens on
	Start   string   // the shell command that starts the Python program
	Install []string // arguments of pip for what the Python program needs
	Testing []string // likewise, for all that its tests need
	Site    string   // the folder of a static site
	Tool    string   // that builds the Java project
	Tests   string   // "junit" for a runner that writes a report, "command" for one that does not
	Report  string   // pattern of the reports
	Runner  string   // arguments of Python that run the tests, where pytest does not

	Commits  bool   // the repository has one
	Unpushed bool   // the newest one is here alone
	Starts   bool   // a Node package has a script "start"
	GitSaid  string // why git does not read the repository
}

// Gradle reports whether Gradle builds the Java project.
func (p project) Gradle() bool { return strings.Contains(p.Tool, "gradle") }

// Artifact is the output of the build that is deployed.
func (p project) Artifact() string {
	if p.Image != "" {
		return "image"
	}
	return "digest"
}

// lookAt finds out what is in dir and who is there.
func lookAt(dir, name string) (project, error) {
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() {
		return project{}, usagef("%s: there is no such directory", dir)
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return project{}, err
	}
	p := project{Folder: filepath.ToSlash(filepath.Join(dir, initFolder)), Name: cmp.Or(name, documentName(filepath.Base(abs)), "application")}
	if name != "" && documentName(name) != name {
		return p, usagef("--name %q: a name has small letters, digits and - inside, and %d characters at most", name, longestName)
	}
	if written := writtenName(filepath.Join(dir, initFolder, initFiles[0].name)); name == "" && written != "" {
		p.Name = written
	}
	p.sort(dir)
	p.repository(dir, abs)
	email := git(dir, "config", "user.email")
	p.User = userName(email)
	p.Identity = workflows.Identity("git:" + email)
	if email == "" {
		p.Identity = "git:" + p.User + "@example.com"
	}
	return p, nil
}

// writtenName is the name of the workflow that an earlier init wrote.
func writtenName(file string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	set, _ := parse.Look([]parse.File{{Name: file, Content: text}})
	for name := range set.Catalog().Workflows {
		return name
	}
	return ""
}

// longestName leaves room for what is added to a name, such as -production.
const longestName = 48

// otherInYAML are names that YAML reads as something else than text.
var otherInYAML = regexp.MustCompile(`^(true|false|null|[0-9-]+(e[0-9]+)?|0[xo][0-9a-f]+)$`)

// documentName makes the name of a definition of the name of a folder.
func documentName(s string) string {
	plain := strings.Map(func(r rune) rune { // é is e and an accent
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ToLower(s)))
	s = strings.Trim(noName.ReplaceAllString(plain, "-"), "-")
	if otherInYAML.MatchString(s) {
		s = "app-" + s
	}
	return strings.Trim(s[:min(len(s), longestName)], "-")
}

var exposed = regexp.MustCompile(`(?im)^\s*EXPOSE\s+([0-9]+)`)

// folder reads the files of a directory.
type folder string

// text is the content of a file as UTF-8 with line feeds, "" when there is none.
func (f folder) text(name string) string {
	b, _ := os.ReadFile(filepath.Join(string(f), name)) // what cannot be read is not known
	if text, err := events.Text(b); err == nil {        // in other encodings the words that are looked for are the same
		b = text
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b))
}

func (f folder) has(name string) bool {
	_, err := os.Stat(filepath.Join(string(f), name))
	return err == nil
}

// matches are the names that fit a pattern. The folder's own name is no pattern.
func (f folder) matches(pattern string) []string {
	names, _ := fs.Glob(os.DirFS(string(f)), pattern) // it fails only for a bad pattern
	return names
}

// first is the first of the names that is there.
func (f folder) first(names ...string) string {
	for _, name := range names {
		if f.has(name) {
			return name
		}
	}
	return ""
}

func (p *project) sort(dir string) {
	in := folder(dir)
	p.Sort, p.About = "plain", "nothing that is known here; put your own commands into the workflow"
	if in.has("go.mod") {
		module := ""
		for line := range strings.Lines(in.text("go.mod")) {
			if rest, ok := strings.CutPrefix(line, "module "); ok {
				module = strings.Trim(strings.TrimSpace(rest), `"`)
			}
		}
		if hasMain(dir) {
			p.Sort, p.About = "go", "the Go module "+module
			return
		}
		p.About = "the Go module " + module + ", and no program to deploy in it; put your own commands into the workflow"
	}
	switch {
	case in.has("package.json"):
		p.node(in)
	case in.has("Dockerfile"):
		p.Sort, p.About, p.Port = "docker", "a Dockerfile", "8080"
		if m := exposed.FindStringSubmatch(in.text("Dockerfile")); m != nil {
			p.Port = m[1]
		}
	case p.python(in), p.java(in), p.static(in):
	}
}

func (p *project) node(in folder) {
	var pkg struct {
		Name    string
		Scripts map[string]string
	}
	_ = json.Unmarshal([]byte(in.text("package.json")), &pkg) // what cannot be read is not known
	_, p.Starts = pkg.Scripts["start"]
	p.Sort, p.About, p.Tests = "node", join("the Node package", pkg.Name), "command"
}

func (p *project) java(in folder) bool {
	switch {
	case in.has("pom.xml"):
		p.Tool, p.About, p.Report = "mvn", "a Maven project", "**/target/surefire-reports/TEST-*.xml"
		if in.has("mvnw") {
			p.Tool = "sh mvnw"
		}
	case in.first("build.gradle", "build.gradle.kts") != "":
		p.Tool, p.About, p.Report = "gradle", "a Gradle project", "**/build/test-results/test/TEST-*.xml"
		if in.has("gradlew") {
			p.Tool = "sh gradlew"
		}
	default:
		return false
	}
	if p.Sort = "java"; in.has("src/test") {
		p.Tests = "junit"
	}
	return true
}

func (p *project) static(in folder) bool {
	page := in.first("index.html", "public/index.html", "site/index.html", "www/index.html")
	if page == "" {
		return false
	}
	p.Sort, p.About, p.Site = "static", "a static site, "+page, filepath.ToSlash(filepath.Dir(page))
	return true
}

// hasMain reports whether the Go module has a main package at its top, or
// just one below cmd: what the build worker takes by itself.
func hasMain(dir string) bool {
	if isMain(dir) {
		return true
	}
	n := 0
	_ = filepath.WalkDir(filepath.Join(dir, "cmd"), func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && isMain(name) {
			n++
		}
		return nil // without cmd there is none
	})
	return n == 1
}

var packageClause = regexp.MustCompile(`(?m)^package\s+(\w+)`)

func isMain(dir string) bool {
	return slices.ContainsFunc(folder(dir).matches("*.go"), func(name string) bool {
		m := packageClause.FindStringSubmatch(folder(dir).text(name))
		return len(m) > 1 && m[1] == "main" && !strings.HasSuffix(name, "_test.go")
	})
}

// repository finds the git repository that dir is in; without one it is dir.
func (p *project) repository(dir, abs string) {
	p.Repository, p.ID, p.Branch = abs, filepath.Base(abs), "main"
	top, said := gitSays(dir, "rev-parse", "--show-toplevel")
	if top == "" {
		if !strings.Contains(said, "not a git repository") {
			p.GitSaid = said
		}
		return
	}
	p.Repository, p.ID = filepath.FromSlash(top), filepath.Base(top)
	p.Directory = strings.TrimSuffix(git(dir, "rev-parse", "--show-prefix"), "/")
	head := strings.TrimPrefix(git(dir, "symbolic-ref", "--quiet", "--short", "refs/remotes/origin/HEAD"), "origin/")
	p.Branch = cmp.Or(head, git(dir, "symbolic-ref", "--quiet", "--short", "HEAD"), p.Branch)
	p.Commits = git(dir, "rev-parse", "--verify", "--quiet", "HEAD") != ""
	if address, id := serverAddress(git(dir, "remote", "get-url", "origin")); address != "" {
		p.Repository, p.ID = address, id
		p.Unpushed = p.Commits && git(dir, "branch", "--remotes", "--contains", "HEAD") == ""
	}
}

var scpAddress = regexp.MustCompile(`^[^/:@]+@[^/:@]+:.`)

// serverAddress gives the address of a repository on a Git server without the
// secrets in it, and the repository's path there; nothing for what is no server,
// or one that builds do not fetch from.
func serverAddress(origin string) (address, id string) {
	_, id, _ = strings.Cut(repositoryName(origin), "/")
	if scpAddress.MatchString(origin) {
		return origin, id
	}
	u, err := url.Parse(origin)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "ssh" {
		return "", ""
	}
	if u.User != nil && u.Scheme == "ssh" {
		u.User = url.User(u.User.Username())
	} else {
		u.User = nil
	}
	return u.String(), id
}

// git gives what a git command prints, or nothing.
func git(dir string, args ...string) string {
	out, _ := gitSays(dir, args...)
	return out
}

// gitSays gives what a git command prints, or why there is nothing.
func gitSays(dir string, args ...string) (out, why string) {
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

var noName = regexp.MustCompile(`[^a-z0-9]+`)

// userName makes the name of a user of an e-mail address, or of who is
// logged in.
func userName(email string) string {
	local, _, _ := strings.Cut(email, "@")
	for _, s := range []string{local, os.Getenv("USER"), os.Getenv("LOGNAME"), os.Getenv("USERNAME")} {
		s = strings.Trim(noName.ReplaceAllString(strings.ToLower(s), "-"), "-")
		reserved := []string{"admin", "true", "false", "null"} // the last three are no names in YAML
		if s != "" && s[0] >= 'a' && !slices.Contains(reserved, s) {
			return s
		}
	}
	return "me"
}
