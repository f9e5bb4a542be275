package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) whyCommand() *cobra.Command {
	var at int64
	cmd := &cobra.Command{
		Use:   "why RUN",
		Short: "Explain what a run is waiting for, or how it ended",
		Long: `Shows what a run is waiting for: each rule with its input values, what is
missing, who can act, who cannot and why, and the deadline. For a run that has
ended, it shows how it ended.

--at explains a single record: the input, each condition with its values, and
the transition taken. Run penstock audit show RUN to list the records.`,
		Example: `  penstock why k3f9
  penstock why k3f9 --at 14
  penstock why k3f9 -o json | jq '.waiting[].missing'`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if cmd.Flags().Changed("at") && at < 1 {
				return usagef("--at must be at least 1")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbWhy, events.GetRun{Run: arg[0], At: at}, func(why events.WhyView) {
				a.printWhy(why)
				if at == 0 && why.Run.Status == "done" && why.Run.Outcome != events.Succeeded {
					a.printFailedTests(cmd.Context(), why.Run.ID)
				}
			})
		},
	}
	cmd.Flags().Int64Var(&at, "at", 0, "explain the record with this `NUMBER`")
	return cmd
}

func (a *app) printWhy(why events.WhyView) {
	if why.At != nil {
		a.printRecordExplanation(why)
		return
	}
	fmt.Fprintf(a.stdout, "%s %s: %s\n", oneLine(why.Run.ID), oneLine(why.Run.Title), colorize(a.stdout, displayStatus(why.Run), oneLine(whyHeadline(why))))
	if from := formatOrigin(why.Run.Origin); from != "" {
		fmt.Fprintf(a.stdout, "  defined in %s\n", oneLine(from))
	}
	for _, entry := range a.localizeDecisionTimes(why.Ended, why.Run.Decisions) {
		lines := strings.Split(strings.TrimSpace(entry), "\n") // an error may end with a command's output
		fmt.Fprintf(a.stdout, "  %s\n", oneLine(lines[0]))
		for _, line := range lines[max(1, len(lines)-maxErrorOutputLines):] {
			fmt.Fprintf(a.stdout, "    | %s\n", oneLine(line))
		}
	}
	for _, r := range why.Waiting {
		a.printWaitReason(r, why.Run.Decisions)
		for _, p := range r.Plans {
			printPlanSummary(a.stdout, why.Run.ID, p)
		}
	}
	a.printOverrides(why.Run.Glass)
	a.printUndelivered(why.Run.Untold)
	if len(why.Ended) > 0 {
		a.printNote("to explain a record: penstock why %s --at NUMBER (the last is %d)", why.Run.ID, why.Run.Records)
	}
}

// maxFailedTestLines is how many failed tests penstock why names.
const maxFailedTestLines = 10

// printFailedTests prints the counts and names of a run's failed tests.
func (a *app) printFailedTests(ctx context.Context, run string) {
	var results events.RunResults
	if _, err := a.sendRequest(ctx, events.VerbResults, events.GetResults{Run: run}, &results); err != nil {
		return // an older server cannot report them
	}
	remaining := maxFailedTestLines
	for _, t := range results.Tests {
		if t.Failed == 0 {
			continue
		}
		fmt.Fprintf(a.stdout, "  %s: %s\n", oneLine(t.State), render.Tests(t.Passed, t.Failed))
		names := t.Failures[:min(len(t.Failures), remaining)]
		for _, name := range names {
			fmt.Fprintf(a.stdout, "    %s\n", oneLine(name))
		}
		if remaining -= len(names); len(names) > 0 && len(names) < t.Failed {
			fmt.Fprintf(a.stdout, "    and %d more\n", t.Failed-len(names))
		}
	}
}

// whyHeadline returns a run's status without the details that the lines below it
// give.
func whyHeadline(why events.WhyView) string {
	run := why.Run
	switch {
	case len(why.Waiting) > 0:
		return describeStatus(run)
	case run.End == nil:
		return cmp.Or(why.Short, describeStatus(run))
	case len(why.Ended) > 0 && run.End.Cause == events.EndedByState:
		return render.OutcomeLabel(run.Outcome) + " in " + run.End.State
	case len(why.Ended) > 0 && run.End.Cause == events.EndedByCancel:
		return render.OutcomeLabel(run.Outcome)
	case run.End.Cause != events.EndedInState && run.End.Message != "" && slices.ContainsFunc(why.Ended, func(line string) bool { return strings.Contains(line, run.End.Message) }):
		return render.OutcomeLabel(run.Outcome)
	}
	return describeStatus(run)
}

