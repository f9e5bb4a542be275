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

// decisionTTL is how long a decision stays valid in transit. It is short because
// users decide based on the current state of the run.
const decisionTTL = 5 * time.Minute

func (a *app) approveCommand() *cobra.Command {
	return a.decideCommand(events.Approve, &cobra.Command{
		Use:   "approve [RUN] [STATE]",
		Short: "Approve a run that is waiting for approval",
		Example: `  penstock approve
  penstock approve k3f9
  penstock approve k3f9 approve --comment "canary looks good" --yes
  penstock approve k3f9 --input replicas=3
  penstock approve k3f9 --not-before 2h
  penstock approve k3f9 --credential marta.json`,
	})
}

func (a *app) rejectCommand() *cobra.Command {
	return a.decideCommand(events.Reject, &cobra.Command{
		Use:     "reject [RUN] [STATE]",
		Short:   "Reject a run that is waiting for approval",
		Example: `  penstock reject k3f9 --comment "the migration is missing"`,
	})
}

func (a *app) requestChangesCommand() *cobra.Command {
	return a.decideCommand(events.RequestChanges, &cobra.Command{
		Use:     "request-changes [RUN] [STATE]",
		Short:   "Block an approval until changes are made",
		Example: `  penstock request-changes k3f9 --comment "the migration is missing"`,
	})
}

// decideCommand adds the help, flags and handler shared by the commands that vote on
// an approval request, such as approve and reject.
func (a *app) decideCommand(decision string, cmd *cobra.Command) *cobra.Command {
	d := events.Decide{Decision: decision}
	var yes bool
	var notBefore string
	var inputs []string
	cmd.Long = `Shows the content to review, asks for confirmation on a terminal, and submits
your decision. The decision applies only to the content shown: if the content
changes in the meantime, the decision is not accepted. There is no prompt with
--yes, without a terminal, or with --content and the digest from a notification
or penstock why. Lists in results are shown by length only; run penstock get RUN
-o json to see everything.

Without RUN, the command uses the run that is waiting for you; if there are
several, it prompts for one or lists them. STATE is required only if several
approvals are open. If you are not allowed to decide, the command shows why and
exits with 4.`
	cmd.ValidArgsFunction = a.completeArgs(completeRuns, completeApprovals)
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if len(arg) > 0 {
			d.Run, d.State = arg[0], strings.Join(arg[1:], "")
		}
		if notBefore != "" {
			from, err := a.parseFutureTime(notBefore)
			if err != nil {
				return err
			}
			d.Decision, d.NotBefore = events.Defer, from
		}
		var err error
		if d.Inputs, err = a.readInputs("", inputs); err != nil {
			return err
		}
		return a.reviewAndDecide(cmd.Context(), d, yes)
	}
	f := cmd.Flags()
	f.StringVarP(&d.Comment, "comment", "m", "", "comment `TEXT` to record")
	f.StringVar(&d.Content, "content", "", "`DIGEST` of the content that you reviewed")
	f.BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	if decision == events.Approve {
		f.StringArrayVarP(&inputs, "input", "i", nil, "a value that the approval collects, as `NAME=VALUE`; repeatable")
		f.StringVar(&notBefore, "not-before", "", "make the approval take effect at this `TIME`: 2026-11-23T18:00:00Z, or 2h for 2 hours from now")
	}
	return cmd
}

func (a *app) withdrawCommand() *cobra.Command {
	return a.approvalActionCommand(&events.Decide{Decision: events.Withdraw}, &cobra.Command{
		Use:   "withdraw RUN [STATE]",
		Short: "Withdraw your decision on an open approval",
		Long: `Removes your latest decision on an approval, as if you had not decided. A
completed approval cannot be changed.`,
		Example: `  penstock withdraw k3f9`,
	})
}

func (a *app) escalateCommand() *cobra.Command {
	return a.approvalActionCommand(&events.Decide{Decision: events.Escalate}, &cobra.Command{
		Use:   "escalate RUN [STATE]",
		Short: "Escalate a pending approval to the next role now",
		Long: `Escalates an approval to the role in remind.escalate.to immediately instead of
after the configured time. Penstock notifies remind.escalate.channel and the
channels that were notified of the request; without these, nobody is notified.
This does not change who can approve.`,
		Example: `  penstock escalate k3f9 --comment "a customer is waiting"`,
	})
}

