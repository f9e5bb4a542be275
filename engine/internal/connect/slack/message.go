package slack

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// messageContent is the text and blocks to post to Slack.
type messageContent struct {
	text   string // fallback for clients that do not show blocks, such as push notifications
	blocks []slack.Block
}

// approvalTarget is the value of an Approve or Reject button. The decision applies
// only to the run, state and content that it names.
type approvalTarget struct {
	Run     string `json:"run"`
	State   string `json:"state"`
	Content string `json:"content"`
	Comment string `json:"comment,omitempty"`
}

// Action IDs of buttons.
const (
	actionApprove         = "approve"
	actionReject          = "reject"
	actionRollback        = "rollback"
	actionRollbackAndHold = "rollback-hold"
	actionOpen            = "open" // opens the console; Slack reports this click too
)

// buildRunMessage renders a run, reading further details with the permissions of
// ask. customText is optional markup from the workflow's author.
func (a *App) buildRunMessage(ctx context.Context, ask connect.Ask, run *events.RunView, customText string) messageContent {
	if run.Workflow == a.opts.Carrier && customText != "" {
		return messageContent{truncate(customText, maxMessageLength), sectionsWithin(customText, maxBlocksLength)}
	}
	m := messageContent{text: fmt.Sprintf("%s: %s", escapeLine(run.Title), statusLine(run))}
	m.blocks = append(m.blocks, sectionBlock("*"+formatLink(a.opts.Link(run.ID), escapeLine(run.Title))+"* "+escapeLine(run.ID), statusLine(run)))
	if open := pendingApproval(run); open != nil {
		m.blocks = append(m.blocks, sectionBlock(a.describeChanges(ctx, ask, run, open)...))
		if len(open.Plans) > 0 {
			m.blocks = append(m.blocks, sectionBlock(describePlans(run, open.Plans)...))
		}
		m.blocks = append(m.blocks, sectionBlock(describeRequirements(run, open)...))
		if len(open.Can) > 0 {
			m.blocks = append(m.blocks, a.approvalButtons(run, open, ""))
		}
	}
	m.blocks = slices.Insert(m.blocks, 1, sectionsWithin(customText, maxBlocksLength-blocksLength(m.blocks))...)
	return m
}

// statusLine returns a one-line status of a run. For a running task it gives only
// the step's name, because Slack limits how often a message can be updated.
func statusLine(run *events.RunView) string {
	switch run.Doing {
	case "":
		return outcomeEmoji[run.Outcome] + " " + escapeLine(run.Short)
	case events.DoingWorking:
		return ":gear: Running " + escapeLine(run.State)
	case events.DoingPeople:
		if len(run.SeatsFor) > 0 {
			return ":raised_hand: Waiting for approval of " + joinNames(run.SeatsFor)
		}
		return ":raised_hand: Waiting for approval"
	}
	return ":hourglass: " + escapeLine(run.Short)
}

var outcomeEmoji = map[string]string{events.Succeeded: ":white_check_mark:", events.Failed: ":x:", events.Rejected: ":no_entry:",
	events.Expired: ":alarm_clock:", events.Cancelled: ":heavy_minus_sign:", events.Superseded: ":heavy_minus_sign:"}

// pendingApproval returns the request that a run is waiting for users to decide on,
// or nil.
func pendingApproval(run *events.RunView) *events.WaitReason {
	i := slices.IndexFunc(run.Waiting, func(w events.WaitReason) bool {
		return w.What == events.WaitApproval && w.Code != events.WaitCodeBlocked
	})
	if i < 0 {
		return nil
	}
	return &run.Waiting[i]
}

// maxCommits is the maximum number of commits that a message lists per environment.
const maxCommits = 5

// describeChanges lists the values that an approval is bound to and the commits that
// it would deploy.
func (a *App) describeChanges(ctx context.Context, ask connect.Ask, run *events.RunView, open *events.WaitReason) []string {
	all := []string{"*Changes*"}
	if run.Reason != "" {
		all = append(all, fmt.Sprintf("• %s requested a %s: %s", escapeLine(run.RequestedBy), escapeLine(run.Redeploy), escapeLine(run.Reason)))
	}
	for _, path := range slices.Sorted(maps.Keys(open.Bound)) {
		all = append(all, fmt.Sprintf("• %s: %s", escapeLine(path), escapeLine(open.Bound[path])))
	}
	var changes events.Changes
	if err := ask(ctx, events.VerbChanges, events.AskChanges{Run: run.ID}, &changes); err != nil {
		changes.Changes = nil // the commit list is optional, because the values above already identify what is approved
	}
	for _, c := range changes.Changes {
		if c.Commit == "" {
			continue
		}
		line := fmt.Sprintf("• %s will get commit %s", escapeLine(c.Environment), shortCommit(c.Commit))
		if c.Deployed != "" {
			line += " instead of " + shortCommit(c.Deployed)
		}
		if c.Back {
			line += " (a downgrade)"
		}
		all = append(all, line)
		for _, one := range c.Commits[:min(len(c.Commits), maxCommits)] {
			all = append(all, fmt.Sprintf("    %s %s (%s)", shortCommit(one.Commit), escapeLine(one.Subject), escapeLine(one.Author)))
		}
		if more := max(c.Total, len(c.Commits)) - maxCommits; more > 0 {
			all = append(all, fmt.Sprintf("    and %d more", more))
		}
	}
	if len(all) == 1 {
		all = append(all, "• Continue the run")
	}
	for _, warning := range open.Warnings {
		all = append(all, ":warning: "+escapeLine(warning))
	}
	return all
}

