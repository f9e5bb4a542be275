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
func (p *person) showRollback(ctx context.Context, environment string) error {
	if environment == "" {
		return p.listEnvironments(ctx)
	}
	var plan events.RollbackPlan
	if err := p.ask(ctx, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: environment}, &plan); err != nil {
		return err
	}
	title := "Roll back " + plain(plan.Environment) + "?"
	m := message{text: title, blocks: []slack.Block{section("*" + title + "*")}}
	for _, row := range render.Rollback(&plan) {
		m.blocks = append(m.blocks, p.summaryBlock(row))
	}
	if len(plan.Secrets) > 0 {
		m.blocks = append(m.blocks, section("Secret inputs cannot be entered in Slack. Use the console, or run `penstock rollback "+plain(plan.Environment)+"`."))
	} else {
		m.blocks = append(m.blocks, rollbackButtons(&plan))
	}
	p.show(ctx, m, false)
	return nil
}

func (p *person) listEnvironments(ctx context.Context) error {
	var all events.Environments
	if err := p.ask(ctx, events.VerbEnvironments, struct{}{}, &all); err != nil {
		return err
	}
	text := "Which environment? `/penstock rollback ENVIRONMENT`"
	for _, e := range all.Environments {
		text += "\n• " + plain(e.Name)
	}
	p.say(ctx, cut(text, maxText))
	return nil
}

// maxSummaryLine is the length at which a line of a summary is truncated.
const maxSummaryLine = 1000

func (a *App) summaryBlock(row render.Row) slack.Block {
	text := func(s string) string { return escape(strings.Join(strings.Fields(s), " "), maxSummaryLine) }
	run := func(id string) string { return link(a.o.Link(id), plain(id)) }
	var all []string
	for _, line := range row.Lines {
		all = append(all, line.Join(text, run, moment))
	}
	all[0] = "*" + row.Label + ":* " + all[0]
	if row.Caution {
		all[0] = ":warning: " + all[0]
	}
	return section(all...)
}

func rollbackButtons(plan *events.RollbackPlan) slack.Block {
	button := func(action, label, effect string) slack.BlockElement {
		confirm := slack.NewConfirmationBlockObject(words(label+"?"), words(cut(effect, maxConfirm)), words(label), words("Cancel"))
		return slack.NewButtonBlockElement(action, encode(rollbackButton{plan.Environment, plan.ID}), words(label)).WithStyle(slack.StyleDanger).WithConfirm(confirm)
	}
	effect := "This deploys an earlier version to " + plan.Environment + "."
	buttons := []slack.BlockElement{button(doRollback, "Roll back", effect)}
	if plan.MayHold {
		buttons = append(buttons, button(doRollbackAndHold, "Roll back and hold", effect+" Other deployments are blocked until the hold is lifted."))
	}
	return slack.NewActionBlock("back", buttons...)
}

// startRollback starts the rollback that a message showed, and replaces that
// message with the new run. The engine rejects the request if the plan has changed.
func (p *person) startRollback(ctx context.Context, id, value string, hold bool) {
	var b rollbackButton
	if err := json.Unmarshal([]byte(value), &b); err != nil || b.Plan == "" {
		p.say(ctx, "This button is from another version of Penstock. Use /penstock rollback to get a new one.")
		return
	}
	var started events.Redeployment
	req := events.RollbackEnvironment{ID: id, Environment: b.Environment, Expect: b.Plan, Hold: hold, Reason: "rollback of " + b.Environment}
	if err := p.ask(ctx, events.VerbEnvRollback, req, &started); err != nil {
		p.refused(ctx, err)
		return
	}
	run := plain(started.Run.ID)
	all := []string{fmt.Sprintf("Run %s is rolling back %s to %s.", link(p.o.Link(started.Run.ID), run), plain(b.Environment), plain(render.Version(render.ArtifactsOf(&started.Plan.Target))))}
	if hold {
		all = append(all, fmt.Sprintf("The environment is held. To lift the hold, run `penstock environments unhold %s`.", plain(b.Environment)))
	}
	if len(started.Plan.Approvals) > 0 {
		all = append(all, fmt.Sprintf("It needs approval. Approvers can use `/penstock approve %s`.", run))
	}
	all = append(all, fmt.Sprintf("`/penstock why %s` shows its progress.", run))
	p.show(ctx, message{text: strings.Join(all, "\n")}, true)
}