func (a *app) delegateCommand() *cobra.Command {
	d := &events.Decide{Decision: events.Delegate}
	cmd := a.approvalActionCommand(d, &cobra.Command{
		Use:   "delegate RUN [STATE] --to USER",
		Short: "Delegate your decision on an approval to another user",
		Long: `Lets another user decide on this approval with your roles; your own vote no
longer counts. To undo this, run penstock withdraw. You cannot delegate to a
user who is not allowed to decide, such as an author of the change.`,
		Example: `  penstock delegate k3f9 --to li --comment "back on Monday"`,
	})
	cmd.Flags().StringVar(&d.To, "to", "", "`USER` to delegate to")
	return cmd
}

func (a *app) authorsCommand() *cobra.Command {
	return a.approvalActionCommand(&events.Decide{Decision: events.NameAuthors}, &cobra.Command{
		Use:   "authors RUN USER...",
		Short: "Set the authors of a change when a build cannot determine them",
		Long: `Sets the authors of a change. Use it if penstock why reports that the authors
are unknown, or that everyone in the Git history counts as an author. List all
authors: user names, or git:<email> for people without an account. This requires
the run.authors permission and is recorded. You also count as an author, so
another user must approve.`,
		Example:           `  penstock authors k3f9 ana git:ben@acme.example --comment "the history was rewritten"`,
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: a.completeArgs(completeRuns),
	})
}

// approvalActionCommand adds the flags and handler shared by the commands that act
// on an approval request without voting on it, such as withdraw and delegate.
func (a *app) approvalActionCommand(d *events.Decide, cmd *cobra.Command) *cobra.Command {
	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = a.completeArgs(completeRuns, completeApprovals)
	}
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if d.Run = arg[0]; d.Decision == events.NameAuthors {
			d.Authors = arg[1:]
		} else {
			d.State = strings.Join(arg[1:], "")
		}
		if d.Decision == events.Delegate && d.To == "" {
			return usagef("--to USER is required")
		}
		open, err := a.resolveApproval(cmd.Context(), d)
		if err != nil {
			return err
		}
		return a.sendDecision(cmd.Context(), *d, open)
	}
	cmd.Flags().StringVarP(&d.Comment, "comment", "m", "", "comment `TEXT` to record")
	return cmd
}

// resolveApproval finds the open approval that d refers to and fills in d's full run
// ID and state.
func (a *app) resolveApproval(ctx context.Context, d *events.Decide) (open events.WaitReason, err error) {
	why, err := fetch[events.WhyView](ctx, a, events.VerbWhy, events.GetRun{Run: d.Run})
	if err == nil {
		open, err = selectOpenApproval(why, d.State)
	}
	d.Run, d.State = why.Run.ID, open.State
	return open, err
}

// sendDecision submits a decision on the open approval and prints the result.
func (a *app) sendDecision(ctx context.Context, d events.Decide, open events.WaitReason) error {
	d.ID, d.Via, d.NotAfter = newCommandID(), "cli", a.now().Add(decisionTTL).UTC()
	answer, err := a.sendRequest(ctx, events.VerbDecide, d, nil)
	if err != nil {
		return decisionFailure(err, d)
	}
	return a.printDecisionResult(ctx, d, open, answer)
}

// parseFutureTime parses a timestamp or a duration from now.
func (a *app) parseFutureTime(s string) (time.Time, error) {
	if t, err := events.ParseTime(s); err == nil {
		return t.UTC(), nil
	}
	d, err := workflows.ParseDuration(s)
	if err != nil {
		return time.Time{}, usagef("invalid time %q: use a timestamp such as 2026-11-23T18:00:00Z or a duration such as 2h", s)
	}
	return a.now().Add(d.D()).UTC().Truncate(time.Second), nil
}

func (a *app) reviewAndDecide(ctx context.Context, d events.Decide, yes bool) error {
	if d.Run == "" {
		run, err := a.selectPendingRun(ctx, decisionCommandName(d.Decision))
		if err != nil {
			return err
		}
		d.Run = run
	}
	open, err := a.resolveApproval(ctx, &d)
	if err != nil {
		return err
	}
	// Fetch the run only after reading the digest of the content to approve. If the
	// content changes between the two requests, the decision carries the older digest
	// and the server does not accept it.
	run, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: d.Run})
	if err != nil {
		return err
	}
	if len(d.Inputs) > 0 && len(open.Inputs) == 0 && open.Code != events.WaitCodeBlocked { // an older server would ignore them
		return usagef("the approval in state %s has no inputs; remove --input", d.State)
	}
	shown := d.Content != ""
	if !shown {
		d.Content = open.Content
	}
	incoming, _ := fetch[events.Changes](ctx, a, events.VerbChanges, events.AskChanges{Run: d.Run}) // older servers do not support this request
	a.printApprovalSummary(run, open, incoming.Changes)
	if !yes && !shown && a.interactive {
		if err := a.confirm(ctx, decisionCommandName(d.Decision), "nothing was sent"); err != nil {
			return err
		}
	}
	return a.sendDecision(ctx, d, open)
}

