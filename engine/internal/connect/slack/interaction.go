package slack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// responseTimeout is the time limit for responding to a click or a command.
const answerIn = 20 * time.Second

// userSession handles one click or command from a Slack user. Its responses are
// visible only to that user.
type person struct {
	*App
	name  string      // as defined in Roles
	ask   connect.Ask // with this user's permissions
	reply string      // Slack accepts the response here
}

// authenticate maps a Slack workspace ID and user ID to a Penstock user. Display
// names and email addresses are never trusted. If there is no match, it sends the
// Slack user an explanation and returns nil.
func (a *App) who(ctx context.Context, team, id, reply string) *person {
	p := &person{App: a, reply: reply}
	identity := "slack:" + team + "/" + id
	name, err := a.o.User(identity)
	switch {
	case err != nil:
		p.say(ctx, plain(err.Error()))
	case name == "":
		p.say(ctx, "Your Slack account is not linked to a Penstock user. Ask an administrator to add this entry, with your username, to `users` in Roles:\n```"+
			entities.Replace(fmt.Sprintf("YOUR-NAME: {identities: ['%s']}", identity))+"```")
	default:
		p.name, p.ask = name, a.patient(a.o.As(name))
		return p
	}
	return nil
}

// responseContext returns a context for handling an acknowledged click or command.
// It expires after responseTimeout, or after a short grace period if ctx is
// canceled.
func acting(ctx context.Context) (context.Context, context.CancelFunc) {
	act, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerIn)
	context.AfterFunc(ctx, func() { time.AfterFunc(answerIn/10, cancel) })
	return act, cancel
}

// retryWhileBusy wraps ask so that it retries as long as the engine is busy.
func (a *App) patient(ask connect.Ask) connect.Ask {
	return func(ctx context.Context, verb string, request, result any) error {
		for {
			err := ask(ctx, verb, request, result)
			if refusal, ok := errors.AsType[*bus.Refusal](err); !ok || refusal.Status != events.StatusBusy || !repeat.Pause(ctx, 300*time.Millisecond) {
				return err
			}
		}
	}
}

// respondText sends an ephemeral text response.
func (p *person) say(ctx context.Context, text string) { p.show(ctx, message{text: text}, false) }

// respond sends an ephemeral response, optionally replacing the message that was
// clicked.
func (p *person) show(ctx context.Context, m message, replaces bool) {
	w := &slack.WebhookMessage{Text: m.text, ResponseType: slack.ResponseTypeEphemeral, ReplaceOriginal: replaces}
	if len(m.blocks) > 0 {
		w.Blocks = &slack.Blocks{BlockSet: m.blocks}
	}
	if err := slack.PostWebhookCustomHTTPContext(ctx, p.reply, httpClient, w); err != nil {
		p.o.Log.Warn("cannot send response to Slack user", "user", p.name, "error", err)
	}
}

// respondError tells the user privately why a request failed.
func (p *person) refused(ctx context.Context, err error) {
	if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Status != events.StatusBusy {
		p.say(ctx, "Request failed: "+escape(refusal.Reason, maxText/2))
		return
	}
	p.o.Log.Warn("cannot handle request from Slack user", "user", p.name, "error", err)
	p.say(ctx, "Penstock is not responding. Try again in a minute; it is safe to click again.")
}

// handleInteraction handles a button click or a dialog submission.
func (a *App) interacted(ctx context.Context, payload []byte) {
	ctx, cancel := acting(ctx)
	defer cancel()
	var c slack.InteractionCallback
	if err := json.Unmarshal(payload, &c); err != nil {
		a.o.Log.Warn("cannot decode Slack interaction", "error", err)
		return
	}
	team := cmp.Or(c.User.TeamID, c.Team.ID) // in a shared channel, use the user's own workspace
	switch {
	case c.Type == slack.InteractionTypeViewSubmission && c.View.CallbackID == doReject:
		a.rejected(ctx, team, &c)
	case c.Type == slack.InteractionTypeBlockActions && len(c.ActionCallback.BlockActions) > 0:
		action := c.ActionCallback.BlockActions[0]
		if action.ActionID == doOpen {
			return
		}
		if p := a.who(ctx, team, c.User.ID, c.ResponseURL); p != nil {
			p.pressed(ctx, &c, action)
		}
	}
}

