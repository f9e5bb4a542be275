package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/scenario"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// testFlags are the flags of penstock test.
type testFlags struct {
	run      string
	verbose  bool
	junit    string
	coverMin int
	generate bool
	out      string
	mutate   bool
	strict   bool
}

func (a *app) testCommand() *cobra.Command {
	var f testFlags
	cmd := &cobra.Command{
		Use:   "test FILE|DIR|-...",
		Short: "Test workflows with their scenarios, without a server",
		Long: `Runs scenarios, which are tests of workflows, in virtual time using the engine's
own code. No server is needed. It shows unexpected results, the path of each
run, and the coverage of each workflow.

The exit code is 0 if all scenarios pass, 1 if one fails or --cover-min is not
reached, and 2 if the files have errors.

--generate writes scenarios for uncovered transitions. --mutate changes the
rules one at a time and lists the changes that no scenario detects; with
--strict, any undetected change fails the test.`,
		Example: `  penstock test penstock/
  penstock test penstock/ -v --run 'second approver'
  penstock test penstock/ --cover-min 90 --junit report.xml
  penstock test penstock/ --generate --out penstock/generated_test.yaml
  penstock test penstock/ --mutate`,
		Args: requireFileArgs,
		RunE: func(cmd *cobra.Command, arg []string) error {
			defer exitOnSignal(cmd.Context())()
			return a.runTests(f, arg)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.run, "run", "", "only scenarios whose \"workflow: name\" matches `REGEX`")
	flags.BoolVarP(&f.verbose, "verbose", "v", false, "show the path of each scenario, and what is not covered")
	flags.StringVar(&f.junit, "junit", "", "also write a JUnit report to `FILE`")
	flags.IntVar(&f.coverMin, "cover-min", 0, "fail if less than `PERCENT` of a workflow is covered")
	flags.BoolVar(&f.generate, "generate", false, "write scenarios for transitions that are not covered")
	flags.StringVar(&f.out, "out", "", "new `FILE` for the scenarios of --generate (default: stdout)")
	flags.BoolVar(&f.mutate, "mutate", false, "change rules one at a time and list changes that no scenario detects")
	flags.BoolVar(&f.strict, "strict", false, "with --mutate: fail if a change is not detected")
	return cmd
}

func (f *testFlags) validate() (*regexp.Regexp, error) {
	switch {
	case f.coverMin < 0 || f.coverMin > 100:
		return nil, usagef("invalid --cover-min %d: must be between 0 and 100", f.coverMin)
	case f.out != "" && !f.generate:
		return nil, usagef("--out requires --generate")
	case f.strict && !f.mutate:
		return nil, usagef("--strict requires --mutate")
	case f.generate && f.mutate:
		return nil, usagef("use either --generate or --mutate")
	}
	if _, err := os.Stat(f.out); f.out != "" && err == nil {
		return nil, usagef("%s already exists and will not be overwritten", f.out)
	}
	only, err := regexp.Compile(f.run)
	if err != nil {
		return nil, usagef("--run %q is not a valid regular expression: %s", f.run, strings.TrimPrefix(err.Error(), "error parsing regexp: "))
	}
	return only, nil
}

// testResults holds the results of penstock test.
type testResults struct {
	catalog  *workflows.Catalog
	results  []*scenario.Result // in file order
	coverage []*scenario.Coverage
	failed   int

	mutants   int // number of mutants tried
	survivors []*scenario.Mutant
}

func (a *app) runTests(f testFlags, arg []string) error {
	only, err := f.validate()
	if err != nil {
		return err
	}
	files, unread, err := a.readDefinitionFiles(arg)
	if err != nil {
		return err
	}
	set, problems := parse.Files(files)
	if problems = append(unread, problems...); parse.Failed(problems) {
		return a.printCheckResult(files, set, problems)
	}
	t := runScenarios(set.Catalog(), only)
	if f.generate {
		t.addUntestedWorkflows()
		return a.generateScenarios(f, t)
	}
	if n := len(set.Catalog().Scenarios); len(t.results) == 0 && n > 0 {
		return usagef("--run %q matches none of the %s in %s", f.run, render.Count(n, "scenario"), strings.Join(arg, ", ")).
			withHint(`the pattern is matched against "workflow: name"; run penstock test -v to list the scenarios`)
	}
	if len(t.results) == 0 {
		return usagef("no scenarios found in %s", strings.Join(arg, ", ")).withHint("a scenario is a document of kind Scenario; penstock init creates one")
	}
	if f.mutate && t.failed == 0 {
		t.runMutationTests()
	}
	if f.junit != "" {
		if err := writeJUnit(f.junit, t); err != nil {
			return err
		}
	}
	if err := printResult(a, newTestReport(t), func(testReport) { a.printTestResults(f, t) }); err != nil {
		return err
	}
	return t.exitError(f)
}

// runScenarios runs the scenarios that match filter in parallel. The results are in
// file order.
func runScenarios(c *workflows.Catalog, filter *regexp.Regexp) *testResults {
	var list []*workflows.Scenario
	for _, s := range c.Scenarios {
		if filter.MatchString(s.Spec.Workflow + ": " + s.Metadata.Name) {
			list = append(list, s)
		}
	}
	t := &testResults{catalog: c, results: make([]*scenario.Result, len(list))}
	forEachParallel(len(list), func(i int) { t.results[i] = scenario.Play(c, list[i]) })
	byName := map[string]*scenario.Coverage{}
	for _, r := range t.results {
		name := r.Scenario.Spec.Workflow
		if byName[name] == nil {
			byName[name] = scenario.NewCoverage(c, name)
			t.coverage = append(t.coverage, byName[name])
		}
		byName[name].Add(r)
		if !r.Passed() {
			t.failed++
		}
	}
	slices.SortFunc(t.coverage, func(a, b *scenario.Coverage) int { return strings.Compare(a.Workflow, b.Workflow) })
	return t
}

// scenariosFor returns the scenarios that were run for a workflow.
func (t *testResults) scenariosFor(workflow string) (list []*workflows.Scenario) {
	for _, r := range t.results {
		if r.Scenario.Spec.Workflow == workflow {
			list = append(list, r.Scenario)
		}
	}
	return list
}

// addUntestedWorkflows adds empty coverage for each workflow that has no scenario.
func (t *testResults) addUntestedWorkflows() {
	for name := range t.catalog.Workflows {
		if !slices.ContainsFunc(t.coverage, func(c *scenario.Coverage) bool { return c.Workflow == name }) {
			t.coverage = append(t.coverage, scenario.NewCoverage(t.catalog, name))
		}
	}
	slices.SortFunc(t.coverage, func(a, b *scenario.Coverage) int { return strings.Compare(a.Workflow, b.Workflow) })
}

// forEachParallel calls do for 0 to n-1, using all processors.
func forEachParallel(n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				do(i)
			}
		})
	}
	wg.Wait()
}

