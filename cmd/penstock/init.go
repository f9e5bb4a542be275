package main

import (
	"bytes"
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/schema"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/library"
	"github.com/penstock-cd/penstock/workflows/parse"
)

//go:embed init/*.tmpl
var initTemplates embed.FS

// initFolder is the subdirectory of the project that init writes to.
const initFolder = "penstock"

// Files in initFolder that must match each other.
const (
	workflowFile     = "release.yaml"
	commandsFile     = "commands.yaml"
	environmentsFile = "environments.yaml"
)

// initFiles lists the files that init writes, with their templates.
var initFiles = []struct{ name, template string }{
	{workflowFile, "release.yaml.tmpl"},
	{commandsFile, "commands.yaml.tmpl"},
	{environmentsFile, "environments.yaml.tmpl"},
	{"roles.yaml", "roles.yaml.tmpl"},
	{"release_test.yaml", "scenario.yaml.tmpl"},
}

func (a *app) initCommand() *cobra.Command {
	var from, name, image string
	var list, canary bool
	cmd := &cobra.Command{
		Use:   "init [DIR]",
		Short: "Create a workflow for the project in a directory",
		Long: `Creates a workflow for the project in DIR (default: the current directory), with
two environments, roles that include you, and a test, all in DIR/penstock. It
recognizes Go modules, Node packages, Dockerfiles, Python programs, Maven and
Gradle projects, and static sites. For other projects, it writes placeholder
commands. All names are prefixed with the directory name or --name, so several
projects can share a server. Existing files are never overwritten.

A project with a Dockerfile is deployed to Docker, on the ports that init prints.
It needs no registry unless you name one with --image.

--canary deploys to production in steps, and rolls back if the new version has more
errors or higher latency than the old one. It needs about 20 requests per second.

--from creates a starter workflow instead, with its supporting definitions and
tests. --list lists the starters.`,
		Example: `  penstock init
  penstock init services/checkout --name checkout
  penstock init --image registry.acme.example/shop
  penstock init --list
  penstock init --from service-canary`,
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, arg []string) error {
			dir := "."
			if len(arg) > 0 {
				dir = arg[0]
			}
			switch {
			case list && (from != "" || len(arg) > 0):
				return usagef("penstock init --list cannot be combined with DIR or --from")
			case list || from == "list":
				return a.printStarters()
			case cmd.Flag("from").Changed && name != "":
				return usagef("--name cannot be combined with --from: a starter workflow has its own name")
			case cmd.Flag("from").Changed && image != "":
				return usagef("--image cannot be combined with --from: a starter workflow defines its own artifacts")
			case cmd.Flag("from").Changed && canary:
				return usagef("--canary cannot be combined with --from: a starter workflow has its own strategy")
			case cmd.Flag("from").Changed:
				return a.initFromStarter(from, dir)
			}
			p, err := detectProject(dir, name)
			if err != nil {
				return err
			}
			if err := p.detectImage(dir, image); err != nil {
				return err
			}
			if p.Canary = canary; canary && p.Sort == "plain" {
				return usagef("--canary needs an application to deploy, but none was recognized in %s", dir)
			}
			server := a.queryRunningServer(cmd.Context())
			if server != nil {
				p.User = cmp.Or(server.catalog.UserByIdentity(p.Identity), p.User)
				p.Shared = len(server.catalog.Roles) > 0
			}
			if p.DockerTarget {
				if err := p.choosePorts(server.dockerPorts(), isPortFree); err != nil {
					return err
				}
			}
			wrote, left, err := writeInitFiles(filepath.Join(dir, initFolder), p)
			if err != nil {
				return err
			}
			return a.printProjectInit(cmd.Context(), p, server, wrote, left)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "create the starter workflow with this `NAME`")
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the workflow, and prefix of all other names (default: the name of the folder)")
	cmd.Flags().StringVar(&image, "image", "", "build and push an image with this `NAME`, such as registry.acme.example/shop, and deploy it to Docker")
	cmd.Flags().BoolVar(&canary, "canary", false, "deploy to production as a canary with statistical analysis")
	cmd.Flags().BoolVar(&list, "list", false, "list the starter workflows")
	_ = cmd.RegisterFlagCompletionFunc("from", func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		var names []string
		for _, s := range library.List() {
			names = append(names, s.Name+"\t"+s.About)
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	})
	return cmd
}

