package slack

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// postReplies posts decision comments, and notifications after the first, to the
// thread of the run's message.
func (u *channelUpdate) postReplies(ctx context.Context) error {
	news := u.News
	if i := slices.IndexFunc(news, func(e events.Event) bool { return e.ID == u.Replied }); i >= 0 {
		news = news[i+1:]
	}
	for i := range news {
		text, broadcast := u.formatReply(ctx, &news[i])
		if text == "" {
			continue
		}
		options := []slack.MsgOption{slack.MsgOptionText(text, false), slack.MsgOptionTS(u.TS), slack.MsgOptionDisableLinkUnfurl()}
		if broadcast {
			options = append(options, slack.MsgOptionBroadcast())
		}
		if _, _, err := u.postMessage(ctx, slack.MsgOptionCompose(options...)); err != nil {
			return err
		}
		u.Replied = news[i].ID
	}
	return nil
}

// formatReply returns the thread reply for an event, or "". broadcast is true if no
// user could be mentioned, in which case the reply also goes to the channel.
func (u *channelUpdate) formatReply(ctx context.Context, e *events.Event) (text string, broadcast bool) {
	if e.Type == events.ApprovalDecided {
		h, err := events.DecodeHappening(e)
		if err != nil || h.Comment == "" {
			return "", false
		}
		return fmt.Sprintf("%s %s:\n%s", escapeLine(h.By), escapeLine(describeDecision(h)), blockQuote(h.Comment)), false
	}
	if u.lastNotification == nil || e.ID != u.lastNotification.id || !e.Time.After(u.Covers) {
		return "", false
	}
	open := pendingApproval(u.Run)
	if u.lastNotification.Content != "" && (open == nil || open.Content != u.lastNotification.Content) || u.Run.Outcome == events.Succeeded {
		return "", false // the notification is out of date, and the run's message already shows the result
	}
	text = u.customMarkup(u.lastNotification)
	if text == "" {
		text = statusLine(u.Run)
	}
	// Append the reason unless the text already has it. The engine adds the reason to
	// text from a template, except for reminders.
	if n := u.lastNotification; n.Reason == events.Reminder || n.Standard && n.Reason != "" {
		text += " (" + escapeLine(n.Reason) + ")"
	}
	if mentions := u.formatMentions(ctx, open); mentions != "" {
		return text + "\n" + mentions, false
	}
	return text, true
}

// describeDecision returns a verb phrase that describes a decision, such as
// "approved".
func describeDecision(h *events.Happening) string {
	if h.Decision == events.Delegate {
		return render.Decision(h.Decision) + " to " + h.To
	}
	return render.Decision(h.Decision)
}

func blockQuote(text string) string {
	return ">" + strings.ReplaceAll(escapeAndTruncate(strings.TrimSpace(text), maxMessageLength*3/4), "\n", "\n>")
}

// maxMentions is the maximum number of users to mention. If more can act, the reply
// goes to the whole channel instead.
const maxMentions = 10

// formatMentions mentions the users who need to act: the approvers, the members of
// the role that an approval was escalated to, or the user who started an
// unsuccessful run.
func (u *channelUpdate) formatMentions(ctx context.Context, open *events.WaitReason) string {
	var who []string
	escalatedTo := u.lastNotification.Roles
	isAsked := func(p events.PersonView) bool {
		if len(escalatedTo) == 0 {
			return p.Can
		}
		return slices.ContainsFunc(p.Roles, func(role string) bool { return slices.Contains(escalatedTo, role) })
	}
	switch {
	case open != nil:
		for _, p := range open.People {
			if p.User != "" && isAsked(p) {
				who = append(who, p.User)
			}
		}
	case u.Run.Outcome != "":
		who = []string{u.Run.RequestedBy}
	}
	team, err := u.teamID(ctx, u.api)
	if err != nil || len(who) > maxMentions {
		return ""
	}
	var ids []string
	for _, name := range who {
		for _, identity := range u.opts.Catalog().IdentitiesOf(name) {
			if id, here := strings.CutPrefix(identity, "slack:"+team+"/"); here {
				ids = append(ids, "<@"+markupEscaper.Replace(id)+">")
			}
		}
	}
	return strings.Join(ids, " ")
}
