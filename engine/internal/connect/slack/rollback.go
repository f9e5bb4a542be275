package slack

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// rollbackButton is the value of a button that starts a rollback.
type rollbackButton struct {
	Environment string `json:"env"`
	Plan        string `json:"plan"` // ID of the plan that the message shows
}

// showRollback shows the summary of a rollback, with the buttons that start it.
func (p *userSession) showRollback(ctx context.Context, environment string) error {
	if environment == "" {
		return p.listEnvironments(ctx)
	}
	var plan events.RollbackPlan
	if err := p.callEngine(ctx, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: environment}, &plan); err != nil {
		return err
	}
	title := "Roll back " + escapeLine(plan.Environment) + "?"
	m := messageContent{text: title, blocks: []slack.Block{sectionBlock("*" + title + "*")}}
	for _, row := range render.Rollback(&plan) {
		m.blocks = append(m.blocks, p.summaryBlock(row))
	}
	if len(plan.Secrets) > 0 {
		m.blocks = append(m.blocks, sectionBlock("Secret inputs cannot be entered in Slack. Use the console, or run `penstock rollback "+escapeLine(plan.Environment)+"`."))
	} else {
		m.blocks = append(m.blocks, rollbackButtons(&plan))
	}
	p.respond(ctx, m, false)
	return nil
}

func (p *userSession) listEnvironments(ctx context.Context) error {
	var all events.Environments
	if err := p.callEngine(ctx, events.VerbEnvironments, struct{}{}, &all); err != nil {
		return err
	}
	text := "Which environment? `/penstock rollback ENVIRONMENT`"
	for _, e := range all.Environments {
		text += "\n• " + escapeLine(e.Name)
	}
	p.respondText(ctx, truncate(text, maxMessageLength))
	return nil
}

// maxSummaryLine is the length at which a line of a summary is truncated.
const maxSummaryLine = 1000

func (a *App) summaryBlock(row render.Row) slack.Block {
	text := func(s string) string { return escapeAndTruncate(strings.Join(strings.Fields(s), " "), maxSummaryLine) }
	run := func(id string) string { return formatLink(a.opts.Link(id), escapeLine(id)) }
	var all []string
	for _, line := range row.Lines {
		all = append(all, line.Join(text, run, formatLocalTime))
	}
	all[0] = "*" + row.Label + ":* " + all[0]
	if row.Caution {
		all[0] = ":warning: " + all[0]
	}
	return sectionBlock(all...)
}

func rollbackButtons(plan *events.RollbackPlan) slack.Block {
	button := func(action, label, effect string) slack.BlockElement {
		confirm := slack.NewConfirmationBlockObject(plainText(label+"?"), plainText(truncate(effect, maxConfirmLength)), plainText(label), plainText("Cancel"))
		return slack.NewButtonBlockElement(action, toJSON(rollbackButton{plan.Environment, plan.ID}), plainText(label)).WithStyle(slack.StyleDanger).WithConfirm(confirm)
	}
	effect := "This deploys an earlier version to " + plan.Environment + "."
	buttons := []slack.BlockElement{button(actionRollback, "Roll back", effect)}
	if plan.MayHold {
		buttons = append(buttons, button(actionRollbackAndHold, "Roll back and hold", effect+" Other deployments are blocked until the hold is removed."))
	}
	return slack.NewActionBlock("back", buttons...)
}

// startRollback starts the rollback that a message showed, and replaces that
// message with the new run. The engine rejects the request if the plan has changed.
func (p *userSession) startRollback(ctx context.Context, id, value string, hold bool) {
	var b rollbackButton
	if err := json.Unmarshal([]byte(value), &b); err != nil || b.Plan == "" {
		p.respondText(ctx, "This button is from another version of Penstock. Use /penstock rollback to get a new one.")
		return
	}
	var started events.Redeployment
	req := events.RollbackEnvironment{ID: id, Environment: b.Environment, Expect: b.Plan, Hold: hold, Reason: "rollback of " + b.Environment}
	if err := p.callEngine(ctx, events.VerbEnvRollback, req, &started); err != nil {
		p.respondError(ctx, err)
		return
	}
	run := escapeLine(started.Run.ID)
	all := []string{fmt.Sprintf("Run %s is rolling back %s to %s.", formatLink(p.opts.Link(started.Run.ID), run), escapeLine(b.Environment), escapeLine(render.Version(render.ArtifactsOf(&started.Plan.Target))))}
	if hold {
		all = append(all, fmt.Sprintf("The environment is on hold. To remove the hold, run `penstock environments unhold %s`.", escapeLine(b.Environment)))
	}
	if len(started.Plan.Approvals) > 0 {
		all = append(all, fmt.Sprintf("It needs approval. Approvers can use `/penstock approve %s`.", run))
	}
	all = append(all, fmt.Sprintf("`/penstock why %s` shows its progress.", run))
	p.respond(ctx, messageContent{text: strings.Join(all, "\n")}, true)
}
