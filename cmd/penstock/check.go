package main

import (
	"cmp"
	"context"
	"fmt"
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

// checkOutput is the JSON output of penstock check.
type checkOutput struct {
	OK          bool                `json:"ok"`
	Files       int                 `json:"files"`
	Definitions []events.Definition `json:"definitions"` // valid definitions only
	Problems    []workflows.Problem `json:"problems"`
}

func (a *app) checkCommand() *cobra.Command {
	checkWorkers := false
	cmd := &cobra.Command{
		Use:   "check FILE|DIR|-...",
		Short: "Check definitions for errors, without a server",
		Long: `Reports every error and warning in definitions, with file, line, column and a
suggested fix. No server is needed. The exit code is 2 if there are errors.
Check files that refer to each other together. --workers also queries a server
and warns about tasks that no connected worker can run.

--output github prints annotations for GitHub Actions; it is the default if
$GITHUB_ACTIONS is "true". --output sarif prints SARIF 2.1.0 for code scanning
and editors.`,
		Example: `  penstock check penstock/
  penstock check release.yaml environments.yaml
  penstock check penstock/ -o json | jq '.problems[].message'
  penstock check penstock/ -o sarif > penstock.sarif`,
		Annotations: map[string]string{outputsAnnotation: "text,json,github,sarif"},
		Args:        requireFileArgs,
		RunE: func(cmd *cobra.Command, arg []string) error {
			files, unread, err := a.readDefinitionFiles(arg)
			if err != nil {
				return err
			}
			set, problems := parse.Files(files)
			if checkWorkers {
				warnings, err := a.missingWorkerWarnings(cmd.Context(), set.Catalog())
				if err != nil {
					return err
				}
				problems = append(problems, warnings...)
			}
			if !cmd.Flag("output").Changed && os.Getenv("GITHUB_ACTIONS") == "true" {
				a.output = "github"
			}
			return a.printCheckResult(files, set, append(unread, problems...))
		},
	}
	cmd.Flags().BoolVar(&checkWorkers, "workers", false, "also query a server and warn about tasks that no connected worker can run")
	return cmd
}

func requireFileArgs(cmd *cobra.Command, arg []string) error {
	if len(arg) == 0 {
		return usagef("%s requires FILE, DIR or -", cmd.CommandPath()).withHint("%s penstock/", cmd.CommandPath())
	}
	return nil
}

// missingWorkerWarnings returns a warning for each task that no connected worker can
// run.
func (a *app) missingWorkerWarnings(ctx context.Context, cat *workflows.Catalog) (warnings []workflows.Problem, err error) {
	info, err := fetch[events.ServerInfo](ctx, a, events.VerbServer, nil)
	serves := func(pool, kind, target string) bool {
		return slices.ContainsFunc(info.Workers, func(w events.WorkerInfo) bool { return w.Pool == pool && w.Does(kind, target) })
	}
	for _, name := range slices.Sorted(maps.Keys(cat.Workflows)) {
		warnings = append(warnings, cat.Unserved(cat.Workflows[name], serves)...)
	}
	return warnings, err
}

func (a *app) printCheckResult(files []parse.File, set *parse.Set, problems []workflows.Problem) error {
	valid := rejectInvalidTargets(set, problems)
	bad := 0
	for _, p := range problems {
		if !p.Warning {
			bad++
		}
	}
	out := checkOutput{OK: bad == 0, Files: len(files), Definitions: []events.Definition{}, Problems: nonNil(problems)}
	for _, d := range valid {
		out.Definitions = append(out.Definitions, events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest, File: d.Origin.Pos.File})
	}
	summary := fmt.Sprintf("%s, %s", render.Count(len(files), "file"), render.Count(len(valid), "valid definition"))
	if warnings := len(problems) - bad; warnings > 0 {
		summary += ", " + render.Count(warnings, "warning")
	}
	switch a.output {
	case "json":
		if err := a.printJSON(out); err != nil {
			return err
		}
	case "sarif":
		if err := sarifReport(files, problems).PrettyWrite(a.stdout); err != nil {
			return err
		}
		fmt.Fprintln(a.stdout)
	case "github":
		for _, p := range problems {
			fmt.Fprintln(a.stdout, formatGitHubAnnotation(p))
		}
	default:
		if len(problems) > 0 {
			fmt.Fprintln(a.stdout, strings.TrimRight(stripControlChars(parse.Text(problems)), "\n"))
			fmt.Fprintln(a.stdout)
		}
	}
	if bad > 0 {
		return &failure{exitCode: exitUsage, code: "invalid", message: fmt.Sprintf("%s (%s)", render.Count(bad, "problem"), summary)}
	}
	if a.output == "text" {
		fmt.Fprintln(a.stdout, colorize(a.stdout, "ok", "ok")+" ("+summary+")")
		if names := fileSecrets(set.Catalog()); len(names) > 0 {
			a.printNote("tasks that list %s fail unless PENSTOCK_SECRET_FOLDERS on their worker includes the file's folder", oneLine(render.And(names)))
		}
	}
	return nil
}

// fileSecrets describes the first few secrets that workers read from files.
func fileSecrets(cat *workflows.Catalog) (names []string) {
	const maxNamed = 5
	for _, name := range slices.Sorted(maps.Keys(cat.Environments)) {
		secrets := cat.Environments[name].Spec.Secrets
		for _, secret := range slices.Sorted(maps.Keys(secrets)) {
			if cat.Called(name) == name && strings.HasPrefix(secrets[secret], "file:") {
				names = append(names, "secret "+secret+" of "+name)
			}
		}
	}
	if len(names) > maxNamed {
		return append(names[:maxNamed], fmt.Sprintf("%d more", len(names)-maxNamed))
	}
	return names
}

// formatGitHubAnnotation formats a problem as a GitHub Actions workflow command.
func formatGitHubAnnotation(p workflows.Problem) string {
	level := "error"
	if p.Warning {
		level = "warning"
	}
	data := strings.NewReplacer("%", "%25", "\r", "%0D", "\n", "%0A")
	property := strings.NewReplacer("%", "%25", "\r", "%0D", "\n", "%0A", ":", "%3A", ",", "%2C")
	text := p.Message
	if p.Hint != "" {
		text += "\n" + p.Hint
	}
	return fmt.Sprintf("::%s file=%s,line=%d,col=%d,title=%s::%s", level, property.Replace(p.Pos.File),
		max(p.Pos.Line, 1), max(p.Pos.Column, 1), property.Replace(cmp.Or(p.Code, "penstock")), data.Replace(text))
}
