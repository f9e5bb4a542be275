package slack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events"
)

// postReplies posts decision comments, and notifications after the first, to the
// thread of the run's message.
func (u *update) reply(ctx context.Context) error {
	news := u.News
	if i := slices.IndexFunc(news, func(e events.Event) bool { return e.ID == u.Replied }); i >= 0 {
		news = news[i+1:]
	}
	for i := range news {
		text, loud := u.replyTo(ctx, &news[i])
		if text == "" {
			continue
		}
		what := []slack.MsgOption{slack.MsgOptionText(text, false), slack.MsgOptionTS(u.TS), slack.MsgOptionDisableLinkUnfurl()}
		if loud {
			what = append(what, slack.MsgOptionBroadcast())
		}
		if _, err := u.post(ctx, slack.MsgOptionCompose(what...)); err != nil {
			return err
		}
		u.Replied = news[i].ID
	}
	return nil
}

// formatReply returns the thread reply for an event, or "". broadcast is true if no
// user could be mentioned, in which case the reply also goes to the channel.
func (u *update) replyTo(ctx context.Context, e *events.Event) (text string, loud bool) {
	if e.Type == events.ApprovalDecided {
		h, err := events.DecodeHappening(e)
		if err != nil || h.Comment == "" {
			return "", false
		}
		return fmt.Sprintf("%s (%s):\n%s", plain(h.By), plain(said(h)), quoted(h.Comment)), false
	}
	if u.note == nil || e.ID != u.note.id || !e.Time.After(u.Covers) {
		return "", false
	}
	open := approval(u.Run)
	if u.note.Content != "" && (open == nil || open.Content != u.note.Content) || u.Run.Outcome == events.Succeeded {
		return "", false // out of date, and the message already shows the result
	}
	text = u.own(u.note)
	if text == "" {
		text = state(u.Run)
	}
	if u.note.Reason != "" && !strings.Contains(text, u.note.Reason) {
		text = plain(u.note.Reason) + ": " + text
	}
	if called := u.called(ctx, open); called != "" {
		return text + "\n" + called, false
	}
	return text, true
}

// describeDecision returns a short description of a decision.
func said(h *events.Happening) string {
	switch h.Decision {
	case events.RequestChanges:
		return "requested changes"
	case events.Delegate:
		return "delegated to " + h.To
	case events.NameAuthors:
		return "named the authors"
	}
	return h.Decision
}

func quoted(text string) string {
	return ">" + strings.ReplaceAll(escape(strings.TrimSpace(text), maxText*3/4), "\n", "\n>")
}

// maxMentions is the maximum number of users to mention. If more can act, the reply
// goes to the whole channel instead.
const maxCalled = 10

// formatMentions mentions the users who need to act: the approvers, the members of
// the role that an approval was escalated to, or the user who started an
// unsuccessful run.
func (u *update) called(ctx context.Context, open *events.WaitReason) string {
	var who []string
	role, escalated := strings.CutPrefix(u.note.Reason, "escalated to ")
	switch {
	case open != nil:
		for _, p := range open.People {
			if p.User != "" && (escalated && slices.Contains(p.Roles, role) || !escalated && p.Can) {
				who = append(who, p.User)
			}
		}
	case u.Run.Outcome != "":
		who = []string{u.Run.RequestedBy}
	}
	team, err := u.workspace(ctx, u.api)
	if err != nil || len(who) > maxCalled {
		return ""
	}
	var ids []string
	for _, name := range who {
		for _, identity := range u.o.Catalog().IdentitiesOf(name) {
			if id, here := strings.CutPrefix(identity, "slack:"+team+"/"); here {
				ids = append(ids, "<@"+entities.Replace(id)+">")
			}
		}
	}
	return strings.Join(ids, " ")
}
