// Package channels notifies each channel about the runs that match its spec.about
// filters, regardless of the notifications that their workflows define. It also
// sends digests.
package channels

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Options configure a Mirror.
type Options struct {
	Catalog func() *workflows.Catalog // returns the active definitions
	State   func(ctx context.Context, run string) (*run.State, error)
	Ask     connect.Ask
	// Tell makes a run send a notification, and Post sends one that belongs to no run.
	// Both are idempotent per key.
	Tell func(ctx context.Context, run, key string, tell record.Tell) error
	Post func(ctx context.Context, key, title string, tell record.Tell) error
	News jetstream.KeyValue      // stores the pending items and progress of digests
	Link func(run string) string // returns a run's URL, or "" if the server's URL is unknown
	Skip string                  // name of the workflow that only delivers messages; its runs are ignored
	Now  func() time.Time
	Log  *slog.Logger
}

// Mirror is a connect.Mirror that sends channel notifications and digests.
type Mirror struct{ Options }

// New returns a Mirror with the given options.
func New(o Options) *Mirror {
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Mirror{o}
}

// Shows implements connect.Mirror.
func (m *Mirror) Shows(e *events.Event) bool {
	return e.Type == events.RunFinished || e.Type == events.ApprovalRequested || e.Type == events.NotificationCollected
}

// notification is a message about a run that is due to be sent to a channel.
type notification struct {
	channel string
	key     string // identifies the reason for the notification, for deduplication
	message record.Tell
}

// Update implements connect.Mirror. It stores the keys of the notifications that it
// has sent, so that each is sent once.
func (m *Mirror) Update(ctx context.Context, c connect.Change) (shown connect.Shown, err error) {
	st, err := m.State(ctx, c.Run.ID)
	if err != nil || st == nil || st.Workflow == m.Skip {
		return connect.Shown{Memory: c.Before}, err
	}
	var sentKeys []string
	if c.Before != nil {
		if err := json.Unmarshal(c.Before, &sentKeys); err != nil {
			return shown, &connect.Refused{Err: err}
		}
	}
	cat := m.Catalog()
	due, nextCheck := m.dueNotifications(cat, st, c.News)
	for _, t := range due {
		key := t.channel + " " + t.key
		if slices.Contains(sentKeys, key) {
			continue
		}
		if cat.Channels[t.channel].Spec.Digest != nil && !t.message.Urgent {
			err = m.addToDigest(ctx, t.channel, c.Run)
		} else {
			err = m.Tell(ctx, c.Run.ID, key, t.message)
		}
		if err != nil {
			return shown, err
		}
		sentKeys = append(sentKeys, key)
	}
	for _, e := range c.News {
		if h, err := events.DecodeHappening(&e); err == nil && e.Type == events.NotificationCollected {
			if err := m.addToDigest(ctx, h.Channel, c.Run); err != nil {
				return shown, err
			}
		}
	}
	shown.Again = nextCheck
	if len(sentKeys) > 0 {
		shown.Memory, err = json.Marshal(sentKeys)
	}
	return shown, err
}

// dueNotifications returns the notifications that are due for a run now, and the
// time at which the next one is due, if any.
func (m *Mirror) dueNotifications(cat *workflows.Catalog, st *run.State, news []events.Event) (found []notification, nextCheck time.Time) {
	ended := st.Done() && slices.ContainsFunc(news, func(e events.Event) bool { return e.Type == events.RunFinished })
	add := func(channel, key string, tell record.Tell) {
		tell.Channel = channel
		i := slices.IndexFunc(found, func(o notification) bool { return o.channel == channel && o.key == key })
		if i < 0 {
			found = append(found, notification{channel, key, tell})
			return
		}
		found[i].message.Urgent = found[i].message.Urgent || tell.Urgent
	}
	labels, concerns := runLabelsAndEnvironments(cat, st)
	for _, name := range slices.Sorted(maps.Keys(cat.Channels)) {
		for _, i := range cat.Channels[name].Spec.About {
			if !i.Chooses(st.Workflow, labels, concerns) {
				continue
			}
			if ended && i.Ends(st.Outcome) {
				add(name, fmt.Sprintf("end %d", st.Ends), record.Tell{End: true, Urgent: i.Urgent})
			}
			a := st.Open
			if a == nil || a.Unasked || !i.Asks() {
				continue
			}
			if due := time.UnixMilli(a.AskedAt).Add(i.Waiting.D()); due.After(m.Now()) {
				if nextCheck.IsZero() || due.Before(nextCheck) {
					nextCheck = due
				}
				continue
			}
			tell := record.Tell{Urgent: i.Urgent}
			if i.Waiting > 0 {
				tell.Reason = "pending for " + i.Waiting.String()
			}
			add(name, fmt.Sprintf("asked %s %d %s", a.State, a.AskedAt, i.Waiting), tell)
		}
	}
	return found, nextCheck
}

// runLabelsAndEnvironments returns the labels of a run's workflow and the
// environments that the run involves.
func runLabelsAndEnvironments(cat *workflows.Catalog, st *run.State) (labels map[string]string, concerns []*workflows.Environment) {
	labels = st.Labels
	if w := cat.Workflows[st.Workflow]; w != nil {
		labels = w.Metadata.Labels
	}
	for name, e := range cat.Environments {
		if name == e.Metadata.Name && st.Concerns(e.Known()) {
			concerns = append(concerns, e)
		}
	}
	return labels, concerns
}
