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
var changing = []string{events.RunFinished, events.RunHeld, events.RunAuthors, events.RunPaused, events.RunResumed, events.RunRetried,
	events.StateEntered, events.ApprovalRequested, events.ApprovalDecided, events.ApprovalRefused, events.ApprovalStale, events.ApprovalClosed,
	events.EnvironmentQueued, events.EnvironmentGranted, events.EnvironmentClosed, events.EnvironmentOpened, events.GlassBroken,
	events.DeploymentStep, events.DeploymentJudged}

// Shows reports whether an event may change a message. Most runs have no message,
// and that is cached so that they are not loaded for every event.
func (a *App) Shows(e *events.Event) bool {
	if e.Type == events.Notification {
		if h, err := events.DecodeHappening(e); err != nil || a.channel(h.Channel) == "" {
			return false
		}
		a.runs.Store(e.Subject, true)
		return true
	}
	if !slices.Contains(changing, e.Type) {
		return false
	}
	shown, known := a.runs.Load(e.Subject)
	if e.Type == events.RunFinished {
		a.runs.Delete(e.Subject)
	}
	return !known || shown == true
}

// slackChannelFor returns the Slack destination of the named Channel definition, or
// "" if it does not use this connection.
func (a *App) channel(name string) string {
	c := a.o.Catalog().Channels[name]
	if c == nil || c.Spec.Chat == nil || c.Spec.Chat.Through() != a.o.Connection.Name {
		return ""
	}
	return c.Spec.Chat.To
}

// postedMessage is the stored state of a run's message in one channel.
type posted struct {
	TS      string    `json:"ts,omitempty"`      // Slack's message ID; empty until it is posted
	Hash    string    `json:"hash,omitempty"`    // hash of the content
	Own     string    `json:"own,omitempty"`     // custom markup from the workflow's author
	Covers  time.Time `json:"covers,omitzero"`   // notifications up to this time need no reply
	Replied string    `json:"replied,omitempty"` // ID of the last event that got a reply
	Changed time.Time `json:"changed,omitzero"`  // when it was last posted or updated
	Refusal string    `json:"refusal,omitempty"` // why it has not been posted yet
}