// handleButton handles a button click. Slack may deliver a click twice, so the
// command ID is derived from the click and the engine deduplicates it.
func (p *person) pressed(ctx context.Context, c *slack.InteractionCallback, action *slack.BlockAction) {
	id := fmt.Sprintf("slack-%s-%s", cmp.Or(c.Container.MessageTs, c.Message.Timestamp), action.ActionTs)
	private := c.Container.IsEphemeral
	switch action.ActionID {
	case doRollback, doRollbackAndHold:
		p.startRollback(ctx, id, action.Value, action.ActionID == doRollbackAndHold)
	case doReject:
		p.asksWhy(ctx, c.TriggerID, action.Value)
	case doApprove:
		var of about
		if err := json.Unmarshal([]byte(action.Value), &of); err != nil {
			p.say(ctx, "This button is from another version of Penstock. Use /penstock approve to get a new one.")
			return
		}
		p.decide(ctx, events.Decide{ID: id, Decision: events.Approve, Comment: of.Comment}, of, private)
	}
}

// submitDecision sends a decision to the engine. It includes the digest of the
// content that the message showed, so the engine rejects it if the content has
// changed.
func (p *person) decide(ctx context.Context, d events.Decide, of about, private bool) {
	d.Run, d.State, d.Content = of.Run, of.State, of.Content
	if err := p.ask(ctx, events.VerbDecide, d, nil); err != nil {
		p.refused(ctx, err)
		return
	}
	run := events.RunView{ID: of.Run, Title: of.Run}
	text := ""
	if err := p.ask(ctx, events.VerbGet, events.GetRun{Run: of.Run}, &run); err == nil { // the decision was recorded even if this fails
		text = "\n" + state(&run)
	}
	p.show(ctx, message{text: fmt.Sprintf("You %s %s.%s", d.Decision, link(p.o.Link(run.ID), plain(run.Title)), text)}, private)
}

// dialogMetadata is the private metadata of the rejection dialog.
type hidden struct {
	Of    string `json:"of"` // a JSON-encoded approvalTarget
	Reply string `json:"reply"`
}

// openRejectDialog asks for the reason for a rejection, which the authors of the
// change will see.
func (p *person) asksWhy(ctx context.Context, trigger, of string) {
	input := slack.NewPlainTextInputBlockElement(words("The migration is missing"), "comment").WithMultiline(true).WithMaxLength(2000)
	dialog := slack.ModalViewRequest{Type: slack.VTModal, CallbackID: doReject, Title: words("Reject"), Submit: words("Reject"), Close: words("Cancel"),
		PrivateMetadata: encode(hidden{of, p.reply}), Blocks: slack.Blocks{BlockSet: []slack.Block{slack.NewInputBlock("why", words("Reason"), nil, input)}}}
	api, err := p.api()
	if err == nil {
		_, err = api.OpenViewContext(ctx, trigger, dialog)
	}
	if err != nil {
		p.o.Log.Warn("cannot open Slack dialog", "error", err)
		p.say(ctx, "Slack did not open the rejection dialog. Click the button again.")
	}
}

// handleRejectDialog handles the submission of the rejection dialog.
func (a *App) rejected(ctx context.Context, team string, c *slack.InteractionCallback) {
	var kept hidden
	var of about
	if err := errors.Join(json.Unmarshal([]byte(c.View.PrivateMetadata), &kept), json.Unmarshal([]byte(kept.Of), &of)); err != nil || c.View.State == nil {
		a.o.Log.Warn("cannot decode Slack dialog submission", "error", err)
		return
	}
	if p := a.who(ctx, team, c.User.ID, kept.Reply); p != nil {
		comment := strings.TrimSpace(c.View.State.Values["why"]["comment"].Value)
		if comment == "" {
			p.say(ctx, "The rejection was not recorded. Enter a reason for the authors of the change.")
			return
		}
		p.decide(ctx, events.Decide{ID: "slack-" + c.View.ID, Decision: events.Reject, Comment: comment}, of, false)
	}
}
