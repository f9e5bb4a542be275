package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// diffOutput is the JSON output of penstock diff.
type diffOutput struct {
	Same    bool             `json:"same"`
	Weaker  int              `json:"weaker"` // number of changes that weaken a safeguard
	Changes []compare.Change `json:"changes"`
}

func (a *app) diffCommand() *cobra.Command {
	var files []string
	var environments bool
	cmd := &cobra.Command{
		Use:   "diff OLD NEW | diff -f FILE|DIR|- | diff --environment ENVIRONMENT ENVIRONMENT",
		Short: "Explain the effects of a definition change, or compare two environments",
		Long: `Compares definitions and explains each difference in one line. Changes that
weaken a safeguard come first and are marked "! weaker": for example, an
approval that needs fewer people, a removed or bypassed gate, or a wider
deployment window. A rewritten rule is reported as changed; review it yourself.
Comments, key order and descriptions are ignored.

Two files or folders are compared without a server. -f compares files with the
active definitions and shows what penstock apply would change.

--environment compares two environments: deployed version, target,
configuration, secret references, rules and deployment windows.

The exit code is 0 if both are equivalent, 1 if they differ, and 2 or higher for
errors.`,
		Example: `  penstock diff release.yaml release.new.yaml
  penstock diff -f penstock/ || penstock apply -f penstock/
  penstock diff --environment staging production
  penstock diff old/ new/ -o json | jq '.changes[] | select(.weaker)'`,
		Args: func(cmd *cobra.Command, arg []string) error {
			switch {
			case environments && (len(files) > 0 || len(arg) != 2):
				return usagef("penstock diff --environment requires exactly two environment names and no files").withHint("penstock diff --environment staging production")
			case len(files) > 0 && len(arg) > 0:
				return usagef("penstock diff -f compares with the active definitions and takes no arguments; remove %s", arg[0])
			case len(files) == 0 && len(arg) != 2:
				return usagef("penstock diff requires OLD and NEW, or -f FILE").withHint("penstock diff -f penstock/")
			}
			return nil
		},
		ValidArgsFunction: func(cmd *cobra.Command, before []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if !environments {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return a.completeArgs(completeEnvironments, completeEnvironments)(cmd, before, prefix)
		},
		RunE: func(cmd *cobra.Command, arg []string) error {
			if environments {
				return a.diffEnvironments(cmd.Context(), arg)
			}
			before, after, err := a.loadCatalogsToCompare(cmd, files, arg)
			if err != nil {
				return asDiffFailure(err)
			}
			return a.printDefinitionDiff(compare.Catalogs(before, after))
		},
	}
	cmd.Flags().StringArrayVarP(&files, "filename", "f", nil, "`FILE` or directory to compare with the active definitions, - for stdin; repeatable")
	cmd.Flags().BoolVar(&environments, "environment", false, "compare two environments")
	return cmd
}

// asDiffFailure converts err to a failure whose exit code is not 1, which diff
// reserves for differences.
func asDiffFailure(err error) error {
	f := *asFailure(context.Background(), err)
	if f.exitCode == exitFailed {
		f.exitCode = exitUsage
	}
	return &f
}

func (a *app) loadCatalogsToCompare(cmd *cobra.Command, files, arg []string) (before, after *workflows.Catalog, err error) {
	if len(files) == 0 {
		var sets [2]*parse.Set
		bad := false
		for i, name := range arg {
			set, serious, err := a.parseFilesLeniently(name)
			if err != nil {
				return nil, nil, err
			}
			sets[i], bad = set, bad || serious
		}
		if bad {
			return nil, nil, unreadableDefinitionsError()
		}
		return sets[0].Catalog(), sets[1].Catalog(), nil
	}
	newFiles, unreadable, err := a.readDefinitionFiles(files)
	if err != nil {
		return nil, nil, err
	}
	active, err := a.fetchActiveDocuments(cmd.Context())
	if err != nil {
		return nil, nil, err
	}
	old, problems := parse.LookAt(active)
	set, more := parse.LookOver(active, newFiles)
	if a.printProblems(slices.Concat(unreadable, problems, more)) {
		return nil, nil, unreadableDefinitionsError()
	}
	return old.Catalog(), set.Catalog(), nil
}

func unreadableDefinitionsError() error {
	return &failure{exitCode: exitUsage, code: "invalid", message: "cannot compare: some definitions are unreadable or invalid"}
}

func (a *app) printDefinitionDiff(changes []compare.Change) error {
	out := diffOutput{Same: len(changes) == 0, Changes: nonNil(changes)}
	for _, c := range changes {
		if c.Weaker {
			out.Weaker++
		}
	}
	if err := printResult(a, out, func(diffOutput) {
		for _, c := range changes {
			if c.Weaker {
				fmt.Fprintln(a.stdout, colorize(a.stdout, "problem", "! weaker: "+oneLine(c.String())))
			} else {
				fmt.Fprintln(a.stdout, "  "+oneLine(c.String()))
			}
		}
	}); err != nil {
		return err
	}
	return diffExitStatus(len(changes) > 0)
}

// diffExitStatus returns a failure with exit code 1 and no message if differs is
// set, and nil otherwise.
func diffExitStatus(differs bool) error {
	if differs {
		return &failure{exitCode: exitFailed}
	}
	return nil
}

// environmentDiffOutput is the JSON output of penstock diff --environment.
type environmentDiffOutput struct {
	Same        bool                    `json:"same"`
	Differences []environmentDifference `json:"differences"`
}

type environmentDifference struct {
	Key    string            `json:"key"`    // for example "artifact" or "config replicas"
	Values map[string]string `json:"values"` // by environment name; "" if unset
}

// diffEnvironments prints the differences between two environments.
func (a *app) diffEnvironments(ctx context.Context, names []string) error {
	list, err := fetch[events.Environments](ctx, a, events.VerbEnvironments, nil)
	if err != nil {
		return asDiffFailure(err)
	}
	docs, err := a.fetchActiveDocuments(ctx)
	if err != nil {
		return asDiffFailure(err)
	}
	set, _ := parse.LookAt(docs)
	catalog := set.Catalog()
	var live [2]events.EnvironmentView
	for i, name := range names {
		if catalog.Environments[name] == nil {
			return (&failure{exitCode: exitUsage, code: events.CodeNotFound, message: "environment " + name + " not found"}).withHint("run penstock environments to list them")
		}
		names[i] = catalog.Called(name)
		for _, e := range list.Environments {
			if e.Name == names[i] {
				live[i] = e
			}
		}
	}
	return a.printEnvironmentDiff(names, append(a.diffLiveVersions(live), compare.Environments(catalog, catalog.Environments[names[0]], catalog.Environments[names[1]])...))
}

// diffLiveVersions returns the differences between the versions deployed in two
// environments, or nil if they run the same artifact.
func (a *app) diffLiveVersions(live [2]events.EnvironmentView) []compare.Difference {
	if events.ArtifactDigest(live[0].Artifact) == events.ArtifactDigest(live[1].Artifact) {
		return nil
	}
	rows := []compare.Difference{{Key: "artifact"}, {Key: "commit"}, {Key: "deployed"}, {Key: "by run"}}
	for i, e := range live {
		rows[0].Values[i], rows[1].Values[i], rows[3].Values[i] = e.Artifact, e.Commit, e.Run
		if e.At != nil {
			rows[2].Values[i] = e.At.UTC().Format(time.RFC3339)
		}
	}
	return rows
}

func (a *app) printEnvironmentDiff(names []string, found []compare.Difference) error {
	out := environmentDiffOutput{Same: len(found) == 0, Differences: []environmentDifference{}}
	t := table{header: []string{"", strings.ToUpper(names[0]), strings.ToUpper(names[1])}}
	for _, d := range found {
		out.Differences = append(out.Differences, environmentDifference{Key: d.Key, Values: map[string]string{names[0]: d.Values[0], names[1]: d.Values[1]}})
		switch d.Key {
		case "artifact":
			d.Values = [2]string{shortDigest(d.Values[0]), shortDigest(d.Values[1])}
		case "deployed":
			for i, at := range d.Values {
				if t, err := time.Parse(time.RFC3339, at); err == nil {
					d.Values[i] = a.formatTime(t)
				}
			}
		case "commit":
			d.Values = [2]string{shortCommit(d.Values[0]), shortCommit(d.Values[1])}
		}
		t.addRow(d.Key, d.Values[0], d.Values[1])
	}
	if err := printResult(a, out, func(environmentDiffOutput) {
		if len(found) > 0 {
			t.print(a.stdout, "")
		}
	}); err != nil {
		return err
	}
	return diffExitStatus(len(found) > 0)
}
