package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// backtestOutput is the JSON output of penstock backtest.
type backtestOutput struct {
	From        time.Time            `json:"from"`
	To          time.Time            `json:"to,omitzero"`
	Tested      int                  `json:"tested"`
	Blocked     int                  `json:"blocked"`
	Allowed     int                  `json:"allowed"`
	Unknown     int                  `json:"unknown"`
	Hidden      int                  `json:"hidden"`
	Differences []events.BacktestRun `json:"differences"`
	Untested    []string             `json:"untested"`
	Kept        []string             `json:"kept"`
	Warnings    []string             `json:"warnings"`
}

func (a *app) backtestCommand() *cobra.Command {
	var files []string
	var since, until string
	var request events.Backtest
	cmd := &cobra.Command{
		Use:   "backtest -f FILE|DIR|-",
		Short: "Show which recorded runs a rule change would have blocked or allowed",
		Long: `Evaluates changed gates, approval rules, environment requirements, deployment
windows and policies against the runs that started in a period, and compares the
results with those of the active definitions. It lists each run that would be
blocked or newly allowed, the rule that decides, and whether the run was later
rolled back. A rule that needs a value that was not recorded is "unknown".

The backtest changes nothing, and covers only the runs that you may read.

The exit code is 0 if no result changes, 1 if any changes or is unknown, and 2 or
higher for errors.`,
		Example: `  penstock backtest -f penstock/ --since 90d
  penstock backtest -f policy.yaml --workflow release --since 2026-10-01 --until 2026-12-31
  penstock backtest -f penstock/ -o json | jq '.differences[] | select(.rolledBack)'`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if len(files) == 0 {
				return usagef("penstock backtest requires -f FILE, DIR or -").withHint("penstock backtest -f penstock/ --since 90d")
			}
			if request.From, request.To, err = events.Since(since, until, a.now()); err != nil {
				return usagef("%v", err)
			}
			sources, unread, err := a.readSourceFiles(files)
			if err != nil {
				return asDiffFailure(err)
			}
			if request.Files = sources; a.printProblems(unread) {
				return usagef("cannot run the backtest, because some files are unreadable")
			}
			out, err := a.fetchBacktest(cmd.Context(), request)
			if err != nil {
				return asDiffFailure(err)
			}
			if out.Tested == 0 && out.Hidden > 0 {
				return &failure{exitCode: exitDenied, code: events.CodeDenied, message: "nothing was tested: you are not allowed to read any run in this period"}
			}
			if err := printResult(a, out, a.printBacktest); err != nil {
				return err
			}
			return diffExitStatus(len(out.Differences) > 0)
		},
	}
	f := cmd.Flags()
	f.StringArrayVarP(&files, "filename", "f", nil, "`FILE` or directory with the changed definitions, - for stdin; repeatable")
	f.StringVar(&since, "since", "90d", "`LENGTH` of the period (90d, 12w), or its first day")
	f.StringVar(&until, "until", "", "last `DAY` of the period (default: now)")
	f.StringVar(&request.Workflow, "workflow", "", "only runs of this `WORKFLOW`")
	f.BoolVar(&request.Prune, "prune", false, "test without the policies from the same source that are no longer in the files")
	return cmd
}

// fetchBacktest requests every page of a backtest, and shows progress on a terminal.
func (a *app) fetchBacktest(ctx context.Context, request events.Backtest) (backtestOutput, error) {
	out := backtestOutput{From: request.From, To: request.To, Differences: []events.BacktestRun{}, Untested: []string{}, Kept: []string{}, Warnings: []string{}}
	showProgress := isTerminal(a.stderr)
	if showProgress {
		defer fmt.Fprint(a.stderr, "\r\x1b[K")
	}
	var scanned uint64
	for more := true; more; more = request.Cursor != "" {
		var page events.BacktestPage
		if _, err := a.sendRequestWithTimeout(ctx, a.longRequestTimeout(), events.VerbBacktest, request, &page); err != nil {
			return out, err
		}
		out.Tested, out.Hidden, scanned, request.Cursor = out.Tested+page.Tested, out.Hidden+page.Hidden, scanned+page.Scanned, page.Next
		out.Differences, out.Untested, out.Kept = append(out.Differences, page.Differences...), append(out.Untested, page.Untested...), append(out.Kept, page.Kept...)
		out.Warnings = append(out.Warnings, page.Warnings...)
		if showProgress {
			fmt.Fprintf(a.stderr, "\r%s  %s tested\x1b[K", progressBar(scanned, scanned+page.Remaining), render.Count(out.Tested, "run"))
		}
	}
	slices.SortStableFunc(out.Differences, func(a, b events.BacktestRun) int { return a.StartedAt.Compare(b.StartedAt) })
	counts := map[string]int{}
	for _, d := range out.Differences {
		counts[d.Result]++
	}
	out.Blocked, out.Allowed, out.Unknown = counts[events.BacktestBlocked], counts[events.BacktestAllowed], counts[events.BacktestUnknown]
	return out, nil
}