// initView is the JSON output of penstock init.
type initView struct {
	Found string   `json:"found"`
	Wrote []string `json:"wrote"`
	Left  []string `json:"left"`
	Next  []string `json:"next"`

	Environments []initEnvironment `json:"environments,omitempty"` // new environments with a fixed port
}

// runningServer holds the status and definitions of a server that is already
// running.
type runningServer struct {
	info    events.ServerInfo
	catalog *workflows.Catalog
}

// queryRunningServer queries the server that later commands would use. It returns
// nil if no server responds.
func (a *app) queryRunningServer(ctx context.Context) *runningServer {
	quiet := *a
	quiet.stderr, quiet.timeout = io.Discard, localProbeTimeout
	defer quiet.disconnect()
	info, err := fetch[events.ServerInfo](ctx, &quiet, events.VerbServer, nil)
	if err != nil { // init works without a server
		return nil
	}
	docs, err := quiet.fetchActiveDocuments(ctx)
	if err != nil {
		return nil
	}
	set, _ := parse.LookAt(docs)
	return &runningServer{info, set.Catalog()}
}

// nextSteps returns the commands that take the project to production.
func nextSteps(p project, server *runningServer) []string {
	var next []string
	switch {
	case server == nil:
		next = append(next, "penstock server --workflows "+shellQuote(p.Folder))
	case !server.watchesFolder(p.Folder):
		next = append(next, "penstock apply -f "+shellQuote(p.Folder))
	}
	if server == nil || len(server.info.Workers) == 0 {
		next = append(next, "penstock worker")
	}
	if p.Sort == "plain" {
		return append(next, "penstock run "+p.Name+" --wait")
	}
	head := "git rev-parse HEAD"
	if dir := path.Dir(p.Folder); dir != "." {
		head = "git -C " + shellQuote(dir) + " rev-parse HEAD"
	}
	return append(next, "penstock run "+p.Name+" --input commit=$("+head+") --wait")
}

func (r *runningServer) watchesFolder(folder string) bool {
	abs, err := filepath.Abs(folder)
	return err == nil && slices.ContainsFunc(r.info.Sources, func(s events.DefinitionSource) bool { return s.Source == "folder:"+abs })
}

func (a *app) printProjectInit(ctx context.Context, p project, server *runningServer, wrote, skipped []string) error {
	where := "using the running server"
	if server == nil {
		where = "each in its own terminal"
	}
	view := initView{Found: p.Sort, Wrote: wrote, Left: skipped, Next: nextSteps(p, server)}
	isNew := func(file string) bool { return slices.Contains(wrote, path.Join(p.Folder, file)) }
	if p.DockerTarget && isNew(environmentsFile) {
		view.Environments = p.dockerEnvironments()
	}
	return a.printInitResult(view, "found "+p.About, func() {
		a.printProjectWarnings(p)
		if p.DockerTarget && isNew(workflowFile) && !isNew(environmentsFile) {
			a.printNote("note: the workflow deploys an image; check that the environments in %s use the docker target", path.Join(p.Folder, environmentsFile))
		}
		if p.LocalImage && isNew(workflowFile) && !docker.Answers(ctx) {
			a.printNote("note: cannot reach Docker on this machine; the worker needs it to build and run the image")
		}
		if server != nil && len(skipped) == 0 && server.catalog.Workflows[p.Name] != nil {
			a.printNote("note: the server already has a workflow named %s; if it belongs to another project, remove the files and run again with --name", p.Name)
		}
	}, "Next, "+where+":", "The run will wait for your approval: penstock approve")
}

