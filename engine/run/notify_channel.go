package run

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// notifyDedupWindow is how long a Tell input is kept to detect retries. It is longer
// than the sender's retry period.
const notifyDedupWindow = 4 * 24 * time.Hour

// handleNotifyRequest sends a notification that no workflow rule triggered. It is
// skipped if a rule has already notified the channel of the same thing.
func (x *step) handleNotifyRequest(t *record.Tell) {
	n := &Note{Channel: t.Channel, Reason: t.Reason, MadeAt: x.now, End: t.End, Urgent: t.Urgent, Text: t.Text, Once: t.Once}
	if a := x.s.Open; a != nil && t.Text == "" && !t.End {
		n.Approval = a.key()
	}
	switch {
	case t.Text == "" && t.End != x.s.Done() || t.Text == "" && !t.End && n.Approval == "":
		x.replyWithoutRecord(events.StatusStale, "", "the notification is no longer relevant")
		return
	case t.Text == "" && t.Reason == "" && x.alreadyNotified(t.Channel, t.Urgent):
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	case t.Urgent: // an urgent notification replaces the deferred ones on the same topic
		x.s.Later = slices.DeleteFunc(x.s.Later, func(o *Note) bool { return o.Channel == n.Channel && o.Approval == n.Approval })
	}
	x.sendNotification(n)
}

// alreadyNotified reports whether a notify rule whose condition is true has notified
// a channel. If immediate is true, a deferred notification does not count.
func (x *step) alreadyNotified(channel string, immediate bool) bool {
	ch := x.d.Now.Channels[channel]
	if immediate && (ch != nil && ch.Spec.Digest != nil || slices.ContainsFunc(x.s.Later, func(n *Note) bool { return n.Channel == channel })) {
		return false
	}
	for i, r := range x.d.Workflow.Spec.Notify {
		if r.Channel == channel && i < len(x.s.Told) && x.s.Told[i] {
			return true
		}
	}
	return false
}

// deferNotification defers a notification during its channel's quiet hours, or
// leaves it to the channel's digest. It reports whether it did.
func (x *step) deferNotification(n *Note) bool {
	ch := x.d.Now.Channels[n.Channel]
	if ch == nil || x.isUrgent(n) {
		return false
	}
	if ch.Spec.Digest != nil {
		x.emit(events.NotificationCollected, events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel})
		return true
	}
	if i := slices.IndexFunc(x.s.Later, n.isEquivalent); i >= 0 { // n replaces an equivalent deferred notification
		if n.Reason == events.Reminder {
			n.Reason = x.s.Later[i].Reason // keep the original reason, because the first message has not been sent yet
		}
		x.s.Later = slices.Delete(x.s.Later, i, i+1)
	}
	if n.Until = quietUntil(&ch.Spec, x.now); n.Until > 0 {
		x.s.Later = append(x.s.Later, n)
	}
	return n.Until > 0
}

// isUrgent reports whether a notification bypasses quiet hours and digests: it
// concerns a final state that pages someone or an emergency override, or its sender
// marked it as urgent.
func (x *step) isUrgent(n *Note) bool {
	st := x.currentState()
	return n.Urgent || n.Text != "" || n.Approval == overrideReviewTopic || len(x.s.Glass) > 0 || x.s.Phase != phaseRunning && st != nil && st.Page != ""
}

func quietUntil(c *workflows.ChannelSpec, now int64) int64 {
	if end := c.QuietUntil(fromMillis(now)); !end.IsZero() {
		return end.UnixMilli()
	}
	return 0
}

// isEquivalent reports whether two notifications would render the same message.
func (n *Note) isEquivalent(o *Note) bool {
	return n.Channel == o.Channel && n.Template == o.Template && n.Rule == o.Rule && n.Approval == o.Approval && n.End == o.End
}

// sendDeferredNotifications sends the notifications whose quiet hours have ended,
// except for obsolete ones.
func (x *step) sendDeferredNotifications() (fired bool) {
	due := slices.DeleteFunc(slices.Clone(x.s.Later), func(n *Note) bool { return n.Until > x.now })
	x.s.Later = slices.DeleteFunc(x.s.Later, func(n *Note) bool { return n.Until <= x.now })
	for _, n := range due {
		if x.isObsolete(n) {
			continue
		}
		if x.d.Now.Channels[n.Channel] == nil {
			x.emitChannelNotFound(n.Channel)
			continue
		}
		n = new(*n)
		n.Until, n.MadeAt = 0, x.now
		x.sendNotification(n)
	}
	return len(due) > 0
}

// isObsolete reports whether the subject of a notification no longer applies.
func (x *step) isObsolete(n *Note) bool {
	return n.End && !x.s.Done() || n.Rule > 0 && n.Rule <= len(x.s.Told) && !x.s.Told[n.Rule-1]
}

// deferRetryIfQuiet postpones the next attempt of a notification until quiet hours
// end, and reports whether it did.
func (x *step) deferRetryIfQuiet(t *Task) bool {
	ch := x.d.Now.Channels[t.Note.Channel]
	if ch == nil || x.isUrgent(t.Note) {
		return false
	}
	until := quietUntil(&ch.Spec, x.now)
	if until > 0 {
		t.RetryAt, t.Note = until, new(*t.Note)
		t.Note.MadeAt += until - x.now
	}
	return until > 0
}
