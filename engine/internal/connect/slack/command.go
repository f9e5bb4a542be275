package slack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events"
)

const helpText = "`/penstock why RUN` shows what a run is waiting for, or why it ended\n" +
	"`/penstock approve [RUN] [COMMENT]` shows a pending approval, with a button to approve it\n" +
	"`/penstock runs` lists the newest runs\n" +
	"`/penstock rollback ENVIRONMENT` shows what a rollback would do, with a button\n" +
	"Responses are visible only to you."

// handleCommand handles the /penstock slash command.
func (a *App) handleCommand(ctx context.Context, payload []byte) {
	ctx, cancel := responseContext(ctx)
	defer cancel()
	var c slack.SlashCommand
	if err := json.Unmarshal(payload, &c); err != nil {
		a.opts.Log.Warn("cannot decode Slack command", "error", err)
		return
	}
	team := c.TeamID
	if c.EnterpriseID != "" {
		team = a.linkedWorkspace(team, c.UserID)
	}
	p := a.authenticate(ctx, team, c.UserID, c.ResponseURL)
	if p == nil {
		return
	}
	verb, rest, _ := strings.Cut(strings.TrimSpace(c.Text), " ")
	argument, rest, _ := strings.Cut(strings.TrimSpace(rest), " ")
	var err error
	switch verb = strings.ToLower(verb); verb {
	case "", "help":
		p.respondText(ctx, helpText)
	case "why":
		err = p.showRun(ctx, argument)
	case "approve":
		err = p.showApproval(ctx, argument, strings.TrimSpace(rest))
	case "runs":
		err = p.listRuns(ctx, events.ListRuns{Limit: 10}, "No runs found that you have access to.")
	case "rollback":
		err = p.showRollback(ctx, argument)
	default:
		p.respondText(ctx, fmt.Sprintf("Unknown command “%s”.\n%s", escapeLine(verb), helpText))
	}
	if err != nil {
		p.respondError(ctx, err)
	}
}

// linkedWorkspace returns the workspace under which Roles lists a member of an Enterprise
// Grid organization. A command names the current workspace and a click the home workspace,
// but the user ID is the same in both. It returns current unless exactly one other is listed.
func (a *App) linkedWorkspace(current, userID string) string {
	var found []string
	for _, roles := range a.opts.Catalog().Roles {
		for _, user := range roles.Spec.Users {
			if user == nil {
				continue
			}
			for _, identity := range user.Identities {
				account, isSlack := strings.CutPrefix(identity, "slack:")
				if team, id, _ := strings.Cut(account, "/"); isSlack && id == userID && !slices.Contains(found, team) {
					found = append(found, team)
				}
			}
		}
	}
	if len(found) != 1 {
		return current
	}
	return found[0]
}

// showRun responds with a run's status message, without its buttons.
func (p *userSession) showRun(ctx context.Context, run string) error {
	if run == "" {
		return p.listRuns(ctx, events.ListRuns{Limit: 10}, "No runs found that you have access to.")
	}
	var view events.RunView
	if err := p.callEngine(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		return err
	}
	m := p.buildRunMessage(ctx, p.callEngine, &view, "")
	if last := len(m.blocks) - 1; m.blocks[last].BlockType() == slack.MBTAction {
		m.blocks = m.blocks[:last]
	}
	p.respond(ctx, m, false)
	return nil
}

// showApproval responds with a pending approval and its buttons. Only a click on a
// button submits the decision.
func (p *userSession) showApproval(ctx context.Context, run, comment string) error {
	if run == "" {
		var mine events.RunList
		if err := p.callEngine(ctx, events.VerbList, events.ListRuns{Mine: true, Limit: 10}, &mine); err != nil {
			return err
		}
		if len(mine.Runs) != 1 {
			p.respondWithRuns(ctx, mine.Runs, "You have no pending approvals.", "Use `/penstock approve RUN` to review one of these runs:")
			return nil
		}
		run = mine.Runs[0].ID
	}
	var view events.RunView
	if err := p.callEngine(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		return err
	}
	open := pendingApproval(&view)
	if open == nil {
		p.respondText(ctx, fmt.Sprintf("%s is not waiting for approval.\n%s", formatLink(p.opts.Link(view.ID), escapeLine(view.Title)), statusLine(&view)))
		return nil
	}
	if len(toJSON(approvalTarget{view.ID, open.State, open.Content, comment})) > maxButtonValueLength {
		p.respondText(ctx, "The comment is too long for Slack. Shorten it, or approve in the console.")
		return nil
	}
	m := p.buildRunMessage(ctx, p.callEngine, &view, "")
	if last := len(m.blocks) - 1; comment != "" && m.blocks[last].BlockType() == slack.MBTAction {
		m.blocks = append(m.blocks[:last], sectionBlock("*Your comment*\n"+blockQuote(comment)), p.approvalButtons(&view, open, comment))
	}
	p.respond(ctx, m, false)
	return nil
}

func (p *userSession) listRuns(ctx context.Context, q events.ListRuns, emptyText string) error {
	var list events.RunList
	if err := p.callEngine(ctx, events.VerbList, q, &list); err != nil {
		return err
	}
	p.respondWithRuns(ctx, list.Runs, emptyText, "")
	return nil
}

// respondWithRuns responds with a list of runs under an optional title, or with
// emptyText if there are no runs.
func (p *userSession) respondWithRuns(ctx context.Context, runs []events.RunView, emptyText, title string) {
	var all []string
	if title != "" {
		all = append(all, title)
	}
	for i := range runs {
		r := &runs[i]
		line := fmt.Sprintf("• *%s* %s %s", formatLink(p.opts.Link(r.ID), escapeLine(r.Title)), escapeLine(r.ID), statusLine(r))
		if r.You {
			line += " *Needs your approval.*"
		}
		all = append(all, line)
	}
	if len(runs) == 0 {
		p.respondText(ctx, emptyText)
		return
	}
	p.respond(ctx, messageContent{text: cmp.Or(title, "Recent runs"), blocks: []slack.Block{sectionBlock(all...)}}, false)
}