// printInitResult prints the files that init wrote or skipped, and the next steps.
func (a *app) printInitResult(v initView, head string, notes func(), next, last string) error {
	v.Wrote, v.Left = nonNil(v.Wrote), nonNil(v.Left)
	return printResult(a, v, func(initView) {
		fmt.Fprintln(a.stdout, head)
		for _, name := range v.Wrote {
			fmt.Fprintf(a.stdout, "  wrote %s\n", name)
		}
		for _, name := range v.Left {
			fmt.Fprintf(a.stdout, "  skipped %s (already exists)\n", name)
		}
		if len(v.Environments) > 0 {
			fmt.Fprintln(a.stdout, "\nOnce deployed, the application is available at:")
		}
		for _, e := range v.Environments {
			fmt.Fprintf(a.stdout, "  %s  %s (%s)\n", e.URL, e.Name, e.reach)
		}
		notes()
		fmt.Fprintf(a.stdout, "\n%s\n", next)
		for _, line := range v.Next {
			fmt.Fprintf(a.stdout, "  %s\n", line)
		}
		fmt.Fprintf(a.stdout, "\n%s\n", last)
	})
}

// printProjectWarnings prints the problems that would make the first run fail.
func (a *app) printProjectWarnings(p project) {
	switch {
	case p.GitSaid != "":
		a.printNote("note: git cannot read the repository:\n%s", stripControlChars(p.GitSaid))
	case p.Sort != "plain" && !p.Commits:
		a.printNote("note: %s has no Git commits yet; builds require a commit", p.Repository)
	case p.Sort != "plain" && p.Unpushed:
		a.printNote("note: builds fetch from %s, which does not have your latest commit; push it first", p.Repository)
	}
	if p.Sort != "plain" && p.UnusableRemote != "" {
		a.printNote("note: the remote %s does not use https or ssh, so the workflow builds from %s, which only a local worker can read; set repository in release.yaml to an https or ssh URL", stripControlChars(p.UnusableRemote), p.Repository)
	}
	if len(p.OtherProcesses) > 0 {
		a.printNote("note: the workflow runs only the Procfile's web process, not %s; see docs/run-once.md for migrations", strings.Join(p.OtherProcesses, ", "))
	}
	if p.Sort == "node" && !p.Starts && p.Image == "" {
		a.printNote("note: package.json has no \"start\" script, but deployments run npm start")
	}
}

// writeInitFiles renders the templates for p into dir, skipping existing files.
func writeInitFiles(dir string, p project) (wrote, skipped []string, err error) {
	tmpl := template.New("").Delims("<%", "%>")
	_, err = tmpl.Funcs(template.FuncMap{
		"quote": quoteYAML,
		"word":  shellQuote,
		"join":  path.Join,
		"list":  func(items ...string) []string { return items },
		"indent": func(n int, text string) string {
			return strings.ReplaceAll(text, "\n", "\n"+strings.Repeat(" ", n))
		},
		"commands": func(what string) (string, error) { // renders the project's task commands from commands.tmpl
			var b strings.Builder
			err := tmpl.ExecuteTemplate(&b, p.Sort+" "+what, p)
			return b.String(), err
		},
	}).ParseFS(initTemplates, "init/*.tmpl")
	if err != nil {
		return nil, nil, err
	}
	var files []library.File
	existing := existingWorkflow(filepath.Dir(dir))
	for _, f := range initFiles {
		if f.name == commandsFile && (!p.HasScripts() || existing != nil && existing.Spec.Extends != p.Name+"-commands") {
			continue // no workflow would use it
		}
		var b bytes.Buffer
		if err := tmpl.ExecuteTemplate(&b, f.template, p); err != nil {
			return nil, nil, err
		}
		files = append(files, library.File{Name: f.name, Content: b.Bytes()})
	}
	return writeMissingFiles(dir, append(files, library.File{Name: schemaFile, Content: schema.JSON}))
}

