package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// evalFlags are the flags of penstock eval.
type evalFlags struct {
	run, file, scenario, at, environment string
}

func (a *app) evalCommand() *cobra.Command {
	var f evalFlags
	cmd := &cobra.Command{
		Use:   "eval EXPRESSION",
		Short: "Evaluate an expression on a run or a scenario",
		Long: `Evaluates a CEL expression and shows its value and the value of each
subexpression. It can use every variable available to the workflow's
expressions. --environment adds the variables available to that environment's
rules.

--run evaluates it on the current state of a run. --file runs a scenario,
without a server, and evaluates it at the end, or at the time after the start
given by --at. Definitions are read from the file's directory.`,
		Example: `  penstock eval 'verify.test.passed >= 9 * verify.test.failed' --run k3f9
  penstock eval 'approvals.map(a, a.user)' --file penstock/release_test.yaml --at 90m
  penstock eval 'run.authors' --file penstock/release_test.yaml --scenario 'second approver'`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if (f.run == "") == (f.file == "") {
				return usagef("penstock eval requires exactly one of --run RUN and --file SCENARIO").withHint("%s", cmd.UseLine())
			}
			if f.run != "" && (f.at != "" || f.scenario != "") {
				return usagef("--at and --scenario require --file")
			}
			if f.file != "" {
				return a.evalScenario(f, arg[0])
			}
			out, err := fetch[events.Evaluation](cmd.Context(), a, events.VerbEval, events.EvalRun{Run: f.run, Expression: arg[0], Environment: f.environment})
			if err != nil {
				return err
			}
			return a.printEvaluation(out)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.run, "run", "", "evaluate on this `RUN`")
	flags.StringVar(&f.file, "file", "", "evaluate on a scenario in this `FILE`")
	flags.StringVar(&f.scenario, "scenario", "", "part of the `NAME` of the scenario, if the file has several")
	flags.StringVar(&f.at, "at", "", "`DURATION` after the start of the scenario (default: at its end)")
	flags.StringVar(&f.environment, "environment", "", "add the variables for the rules of this `ENVIRONMENT`: env, artifact")
	return cmd
}

func (a *app) evalScenario(f evalFlags, expression string) error {
	until := workflows.Duration(-1)
	if f.at != "" {
		var err error
		if until, err = workflows.ParseDuration(f.at); err != nil {
			return usagef("--at: %s", err)
		}
	}
	info, err := os.Stat(f.file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return usagef("%s: no such file", f.file)
	case err != nil || info.IsDir():
		return usagef("%s: --file must be a file that contains a scenario", f.file)
	}
	files, unread, err := a.readDefinitionFiles([]string{filepath.Dir(f.file)})
	if err != nil {
		return err
	}
	set, problems := parse.Files(files)
	problems = append(unread, problems...)
	name := filepath.ToSlash(filepath.Clean(f.file))
	s, err := findScenario(set.Catalog(), name, f.scenario)
	if err != nil {
		if parse.Failed(problems) {
			return a.printCheckResult(files, set, problems)
		}
		return err
	}
	c := set.Catalog()
	if f.environment != "" && c.Environments[f.environment] == nil {
		return usagef("environment %q not found", f.environment)
	}
	p, problems := parse.Expression(c, c.Workflows[s.Spec.Workflow], expression)
	if p == nil {
		out := events.Evaluation{}
		for _, problem := range problems {
			out.Problems = append(out.Problems, parse.Caret(problem))
		}
		return a.printEvaluation(out)
	}
	out, err := scenario.PlayUntil(c, s, time.Duration(until)).Evaluate(p, f.environment)
	if err != nil {
		return usagef("%s", err)
	}
	return a.printEvaluation(out)
}

// findScenario returns the scenario in file that is named part, or else the only one
// whose name contains part.
func findScenario(c *workflows.Catalog, file, part string) (*workflows.Scenario, error) {
	var list []*workflows.Scenario
	var names []string
	for _, s := range c.Scenarios {
		if filepath.ToSlash(filepath.Clean(s.Origin.Pos.File)) == file && strings.Contains(s.Metadata.Name, part) {
			list, names = append(list, s), append(names, s.Metadata.Name)
		}
	}
	if i := slices.Index(names, part); i >= 0 {
		return list[i], nil
	}
	switch {
	case len(list) == 1:
		return list[0], nil
	case len(list) > 1:
		return nil, usagef("%s has several scenarios: %s", file, strings.Join(names, "; ")).withHint("choose one with --scenario NAME")
	case part != "":
		return nil, usagef("%s has no scenario %q", file, part)
	}
	return nil, usagef("%s has no scenario", file)
}

// printEvaluation prints the result of an evaluation and returns a failure if the
// expression is invalid or has no value.
func (a *app) printEvaluation(e events.Evaluation) error {
	if len(e.Problems) > 0 {
		return &failure{exitCode: exitUsage, code: "invalid", message: "invalid expression: " + stripControlChars(strings.Join(e.Problems, "\n"))}
	}
	if err := printResult(a, e, a.printExpressionValues); err != nil {
		return err
	}
	if e.Error != "" {
		f := &failure{exitCode: exitFailed, code: "rule_error", message: "cannot evaluate the expression: " + stripControlChars(e.Error)}
		if name, ok := strings.CutPrefix(e.Error, "no such attribute(s): "); ok && (name == "env" || name == "artifact") {
			return f.withHint("%s is available only to environment rules; add --environment ENVIRONMENT", name)
		}
		return f
	}
	return nil
}

// printExpressionValues prints the value of an expression and of its subexpressions.
func (a *app) printExpressionValues(e events.Evaluation) {
	if e.Error == "" {
		fmt.Fprintln(a.stdout, formatFullValue(e.Value))
	}
	t := table{header: []string{"PART", "VALUE"}}
	for _, p := range e.Parts {
		v := formatFullValue(p.Value)
		if p.Error != "" {
			v = "error: " + p.Error
		}
		if p.Depth > 0 || e.Error != "" {
			t.rows = append(t.rows, []string{strings.Repeat("  ", p.Depth) + oneLine(p.Source), v})
		}
	}
	if len(t.rows) == 0 {
		return
	}
	if e.Error == "" {
		fmt.Fprintln(a.stdout)
	}
	t.print(a.stdout, "")
}