// decisionCommandName returns the name of the CLI command that makes a decision.
func decisionCommandName(decision string) string {
	return map[string]string{events.Approve: "approve", events.Defer: "approve", events.Reject: "reject", events.RequestChanges: "request-changes",
		events.Withdraw: "withdraw", events.Delegate: "delegate", events.Escalate: "escalate", events.NameAuthors: "authors"}[decision]
}

// describeSubmittedDecision returns the confirmation of a decision, such as "Approved
// run k3f9 in state approve". outcome is the run's outcome after the decision, if any.
func (a *app) describeSubmittedDecision(d events.Decide, outcome string) string {
	subject := "run " + d.Run + " in state " + d.State
	switch d.Decision {
	case events.Defer:
		return "Approved " + subject + ", effective " + a.formatTime(d.NotBefore)
	case events.Reject:
		if outcome != events.Rejected { // the approval may need more rejections, or the workflow may continue after one
			return "Recorded your rejection of " + subject
		}
	case events.RequestChanges:
		return "Requested changes to " + subject
	case events.Delegate:
		return "Delegated your decision on " + subject + " to " + d.To
	case events.Withdraw:
		return "Withdrew your decision on " + subject
	case events.Escalate:
		return "Recorded your escalation of " + subject
	case events.NameAuthors:
		return "Set the authors of run " + d.Run
	}
	return render.Capitalize(render.Decision(d.Decision)) + " " + subject
}

// selectOpenApproval returns the open approval in state, or the only open approval
// if state is empty.
func selectOpenApproval(why events.WhyView, state string) (events.WaitReason, error) {
	open := slices.DeleteFunc(slices.Clone(why.Waiting), func(r events.WaitReason) bool { return r.What != events.WaitApproval })
	var names []string
	for _, r := range open {
		if r.State == state || state == "" && len(open) == 1 {
			return r, nil
		}
		names = append(names, r.State)
	}
	run := why.Run
	switch {
	case run.Status == "done":
		return events.WaitReason{}, (&failure{exitCode: exitFailed, code: events.CodeConflict,
			message: fmt.Sprintf("run %s %s, so it has no open approval", run.ID, render.Outcome(run.Outcome))}).withHint("penstock why %s", run.ID)
	case len(open) == 0:
		return events.WaitReason{}, (&failure{exitCode: exitFailed, code: events.CodeConflict,
			message: fmt.Sprintf("run %s is not waiting for approval; it is in state %s", run.ID, run.State)}).withHint("penstock why %s", run.ID)
	case state == "":
		return events.WaitReason{}, usagef("run %s has %d open approvals; specify one of: %s", run.ID, len(open), strings.Join(names, ", "))
	}
	return events.WaitReason{}, &failure{exitCode: exitNotFound, code: events.CodeNotFound,
		message: fmt.Sprintf("run %s has no open approval in state %q; open approvals: %s", run.ID, state, strings.Join(names, ", "))}
}

// printApprovalSummary prints the content under review to stderr.
func (a *app) printApprovalSummary(run events.RunView, r events.WaitReason, changes []events.ChangeView) {
	shown := []string{"Run", run.ID, "Title", run.Title, "Workflow", run.Workflow, "Approval", r.State,
		"Requested by", run.RequestedBy, "Reason", run.Reason, "Authors", strings.Join(run.Authors, ", ")}
	shown = append(shown, flattenToPairs("inputs.", run.Inputs, formatFullValue)...)
	for _, step := range run.Path {
		shown = append(shown, flattenToPairs(step.State+".", step.Outputs, formatValueSummary)...)
	}
	for _, c := range changes {
		shown = append(shown, commitChangeFields(c)...)
	}
	if len(r.Inputs) > 0 {
		shown = append(shown, "Inputs", render.ApprovalInputs(r.Inputs, r.Values))
	}
	for _, warning := range r.Warnings {
		shown = append(shown, "Warning", warning)
	}
	printFields(a.stderr, "", append(shown, "Rule", r.Rule, "Received", strings.Join(a.localizeDecisionTimes(r.Have, run.Decisions), "; "),
		"Status", strings.Join(r.Missing, "; "), "Deadline", a.formatRelativeTime(r.Until, "left"), "Content", r.Content)...)
	for _, p := range r.Plans {
		printPlan(a.stderr, run.ID, p)
	}
}

