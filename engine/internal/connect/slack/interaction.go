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
	"github.com/penstock-cd/penstock/events/render"
)

// responseTimeout is the time limit for responding to a click or a command.
const responseTimeout = 20 * time.Second

// userSession handles one click or command from a Slack user. Its responses are
// visible only to that user.
type userSession struct {
	*App
	username    string      // the Penstock user name, as defined in Roles
	callEngine  connect.Ask // calls the engine with this user's permissions
	responseURL string      // URL to which responses to the user are posted
}

// authenticate maps a Slack workspace ID and user ID to a Penstock user. Display
// names and email addresses are never trusted. If there is no match, it sends the
// Slack user an explanation and returns nil.
func (a *App) authenticate(ctx context.Context, team, id, responseURL string) *userSession {
	p := &userSession{App: a, responseURL: responseURL}
	identity := "slack:" + team + "/" + id
	name, err := a.opts.User(identity)
	switch {
	case err != nil:
		p.respondText(ctx, escapeLine(err.Error()))
	case name == "":
		p.respondText(ctx, "Your Slack account is not linked to a Penstock user. Ask an administrator to add this entry, with your username, to `users` in Roles:\n```"+
			markupEscaper.Replace(fmt.Sprintf("YOUR-NAME: {identities: ['%s']}", identity))+"```")
	default:
		p.username, p.callEngine = name, a.retryWhileBusy(a.opts.As(name))
		return p
	}
	return nil
}

// responseContext returns a context for handling an acknowledged click or command.
// It expires after responseTimeout, or after a short grace period if ctx is
// canceled.
func responseContext(ctx context.Context) (context.Context, context.CancelFunc) {
	act, cancel := context.WithTimeout(context.WithoutCancel(ctx), responseTimeout)
	context.AfterFunc(ctx, func() { time.AfterFunc(responseTimeout/10, cancel) })
	return act, cancel
}

