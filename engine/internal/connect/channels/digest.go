package channels

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// digestItem is a run to report in a channel's next digest.
type digestItem struct {
	Run     string    `json:"run"`
	Title   string    `json:"title"`
	Outcome string    `json:"outcome,omitempty"` // empty if the run had not finished
	Short   string    `json:"short,omitempty"`   // why the run ended, or what it was waiting for
	At      time.Time `json:"at"`

	revision uint64
}

// digestState records the due time of a channel's latest summary. Runs is set only
// while that summary is being sent, and maps each run to the revision of its
// digestItem.
type digestState struct {
	At    time.Time         `json:"at"`
	Since time.Time         `json:"since,omitzero"`
	Runs  map[string]uint64 `json:"runs,omitempty"`
}

const (
	itemKeyPrefix      = "digest.news."
	stateKeyPrefix     = "digest.sent."
	digestPollInterval = 15 * time.Second
	maxDigestLines     = 20
)

// addToDigest stores a run for the next digest of a channel.
func (m *Mirror) addToDigest(ctx context.Context, channel string, r *events.RunView) error {
	p, err := json.Marshal(digestItem{Run: r.ID, Title: r.Title, Outcome: r.Outcome, Short: r.Short, At: m.Now()})
	if err == nil {
		_, err = m.News.Put(ctx, itemKeyPrefix+events.Token(channel)+"."+r.ID, p)
	}
	return err
}