// Outcome reads the state stored by Update and reports whether the message was
// posted or, if it was not, why. It returns false and "" while the result is
// unknown.
func Outcome(memory []byte) (sent bool, refusal string) {
	all := map[string]*posted{}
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
const again = 10 * time.Minute

// postRetryWindow is how long after a run ends its rejected message is still
// retried.
const patience = 24 * time.Hour

// runningUpdateFactor, multiplied by the channel's message interval, is the minimum
// time between updates for a run that is executing a task. Slack allows about 50
// updates per minute, and approvals take priority.
const calm = 15

// Update posts or updates a run's message in every channel that was notified about
// it.
func (a *App) Update(ctx context.Context, c connect.Change) (out connect.Shown, err error) {
	all := map[string]*posted{} // by channel
	if len(c.Before) > 0 {
		if err := json.Unmarshal(c.Before, &all); err != nil {
			return out, &connect.Refused{Err: err}
		}
	}
	notes := a.notes(c.News)
	for to, n := range notes {
		if all[to] == nil {
			all[to] = &posted{}
		}
		all[to].Own = cmp.Or(a.own(n), all[to].Own)
	}
	if len(all) == 0 {
		if c.Run.EndedAt == nil {
			a.runs.LoadOrStore(c.Run.ID, false)
		}
		return out, nil
	}
	api, err := a.api()
	if err != nil {
		return out, &connect.Busy{Err: err}
	}
	var errs []error
	for _, to := range slices.Sorted(maps.Keys(all)) {
		u := update{App: a, api: api, Change: c, to: to, posted: all[to], note: notes[to]}
		err := u.show(ctx)
		if refusal, ok := errors.AsType[slack.SlackErrorResponse](err); ok && refusal.Err == noMessage {
			delete(all, to)
		}
		if err != nil {
			err = a.judge(err, to)
			errs = append(errs, err)
		}
		if u.Refusal = ""; err != nil && u.TS == "" {
			u.Refusal = err.Error()
		}
		if !u.later.IsZero() {
			out.Again = u.later
		}
	}
	out.Memory = []byte(encode(all))
	if err := errors.Join(errs...); err != nil {
		unsent := slices.ContainsFunc(slices.Collect(maps.Values(all)), func(p *posted) bool { return p.TS == "" })
		if unsent && (c.Run.EndedAt == nil || time.Since(*c.Run.EndedAt) < patience) {
			out.Again = time.Now().Add(again)
		}
		return out, err
	}
	return out, nil
}

// latestNotifications returns the last notification to each Slack channel.
func (a *App) notes(news []events.Event) map[string]*note {
	last := map[string]*note{}
	for i := range news {
		if news[i].Type != events.Notification {
			continue
		}
		if h, err := events.DecodeHappening(&news[i]); err == nil {
			if to := a.channel(h.Channel); to != "" {
				last[to] = &note{h, news[i].ID, news[i].Time}
			}
		}
	}
	return last
}

type note struct {
	*events.Happening
	id string
	at time.Time
}

// customMarkup returns a notification's custom text, which comes from a template, a
// digest or an emergency override. It returns "" for the standard text, which the
// message already shows. Markup in the template is preserved, but interpolated
// values are escaped.
func (a *App) own(n *note) string {
	ofGlass := n.Content == "" && len(n.Environments) > 0
	if strings.HasPrefix(n.Text, n.Title+" "+n.Run+": ") && !ofGlass {
		return ""
	}
	if c := a.o.Catalog().Channels[n.Channel]; c != nil {
		for _, name := range slices.Sorted(maps.Keys(c.Spec.Templates)) {
			pieces := c.Spec.Templates[name].Literals()
			if !slices.ContainsFunc(pieces, func(piece string) bool { return !strings.Contains(n.Text, piece) }) {
				return withMarkup(n.Text, pieces)
			}
		}
	}
	return withMarkup(n.Text, nil)
}

// channelUpdate brings a run's message in one channel up to date.
type update struct {
	*App
	api *slack.Client
	connect.Change
	to string
	*posted
	note  *note     // among the new events; nil if there is none
	later time.Time // set if the update was throttled
}

func (u *update) show(ctx context.Context) error {
	m := u.message(ctx, u.o.Ask, u.Run, u.Own)
	sum := sha256.Sum256([]byte(m.text + encode(m.blocks)))
	hash := hex.EncodeToString(sum[:8])
	what := slack.MsgOptionCompose(slack.MsgOptionText(m.text, false), slack.MsgOptionBlocks(m.blocks...), slack.MsgOptionDisableLinkUnfurl())
	switch {
	case u.TS == "":
		ts, err := u.post(ctx, what)
		if err != nil {
			return err
		}
		u.TS, u.Hash, u.Changed = ts, hash, time.Now()
		if u.note != nil {
			u.Covers = u.note.at
		}
	case u.Hash != hash && u.Run.Doing == events.DoingWorking && time.Since(u.Changed) < calm*u.pace.every:
		u.later = u.Changed.Add(calm * u.pace.every)
	case u.Hash != hash:
		if err := u.pace.wait(ctx, u.to); err != nil {
			return err
		}
		if _, _, _, err := u.api.UpdateMessageContext(ctx, u.to, u.TS, what); err != nil {
			return err
		}
		u.Hash, u.Changed = hash, time.Now()
	}
	return u.reply(ctx)
}

func (u *update) post(ctx context.Context, what slack.MsgOption) (ts string, err error) {
	if err := u.pace.wait(ctx, u.to); err != nil {
		return "", err
	}
	_, ts, err = u.api.PostMessageContext(ctx, u.to, what)
	return ts, err
}