// maxCommits is the maximum number of commits in an approval summary.
const maxCommits = 20

// commitChangeFields returns label-value pairs for the commits that a deployment
// adds to or removes from an environment.
func commitChangeFields(c events.ChangeView) []string {
	if c.Commit == "" || c.Deployed == "" {
		return nil
	}
	text := shortCommit(c.Commit) + " replaces " + shortCommit(c.Deployed)
	switch {
	case c.Back && c.Total > 0:
		text += ", removing " + render.Count(c.Total, "commit")
	case c.Back:
		text += ", which is newer"
	case c.Total > 0:
		text += ", " + render.Count(c.Total, "commit")
	}
	if c.Note != "" {
		text += "; " + c.Note
	}
	shown := []string{c.Environment + " changes", text}
	for _, e := range c.Commits[:min(len(c.Commits), maxCommits)] {
		shown = append(shown, "  "+shortCommit(e.Commit), e.Subject+" ("+e.Author+")")
	}
	return shown
}

// decisionNouns names each decision in error messages.
var decisionNouns = map[string]string{events.Approve: "approval", events.Defer: "approval", events.Reject: "rejection", events.RequestChanges: "request for changes",
	events.Withdraw: "withdrawal", events.Delegate: "delegation", events.Escalate: "escalation", events.NameAuthors: "list of authors"}

// decisionFailure converts the error from submitting d to a failure with a hint.
func decisionFailure(err error, d events.Decide) error {
	f := asFailure(context.Background(), err)
	// A denial already says that the user cannot decide. After other errors, such as a
	// timeout, the decision may have been recorded.
	switch f.code {
	case events.CodeConflict, events.CodeInvalid, events.CodeNotFound:
		f.message = "your " + decisionNouns[d.Decision] + " was not accepted: " + f.message
	}
	if f.hint != "" {
		return f
	}
	switch f.exitCode {
	case exitDenied:
		return f.withHint("to see who can decide: penstock why %s\nto use another credential: penstock %s %s %s --credential FILE", d.Run, decisionCommandName(d.Decision), d.Run, d.State)
	case exitFailed:
		return f.withHint("penstock why %s", d.Run)
	}
	return f
}

// printDecisionResult prints an accepted decision and the run's current status. A
// failure to fetch the status is not an error, because the decision is already
// recorded.
func (a *app) printDecisionResult(ctx context.Context, d events.Decide, open events.WaitReason, answer events.Answer) error {
	var why events.WhyView
	_, err := a.sendRequest(ctx, events.VerbWhy, events.GetRun{Run: d.Run}, &why)
	if a.output == "json" {
		out := map[string]any{"decision": d.Decision, "run": d.Run, "state": d.State, "record": answer.Record, "status": answer.Status}
		if err == nil {
			out["why"] = why
		}
		return a.printJSON(out)
	}
	fmt.Fprintf(a.stdout, "%s (record %d)\n", colorize(a.stdout, d.Decision, oneLine(a.describeSubmittedDecision(d, why.Run.Outcome))), answer.Record)
	if d.Decision == events.Escalate {
		a.printNote("an escalation notifies only the channels that the workflow configures, if any\nhint: to see the notifications: penstock watch %s", d.Run)
	}
	if err != nil {
		a.printNote("run penstock why %s to see what is still missing", d.Run)
		return nil
	}
	a.printStatusAfterDecision(d, open, why)
	return nil
}