// localizeDecisionTimes returns lines with the times of the decisions in the user's
// time zone. The server writes them in UTC, in sentences that also have facts that a
// DecisionView lacks, such as why an approval no longer counts.
func (a *app) localizeDecisionTimes(lines []string, decisions []events.DecisionView) []string {
	var pairs []string
	for _, d := range decisions {
		for _, t := range []*time.Time{&d.At, d.From} {
			if t != nil { // the server may write a time with or without its date
				local := " " + a.formatTime(*t)
				pairs = append(pairs, " "+render.Clock{}.Time(*t), local, " "+render.Clock{Now: *t}.Time(*t), local)
			}
		}
	}
	replacer := strings.NewReplacer(pairs...)
	localized := make([]string, len(lines))
	for i, line := range lines {
		localized[i] = replacer.Replace(line)
	}
	return localized
}

// printUndelivered prints the notifications that were not delivered.
func (a *app) printUndelivered(lines []string) {
	if len(lines) > 0 {
		fmt.Fprintln(a.stdout)
	}
	for _, line := range lines {
		fmt.Fprintln(a.stdout, colorize(a.stdout, "problem", oneLine(line)))
	}
}

// describeWait returns the sentences that describe a wait reason as of a given time,
// in the local time zone. If rendering r's structured fields does not reproduce the
// server's summary, the server runs a different version. In that case it returns the
// summary unchanged and sets typed to false.
func (a *app) describeWait(r events.WaitReason, asOf time.Time) (sentences []string, typed bool) {
	if r.Summary != render.Paragraph(render.Wait(&r, render.Clock{Now: asOf})) {
		return []string{r.Summary}, false
	}
	return render.Wait(&r, a.clock()), true
}

// printWaitReason prints one thing that a run is waiting for, followed by the details
// that its description does not include. decisions are those of the run.
func (a *app) printWaitReason(r events.WaitReason, decisions []events.DecisionView) {
	sentences, typed := a.describeWait(r, a.now())
	fmt.Fprintf(a.stdout, "\n%s: %s\n", oneLine(r.State), colorize(a.stdout, "waiting", oneLine(sentences[0])))
	for _, sentence := range sentences[1:] {
		fmt.Fprintf(a.stdout, "  %s\n", oneLine(sentence))
	}
	shown := strings.Join(sentences, "\n")
	if typed && r.What == events.WaitApproval && r.Code != events.WaitCodeBlocked {
		shown += "\n" + strings.Join(r.Missing, "; ") // the first sentence already summarizes the missing approvals
	}
	isShown := func(detail string) bool { return strings.Contains(shown, detail) }
	for _, rule := range r.Rules {
		if isShown(rule.Missing) {
			rule.Missing = ""
		}
		a.printRule(rule)
	}
	list := func(name string, lines []string) {
		for i, line := range lines {
			if i > 0 {
				name = ""
			}
			fmt.Fprintf(a.stdout, "  %-10s%s\n", name, oneLine(line))
		}
	}
	listTime := func(name string, t *time.Time, suffix string) {
		if t != nil && !isShown(a.formatTime(*t)) {
			list(name, []string{a.formatRelativeTime(t, suffix)})
		}
	}
	if len(r.Rules) == 0 {
		list("rule:", slices.DeleteFunc([]string{r.Rule}, isShown))
		list("missing:", slices.DeleteFunc(slices.Clone(r.Missing), isShown))
	}
	list("received:", a.localizeDecisionTimes(r.Have, decisions))
	list("eligible:", sliceIfSet(strings.Join(r.Can, ", ")))
	list("excluded:", r.Cannot)
	listTime("since:", r.Since, "ago")
	listTime("deadline:", r.Until, "left")
	list("content:", sliceIfSet(r.Content))
	list("try:", r.Next)
}

// ruleWording is the name of a condition, and its result when true and when false.
type ruleWording struct{ subject, ifTrue, ifFalse string }

// workflowConditions has the wording of the conditions that are named after a field
// of a workflow.
var workflowConditions = map[string]ruleWording{
	"rule":   {"The approval rule", "passes", "fails"},
	"auto":   {"The condition for automatic approval", "is met", "is not met"},
	"reject": {"The condition for rejection", "is met", "is not met"},
	"when":   {`The "when" condition`, "is met", "is not met"},
}

