package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/spf13/cobra"
)

// decisionLife is how long a decision may be on its way before it must not
// count any more. People decide on what they see now.
const decisionLife = 5 * time.Minute

func (a *app) approveCommand() *cobra.Command {
	return a.decideCommand(events.Approve, &cobra.Command{
		Use:   "approve [RUN] [STATE]",
		Short: "Approve a run that waits for approval",
		Example: `  penstock approve
  penstock approve k3f9
  penstock approve k3f9 approve --comment "canary looks good" --yes
  penstock approve k3f9 --not-before 2h
  penstock approve k3f9 --credential marta.json`,
	})
}

func (a *app) rejectCommand() *cobra.Command {
	return a.decideCommand(events.Reject, &cobra.Command{
		Use:     "reject [RUN] [STATE]",
		Short:   "Reject what a run waits for",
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

// decideCommand completes a command that decides on the content of an approval.
func (a *app) decideCommand(decision string, cmd *cobra.Command) *cobra.Command {
	d := events.Decide{Decision: decision}
	var yes bool
	var notBefore string
	cmd.Long = `Shows what you decide on, asks for confirmation on a terminal, and sends the
decision. It counts only for the content shown: if that changes in the meantime,
the decision is refused. Nothing is asked with --yes, without a terminal, or with
--content and the digest from a notification or penstock why. For lists in
results only the length is shown; penstock get RUN -o json shows everything.

Without RUN it takes the run that waits for you; if there are several, it asks
or lists them. STATE is needed only if several approvals are open. The exit code
is 4 if you may not decide; the message says why.`
	cmd.ValidArgsFunction = a.complete(completeRuns, completeApprovals)
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if len(arg) > 0 {
			d.Run, d.State = arg[0], strings.Join(arg[1:], "")
		}
		if notBefore != "" {
			from, err := a.later(notBefore)
			if err != nil {
				return err
			}
			d.Decision, d.NotBefore = events.Defer, from
		}
		return a.decide(cmd.Context(), d, yes)
	}
	f := cmd.Flags()
	f.StringVarP(&d.Comment, "comment", "m", "", "`TEXT` for the record")
	f.StringVar(&d.Content, "content", "", "`DIGEST` of the content you decide on")
	f.BoolVarP(&yes, "yes", "y", false, "do not ask")
	if decision == events.Approve {
		f.StringVar(&notBefore, "not-before", "", "the approval counts from this `TIME`: 2026-11-23T18:00:00Z, or 2h for 2 hours from now")
	}
	return cmd
}

func (a *app) withdrawCommand() *cobra.Command {
	return a.wordCommand(&events.Decide{Decision: events.Withdraw}, &cobra.Command{
		Use:   "withdraw RUN [STATE]",
		Short: "Withdraw your decision on an open approval",
		Long: `Removes your latest decision on an approval, as if you had not decided. An
approval that is complete cannot be changed.`,
		Example: `  penstock withdraw k3f9`,
	})
}

func (a *app) escalateCommand() *cobra.Command {
	return a.wordCommand(&events.Decide{Decision: events.Escalate}, &cobra.Command{
		Use:   "escalate RUN [STATE]",
		Short: "Notify the next role about a waiting approval now",
		Long: `Notifies the role in remind.escalate.to immediately instead of after the
configured time. This does not change who may approve.`,
		Example: `  penstock escalate k3f9 --comment "the customer waits"`,
	})
}

func (a *app) delegateCommand() *cobra.Command {
	d := &events.Decide{Decision: events.Delegate}
	cmd := a.wordCommand(d, &cobra.Command{
		Use:   "delegate RUN [STATE] --to USER",
		Short: "Let another person decide on an approval for you",
		Long: `Another person decides on this approval with your roles; your own vote no longer
counts. Take it back with penstock withdraw. You cannot name somebody who may
not decide, such as an author of the change.`,
		Example: `  penstock delegate k3f9 --to li --comment "back on Monday"`,
	})
	cmd.Flags().StringVar(&d.To, "to", "", "`USER` who decides for you")
	return cmd
}

func (a *app) authorsCommand() *cobra.Command {
	return a.wordCommand(&events.Decide{Decision: events.NameAuthors}, &cobra.Command{
		Use:   "authors RUN USER...",
		Short: "Name the authors of a change if no build can find them",
		Long: `Names the authors of a change if penstock why says that they are unknown, or
that everybody in the history counts. Name all of them: users, or git:<e-mail>
for people without an account. This needs the permission run.authors and is
recorded. You count as an author too, so somebody else must approve.`,
		Example:           `  penstock authors k3f9 ana git:ben@acme.example --comment "the history was written anew"`,
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: a.complete(completeRuns),
	})
}

// wordCommand completes a command for what is said of an approval and is not
// about its content.
func (a *app) wordCommand(d *events.Decide, cmd *cobra.Command) *cobra.Command {
	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = a.complete(completeRuns, completeApprovals)
	}
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if d.Run = arg[0]; d.Decision == events.NameAuthors {
			d.Authors = arg[1:]
		} else {
			d.State = strings.Join(arg[1:], "")
		}
		if d.Decision == events.Delegate && d.To == "" {
			return usagef("name the person who decides: --to USER")
		}
		if _, err := a.approvalFor(cmd.Context(), d); err != nil {
			return err
		}
		return a.send(cmd.Context(), *d)
	}
	cmd.Flags().StringVarP(&d.Comment, "comment", "m", "", "`TEXT` for the record")
	return cmd
}