// writeMissingFiles writes files to folder, skipping those that already exist.
func writeMissingFiles(folder string, files []library.File) (wrote, skipped []string, err error) {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return nil, nil, err
	}
	for _, f := range files {
		path := filepath.Join(folder, f.Name)
		created, err := writeFileIfAbsent(path, f.Content)
		if err != nil {
			return wrote, skipped, err
		}
		if created {
			wrote = append(wrote, filepath.ToSlash(path))
		} else {
			skipped = append(skipped, filepath.ToSlash(path))
		}
	}
	return wrote, skipped, nil
}

// writeFileIfAbsent creates a file unless it already exists.
func writeFileIfAbsent(name string, content []byte) (created bool, err error) {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	_, err = f.Write(content)
	return true, errors.Join(err, f.Close())
}

// quoteYAML returns s as a single-quoted YAML string.
func quoteYAML(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

// starterView is the JSON form of a starter workflow.
type starterView struct {
	Name  string `json:"name"`
	About string `json:"about"`
}

func (a *app) printStarters() error {
	list := library.List()
	if a.output == "json" {
		views := make([]starterView, len(list))
		for i, s := range list {
			views[i] = starterView{s.Name, s.About}
		}
		return a.printJSON(map[string]any{"starters": views})
	}
	t := table{header: []string{"NAME", "DESCRIPTION"}}
	for _, s := range list {
		t.addRow(s.Name, s.About)
	}
	t.print(a.stdout, "")
	return nil
}

// initFromStarter writes a starter workflow to the penstock folder in dir. It writes
// nothing if any file already exists with different content, because a partial
// starter would not work.
func (a *app) initFromStarter(name, dir string) error {
	starter, ok := library.Named(name)
	if !ok {
		return unknownStarterError(name)
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return usagef("%s: no such directory", dir)
	}
	files, err := starter.Files()
	if err != nil {
		return err
	}
	files = append(files, library.File{Name: schemaFile, Content: schema.JSON})
	folder := filepath.Join(dir, initFolder)
	if err := checkNoConflicts(folder, files); err != nil {
		return err
	}
	wrote, left, err := writeMissingFiles(folder, files)
	if err != nil {
		return err
	}
	typed := shellQuote(filepath.ToSlash(folder))
	next := []string{"penstock check " + typed, "penstock test " + typed, "penstock graph " + typed + " --name " + starter.Workflow}
	return a.printInitResult(initView{Found: starter.Name, Wrote: wrote, Left: left, Next: next}, starter.Name+": "+starter.About, func() {},
		"Next:", "Then replace the sample users, environments and task kinds with your own.")
}

func unknownStarterError(name string) error {
	var names []string
	for _, s := range library.List() {
		names = append(names, s.Name)
	}
	f := usagef("starter workflow %q not found", name)
	if near := workflows.Nearest(name, names); near != "" {
		return f.withHint("did you mean %s?", near)
	}
	return f.withHint("run penstock init --list to list them")
}

// checkNoConflicts returns an error if any of the files exists with different
// content. It ignores the schema file.
func checkNoConflicts(folder string, files []library.File) error {
	var conflicts []string
	for _, f := range files {
		have, err := os.ReadFile(filepath.Join(folder, f.Name))
		if errors.Is(err, fs.ErrNotExist) || f.Name == schemaFile {
			continue
		}
		if err != nil {
			return err
		}
		if !bytes.Equal(have, f.Content) {
			conflicts = append(conflicts, f.Name)
		}
	}
	if len(conflicts) == 0 {
		return nil
	}
	return (&failure{exitCode: exitFailed, code: "exists", message: fmt.Sprintf("%s already contains %s; nothing was written", filepath.ToSlash(folder), strings.Join(conflicts, ", "))}).
		withHint("specify another directory, then copy what you need from there")
}
