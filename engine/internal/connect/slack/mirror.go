package slack

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// messageEventTypes are the event types that can change a run's message.
var messageEventTypes = []string{events.RunFinished, events.RunHeld, events.RunAuthors, events.RunPaused, events.RunResumed, events.RunRetried,
	events.StateEntered, events.ApprovalRequested, events.ApprovalDecided, events.ApprovalRefused, events.ApprovalStale, events.ApprovalClosed,
	events.EnvironmentQueued, events.EnvironmentGranted, events.EnvironmentClosed, events.EnvironmentOpened, events.GlassBroken,
	events.DeploymentStep, events.DeploymentJudged}

// Shows reports whether an event may change a Slack message. It caches which runs
// have no message, as most do not, so that those runs are not loaded for every
// event.
func (a *App) Shows(e *events.Event) bool {
	if e.Type == events.Notification {
		if h, err := events.DecodeHappening(e); err != nil || a.slackChannelFor(h.Channel) == "" {
			return false
		}
		a.runHasMessage.Store(e.Subject, true)
		return true
	}
	if !slices.Contains(messageEventTypes, e.Type) {
		return false
	}
	shown, known := a.runHasMessage.Load(e.Subject)
	if e.Type == events.RunFinished {
		a.runHasMessage.Delete(e.Subject)
	}
	return !known || shown == true
}

// slackChannelFor returns the Slack destination of the named Channel definition, or
// "" if it does not use this connection.
func (a *App) slackChannelFor(name string) string {
	c := a.opts.Catalog().Channels[name]
	if c == nil || c.Spec.Chat == nil || c.Spec.Chat.Through() != a.opts.Connection.Name {
		return ""
	}
	return c.Spec.Chat.To
}

// postedMessage is the stored state of a run's message in one channel.
type postedMessage struct {
	TS      string    `json:"ts,omitempty"`      // Slack's message ID; empty until it is posted
	Channel string    `json:"channel,omitempty"` // where Slack posted it; for a direct message, this is not the user's ID
	Hash    string    `json:"hash,omitempty"`    // hash of the content
	Own     string    `json:"own,omitempty"`     // custom markup from the workflow's author
	Covers  time.Time `json:"covers,omitzero"`   // the message reflects notifications up to this time, so they need no thread reply
	Replied string    `json:"replied,omitempty"` // ID of the last event that got a reply
	Changed time.Time `json:"changed,omitzero"`  // when the message was last posted or updated
	Refusal string    `json:"refusal,omitempty"` // why Slack rejected the message, if it is not posted yet
}

// Outcome reads the state stored by Update and reports whether the message was
// posted or, if it was not, why. It returns false and "" while the result is
// unknown.
func Outcome(memory []byte) (sent bool, refusal string) {
	all := map[string]*postedMessage{}
	if json.Unmarshal(memory, &all) != nil {
		return false, ""
	}
	for _, p := range all {
		sent, refusal = sent || p.TS != "", cmp.Or(refusal, p.Refusal)
	}
	return sent, refusal
}

// postRetryInterval is the delay before retrying a message that Slack rejected. By
// then, a user may have invited the app to the channel.
const postRetryInterval = 5 * time.Minute

// postRetryWindow is how long after a run ends its rejected message is still
// retried.
const postRetryWindow = 24 * time.Hour

// runningUpdateFactor, multiplied by the channel's message interval, is the minimum
// time between updates for a run that is executing a task. Slack allows about 50
// updates per minute, and approvals take priority.
const runningUpdateFactor = 15