func isWorkflowRule(r events.RuleReason) bool {
	return strings.HasPrefix(r.Of, workflows.KindWorkflow+"/")
}

func isQuorum(r events.RuleReason) bool { return r.Name == "quorum" && isWorkflowRule(r) }

// describeRule returns the subject and the predicate of a sentence that gives a
// rule's result.
func describeRule(r events.RuleReason) (subject, result string) {
	wording, ok := workflowConditions[r.Name]
	switch {
	case isQuorum(r):
		wording = ruleWording{"The quorum (" + render.Condition(r) + ")", "is met", "is not met"}
	case !ok || !isWorkflowRule(r):
		wording = ruleWording{`Rule "` + r.Name + `"`, "passes", "fails"}
	}
	switch {
	case r.Error != "":
		return wording.subject, "cannot be evaluated"
	case r.Value == true:
		return wording.subject, wording.ifTrue
	case r.Value == false:
		return wording.subject, wording.ifFalse
	}
	return wording.subject, "evaluates to " + formatCompactValue(r.Value)
}

// printRule prints a rule's result, its inputs and what is missing.
func (a *app) printRule(r events.RuleReason) {
	subject, result := describeRule(r)
	color := ""
	switch {
	case r.Error != "":
		color = "problem"
	case r.Value == true:
		color = "ok"
	case r.Value == false:
		color = "waiting"
	}
	fmt.Fprintf(a.stdout, "  %s %s", oneLine(subject), colorize(a.stdout, color, result))
	if r.Missing != "" {
		fmt.Fprintf(a.stdout, ": %s", oneLine(r.Missing))
	}
	fmt.Fprintln(a.stdout)
	if !isQuorum(r) {
		fmt.Fprintf(a.stdout, "    %s\n", oneLine(r.Source))
	}
	if r.Error != "" {
		fmt.Fprintf(a.stdout, "    error: %s\n", oneLine(r.Error))
	}
	a.printRuleParts(r.Parts)
	if r.Residual != "" && r.Value != true && r.Residual != r.Source {
		fmt.Fprintf(a.stdout, "    unresolved: %s\n", oneLine(r.Residual))
	}
	if r.At != "" {
		fmt.Fprintf(a.stdout, "    in %s, %s\n", oneLine(r.Of), oneLine(r.At))
	}
}

// maxRuleParts is the number of subexpressions shown for a rule; -o json includes
// all.
const maxRuleParts = 12

// printRuleParts prints the value of each subexpression of a rule, excluding the
// root.
func (a *app) printRuleParts(parts []events.EvaluationPart) {
	shown := 0
	for _, p := range parts {
		if p.Depth == 0 {
			continue
		}
		if shown++; shown > maxRuleParts {
			fmt.Fprintf(a.stdout, "      … %d more parts; use -o json to see all\n", len(parts)-1-maxRuleParts)
			return
		}
		v := formatValueSummary(p.Value)
		if p.Error != "" {
			v = "error: " + oneLine(p.Error)
		}
		fmt.Fprintf(a.stdout, "    %s%s = %s\n", strings.Repeat("  ", p.Depth), oneLine(p.Source), v)
	}
}

// printRecordExplanation prints the cause, decisions and effects of one record.
func (a *app) printRecordExplanation(why events.WhyView) {
	at := why.At
	fmt.Fprintf(a.stdout, "%s %s, record %d at %s\n", oneLine(why.Run.ID), oneLine(why.Run.Title), at.Record, a.formatTime(at.Time))
	fmt.Fprintf(a.stdout, "  %s\n", oneLine(at.Cause))
	if at.Answer != "" {
		fmt.Fprintf(a.stdout, "  %s\n", colorize(a.stdout, "refused", oneLine(at.Answer)))
	}
	section := func(name string, some bool) {
		if some {
			fmt.Fprintf(a.stdout, "\n%s\n", name)
		}
	}
	section("Decisions:", len(at.Decisions) > 0)
	for _, r := range at.Decisions {
		a.printRule(r)
	}
	section("Effects:", len(at.Happened) > 0)
	for _, line := range at.Happened {
		fmt.Fprintf(a.stdout, "  %s\n", oneLine(line))
	}
	section("Status after this record:", len(why.Waiting) > 0)
	for _, r := range why.Waiting {
		sentences, _ := a.describeWait(r, at.Time)
		fmt.Fprintf(a.stdout, "  %s: %s\n", oneLine(r.State), oneLine(render.Paragraph(sentences)))
	}
}