// approvalFor finds the approval that a decision is about.
func (a *app) approvalFor(ctx context.Context, d *events.Decide) (open events.WaitReason, err error) {
	why, err := fetch[events.WhyView](ctx, a, events.VerbWhy, events.GetRun{Run: d.Run})
	if err == nil {
		open, err = openApproval(why, d.State)
	}
	d.Run, d.State = why.Run.ID, open.State
	return open, err
}

// send sends a decision and says what came of it.
func (a *app) send(ctx context.Context, d events.Decide) error {
	d.ID, d.Via, d.NotAfter = commandID(), "cli", a.now().Add(decisionLife).UTC()
	answer, err := a.ask(ctx, events.VerbDecide, d, nil)
	if err != nil {
		return decideHint(err, d)
	}
	return a.decided(ctx, d, answer)
}

// later reads a time, or how far it is from now.
func (a *app) later(s string) (time.Time, error) {
	if t, err := events.ParseTime(s); err == nil {
		return t.UTC(), nil
	}
	d, err := workflows.ParseDuration(s)
	if err != nil {
		return time.Time{}, usagef("%q is neither a time such as 2026-11-23T18:00:00Z nor a duration such as 2h", s)
	}
	return a.now().Add(d.D()).UTC().Truncate(time.Second), nil
}

func (a *app) decide(ctx context.Context, d events.Decide, yes bool) error {
	if d.Run == "" {
		run, err := a.pending(ctx, decisionVerb(d.Decision))
		if err != nil {
			return err
		}
		d.Run = run
	}
	open, err := a.approvalFor(ctx, &d)
	if err != nil {
		return err
	}
	// What is shown is read after the digest that the decision names: when
	// something changes in between, the digest is the older one, and the
	// decision is refused.
	run, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: d.Run})
	if err != nil {
		return err
	}
	shown := d.Content != ""
	if !shown {
		d.Content = open.Content
	}
	comes, _ := fetch[events.Changes](ctx, a, events.VerbChanges, events.AskChanges{Run: d.Run}) // a server of before does not know
	a.showApproval(run, open, comes.Changes)
	if !yes && !shown && a.attended {
		if err := a.confirm(ctx, decisionVerb(d.Decision), "nothing was sent"); err != nil {
			return err
		}
	}
	return a.send(ctx, d)
}

// decisionVerb is the command that makes a decision.
func decisionVerb(decision string) string {
	return map[string]string{events.Approve: "approve", events.Defer: "approve", events.Reject: "reject", events.RequestChanges: "request-changes",
		events.Withdraw: "withdraw", events.Delegate: "delegate", events.Escalate: "escalate", events.NameAuthors: "authors"}[decision]
}