func progressBar(done, total uint64) string {
	const width = 30
	filled := int(width * done / max(total, 1))
	return fmt.Sprintf("[%s%s] %3d%%", strings.Repeat("#", filled), strings.Repeat("-", width-filled), 100*done/max(total, 1))
}

var backtestHeadings = [][2]string{
	{events.BacktestBlocked, "Would be blocked"}, {events.BacktestAllowed, "Would be newly allowed"}, {events.BacktestUnknown, "Unknown"},
}

func (a *app) printBacktest(out backtestOutput) {
	var totals []string
	for _, heading := range backtestHeadings {
		runs := slices.DeleteFunc(slices.Clone(out.Differences), func(d events.BacktestRun) bool { return d.Result != heading[0] })
		if len(runs) == 0 {
			continue
		}
		fmt.Fprintf(a.stdout, "%s:\n", heading[1])
		rolledBack := 0
		for _, d := range runs {
			a.printBacktestRun(d)
			rolledBack += min(len(d.RolledBack), 1)
		}
		fmt.Fprintln(a.stdout)
		totals = append(totals, fmt.Sprintf("%d %s (%d later rolled back)", len(runs), heading[0], rolledBack))
	}
	if len(out.Untested) > 0 {
		fmt.Fprintln(a.stdout, "Not tested, because recorded runs cannot show their effect:")
		for _, line := range out.Untested {
			fmt.Fprintln(a.stdout, "  "+oneLine(line))
		}
		fmt.Fprintln(a.stdout)
	}
	if out.Tested == 0 {
		fmt.Fprintln(a.stdout, "Nothing was tested: no run started in this period.")
	} else {
		fmt.Fprintf(a.stdout, "Tested %s since %s: %s.\n", render.Count(out.Tested, "run"), out.From.Format(time.DateOnly), cmp.Or(strings.Join(totals, ", "), "no differences"))
	}
	if out.Hidden > 0 {
		a.printNote("%s not tested: you do not have permission to read them", render.Count(out.Hidden, "run"))
	}
	for _, warning := range out.Warnings {
		a.printNote("warning: %s", oneLine(warning))
	}
	if len(out.Kept) > 0 {
		a.printNote("still active but not in the files: %s; add --prune to test their removal", strings.Join(out.Kept, ", "))
	}
}

func (a *app) printBacktestRun(d events.BacktestRun) {
	history := "not finished"
	if d.Outcome != "" {
		history = render.Outcome(d.Outcome)
	}
	for _, r := range d.RolledBack {
		history += fmt.Sprintf(", rolled back in %s on %s", r.Environment, r.At.Format(time.DateOnly))
	}
	fmt.Fprintf(a.stdout, "  %s  %s  %s  (%s)\n", d.Run, a.formatTime(d.StartedAt), oneLine(d.Title), history)
	for _, c := range d.Clauses {
		rule := joinWords(c.Kind, quoteIfSet(c.Name), "of "+c.Document, prefixIfSet("at ", c.State))
		if c.Result == events.BacktestAllowed {
			rule = "stopped by the active " + rule
		} else if c.Result != d.Result {
			rule += " (" + c.Result + ")"
		}
		fmt.Fprintln(a.stdout, "    "+oneLine(rule+prefixIfSet(": ", cmp.Or(c.Part, c.Source))))
		var values []string
		for _, path := range slices.Sorted(maps.Keys(c.Values)) {
			values = append(values, path+" = "+c.Values[path])
		}
		if detail := joinWords(c.Reason, a.formatUntil(c.Until), parenthesizeList("", values)); detail != "" {
			fmt.Fprintln(a.stdout, "      "+oneLine(detail))
		}
	}
}
