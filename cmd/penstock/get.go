package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) getCommand() *cobra.Command {
	var exitStatus bool
	cmd := &cobra.Command{
		Use:   "get RUN",
		Short: "Show a run's state, history and what it is waiting for",
		Long: `Shows a run. RUN is its ID or a unique prefix of the ID, here and in every other
command with a RUN argument.`,
		Example: `  penstock get k3f9
  penstock get k3f9 -o json | jq .path
  penstock get k3f9 --exit-status    # 6 if it is waiting for user action, 7 if it failed`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			run, err := fetch[events.RunView](cmd.Context(), a, events.VerbGet, events.GetRun{Run: arg[0]})
			if err == nil {
				err = printResult(a, run, a.printRun)
			}
			if err != nil || !exitStatus {
				return err
			}
			return runExitStatus(run, true)
		},
	}
	cmd.Flags().BoolVar(&exitStatus, "exit-status", false, "exit with 6 if the run is waiting for user action, 7 if it did not succeed")
	return cmd
}

func (a *app) printRun(r events.RunView) {
	w := a.stdout
	ended := ""
	if r.EndedAt != nil {
		ended = a.formatTime(*r.EndedAt) + ", after " + render.Duration(r.EndedAt.Sub(r.StartedAt))
	}
	printFields(w, "", "Run", r.ID, "Title", r.Title, "Workflow", joinWords(r.Workflow, parenthesizeList("", sliceIfSet(shortDigest(r.Definition)))),
		"From", formatOrigin(r.Origin), "Status", describeStatus(r), "Reason", r.Reason, "State", r.State, "Parent", r.Parent, "Children", strings.Join(r.Children, ", "), "Requested by", r.RequestedBy, "Authors", strings.Join(r.Authors, ", "),
		"Cause", strings.Trim(formatCause(r.Cause), "()"), "Started", a.formatRelativeTime(&r.StartedAt, "ago"),
		"Ended", ended, "Records", strconv.FormatInt(r.Records, 10))
	for _, part := range []struct {
		title  string
		values map[string]any
	}{{"Inputs", r.Inputs}, {"Outputs", r.Outputs}} {
		if len(part.values) > 0 {
			fmt.Fprintf(w, "\n%s:\n", part.title)
			printFields(w, "  ", flattenToPairs("", part.values, formatCompactValue)...)
		}
	}
	a.printRunPath(r.Path)
	a.printDecisions(r.Decisions)
	a.printTasks(r.Tasks)
	for _, reason := range r.Waiting {
		reason.Rules = nil // omit the rules; penstock why prints them
		a.printWaitReason(reason, r.Decisions)
	}
	a.printOverrides(r.Glass)
	a.printUndelivered(r.Untold)
}

// formatOrigin describes where a definition came from: "penstock/release.yaml in
// git+https://… at 1f2e3d4c5b6a, by ana@acme.example".
func formatOrigin(o *events.Origin) string {
	if o == nil {
		return ""
	}
	text := o.File
	if o.Source != "" {
		text = joinWords(o.File, "in "+o.Source)
	}
	if o.Commit != "" {
		text += " at " + shortCommit(o.Commit)
	}
	if o.Author != "" {
		text += ", by " + o.Author
	}
	return text
}

// shortCommit abbreviates a commit hash to 12 characters.
func shortCommit(hash string) string { return hash[:min(len(hash), 12)] }

func sliceIfSet(s string) []string {
	if s == "" {
		return nil
	}
	return []string{s}
}

func (a *app) printRunPath(path []events.Step) {
	t := table{header: []string{"STATE", "OUTCOME", "ENTERED", "DURATION", "RESULT"}}
	for _, s := range path {
		state, outcome, took := s.State, s.Outcome, ""
		if s.Visit > 1 {
			state += " #" + strconv.Itoa(s.Visit)
		}
		if s.LeftAt != nil {
			took = render.Duration(s.LeftAt.Sub(s.EnteredAt))
		} else if outcome == "" {
			outcome = "…"
		}
		t.addRow(state, outcome, a.formatTime(s.EnteredAt), took, joinWords(formatKeyValues(s.Outputs), formatTaskError(s.Error)))
	}
	t.printSection(a.stdout, "Path:")
}