// Update posts or updates a run's message in every channel that was notified about
// it.
func (a *App) Update(ctx context.Context, c connect.Change) (out connect.Shown, err error) {
	all := map[string]*postedMessage{} // by channel
	if len(c.Before) > 0 {
		if err := json.Unmarshal(c.Before, &all); err != nil {
			return out, &connect.Refused{Err: err}
		}
	}
	notes := a.latestNotifications(c.News)
	for to, n := range notes {
		if all[to] == nil {
			all[to] = &postedMessage{}
		}
		all[to].Own = cmp.Or(a.customMarkup(n), all[to].Own)
	}
	if len(all) == 0 {
		if c.Run.EndedAt == nil {
			a.runHasMessage.LoadOrStore(c.Run.ID, false)
		}
		return out, nil
	}
	api, err := a.newClient()
	if err != nil {
		return out, &connect.Busy{Err: err}
	}
	var errs []error
	for _, to := range slices.Sorted(maps.Keys(all)) {
		u := channelUpdate{App: a, api: api, Change: c, channelID: to, postedMessage: all[to], lastNotification: notes[to]}
		err := u.syncMessage(ctx)
		if refusal, ok := errors.AsType[slack.SlackErrorResponse](err); ok && refusal.Err == codeMessageNotFound {
			delete(all, to)
		}
		if err != nil {
			err = a.classifyError(err, to)
			errs = append(errs, err)
		}
		if u.Refusal = ""; err != nil && u.TS == "" {
			u.Refusal = err.Error()
		}
		if !u.deferredUntil.IsZero() {
			out.Again = u.deferredUntil
		}
	}
	out.Memory = []byte(toJSON(all))
	if err := errors.Join(errs...); err != nil {
		unsent := slices.ContainsFunc(slices.Collect(maps.Values(all)), func(p *postedMessage) bool { return p.TS == "" })
		if unsent && (c.Run.EndedAt == nil || time.Since(*c.Run.EndedAt) < postRetryWindow) {
			out.Again = time.Now().Add(postRetryInterval)
		}
		return out, err
	}
	return out, nil
}

// latestNotifications returns the last notification to each Slack channel.
func (a *App) latestNotifications(news []events.Event) map[string]*notification {
	last := map[string]*notification{}
	for i := range news {
		if news[i].Type != events.Notification {
			continue
		}
		if h, err := events.DecodeHappening(&news[i]); err == nil {
			if to := a.slackChannelFor(h.Channel); to != "" {
				last[to] = &notification{h, news[i].ID, news[i].Time}
			}
		}
	}
	return last
}

type notification struct {
	*events.Happening
	id string
	at time.Time
}

// customMarkup returns a notification's custom text, which comes from a template, a
// digest or an emergency override. It returns "" for the standard text, which the
// message already shows. Markup in the template is preserved, but interpolated
// values are escaped.
func (a *App) customMarkup(n *notification) string {
	if n.Standard {
		return ""
	}
	if c := a.opts.Catalog().Channels[n.Channel]; c != nil {
		for _, name := range slices.Sorted(maps.Keys(c.Spec.Templates)) {
			pieces := c.Spec.Templates[name].Literals()
			if !slices.ContainsFunc(pieces, func(piece string) bool { return !strings.Contains(n.Text, piece) }) {
				return escapeExceptLiterals(n.Text, pieces)
			}
		}
	}
	return escapeExceptLiterals(n.Text, nil)
}

// channelUpdate brings a run's message in one channel up to date.
type channelUpdate struct {
	*App
	api *slack.Client
	connect.Change
	channelID string
	*postedMessage
	lastNotification *notification // among the new events; nil if there is none
	deferredUntil    time.Time     // set if the update was throttled
}

func (u *channelUpdate) syncMessage(ctx context.Context) error {
	m := u.buildRunMessage(ctx, u.opts.Ask, u.Run, u.Own)
	sum := sha256.Sum256([]byte(m.text + toJSON(m.blocks)))
	hash := hex.EncodeToString(sum[:8])
	content := slack.MsgOptionCompose(slack.MsgOptionText(m.text, false), slack.MsgOptionBlocks(m.blocks...), slack.MsgOptionDisableLinkUnfurl())
	switch {
	case u.TS == "":
		channel, ts, err := u.postMessage(ctx, content)
		if err != nil {
			return err
		}
		u.Channel, u.TS, u.Hash, u.Changed = channel, ts, hash, time.Now()
		if u.lastNotification != nil {
			u.Covers = u.lastNotification.at
		}
	case u.Hash != hash && u.Run.Doing == events.DoingWorking && time.Since(u.Changed) < runningUpdateFactor*u.limiter.interval:
		u.deferredUntil = u.Changed.Add(runningUpdateFactor * u.limiter.interval)
	case u.Hash != hash:
		if err := u.limiter.wait(ctx, u.channelID); err != nil {
			return err
		}
		if _, _, _, err := u.api.UpdateMessageContext(ctx, cmp.Or(u.Channel, u.channelID), u.TS, content); err != nil {
			return err
		}
		u.Hash, u.Changed = hash, time.Now()
	}
	return u.postReplies(ctx)
}

func (u *channelUpdate) postMessage(ctx context.Context, content slack.MsgOption) (channel, ts string, err error) {
	if err := u.limiter.wait(ctx, u.channelID); err != nil {
		return "", "", err
	}
	return u.api.PostMessageContext(ctx, cmp.Or(u.Channel, u.channelID), content)
}