// Digests sends digests when they are due, until ctx is canceled. A digest that
// became due while no engine was running is sent immediately.
func (m *Mirror) Digests(ctx context.Context) {
	if err := m.deleteOrphanedDigests(ctx); err != nil && ctx.Err() == nil {
		m.Log.Warn("cannot delete digest data of channels that no longer have a digest", "error", err)
	}
	sent := map[string]time.Time{}
	tick := time.NewTicker(digestPollInterval)
	defer tick.Stop()
	for {
		for name, ch := range m.Catalog().Channels {
			if ch.Spec.Digest == nil {
				continue
			}
			due := ch.Spec.Digest.Latest(m.Now())
			if due.IsZero() || sent[name].Equal(due) {
				continue
			}
			if err := m.sendDigestIfDue(ctx, ch, due); err != nil {
				if !errors.Is(err, context.Canceled) { // cancellation means that the engine is shutting down
					m.Log.Warn("cannot send channel digest; retrying", "channel", name, "error", err)
				}
				continue
			}
			sent[name] = due
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// sendDigestIfDue sends the channel's summary for the given due time, unless it has
// already been sent.
func (m *Mirror) sendDigestIfDue(ctx context.Context, ch *workflows.Channel, due time.Time) error {
	name := ch.Metadata.Name
	var d digestState
	e, err := m.News.Get(ctx, stateKeyPrefix+events.Token(name))
	switch {
	case errors.Is(err, jetstream.ErrKeyNotFound): // this channel's digest is new, so only record when its first period starts
		return m.saveDigestState(ctx, name, digestState{At: due})
	case err != nil:
		return err
	}
	if err := json.Unmarshal(e.Value(), &d); err != nil {
		return err
	}
	if len(d.Runs) == 0 && !d.At.Before(due) {
		return nil
	}
	news, err := m.loadDigestItems(ctx, name)
	if err != nil {
		return err
	}
	if len(d.Runs) == 0 {
		d = digestState{At: due, Since: d.At, Runs: map[string]uint64{}}
		for _, i := range news {
			d.Runs[i.Run] = i.revision
		}
		if err := m.saveDigestState(ctx, name, d); err != nil {
			return err
		}
	}
	if err := m.postDigest(ctx, ch, d, news); err != nil {
		return err
	}
	return m.saveDigestState(ctx, name, digestState{At: d.At})
}

func (m *Mirror) saveDigestState(ctx context.Context, channel string, d digestState) error {
	p, err := json.Marshal(d)
	if err == nil {
		_, err = m.News.Put(ctx, stateKeyPrefix+events.Token(channel), p)
	}
	return err
}

// loadDigestItems returns the pending items of a channel.
func (m *Mirror) loadDigestItems(ctx context.Context, channel string) (all []*digestItem, err error) {
	err = connect.Entries(ctx, m.News, itemKeyPrefix+events.Token(channel)+".*", func(e jetstream.KeyValueEntry) error {
		i := &digestItem{revision: e.Revision()}
		all = append(all, i)
		return json.Unmarshal(e.Value(), i)
	})
	return all, err
}

// postDigest posts a digest and deletes the items that it reported. Items that were
// added or updated in the meantime are kept.
func (m *Mirror) postDigest(ctx context.Context, ch *workflows.Channel, d digestState, items []*digestItem) error {
	items = slices.DeleteFunc(items, func(i *digestItem) bool { return d.Runs[i.Run] == 0 })
	if len(items) == 0 {
		return nil
	}
	for _, i := range items {
		if err := m.refreshItem(ctx, i); err != nil {
			return err
		}
	}
	name := ch.Metadata.Name
	tell := record.Tell{Channel: name, Text: m.formatDigest(ch.Spec.Digest, d.Since, items)}
	if err := m.Post(ctx, fmt.Sprintf("digest %d", d.At.Unix()), "Digest of "+name, tell); err != nil {
		return err
	}
	for _, i := range items {
		err := m.News.Delete(ctx, itemKeyPrefix+events.Token(name)+"."+i.Run, jetstream.LastRevision(d.Runs[i.Run]))
		if err != nil && !errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
			return err
		}
	}
	return nil
}

// refreshItem updates the status of a run that had not finished when it was
// collected.
func (m *Mirror) refreshItem(ctx context.Context, i *digestItem) error {
	if i.Outcome != "" {
		return nil
	}
	var now events.RunView
	err := m.Ask(ctx, events.VerbGet, events.GetRun{Run: i.Run}, &now)
	if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Code == events.CodeNotFound {
		return nil
	}
	if err == nil {
		i.Outcome, i.Short = now.Outcome, now.Short
	}
	return err
}

// formatDigest returns the text of a digest: the number of runs per outcome,
// followed by the runs, with unfinished and unsuccessful ones first.
func (m *Mirror) formatDigest(d *workflows.Digest, since time.Time, items []*digestItem) string {
	order := append([]string{""}, workflows.RunOutcomes()[1:]...)
	order = append(order, workflows.RunOutcomes()[0])
	slices.SortStableFunc(items, func(a, b *digestItem) int {
		return cmp.Or(cmp.Compare(slices.Index(order, a.Outcome), slices.Index(order, b.Outcome)), a.At.Compare(b.At))
	})
	var counts, lines []string
	for _, outcome := range order {
		n := 0
		for _, i := range items {
			if i.Outcome == outcome {
				n++
			}
		}
		if n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, strings.ToLower(statusLabel(outcome))))
		}
	}
	for _, i := range items[:min(len(items), maxDigestLines)] {
		lines = append(lines, strings.Join(strings.Fields(i.Title+": "+cmp.Or(i.Short, statusLabel(i.Outcome))), " ")+" "+cmp.Or(m.Link(i.Run), "("+i.Run+")"))
	}
	if more := len(items) - maxDigestLines; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	var clock render.Clock
	if loc, err := workflows.Zone(d.Timezone); err == nil {
		clock.Location = loc
	}
	return fmt.Sprintf("Runs since %s: %s\n%s", clock.Time(since), strings.Join(counts, ", "), strings.Join(lines, "\n"))
}

// statusLabel returns the label of an outcome, which is empty for an unfinished run.
func statusLabel(outcome string) string { return cmp.Or(render.OutcomeLabel(outcome), "In progress") }

// deleteOrphanedDigests deletes the stored data of channels that no longer have a
// digest.
func (m *Mirror) deleteOrphanedDigests(ctx context.Context) error {
	keep := map[string]bool{}
	for name, ch := range m.Catalog().Channels {
		keep[events.Token(name)] = ch.Spec.Digest != nil
	}
	keys, err := m.News.ListKeysFiltered(ctx, itemKeyPrefix+">", stateKeyPrefix+">")
	if err != nil {
		return err
	}
	for key := range keys.Keys() {
		channel, _, _ := strings.Cut(key[len(itemKeyPrefix):], ".")
		if !keep[channel] {
			err = errors.Join(err, m.News.Delete(ctx, key))
		}
	}
	return err
}