// printDecisions prints the decisions on a run's approvals, with each user's roles.
func (a *app) printDecisions(list []events.DecisionView) {
	t := table{header: []string{"STATE", "USER", "DECISION", "ROLES", "TIME", "COMMENT"}}
	for _, d := range list {
		word := render.Decision(d.Decision)
		switch {
		case d.Decision == events.Delegate:
			word = "delegated to " + d.To
		case d.From != nil:
			word += ", effective " + a.formatTime(*d.From)
		}
		if d.Stale {
			word += " (stale: the content has changed)"
		}
		t.addRow(d.State, d.By, word, strings.Join(d.Roles, ", "), a.formatTime(d.At), d.Comment)
	}
	t.printSection(a.stdout, "Decisions:")
}

// taskStatusLabels has the values of TaskView.Status that are not shown as they are.
var taskStatusLabels = map[string]string{"locked": "waiting for environment", "barred": "not allowed in pool", "cancelling": "canceling", "child": "waiting for child run",
	"between": "between steps", "asking": "waiting for approval", "sharing": "updating flag", "undoing": "rolling back"}

func taskStatusLabel(status string) string { return cmp.Or(taskStatusLabels[status], status) }

func (a *app) printTasks(tasks []events.TaskView) {
	t := table{header: []string{"STATE", "KIND", "ATTEMPT", "STATUS", "WORKER", "RUNNING", "NOTE"}}
	for _, k := range tasks {
		status, running := taskStatusLabel(k.Status), ""
		if k.Outcome != "" {
			status = k.Outcome
		} else if k.StartedAt != nil {
			running = render.Duration(a.now().Sub(*k.StartedAt))
		}
		t.addRow(k.State, k.Kind, strconv.Itoa(k.Attempt), status, k.Worker, running, joinWords(k.Progress, prefixIfSet("run ", k.Child), formatTaskError(k.Error)))
	}
	t.printSection(a.stdout, "Tasks:")
}

// describeStatus returns a run's status or, if it has ended, its outcome and the
// reason.
func describeStatus(r events.RunView) string {
	switch {
	case r.Outcome == "":
		return render.Capitalize(r.Status)
	case r.End != nil:
		return render.End(r.Outcome, *r.End)
	}
	return cmp.Or(r.Short, render.OutcomeLabel(r.Outcome)) // older servers do not set End
}

// formatRelativeTime formats t with its distance from now: "… (3m12s ago)" or "… (2h
// left)". suffix is "ago" or "left"; a past deadline always uses "ago".
func (a *app) formatRelativeTime(t *time.Time, suffix string) string {
	if t == nil {
		return ""
	}
	if suffix == "left" && t.Before(a.now()) {
		suffix = "ago"
	}
	return a.formatTime(*t) + " (" + render.Duration(t.Sub(a.now()).Abs()) + " " + suffix + ")"
}

// runExitStatus returns the failure, if any, whose exit code reports the run's
// status. A run that is waiting for user action is a failure only if failIfWaiting
// is set.
func runExitStatus(r events.RunView, failIfWaiting bool) error {
	switch {
	case r.Status == "waiting" && failIfWaiting:
		return (&failure{exitCode: exitWaiting, code: "waiting", message: "run " + r.ID + " is waiting for user action in state " + r.State}).
			withHint("penstock why %s", r.ID)
	case r.Outcome == events.Superseded && r.End != nil:
		return &failure{exitCode: exitRunFailed, code: "run_failed", message: "run " + r.ID + " was superseded" + prefixIfSet(": ", oneLine(r.End.Message))}
	case r.Outcome == events.Superseded && r.Short != "": // older servers do not set End
		return &failure{exitCode: exitRunFailed, code: "run_failed", message: "run " + r.ID + " ended: " + oneLine(r.Short)}
	case r.Status == "done" && r.Outcome != events.Succeeded:
		return (&failure{exitCode: exitRunFailed, code: "run_failed", message: "run " + r.ID + " " + render.Outcome(r.Outcome)}).
			withHint("penstock why %s", r.ID)
	}
	return nil
}
