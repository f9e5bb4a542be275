package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// runStatusFilters are the valid values of --status: run statuses and outcomes.
var runStatusFilters = []string{"running", "waiting", "done", events.Succeeded, events.Failed, events.Rejected,
	events.Expired, events.Cancelled, events.Superseded}

func (a *app) runsCommand() *cobra.Command {
	var q events.ListRuns
	var all bool
	var since string
	cmd := &cobra.Command{
		Use:     "runs [WORKFLOW]",
		Aliases: []string{"list"},
		Short:   "List runs, newest first",
		Example: `  penstock runs
  penstock runs checkout-release --status waiting
  penstock runs --mine
  penstock runs --by ana --environment production --since 7d
  penstock runs --status failed --limit 200 -o json`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if len(arg) > 0 {
				q.Workflow = arg[0]
			}
			if q.Limit < 1 || q.Limit > 1000 {
				return usagef("invalid --limit %d: must be between 1 and 1000", q.Limit)
			}
			if q.Status != "" && !slices.Contains(runStatusFilters, q.Status) {
				return usagef("invalid --status %q: must be one of %s", q.Status, strings.Join(runStatusFilters, ", "))
			}
			if since != "" {
				var err error
				if q.Since, err = a.parsePastTime(since); err != nil {
					return err
				}
			}
			limit, search := q.Limit, q.Mine || q.By != "" || q.Environment != "" || q.Text != ""
			var page, list events.RunList
			for {
				page = events.RunList{}
				if _, err := a.sendRequest(cmd.Context(), events.VerbList, q, &page); err != nil {
					return err
				}
				list.Runs = append(list.Runs, page.Runs...)
				if list.Next = page.Next; page.Next == "" || !all && (!search || len(list.Runs) >= limit) {
					list.Runs = nonNil(list.Runs) // encode as [] rather than null
					return printResult(a, list, func(list events.RunList) {
						if a.printRuns(list); len(list.Runs) == 0 {
							a.noteUnknownFilters(cmd.Context(), q)
						}
					})
				}
				if q.Cursor = page.Next; !all { // the server limits search time, so a page may be short
					q.Limit = limit - len(list.Runs)
				}
			}
		},
	}
	f := cmd.Flags()
	f.StringVar(&q.Status, "status", "", "only runs with this `STATUS`: running, waiting, done, or an outcome such as failed")
	f.IntVar(&q.Limit, "limit", 50, "maximum number of runs, up to 1000")
	f.StringVar(&q.Cursor, "cursor", "", "continue listing from this `CURSOR`")
	f.BoolVar(&all, "all", false, "list all runs, ignoring --limit")
	f.BoolVar(&q.Mine, "mine", false, "only runs that are waiting for your approval")
	f.StringVar(&q.By, "by", "", "only runs that this `USER` started or is an author of")
	f.StringVar(&q.Environment, "environment", "", "only runs that have entered or are waiting for this `ENVIRONMENT`")
	f.StringVar(&q.Text, "text", "", "only runs with this `TEXT` in their title, ID or commit")
	f.StringVar(&since, "since", "", "only runs started since this `TIME`: 2026-11-23, 2026-11-23T18:00:00Z, or 7d for the last 7 days")
	_ = cmd.RegisterFlagCompletionFunc("status", cobra.FixedCompletions(runStatusFilters, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// noteUnknownFilters prints a note if the workflow or environment in q is not defined.
// That is not an error, because runs outlive their definitions.
func (a *app) noteUnknownFilters(ctx context.Context, q events.ListRuns) {
	if q.Workflow == "" && q.Environment == "" {
		return
	}
	list, err := fetch[events.Definitions](ctx, a, events.VerbDefinitions, nil)
	if err != nil {
		return
	}
	isUnknown := func(kind, name string) bool {
		return name != "" && !slices.ContainsFunc(list.Definitions, func(d events.Definition) bool { return d.Kind == kind && d.Name == name })
	}
	if isUnknown(workflows.KindWorkflow, q.Workflow) {
		a.printNote("workflow %q is not defined, or you are not allowed to read it\nhint: to list the workflows: penstock definitions", q.Workflow)
	}
	environment := q.Environment[strings.LastIndexByte(q.Environment, '@')+1:] // a flag release enters FLAG@ENVIRONMENT
	if isUnknown(workflows.KindEnvironment, environment) {
		a.printNote("environment %q is not defined\nhint: %s", environment, notFoundHints[events.MissingEnvironment])
	}
}

// parsePastTime parses a date, a timestamp or a duration before now.
func (a *app) parsePastTime(s string) (time.Time, error) {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, s); err == nil {
			return t.UTC(), nil
		}
	}
	d, err := workflows.ParseDuration(s)
	if err != nil {
		return time.Time{}, usagef("invalid --since %q: use a date such as 2026-11-23, a timestamp such as 2026-11-23T18:00:00Z, or a duration such as 7d", s)
	}
	return a.now().Add(-d.D()).UTC(), nil
}

func (a *app) printRuns(list events.RunList) {
	if len(list.Runs) == 0 {
		a.printNote("no runs")
		return
	}
	t := table{header: []string{"RUN", "WORKFLOW", "STATUS", "STATE", "BY", "AGE", "ACTIVITY", "TITLE"}}
	for _, r := range list.Runs {
		t.addRow(r.ID, r.Workflow, displayStatus(r), r.State, r.RequestedBy, render.Duration(a.now().Sub(r.StartedAt)), runActivity(r), r.Title+prefixIfSet(": ", endMessage(r)))
	}
	t.print(a.stdout, "")
	if list.Next != "" {
		a.printNote("hint: to see more runs, use --cursor %s, --limit or --all", list.Next)
	}
}

// runActivity returns a short label for what an unfinished run is doing.
func runActivity(r events.RunView) string {
	if r.You {
		return "needs you"
	}
	return cmp.Or(activityLabels[r.Doing], r.Doing, "-")
}

// activityLabels has the values of RunView.Doing that are not shown as they are.
var activityLabels = map[string]string{events.DoingPeople: "needs approval", events.DoingWatching: "analyzing", events.DoingWaits: "waiting", events.DoingHeld: "on hold"}

// maxEndMessageLength is the number of characters of a run's end message in a list.
const maxEndMessageLength = 80

// endMessage returns the reason that a run ended, without its outcome and state,
// followed by any skipped members and failed cleanup tasks.
func endMessage(r events.RunView) string {
	if r.End == nil {
		return r.Message
	}
	message := r.Message
	if r.End.Cause != events.EndedInState {
		message = render.Truncate(r.End.Message, maxEndMessageLength)
	}
	return strings.Join(slices.Concat(sliceIfSet(message), sliceIfSet(render.Caveats(*r.End))), "; ")
}

// displayStatus returns a run's outcome if it has ended, and its status otherwise.
func displayStatus(r events.RunView) string { return cmp.Or(r.Outcome, r.Status) }