// retryWhileBusy wraps ask so that it retries as long as the engine is busy.
func (a *App) retryWhileBusy(ask connect.Ask) connect.Ask {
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
func (p *userSession) respondText(ctx context.Context, text string) {
	p.respond(ctx, messageContent{text: text}, false)
}

// respond sends an ephemeral response, optionally replacing the message that was
// clicked.
func (p *userSession) respond(ctx context.Context, m messageContent, replaceOriginal bool) {
	w := &slack.WebhookMessage{Text: m.text, ResponseType: slack.ResponseTypeEphemeral, ReplaceOriginal: replaceOriginal}
	if len(m.blocks) > 0 {
		w.Blocks = &slack.Blocks{BlockSet: m.blocks}
	}
	if err := slack.PostWebhookCustomHTTPContext(ctx, p.responseURL, httpClient, w); err != nil {
		p.opts.Log.Warn("cannot send response to Slack user", "user", p.username, "error", err)
	}
}

// respondError tells the user privately why a request failed.
func (p *userSession) respondError(ctx context.Context, err error) {
	if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Status != events.StatusBusy {
		p.respondText(ctx, "Request failed: "+escapeAndTruncate(refusal.Reason, maxMessageLength/2))
		return
	}
	p.opts.Log.Warn("cannot handle request from Slack user", "user", p.username, "error", err)
	p.respondText(ctx, "Penstock is not responding. Try again in a minute; it is safe to click again.")
}

// handleInteraction handles a button click or a dialog submission.
func (a *App) handleInteraction(ctx context.Context, payload []byte) {
	ctx, cancel := responseContext(ctx)
	defer cancel()
	var c slack.InteractionCallback
	if err := json.Unmarshal(payload, &c); err != nil {
		a.opts.Log.Warn("cannot decode Slack interaction", "error", err)
		return
	}
	team := cmp.Or(c.User.TeamID, c.Team.ID) // in a shared channel, use the user's own workspace
	switch {
	case c.Type == slack.InteractionTypeViewSubmission && c.View.CallbackID == actionReject:
		a.handleRejectDialog(ctx, team, &c)
	case c.Type == slack.InteractionTypeBlockActions && len(c.ActionCallback.BlockActions) > 0:
		action := c.ActionCallback.BlockActions[0]
		if action.ActionID == actionOpen {
			return
		}
		if p := a.authenticate(ctx, team, c.User.ID, c.ResponseURL); p != nil {
			p.handleButton(ctx, &c, action)
		}
	}
}

// handleButton handles a button click. Slack may deliver a click twice, so the
// command ID is derived from the click and the engine deduplicates it.
func (p *userSession) handleButton(ctx context.Context, c *slack.InteractionCallback, action *slack.BlockAction) {
	id := fmt.Sprintf("slack-%s-%s", cmp.Or(c.Container.MessageTs, c.Message.Timestamp), action.ActionTs)
	private := c.Container.IsEphemeral
	switch action.ActionID {
	case actionRollback, actionRollbackAndHold:
		p.startRollback(ctx, id, action.Value, action.ActionID == actionRollbackAndHold)
	case actionReject:
		p.openRejectDialog(ctx, c.TriggerID, action.Value)
	case actionApprove:
		var target approvalTarget
		if err := json.Unmarshal([]byte(action.Value), &target); err != nil {
			p.respondText(ctx, "This button is from another version of Penstock. Use /penstock approve to get a new one.")
			return
		}
		p.submitDecision(ctx, events.Decide{ID: id, Decision: events.Approve, Comment: target.Comment}, target, private)
	}
}

// submitDecision sends a decision to the engine. It includes the digest of the
// content that the message showed, so the engine rejects it if the content has
// changed.
func (p *userSession) submitDecision(ctx context.Context, d events.Decide, target approvalTarget, private bool) {
	d.Run, d.State, d.Content = target.Run, target.State, target.Content
	if err := p.callEngine(ctx, events.VerbDecide, d, nil); err != nil {
		p.respondError(ctx, err)
		return
	}
	run := events.RunView{ID: target.Run, Title: target.Run}
	text := ""
	if err := p.callEngine(ctx, events.VerbGet, events.GetRun{Run: target.Run}, &run); err == nil { // the decision was recorded even if this fails
		text = "\n" + statusLine(&run)
	}
	p.respond(ctx, messageContent{text: fmt.Sprintf("You %s %s.%s", render.Decision(d.Decision), formatLink(p.opts.Link(run.ID), escapeLine(run.Title)), text)}, private)
}

// dialogMetadata is the private metadata of the rejection dialog.
type dialogMetadata struct {
	Of    string `json:"of"` // a JSON-encoded approvalTarget
	Reply string `json:"reply"`
}

// openRejectDialog asks for the reason for a rejection, which the authors of the
// change will see.
func (p *userSession) openRejectDialog(ctx context.Context, trigger, target string) {
	input := slack.NewPlainTextInputBlockElement(plainText("The migration is missing"), "comment").WithMultiline(true).WithMaxLength(2000)
	dialog := slack.ModalViewRequest{Type: slack.VTModal, CallbackID: actionReject, Title: plainText("Reject"), Submit: plainText("Reject"), Close: plainText("Cancel"),
		PrivateMetadata: toJSON(dialogMetadata{target, p.responseURL}), Blocks: slack.Blocks{BlockSet: []slack.Block{slack.NewInputBlock("why", plainText("Reason"), nil, input)}}}
	api, err := p.newClient()
	if err == nil {
		_, err = api.OpenViewContext(ctx, trigger, dialog)
	}
	if err != nil {
		p.opts.Log.Warn("cannot open Slack dialog", "error", err)
		p.respondText(ctx, "Slack did not open the rejection dialog. Click the button again.")
	}
}

// handleRejectDialog handles the submission of the rejection dialog.
func (a *App) handleRejectDialog(ctx context.Context, team string, c *slack.InteractionCallback) {
	var metadata dialogMetadata
	var target approvalTarget
	if err := errors.Join(json.Unmarshal([]byte(c.View.PrivateMetadata), &metadata), json.Unmarshal([]byte(metadata.Of), &target)); err != nil || c.View.State == nil {
		a.opts.Log.Warn("cannot decode Slack dialog submission", "error", err)
		return
	}
	if p := a.authenticate(ctx, team, c.User.ID, metadata.Reply); p != nil {
		comment := strings.TrimSpace(c.View.State.Values["why"]["comment"].Value)
		if comment == "" {
			p.respondText(ctx, "The rejection was not recorded. Enter a reason for the authors of the change.")
			return
		}
		p.submitDecision(ctx, events.Decide{ID: "slack-" + c.View.ID, Decision: events.Reject, Comment: comment}, target, false)
	}
}
