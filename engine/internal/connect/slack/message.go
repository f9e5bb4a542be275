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
)

// messageContent is the text and blocks to post to Slack.
type message struct {
	text   string // fallback for clients that do not show blocks, such as push notifications
	blocks []slack.Block
}

// approvalTarget is the value of an Approve or Reject button. The decision applies
// only to the run, state and content that it names.
type about struct {
	Run     string `json:"run"`
	State   string `json:"state"`
	Content string `json:"content"`
	Comment string `json:"comment,omitempty"`
}

// Action IDs of buttons.
const (
	doApprove         = "approve"
	doReject          = "reject"
	doRollback        = "rollback"
	doRollbackAndHold = "rollback-hold"
	doOpen            = "open" // opens the console; Slack reports this click too
)

// buildRunMessage renders a run, reading further details with the permissions of
// ask. customText is optional markup from the workflow's author.
func (a *App) message(ctx context.Context, ask connect.Ask, run *events.RunView, own string) message {
	if run.Workflow == a.o.Carrier && own != "" {
		return message{cut(own, maxText), sections(own)}
	}
	m := message{text: fmt.Sprintf("%s: %s", plain(run.Title), state(run))}
	m.blocks = append(m.blocks, section("*"+link(a.o.Link(run.ID), plain(run.Title))+"* "+plain(run.ID), state(run)))
	m.blocks = append(m.blocks, sections(own)...)
	open := approval(run)
	if open == nil {
		return m
	}
	m.blocks = append(m.blocks, section(a.approved(ctx, ask, run, open)...), section(needed(run, open)...))
	if len(open.Can) > 0 {
		m.blocks = append(m.blocks, a.buttons(run, open, ""))
	}
	return m
}

// statusLine returns a one-line status of a run. For a running task it gives only
// the step's name, because Slack limits how often a message can be updated.
func state(run *events.RunView) string {
	switch run.Doing {
	case "":
		return endings[run.Outcome] + " " + plain(run.Short)
	case events.DoingWorking:
		return ":gear: running " + plain(run.State)
	case events.DoingPeople:
		if len(run.SeatsFor) > 0 {
			return ":raised_hand: waiting for approval of " + several(run.SeatsFor)
		}
		return ":raised_hand: waiting for approval"
	}
	return ":hourglass: " + plain(run.Short)
}

var endings = map[string]string{events.Succeeded: ":white_check_mark:", events.Failed: ":x:", events.Rejected: ":no_entry:",
	events.Expired: ":alarm_clock:", events.Cancelled: ":heavy_minus_sign:", events.Superseded: ":heavy_minus_sign:"}

// pendingApproval returns the request that a run is waiting for users to decide on,
// or nil.
func approval(run *events.RunView) *events.WaitReason {
	i := slices.IndexFunc(run.Waiting, func(w events.WaitReason) bool { return w.What == "approval" && len(w.Next) > 0 })
	if i < 0 {
		return nil
	}
	return &run.Waiting[i]
}

// maxCommits is the maximum number of commits that a message lists per environment.
const maxCommits = 5

// describeChanges lists the values that an approval is bound to and the commits that
// it would deploy.
func (a *App) approved(ctx context.Context, ask connect.Ask, run *events.RunView, open *events.WaitReason) []string {
	all := []string{"*Changes*"}
	if run.Reason != "" {
		all = append(all, fmt.Sprintf("• %s requested a %s: %s", plain(run.RequestedBy), plain(run.Redeploy), plain(run.Reason)))
	}
	for _, path := range slices.Sorted(maps.Keys(open.Bound)) {
		all = append(all, fmt.Sprintf("• %s: %s", plain(path), plain(open.Bound[path])))
	}
	var brought events.Changes
	if err := ask(ctx, events.VerbChanges, events.AskChanges{Run: run.ID}, &brought); err != nil {
		brought.Changes = nil // optional: the bound values already identify the content
	}
	for _, c := range brought.Changes {
		if c.Commit == "" {
			continue
		}
		line := fmt.Sprintf("• %s will get commit %s", plain(c.Environment), short(c.Commit))
		if c.Deployed != "" {
			line += " instead of " + short(c.Deployed)
		}
		if c.Back {
			line += " (a downgrade)"
		}
		all = append(all, line)
		for _, one := range c.Commits[:min(len(c.Commits), maxCommits)] {
			all = append(all, fmt.Sprintf("    %s %s (%s)", short(one.Commit), plain(one.Subject), plain(one.Author)))
		}
		if more := max(c.Total, len(c.Commits)) - maxCommits; more > 0 {
			all = append(all, fmt.Sprintf("    and %d more", more))
		}
	}
	if len(all) == 1 {
		all = append(all, "• Continue the run")
	}
	for _, warning := range open.Warnings {
		all = append(all, ":warning: "+plain(warning))
	}
	return all
}

func short(commit string) string { return plain(commit[:min(len(commit), 7)]) }

// describeRequirements lists the approvals that are still required, the decisions so
// far, the approvers and the expiration time. For a rule, it shows only the part
// that depends on approvers.
func needed(run *events.RunView, open *events.WaitReason) []string {
	all := []string{"*Still required*"}
	for _, m := range open.Missing {
		for _, r := range open.Rules {
			if r.Value != true && r.Residual != "" {
				m = strings.Replace(m, r.Source, r.Residual, 1)
			}
		}
		all = append(all, "• "+plain(m))
	}
	if len(open.Have) > 0 {
		all = append(all, "*Decisions*")
	}
	for _, h := range open.Have {
		all = append(all, "• "+plain(h))
	}
	who := "none available"
	if len(open.Can) > 0 {
		who = several(open.Can)
	}
	last := []string{"Approvers: " + who, "requested by " + plain(run.RequestedBy)}
	if open.Until != nil {
		last = append(last, "expires "+moment(*open.Until))
	}
	return append(all, strings.Join(last, " · "))
}

// joinNames escapes and joins names, truncating a long list.
func several(people []string) string {
	const most = 15
	var names []string
	for _, name := range people[:min(len(people), most)] {
		names = append(names, plain(name))
	}
	if more := len(people) - most; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// approvalButtons returns the Approve, Reject and Open actions. Anyone who sees
// them can click them; the engine checks permissions.
func (a *App) buttons(run *events.RunView, open *events.WaitReason, comment string) slack.Block {
	of := about{Run: run.ID, State: open.State, Content: open.Content}
	reject := encode(of)
	of.Comment = comment
	sure := slack.NewConfirmationBlockObject(words("Approve?"), words(cut("Approve the changes shown in this message for "+run.Title+".", maxConfirm)), words("Approve"), words("Cancel"))
	all := []slack.BlockElement{
		slack.NewButtonBlockElement(doApprove, encode(of), words("Approve")).WithStyle(slack.StylePrimary).WithConfirm(sure),
		slack.NewButtonBlockElement(doReject, reject, words("Reject…")).WithStyle(slack.StyleDanger),
	}
	if to := a.o.Link(run.ID); to != "" {
		all = append(all, slack.NewButtonBlockElement(doOpen, "", words("Open")).WithURL(to))
	}
	return slack.NewActionBlock("decide", all...)
}

// toJSON returns v as JSON. v must be a value that cannot fail to marshal.
func encode(v any) string {
	p, _ := json.Marshal(v)
	return string(p)
}