// madeText is a decision that was made, in words.
func madeText(d events.Decide) string {
	switch d.Decision {
	case events.Defer:
		return "approved from " + stamp(d.NotBefore) + " on:"
	case events.RequestChanges:
		return "requested changes to"
	case events.Delegate:
		return "left to " + d.To + ":"
	case events.NameAuthors:
		return "named the authors for"
	}
	return d.Decision
}

// openApproval picks the approval that is meant.
func openApproval(why events.WhyView, state string) (events.WaitReason, error) {
	open := slices.DeleteFunc(slices.Clone(why.Waiting), func(r events.WaitReason) bool { return r.What != "approval" })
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
		return events.WaitReason{}, (&failure{exit: exitFailed, code: events.CodeConflict,
			message: fmt.Sprintf("run %s has ended (%s); no decision is open", run.ID, run.Outcome)}).withHint("penstock why %s", run.ID)
	case len(open) == 0:
		return events.WaitReason{}, (&failure{exit: exitFailed, code: events.CodeConflict,
			message: fmt.Sprintf("run %s waits for no approval; it is in %s", run.ID, run.State)}).withHint("penstock why %s", run.ID)
	case state == "":
		return events.WaitReason{}, usagef("run %s waits for %d approvals; name one of: %s", run.ID, len(open), strings.Join(names, ", "))
	}
	return events.WaitReason{}, &failure{exit: exitNotFound, code: events.CodeNotFound,
		message: fmt.Sprintf("run %s waits for no approval in %q, but in: %s", run.ID, state, strings.Join(names, ", "))}
}

// showApproval says on stderr what the decision is about.
func (a *app) showApproval(run events.RunView, r events.WaitReason, changes []events.ChangeView) {
	shown := []string{"Run", run.ID, "Title", run.Title, "Workflow", run.Workflow, "Approval", r.State,
		"Requested", run.RequestedBy, "Reason", run.Reason, "Authors", strings.Join(run.Authors, ", ")}
	shown = append(shown, pairs("inputs.", run.Inputs, whole)...)
	for _, step := range run.Path {
		shown = append(shown, pairs(step.State+".", step.Outputs, brief)...)
	}
	for _, c := range changes {
		shown = append(shown, changeFields(c)...)
	}
	for _, warning := range r.Warnings {
		shown = append(shown, "Warning", warning)
	}
	fields(a.stderr, "", append(shown, "Rule", r.Rule, "Have", strings.Join(r.Have, "; "),
		"Missing", strings.Join(r.Missing, "; "), "Until", a.moment(r.Until, "left"), "Content", r.Content)...)
}

// maxCommits is how many commits an approval shows.
const maxCommits = 20

// changeFields says which commits come to an environment.
func changeFields(c events.ChangeView) []string {
	if c.Commit == "" || c.Deployed == "" {
		return nil
	}
	text := commit(c.Commit) + " instead of " + commit(c.Deployed)
	switch {
	case c.Back && c.Total > 0:
		text += ", which takes away " + count(c.Total, "commit")
	case c.Back:
		text += ", which is newer"
	case c.Total > 0:
		text += ", " + count(c.Total, "commit")
	}
	if c.Note != "" {
		text += "; " + c.Note
	}
	shown := []string{c.Environment + " gets", text}
	for _, e := range c.Commits[:min(len(c.Commits), maxCommits)] {
		shown = append(shown, "  "+commit(e.Commit), e.Subject+" ("+e.Author+")")
	}
	return shown
}

func decideHint(err error, d events.Decide) error {
	f := asFailure(context.Background(), err)
	if f.hint != "" {
		return f
	}
	switch f.exit {
	case exitDenied:
		return f.withHint("who can decide: penstock why %s\nwith another credential: penstock %s %s %s --credential FILE", d.Run, decisionVerb(d.Decision), d.Run, d.State)
	case exitFailed:
		return f.withHint("penstock why %s", d.Run)
	}
	return f
}