// maxPlanObjects is the maximum number of objects that a message lists for all plans.
const maxPlanObjects = 10

// describePlans lists the objects that plans change. It omits the diffs, because members
// of the channel may not have permission to read the run.
func describePlans(run *events.RunView, plans []events.PlanView) (all []string) {
	for _, p := range plans {
		all = append(all, "*"+escapeLine(render.Plan(p))+"*")
		for _, object := range render.PlanObjects(p, maxPlanObjects/len(plans)) {
			all = append(all, "• "+escapeLine(object))
		}
	}
	return append(all, "Review the diffs in the console, or with `penstock approve "+escapeLine(run.ID)+"`.")
}

func shortCommit(commit string) string { return escapeLine(commit[:min(len(commit), 7)]) }

// describeRequirements lists the approvals that are still required, the decisions so
// far, the approvers and the expiration time. For a rule that is partly satisfied,
// it adds the part that depends on approvers.
func describeRequirements(run *events.RunView, open *events.WaitReason) []string {
	all := []string{"*Still required*"}
	for _, m := range open.Missing {
		all = append(all, "• "+escapeLine(m))
	}
	for _, r := range open.Rules {
		if isPartlySatisfied(r) {
			all = append(all, "Remaining condition: "+escapeLine(r.Residual))
		}
	}
	if len(open.Inputs) > 0 {
		all = append(all, "• "+escapeLine(render.ApprovalInputs(open.Inputs, open.Values)), "Approve in the console, or with `penstock approve "+escapeLine(run.ID)+" --input NAME=VALUE`.")
	}
	if len(open.Have) > 0 {
		all = append(all, "*Decisions*")
	}
	for _, h := range open.Have {
		all = append(all, "• "+escapeLine(h))
	}
	who := "none available"
	if len(open.Can) > 0 {
		who = joinNames(open.Can)
	}
	last := []string{"Approvers: " + who, "requested by " + escapeLine(run.RequestedBy)}
	if open.Until != nil {
		last = append(last, "expires "+formatLocalTime(*open.Until))
	}
	return append(all, strings.Join(last, " · "))
}

// isPartlySatisfied reports whether r is a failing requirement that has no message
// of its own and that depends only partly on approvers.
func isPartlySatisfied(r events.RuleReason) bool {
	if r.Value == true || r.Missing != "" || r.Name == "auto" || r.Name == "reject" {
		return false
	}
	return r.Residual != "" && len(strings.Fields(r.Residual)) < len(strings.Fields(r.Source))
}

// joinNames escapes and joins names, truncating a long list.
func joinNames(items []string) string {
	const maxNames = 15
	var names []string
	for _, name := range render.Limit(items, maxNames) {
		names = append(names, escapeLine(name))
	}
	return render.And(names)
}

// approvalButtons returns the Approve, Reject and Open actions. Anyone who sees
// them can click them; the engine checks permissions.
func (a *App) approvalButtons(run *events.RunView, open *events.WaitReason, comment string) slack.Block {
	target := approvalTarget{Run: run.ID, State: open.State, Content: open.Content}
	reject := toJSON(target)
	target.Comment = comment
	question := "Approve the changes shown in this message for " + run.Title + "."
	if len(open.Warnings) > 0 { // first, so that a long title cannot push them out
		question = render.Sentence(render.Paragraph(open.Warnings)) + " " + question
	}
	confirm := slack.NewConfirmationBlockObject(plainText("Approve?"), plainText(truncate(question, maxConfirmLength)), plainText("Approve"), plainText("Cancel"))
	all := []slack.BlockElement{
		slack.NewButtonBlockElement(actionApprove, toJSON(target), plainText("Approve")).WithStyle(slack.StylePrimary).WithConfirm(confirm),
		slack.NewButtonBlockElement(actionReject, reject, plainText("Reject…")).WithStyle(slack.StyleDanger),
	}
	if len(open.Inputs) > 0 { // a click cannot provide values
		all = all[1:]
	}
	if to := a.opts.Link(run.ID); to != "" {
		all = append(all, slack.NewButtonBlockElement(actionOpen, "", plainText("Open")).WithURL(to))
	}
	return slack.NewActionBlock("decide", all...)
}

// toJSON returns v as JSON. v must be a value that cannot fail to marshal.
func toJSON(v any) string {
	p, _ := json.Marshal(v)
	return string(p)
}
