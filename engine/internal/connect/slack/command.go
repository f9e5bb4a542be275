package slack

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events"
)

const help = "`/penstock why RUN` shows what a run is waiting for, or why it ended\n" +
	"`/penstock approve [RUN] [COMMENT]` shows a pending approval, with a button to approve it\n" +
	"`/penstock runs` lists the newest runs\n" +
	"`/penstock rollback ENVIRONMENT` shows what a rollback would do, with a button\n" +
	"Responses are visible only to you."

// handleCommand handles the /penstock slash command.
func (a *App) commanded(ctx context.Context, payload []byte) {
	ctx, cancel := acting(ctx)
	defer cancel()
	var c slack.SlashCommand
	if err := json.Unmarshal(payload, &c); err != nil {
		a.o.Log.Warn("cannot decode Slack command", "error", err)
		return
	}
	p := a.who(ctx, c.TeamID, c.UserID, c.ResponseURL)
	if p == nil {
		return
	}
	verb, rest, _ := strings.Cut(strings.TrimSpace(c.Text), " ")
	of, rest, _ := strings.Cut(strings.TrimSpace(rest), " ")
	var err error
	switch verb = strings.ToLower(verb); verb {
	case "", "help":
		p.say(ctx, help)
	case "why":
		err = p.why(ctx, of)
	case "approve":
		err = p.approve(ctx, of, strings.TrimSpace(rest))
	case "runs":
		err = p.list(ctx, events.ListRuns{Limit: 10}, "No runs found that you have access to.")
	case "rollback":
		err = p.showRollback(ctx, of)
	default:
		p.say(ctx, fmt.Sprintf("Unknown command “%s”.\n%s", plain(verb), help))
	}
	if err != nil {
		p.refused(ctx, err)
	}
}

// showRun responds with a run's status message, without its buttons.
func (p *person) why(ctx context.Context, run string) error {
	if run == "" {
		return p.list(ctx, events.ListRuns{Limit: 10}, "No runs found that you have access to.")
	}
	var view events.RunView
	if err := p.ask(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		return err
	}
	m := p.message(ctx, p.ask, &view, "")
	if last := len(m.blocks) - 1; m.blocks[last].BlockType() == slack.MBTAction {
		m.blocks = m.blocks[:last]
	}
	p.show(ctx, m, false)
	return nil
}

// showApproval responds with a pending approval and its buttons. Only a click on a
// button submits the decision.
func (p *person) approve(ctx context.Context, run, comment string) error {
	if run == "" {
		var mine events.RunList
		if err := p.ask(ctx, events.VerbList, events.ListRuns{Mine: true, Limit: 10}, &mine); err != nil {
			return err
		}
		if len(mine.Runs) != 1 {
			p.told(ctx, mine.Runs, "You have no pending approvals.", "Use `/penstock approve RUN` to review one of these runs:")
			return nil
		}
		run = mine.Runs[0].ID
	}
	var view events.RunView
	if err := p.ask(ctx, events.VerbGet, events.GetRun{Run: run}, &view); err != nil {
		return err
	}
	open := approval(&view)
	if open == nil {
		p.say(ctx, fmt.Sprintf("%s is not waiting for approval.\n%s", link(p.o.Link(view.ID), plain(view.Title)), state(&view)))
		return nil
	}
	if len(encode(about{view.ID, open.State, open.Content, comment})) > maxValue {
		p.say(ctx, "The comment is too long for Slack. Shorten it, or approve in the console.")
		return nil
	}
	m := p.message(ctx, p.ask, &view, "")
	if last := len(m.blocks) - 1; comment != "" && m.blocks[last].BlockType() == slack.MBTAction {
		m.blocks = append(m.blocks[:last], section("*Your comment*\n"+quoted(comment)), p.buttons(&view, open, comment))
	}
	p.show(ctx, m, false)
	return nil
}

func (p *person) list(ctx context.Context, q events.ListRuns, none string) error {
	var list events.RunList
	if err := p.ask(ctx, events.VerbList, q, &list); err != nil {
		return err
	}
	p.told(ctx, list.Runs, none, "")
	return nil
}

// respondWithRuns responds with a list of runs under an optional title, or with
// emptyText if there are no runs.
func (p *person) told(ctx context.Context, runs []events.RunView, none, title string) {
	var all []string
	if title != "" {
		all = append(all, title)
	}
	for i := range runs {
		r := &runs[i]
		line := fmt.Sprintf("• *%s* %s %s", link(p.o.Link(r.ID), plain(r.Title)), plain(r.ID), state(r))
		if r.You {
			line += " *Needs your approval.*"
		}
		all = append(all, line)
	}
	if len(runs) == 0 {
		p.say(ctx, none)
		return
	}
	p.show(ctx, message{text: cmp.Or(title, "Recent runs"), blocks: []slack.Block{section(all...)}}, false)
}
