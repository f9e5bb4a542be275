package main

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func (a *app) definitionsCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "definitions [KIND]",
		Aliases: []string{"defs"},
		Short:   "List the active definitions",
		Long: `Lists the active definitions with their source: a folder or Git repository that
the server watches (folder:… or its URL), or apply:NAME for definitions from
penstock apply. COMMIT is the last commit that changed the file. AUTHOR wrote
that commit or applied the definition.`,
		Example: `  penstock definitions
  penstock definitions workflow -o json`,
		ValidArgs: workflows.Kinds(),
		RunE: func(cmd *cobra.Command, arg []string) error {
			if len(arg) > 0 && canonicalKind(arg[0]) == "" {
				return usagef("unknown kind %q; valid kinds are %s", arg[0], strings.Join(workflows.Kinds(), ", "))
			}
			list, err := fetch[events.Definitions](cmd.Context(), a, events.VerbDefinitions, nil)
			if err != nil {
				return err
			}
			list.Definitions = slices.DeleteFunc(nonNil(list.Definitions), func(d events.Definition) bool {
				return len(arg) > 0 && !strings.EqualFold(d.Kind, arg[0])
			})
			return printResult(a, list, func(events.Definitions) { a.printDefinitions(list.Definitions, len(arg) > 0) })
		},
	}
}

// printDefinitions prints a table of definitions. filtered is set if the list is
// limited to one kind.
func (a *app) printDefinitions(list []events.Definition, filtered bool) {
	if len(list) == 0 {
		if filtered {
			a.printNote("no active definitions of that kind")
			return
		}
		a.printNote("no active definitions\nhint: create some with penstock init, then apply them with penstock apply -f DIR")
		return
	}
	t := table{header: []string{"KIND", "NAME", "DIGEST", "FILE", "SOURCE", "COMMIT", "AUTHOR"}}
	for _, d := range list {
		t.addRow(d.Kind, d.Name, shortDigest(d.Digest), d.File, d.Source, shortCommit(d.Commit), d.Author)
	}
	t.print(a.stdout, "")
}

// isFileArg reports whether arg refers to a file rather than a definition name,
// because it exists or looks like a path.
func isFileArg(arg string) bool {
	if arg == "-" || strings.ContainsAny(arg, `/\`) || parse.Defines(arg) {
		return true
	}
	_, err := os.Stat(arg)
	return !errors.Is(err, fs.ErrNotExist)
}

// parseFilesLeniently parses definition files for display and prints their problems
// to stderr. hasErrors reports whether any problem is more than a warning.
func (a *app) parseFilesLeniently(names ...string) (set *parse.Set, hasErrors bool, err error) {
	files, unread, err := a.readDefinitionFiles(names)
	if err != nil {
		return nil, false, err
	}
	set, problems := parse.Look(files)
	return set, a.printProblems(append(unread, problems...)), nil
}

func (a *app) printProblems(problems []workflows.Problem) (hasErrors bool) {
	if len(problems) > 0 {
		a.printNote("%s", strings.TrimRight(stripControlChars(parse.Text(problems)), "\n"))
	}
	return slices.ContainsFunc(problems, func(p workflows.Problem) bool { return !p.Warning })
}

// findWorkflow returns the named workflow, or the only workflow if name is empty.
// where describes the catalog in error messages.
func findWorkflow(c *workflows.Catalog, name, where string) (*workflows.Workflow, error) {
	names := slices.Sorted(maps.Keys(c.Workflows))
	switch {
	case name != "" && c.Workflows[name] != nil:
		return c.Workflows[name], nil
	case name == "" && len(names) == 1:
		return c.Workflows[names[0]], nil
	case len(names) == 0:
		return nil, &failure{exitCode: exitNotFound, code: events.CodeNotFound, message: "no workflow found in " + where}
	case name == "":
		return nil, usagef("%s contains %s: %s", where, render.Count(len(names), "workflow"), strings.Join(names, ", ")).withHint("choose one with --name")
	}
	f := &failure{exitCode: exitNotFound, code: events.CodeNotFound, message: "workflow " + name + " not found in " + where}
	if near := workflows.Nearest(name, names); near != "" {
		return nil, f.withHint("did you mean %s?", near)
	}
	return nil, f.withHint("available workflows: %s", strings.Join(names, ", "))
}

// loadWorkflow returns the workflow that arg refers to and the definition set that
// contains it. arg is a file, a folder or the name of a workflow on the server.
func (a *app) loadWorkflow(ctx context.Context, arg, name string) (*workflows.Workflow, *parse.Set, error) {
	if isFileArg(arg) {
		set, _, err := a.parseFilesLeniently(arg)
		if err != nil {
			return nil, nil, err
		}
		w, err := findWorkflow(set.Catalog(), name, arg)
		return w, set, err
	}
	if name != "" && name != arg {
		return nil, nil, usagef("--name selects a workflow in a file, but %s is not a file", arg)
	}
	docs, err := a.fetchActiveDocuments(ctx)
	if err != nil {
		return nil, nil, err
	}
	set, problems := parse.LookAt(docs)
	a.printProblems(problems)
	w, err := findWorkflow(set.Catalog(), arg, "the active definitions")
	return w, set, err
}

// fetchActiveDocuments returns the source text of all active definitions.
func (a *app) fetchActiveDocuments(ctx context.Context) (docs []parse.Document, err error) {
	request := events.ReadDefinitions{}
	for {
		var page events.DefinitionPage
		if _, err := a.sendRequest(ctx, events.VerbTexts, request, &page); err != nil {
			return nil, err
		}
		for _, d := range page.Documents {
			docs = append(docs, toParseDocument(d))
		}
		if page.Next <= request.After {
			return docs, nil
		}
		request.Catalog, request.After = page.Catalog, page.Next
	}
}

func toParseDocument(d events.DefinitionText) parse.Document {
	return parse.Document{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Source: []byte(d.Text), Origin: workflows.Origin{
		Digest: d.Digest, Source: d.Source, Commit: d.Commit, Author: d.Author, Pos: workflows.Pos{File: d.File, Line: max(d.Line, 1), Column: 1}}}
}

// fetchPinnedWorkflow returns the version of the workflow that a run started with.
func (a *app) fetchPinnedWorkflow(ctx context.Context, run events.RunView) (*workflows.Workflow, error) {
	var page events.DefinitionPage
	if _, err := a.sendRequest(ctx, events.VerbTexts, events.ReadDefinitions{Digest: run.Definition}, &page); err != nil {
		return nil, err
	}
	docs := make([]parse.Document, len(page.Documents))
	for i, d := range page.Documents {
		docs[i] = toParseDocument(d)
	}
	set, problems := parse.LookAt(docs)
	a.printProblems(problems)
	return findWorkflow(set.Catalog(), run.Workflow, "the definition that run "+run.ID+" was started with")
}