// exitError returns the command's failure, or nil if the tests passed.
func (t *testResults) exitError(f testFlags) error {
	if t.failed > 0 {
		return &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf("%d of %s failed", t.failed, render.Count(len(t.results), "scenario"))}
	}
	if f.strict && len(t.survivors) > 0 {
		return &failure{exitCode: exitFailed, code: "unnoticed", message: fmt.Sprintf("no scenario detects %s to the rules", render.Count(len(t.survivors), "change"))}
	}
	var below []string
	for _, c := range t.coverage {
		if p := percent(c.Count("")); p < f.coverMin {
			below = append(below, fmt.Sprintf("%s %d%%", c.Workflow, p))
		}
	}
	if len(below) > 0 {
		fail := &failure{exitCode: exitFailed, code: "uncovered", message: fmt.Sprintf("coverage is below %d%%: %s", f.coverMin, strings.Join(below, ", "))}
		if !f.verbose {
			return fail.withHint("-v shows what is not covered; --generate writes scenarios")
		}
		return fail
	}
	return nil
}

func percent(part, total int) int {
	if total == 0 {
		return 100
	}
	return 100 * part / total
}

// printTestResults prints the failed scenarios and the coverage table.
func (a *app) printTestResults(f testFlags, t *testResults) {
	for _, r := range t.results {
		switch {
		case !r.Passed():
			a.printFailedScenario(r)
		case f.verbose:
			fmt.Fprintf(a.stdout, "%s  %s: %s (%s)\n", colorize(a.stdout, "ok", "ok  "), r.Scenario.Spec.Workflow, oneLine(r.Scenario.Metadata.Name), formatScenarioEnd(r))
			a.printTimeline(r, "        ")
		}
	}
	covered := table{header: []string{"WORKFLOW", "SCENARIOS", "PASSED", "STATES", "TRANSITIONS", "RULES", "COVERED"}}
	for _, c := range t.coverage {
		passed := 0
		for _, r := range t.results {
			if r.Scenario.Spec.Workflow == c.Workflow && r.Passed() {
				passed++
			}
		}
		covered.addRow(c.Workflow, fmt.Sprint(c.Scenarios), fmt.Sprint(passed), formatFraction(c.Count(scenario.SortState)),
			formatFraction(c.Count(scenario.SortTransition)), formatFraction(c.Count(scenario.SortRule)), fmt.Sprintf("%d%%", percent(c.Count(""))))
	}
	covered.print(a.stdout, "")
	if f.verbose {
		a.printUncovered(t)
	}
	if f.mutate && t.failed == 0 {
		a.printMutants(t)
	}
}

