package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func (a *app) applyCommand() *cobra.Command {
	var files []string
	var dryRun, yes bool
	request := events.Apply{Wait: 30_000}
	cmd := &cobra.Command{
		Use:   "apply -f FILE|DIR|-",
		Short: "Apply definitions to the server",
		Long: `Sends definitions to the server, which validates them and activates the valid
ones. A document with errors is rejected, with all its errors listed, and does
not affect the others; the exit code is then 2. Runs in progress keep their
definitions. In a directory, all .yaml and .yml files are read except hidden
ones.

--source names the source of the definitions. The default is the repository and
the path in it. --prune removes definitions that were applied from the same
source and are no longer in the files. Nothing else is removed.

The command first shows the changes and their effects, like penstock diff. It
asks for confirmation before it removes or weakens anything. Without a terminal,
removals require --yes, and weakened rules are only reported. --no-weaker
rejects a change that weakens anything. Definitions from a folder or repository
that the server watches must be changed there.`,
		Example: `  penstock apply -f penstock/
  penstock apply -f release.yaml --dry-run
  penstock apply -f penstock/ --source checkout --prune --yes
  penstock apply -f penstock/ --no-weaker
  generate | penstock apply -f -`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(files) == 0 {
				return usagef("penstock apply requires -f FILE, DIR or -").withHint("penstock apply -f penstock/")
			}
			var unread []workflows.Problem
			var err error
			if request.Files, unread, err = a.readSourceFiles(files); err != nil {
				return err
			}
			if a.printProblems(unread) && request.Prune {
				return usagef("--prune requires all files to be readable, because their definitions would otherwise be removed")
			}
			named := request.Source != ""
			request.Source = cmp.Or(request.Source, defaultSourceName(files))
			err = a.applyDefinitions(cmd.Context(), request, dryRun, yes, a.interactive)
			if err == nil && request.Prune && !named {
				err = a.warnAboutLegacySource(cmd.Context(), legacySourceName(files))
			}
			if err == nil && len(unread) > 0 {
				return usagef("cannot read %s; the other files were applied", render.Count(len(unread), "file"))
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringArrayVarP(&files, "filename", "f", nil, "`FILE` or directory with definitions, - for stdin; repeatable")
	f.BoolVar(&dryRun, "dry-run", false, "only show what would change")
	f.BoolVar(&request.Prune, "prune", false, "remove definitions from the same source that are no longer in the files")
	f.StringVar(&request.Source, "source", "", "`NAME` of the source of the files (default: the repository and the path in it)")
	f.BoolVar(&request.NoWeaker, "no-weaker", false, "reject all changes if any weakens a rule or extends permissions")
	f.BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

// applyDefinitions applies the definitions in request. Unless yes is set, it
// previews the changes first if the session is interactive or definitions may be
// pruned.
func (a *app) applyDefinitions(ctx context.Context, request events.Apply, dryRun, yes, interactive bool) error {
	shown := false
	if dryRun || !yes && (interactive || request.Prune) {
		var preview events.Applied
		request.ID, request.DryRun = newCommandID(), true
		if _, err := a.sendRequestWithTimeout(ctx, a.longRequestTimeout(), events.VerbApply, request, &preview); err != nil {
			return err
		}
		if dryRun {
			return a.printApplied(preview, request.Files, true)
		}
		removed := definitionsWithChange(preview, "removed")
		if len(removed) > 0 && !interactive {
			return usagef("%s would be removed: %s", render.Count(len(removed), "definition"), strings.Join(removed, ", ")).withHint("confirm with --yes")
		}
		if lines := formatApplyPreview(preview); interactive && len(lines) > 0 {
			a.printNote("%s", strings.Join(lines, "\n"))
			shown = true
			if len(removed) > 0 || hasWeakerChange(preview) {
				if err := a.confirm(ctx, "apply", "nothing was changed"); err != nil {
					return err
				}
			}
		}
	}
	var applied events.Applied
	request.ID, request.DryRun = newCommandID(), false
	if _, err := a.sendRequestWithTimeout(ctx, a.longRequestTimeout(), events.VerbApply, request, &applied); err != nil {
		return err
	}
	if !shown && a.output != "json" && !request.NoWeaker {
		for _, m := range applied.Meaning {
			if m.Weaker {
				a.printNote("%s", formatDiffLine(m))
			}
		}
	}
	return a.printApplied(applied, request.Files, false)
}

// definitionsWithChange returns the Kind/name of each definition with the given
// change, such as "removed".
func definitionsWithChange(a events.Applied, change string) (names []string) {
	for _, d := range a.Definitions {
		if d.Change == change {
			names = append(names, d.Kind+"/"+d.Name)
		}
	}
	return names
}

// formatApplyPreview returns one line for each changed definition and for each
// effect of the changes.
func formatApplyPreview(a events.Applied) (lines []string) {
	for _, change := range []string{"created", "changed", "removed"} {
		for _, name := range definitionsWithChange(a, change) {
			lines = append(lines, change+": "+stripControlChars(name))
		}
	}
	for _, m := range a.Meaning {
		lines = append(lines, formatDiffLine(m))
	}
	return lines
}

// formatDiffLine formats the effect of a change as penstock diff does.
func formatDiffLine(m events.Meaning) string {
	if m.Weaker {
		return "! weaker: " + oneLine(m.Text)
	}
	return "  " + oneLine(m.Text)
}

func hasWeakerChange(a events.Applied) bool {
	return slices.ContainsFunc(a.Meaning, func(m events.Meaning) bool { return m.Weaker })
}

// printApplied prints the result for each definition that was sent, and for any
// other definition that changed.
func (a *app) printApplied(applied events.Applied, sent []events.SourceFile, dryRun bool) error {
	refused := 0
	t := table{header: []string{"KIND", "NAME", "DIGEST", "CHANGE"}}
	for _, d := range applied.Definitions {
		if d.Change == "refused" {
			refused++
		}
		ours := slices.ContainsFunc(sent, func(f events.SourceFile) bool { return f.Name == d.File })
		if d.Change != "unchanged" || ours {
			t.addRow(d.Kind, d.Name, shortDigest(d.Digest), d.Change)
		}
	}
	if a.output == "json" {
		if err := a.printJSON(applied); err != nil {
			return err
		}
	} else {
		if len(t.rows) > 0 {
			t.print(a.stdout, "")
		}
		if text := strings.TrimSpace(stripControlChars(applied.Text)); text != "" {
			a.printNote("%s", text)
		}
		if dryRun {
			for _, m := range applied.Meaning {
				a.printNote("%s", formatDiffLine(m))
			}
			a.printNote("(dry run: nothing was changed)")
		}
		for _, line := range applied.Wide {
			a.printNote("! %s", oneLine(line))
		}
	}
	if bad := countErrors(applied.Problems); refused > 0 || bad > 0 {
		return &failure{exitCode: exitUsage, code: events.CodeInvalid,
			message: fmt.Sprintf("%s in the definitions; documents with problems were not applied", render.Count(max(refused, bad), "problem"))}
	}
	return nil
}

// readSourceFiles reads files, directories and stdin into the form that an apply
// request uses.
func (a *app) readSourceFiles(names []string) ([]events.SourceFile, []workflows.Problem, error) {
	files, unread, err := a.readDefinitionFiles(names)
	if err != nil {
		return nil, nil, err
	}
	sources := make([]events.SourceFile, len(files))
	for i, f := range files {
		if len(f.Content) > parse.MaxFile {
			return nil, nil, usagef("%s: file is larger than %d bytes", f.Name, parse.MaxFile).withHint("split it into several files")
		}
		text, err := events.Text(f.Content) // JSON encoding would replace invalid UTF-8
		if err != nil {
			return nil, nil, usagef("%s: %v", f.Name, err)
		}
		sources[i] = events.SourceFile{Name: f.Name, Content: string(text)}
	}
	return sources, unread, nil
}

// readDefinitionFiles reads the named files, the files in the named directories, and
// stdin for "-". Each file is read once. An unreadable file in a directory is
// returned as a problem.
func (a *app) readDefinitionFiles(names []string) (files []parse.File, unread []workflows.Problem, err error) {
	seen := map[string]bool{}
	for _, name := range names {
		if name == "-" {
			p, err := io.ReadAll(io.LimitReader(a.stdin, parse.MaxFile+1))
			if err != nil {
				return nil, nil, err
			}
			files = append(files, parse.File{Name: "stdin", Content: p})
			continue
		}
		found, problems, err := parse.NewFolder(name).Read()
		unread = append(unread, problems...)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil, nil, usagef("%s: no such file or directory", name)
		case err != nil:
			return nil, nil, usagef("%s", err)
		case len(found)+len(problems) == 0:
			return nil, nil, usagef("%s: no .yaml or .yml files found", name).withHint("run penstock init to create some")
		}
		for _, f := range found {
			if key := filepath.Clean(f.Name); !seen[key] {
				seen[key], files = true, append(files, f)
			}
		}
	}
	return files, unread, nil
}

// countErrors returns the number of problems that are not warnings.
func countErrors(raw []json.RawMessage) (n int) {
	for _, p := range raw {
		var problem workflows.Problem
		if json.Unmarshal(p, &problem) != nil || !problem.Warning {
			n++
		}
	}
	return n
}

// defaultSourceName returns the source name to use without --source. It includes the
// repository and the path in it, so folders with the same name are distinct and all
// clones share one name.
func defaultSourceName(files []string) string {
	names := make([]string, len(files))
	for i, file := range files {
		names[i] = sourceNameForPath(file)
	}
	return strings.Join(names, ",")
}

// sourceNameForPath returns the source name of a file or folder, such as
// github.com/acme/shop:penstock.
func sourceNameForPath(file string) string {
	dir, base := file, ""
	if file == "-" {
		dir, base = ".", "-"
	} else if info, err := os.Stat(file); err == nil && !info.IsDir() {
		dir, base = filepath.Dir(file), filepath.Base(file)
	}
	top := gitOutput(dir, "rev-parse", "--show-toplevel")
	if top == "" {
		full, err := filepath.Abs(filepath.Join(dir, base))
		if err != nil {
			return filepath.ToSlash(filepath.Clean(file))
		}
		return filepath.ToSlash(full)
	}
	repository := top
	if origin := gitOutput(dir, "config", "--get", "remote.origin.url"); origin != "" {
		repository = repositoryName(origin)
	}
	return repository + ":" + strings.TrimSuffix(gitOutput(dir, "rev-parse", "--show-prefix")+base, "/")
}

// repositoryName returns the host and path of a repository URL. The result is the
// same for every protocol and contains no password.
func repositoryName(address string) string {
	name := address
	if u, err := url.Parse(address); err == nil && u.Scheme != "" && u.Opaque == "" {
		name = u.Hostname() + u.Path
	} else if host, path, ok := strings.Cut(address, ":"); ok && !strings.Contains(host, "/") { // git@host:path
		name = host[strings.LastIndex(host, "@")+1:] + "/" + strings.TrimPrefix(path, "/")
	}
	return strings.TrimSuffix(strings.TrimSuffix(name, "/"), ".git")
}

// legacySourceName returns the default source name that earlier versions used.
func legacySourceName(files []string) string {
	names := make([]string, len(files))
	for i, f := range files {
		names[i] = filepath.ToSlash(filepath.Clean(f))
	}
	return strings.Join(names, ",")
}

// warnAboutLegacySource lists the definitions that are still registered under the
// legacy source name. They may belong to another repository, so --prune does not
// remove them.
func (a *app) warnAboutLegacySource(ctx context.Context, path string) error {
	var list events.Definitions
	if _, err := a.sendRequest(ctx, events.VerbDefinitions, nil, &list); err != nil {
		return err
	}
	var left []string
	for _, d := range list.Definitions {
		if d.Source == "apply:"+path {
			left = append(left, d.Kind+"/"+d.Name)
		}
	}
	if len(left) > 0 {
		a.printNote("%s not pruned: an earlier version applied them from source %q, which may be another repository: %s\nto remove them: penstock apply -f FILE --source %s --prune, where FILE has only the definitions to keep",
			render.Count(len(left), "definition"), path, stripControlChars(strings.Join(left, ", ")), path)
	}
	return nil
}