// printStatusAfterDecision prints what became of the approval that d decided on, and
// of its run.
func (a *app) printStatusAfterDecision(d events.Decide, decided events.WaitReason, why events.WhyView) {
	printLine := func(text string) { fmt.Fprintln(a.stdout, oneLine(text)) }
	printWait := func(r events.WaitReason) {
		if sentences, typed := a.describeWait(r, a.now()); typed || r.What != events.WaitApproval {
			printLine(sentences[0])
		} else {
			printLine("Still missing: " + strings.Join(r.Missing, "; "))
		}
	}
	open := slices.IndexFunc(why.Waiting, func(r events.WaitReason) bool { return isSameApproval(r, decided) })
	paused := slices.IndexFunc(why.Waiting, func(r events.WaitReason) bool { return r.What == events.WaitPaused })
	decidedIn, _, _ := strings.Cut(d.State, ".")
	switch {
	case open >= 0:
		if d.Decision == events.Reject {
			printLine("The run has not been rejected, and the approval is still open")
		}
		printWait(why.Waiting[open])
	case why.Run.Status == "done":
		printLine("The approval is closed, and the run " + render.Outcome(why.Run.Outcome))
	case paused >= 0:
		printLine("The approval is closed, but the run stays in state " + why.Run.State + " until it is resumed")
	case why.Run.State == decidedIn:
		printLine("The approval is closed, and the run is still in state " + why.Run.State)
		for _, r := range why.Waiting {
			printWait(r)
		}
	default:
		printLine("The approval is closed, and the run is now in state " + why.Run.State)
	}
	if paused >= 0 {
		printWait(why.Waiting[paused])
		a.printNote("hint: to resume the run: penstock resume %s", d.Run)
	}
}

// isSameApproval reports whether r is the given approval request. A state can make
// several requests, such as one for each step of a canary.
func isSameApproval(r, approval events.WaitReason) bool {
	return r.What == events.WaitApproval && r.State == approval.State && (r.Since == nil || approval.Since == nil || r.Since.Equal(*approval.Since))
}

// maxPendingRuns is the number of waiting runs that selectPendingRun checks.
const maxPendingRuns = 50

// selectPendingRun returns the ID of the run that is waiting for the current user.
// If there are several, it prompts for one on a terminal.
func (a *app) selectPendingRun(ctx context.Context, verb string) (string, error) {
	var waiting []events.RunView
	for q := (events.ListRuns{Status: "waiting", Mine: true, Limit: maxPendingRuns}); len(waiting) < maxPendingRuns; {
		var page events.RunList
		if _, err := a.sendRequest(ctx, events.VerbList, q, &page); err != nil {
			return "", err
		}
		waiting = append(waiting, page.Runs...)
		if q.Cursor = page.Next; q.Cursor == "" {
			break
		}
	}
	var mine []events.RunView
	me := a.cred.Name
	for _, run := range waiting {
		var why events.WhyView
		if _, err := a.sendRequest(ctx, events.VerbWhy, events.GetRun{Run: run.ID}, &why); err != nil {
			return "", err
		}
		me = cmp.Or(why.You, me)
		if why.Run.Allows(events.ActionApprove) || slices.ContainsFunc(why.Waiting, func(r events.WaitReason) bool { return r.What == events.WaitApproval && canDecide(r, me) }) {
			mine = append(mine, run)
		}
	}
	switch {
	case len(mine) == 0:
		return "", (&failure{exitCode: exitNotFound, code: events.CodeNotFound,
			message: fmt.Sprintf("no approvals are waiting for %s", me)}).withHint("to list all waiting runs: penstock runs --status waiting")
	case len(mine) == 1:
		return mine[0].ID, nil
	}
	t := table{header: []string{"", "RUN", "WORKFLOW", "AGE", "TITLE"}}
	for i, r := range mine {
		t.addRow(fmt.Sprint(i+1), r.ID, r.Workflow, render.Duration(a.now().Sub(r.StartedAt)), r.Title)
	}
	t.print(a.stderr, "")
	if !a.interactive {
		return "", usagef("%d approvals are waiting for %s; specify a run", len(mine), me).withHint("penstock %s %s", verb, mine[0].ID)
	}
	i, err := a.promptForIndex(ctx, verb+" which run", len(mine), "nothing was sent")
	if err != nil {
		return "", err
	}
	return mine[i-1].ID, nil
}

// canDecide reports whether the named user may be eligible to decide on an approval.
// Only the server knows group membership, so a user who is not listed by name is
// assumed to be eligible if any group is.
func canDecide(r events.WaitReason, name string) bool {
	if i := slices.IndexFunc(r.People, func(p events.PersonView) bool { return p.User == name }); i >= 0 {
		return r.People[i].Can
	}
	return slices.Contains(r.Can, name) || slices.ContainsFunc(r.People, func(p events.PersonView) bool { return p.Group != "" && p.Can })
}