// generateScenarios writes scenarios for uncovered transitions to stdout or a file.
// Notes about them go to stderr.
func (a *app) generateScenarios(f testFlags, t *testResults) error {
	var b bytes.Buffer
	n, left := 0, 0
	for _, c := range t.coverage {
		for _, g := range scenario.Generate(t.catalog, c.Workflow, t.scenariosFor(c.Workflow), forEachParallel) {
			p, err := parse.EncodeScenario(g.Scenario)
			if err != nil {
				return err
			}
			if n++; n > 1 {
				b.WriteString("---\n")
			}
			b.Write(p)
			c.Add(scenario.Play(t.catalog, g.Scenario))
		}
		for _, it := range c.Items {
			if !it.Covered && it.Sort != scenario.SortRule {
				left++
				a.printNote("%s: cannot generate a scenario for %s %s", it.Pos, it.Sort, oneLine(it.Name))
			}
		}
	}
	switch {
	case n == 0 && left == 0:
		a.printNote("every state and transition is covered")
		return nil
	case n == 0:
		return &failure{exitCode: exitFailed, code: "failed", message: "no scenario could be generated"}
	case f.out == "":
		_, err := a.stdout.Write(b.Bytes())
		return err
	}
	file, err := os.OpenFile(f.out, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err == nil {
		_, err = file.Write(b.Bytes())
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		return &failure{exitCode: exitFailed, code: "failed", message: err.Error()}
	}
	a.printNote("wrote %s to %s", render.Count(n, "scenario"), f.out)
	return nil
}

func formatFraction(part, total int) string { return fmt.Sprintf("%d/%d", part, total) }

// formatScenarioEnd describes how and when a scenario's run ended.
func formatScenarioEnd(r *scenario.Result) string {
	switch {
	case r.At == "":
		return "not started"
	case r.Outcome == "":
		return "waiting in " + r.At + " after " + workflows.ShortDuration(r.Took)
	}
	return render.Outcome(r.Outcome) + " after " + workflows.ShortDuration(r.Took)
}

func (a *app) printFailedScenario(r *scenario.Result) {
	fmt.Fprintf(a.stdout, "%s  %s: %s (%s)\n", colorize(a.stdout, "problem", "FAIL"), r.Scenario.Spec.Workflow, oneLine(r.Scenario.Metadata.Name), r.Scenario.Origin.Pos)
	for _, f := range r.Failures {
		fmt.Fprintf(a.stdout, "  %s: %s\n", f.Pos, oneLine(f.Text))
		for _, line := range diffLines(f.Want, f.Got) {
			word := map[byte]string{'-': "ok", '+': "problem"}[line[0]]
			fmt.Fprintf(a.stdout, "      %s\n", colorize(a.stdout, word, stripControlChars(line)))
		}
	}
	fmt.Fprintf(a.stdout, "  timeline:\n")
	a.printTimeline(r, "      ")
	if len(r.Waiting) > 0 {
		fmt.Fprintf(a.stdout, "  still waiting:\n")
		for _, reason := range r.Waiting {
			fmt.Fprintf(a.stdout, "      %s: %s\n", oneLine(reason.State), oneLine(render.Paragraph(render.Wait(&reason, scenarioClock))))
			for _, line := range formatRuleErrors(reason) {
				fmt.Fprintf(a.stdout, "        %s\n", colorize(a.stdout, "problem", oneLine(line)))
			}
		}
	}
	fmt.Fprintln(a.stdout)
}

// formatRuleErrors returns the position, source and error of each condition that
// cannot be evaluated.
func formatRuleErrors(r events.WaitReason) (lines []string) {
	for _, rule := range r.Rules {
		if rule.Error != "" {
			lines = append(lines, fmt.Sprintf("%s: %q: %s", rule.At, rule.Source, rule.Error))
		}
	}
	return lines
}

// scenarioClock formats a scenario's virtual times. It uses UTC, so that the output
// is the same on every machine.
var scenarioClock render.Clock

// maxTimelineLines is the number of timeline entries printed for a scenario.
const maxTimelineLines = 200

// printTimeline prints a scenario's events with their virtual times.
func (a *app) printTimeline(r *scenario.Result, indent string) {
	for i, m := range r.Story {
		if i == maxTimelineLines {
			fmt.Fprintf(a.stdout, "%s… %d more\n", indent, len(r.Story)-i)
			return
		}
		state, text, w := m.Event.Data.State, m.Text, ""
		if m.Event.Type != "" {
			text, w = describeEvent(m.Event.Type, &m.Event.Data, scenarioClock), eventStatus(m.Event.Type, &m.Event.Data)
		}
		if m.Run != "" {
			state = m.Run + "." + state
		}
		fmt.Fprintf(a.stdout, "%s+%-10s  %-14s  %s\n", indent, workflows.ShortDuration(m.At), oneLine(cmp.Or(state, "-")), colorize(a.stdout, w, oneLine(text)))
	}
}

// runMutationTests changes each workflow's rules one at a time and runs its
// scenarios until one detects the change.
func (t *testResults) runMutationTests() {
	for _, c := range t.coverage {
		list, mutants := t.scenariosFor(c.Workflow), scenario.Mutants(t.catalog, c.Workflow)
		noticed := make([]bool, len(mutants))
		forEachParallel(len(mutants), func(i int) { noticed[i] = mutants[i].Noticed(list) })
		t.mutants += len(mutants)
		for i, m := range mutants {
			if !noticed[i] {
				t.survivors = append(t.survivors, m)
			}
		}
	}
}

func (a *app) printMutants(t *testResults) {
	fmt.Fprintf(a.stdout, "\n%s to the rules, %d detected\n", render.Count(t.mutants, "change"), t.mutants-len(t.survivors))
	if len(t.survivors) > 0 {
		fmt.Fprintln(a.stdout, "not detected by any scenario:")
	}
	for _, m := range t.survivors {
		fmt.Fprintf(a.stdout, "  %s: %s\n", m.Pos, oneLine(m.What))
	}
}

func (a *app) printUncovered(t *testResults) {
	for _, c := range t.coverage {
		first := true
		for _, it := range c.Items {
			if it.Covered {
				continue
			}
			if first {
				fmt.Fprintf(a.stdout, "\n%s, not covered:\n", c.Workflow)
				first = false
			}
			fmt.Fprintf(a.stdout, "  %s: %s %s\n", it.Pos, it.Sort, oneLine(it.Name))
		}
	}
}

// diffLines returns a line diff of two lists, with the prefixes "  " (both), "- "
// (want only) and "+ " (got only).
func diffLines(want, got []string) []string {
	common := make([][]int, len(want)+1) // length of the longest common subsequence of want[i:] and got[j:]
	for i := range common {
		common[i] = make([]int, len(got)+1)
	}
	for i := len(want) - 1; i >= 0; i-- {
		for j := len(got) - 1; j >= 0; j-- {
			if common[i][j] = max(common[i+1][j], common[i][j+1]); want[i] == got[j] {
				common[i][j] = 1 + common[i+1][j+1]
			}
		}
	}
	var out []string
	i, j := 0, 0
	for i < len(want) || j < len(got) {
		switch {
		case i < len(want) && j < len(got) && want[i] == got[j]:
			out = append(out, "  "+want[i])
			i, j = i+1, j+1
		case i < len(want) && (j == len(got) || common[i+1][j] >= common[i][j+1]):
			out = append(out, "- "+want[i])
			i++
		default:
			out = append(out, "+ "+got[j])
			j++
		}
	}
	return out
}

// writeJUnit writes a JUnit XML report to the named file.
func writeJUnit(name string, t *testResults) error {
	p, err := encodeJUnit(t)
	if err == nil {
		err = os.WriteFile(name, p, 0o644)
	}
	if err != nil {
		return &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf("cannot write the report: %s", err)}
	}
	return nil
}