// decided says what came of an accepted decision. The run may have gone on
// since; when it cannot be asked, the decision stands all the same.
func (a *app) decided(ctx context.Context, d events.Decide, answer events.Answer) error {
	var why events.WhyView
	_, err := a.ask(ctx, events.VerbWhy, events.GetRun{Run: d.Run}, &why)
	if a.output == "json" {
		out := map[string]any{"decision": d.Decision, "run": d.Run, "state": d.State, "record": answer.Record, "status": answer.Status}
		if err == nil {
			out["why"] = why
		}
		return a.printJSON(out)
	}
	fmt.Fprintf(a.stdout, "%s %s of %s (record %d)\n", paint(a.stdout, d.Decision, oneLine(madeText(d))), oneLine(d.State), oneLine(d.Run), answer.Record)
	if err != nil {
		a.note("penstock why %s shows what is still missing", d.Run)
		return nil
	}
	for _, r := range why.Waiting {
		if r.What == "approval" && r.State == d.State {
			fmt.Fprintf(a.stdout, "still missing: %s\n", oneLine(strings.Join(r.Missing, "; ")))
			return nil
		}
	}
	if why.Run.Status == "done" {
		fmt.Fprintf(a.stdout, "the approval is closed, and the run has ended: %s\n", oneLine(why.Run.Outcome))
		return nil
	}
	fmt.Fprintf(a.stdout, "the approval is closed; the run is in %s\n", oneLine(why.Run.State))
	return nil
}

// pendingLimit is how many runs that wait for the person are looked at.
const pendingLimit = 50

// pending gives the run that waits for the person who asks: the only one, or
// the one that the person chooses on a terminal.
func (a *app) pending(ctx context.Context, verb string) (string, error) {
	var waiting []events.RunView
	for q := (events.ListRuns{Status: "waiting", Mine: true, Limit: pendingLimit}); len(waiting) < pendingLimit; {
		var page events.RunList
		if _, err := a.ask(ctx, events.VerbList, q, &page); err != nil {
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
		if _, err := a.ask(ctx, events.VerbWhy, events.GetRun{Run: run.ID}, &why); err != nil {
			return "", err
		}
		me = cmp.Or(why.You, me)
		if slices.ContainsFunc(why.Waiting, func(r events.WaitReason) bool { return r.What == "approval" && canDecide(r, me) }) {
			mine = append(mine, run)
		}
	}
	switch {
	case len(mine) == 0:
		return "", (&failure{exit: exitNotFound, code: events.CodeNotFound,
			message: fmt.Sprintf("no approval waits for %s", me)}).withHint("what waits for others: penstock runs --status waiting")
	case len(mine) == 1:
		return mine[0].ID, nil
	}
	t := table{head: []string{"", "RUN", "WORKFLOW", "AGE", "TITLE"}}
	for i, r := range mine {
		t.add(fmt.Sprint(i+1), r.ID, r.Workflow, short(a.now().Sub(r.StartedAt)), r.Title)
	}
	t.print(a.stderr, "")
	if !a.attended {
		return "", usagef("%d approvals wait for %s; name the run", len(mine), me).withHint("penstock %s %s", verb, mine[0].ID)
	}
	i, err := a.choose(ctx, verb+" which", len(mine), "nothing was sent")
	if err != nil {
		return "", err
	}
	return mine[i-1].ID, nil
}

// canDecide reports whether an approval waits for a person. Who belongs to a
// group is known to the server alone, so that everybody may try whom the
// approval does not exclude by name.
func canDecide(r events.WaitReason, name string) bool {
	if slices.Contains(r.Can, name) {
		return true
	}
	excluded := slices.ContainsFunc(r.Cannot, func(why string) bool {
		return strings.HasPrefix(why, name+" ") || strings.HasPrefix(why, name+":")
	})
	return !excluded && slices.ContainsFunc(r.Can, func(who string) bool { return strings.HasPrefix(who, "members of ") })
}
