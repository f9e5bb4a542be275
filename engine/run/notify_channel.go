package run

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// tellValidity is how long a repeated Tell is known as one: longer than its sender
// repeats it.
const tellValidity = 4 * 24 * time.Hour

// toTell sends a notification that no rule of the workflow has asked for. One that
// says what a rule has told the channel already is none.
func (x *step) toTell(t *record.Tell) {
	n := &Note{Channel: t.Channel, Reason: t.Reason, MadeAt: x.now, End: t.End, Urgent: t.Urgent, Text: t.Text, Once: t.Once}
	if a := x.s.Open; a != nil && t.Text == "" && !t.End {
		n.Approval = a.key()
	}
	switch {
	case t.Text == "" && t.End != x.s.Done() || t.Text == "" && !t.End && n.Approval == "":
		x.unrecorded(events.StatusStale, "", "the notification is no longer relevant")
		return
	case t.Text == "" && t.Reason == "" && x.hasTold(t.Channel, t.Urgent):
		x.unrecorded(events.StatusAlready, "", "")
		return
	case t.Urgent: // it takes the place of what would come later
		x.s.Later = slices.DeleteFunc(x.s.Later, func(o *Note) bool { return o.Channel == n.Channel && o.Approval == n.Approval })
	}
	x.sendNote(n)
}

// hasTold reports whether a rule of the workflow that holds now has told a channel;
// atOnce wants that it did not leave it for later.
func (x *step) hasTold(channel string, atOnce bool) bool {
	ch := x.d.Now.Channels[channel]
	if atOnce && (ch != nil && ch.Spec.Digest != nil || slices.ContainsFunc(x.s.Later, func(n *Note) bool { return n.Channel == channel })) {
		return false
	}
	for i, r := range x.d.Workflow.Spec.Notify {
		if r.Channel == channel && i < len(x.s.Told) && x.s.Told[i] {
			return true
		}
	}
	return false
}

// waitsFor puts a notification off where its channel wants quiet now, or leaves it
// to the channel's digest.
func (x *step) waitsFor(n *Note) bool {
	ch := x.d.Now.Channels[n.Channel]
	if ch == nil || x.urgent(n) {
		return false
	}
	if ch.Spec.Digest != nil {
		x.emit(events.NotificationCollected, events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel})
		return true
	}
	if i := slices.IndexFunc(x.s.Later, n.same); i >= 0 { // n takes its place
		if n.Reason == events.Reminder {
			n.Reason = x.s.Later[i].Reason // the first message is not there yet
		}
		x.s.Later = slices.Delete(x.s.Later, i, i+1)
	}
	if n.Until = quietUntil(&ch.Spec, x.now); n.Until > 0 {
		x.s.Later = append(x.s.Later, n)
	}
	return n.Until > 0
}

// urgent reports whether a notification waits for nothing: it is about an end for
// which somebody is called, about broken glass, or its sender says so.
func (x *step) urgent(n *Note) bool {
	st := x.state()
	return n.Urgent || n.Text != "" || n.Approval == ofGlass || len(x.s.Glass) > 0 || x.s.Phase != phaseRunning && st != nil && st.Page != ""
}

func quietUntil(c *workflows.ChannelSpec, now int64) int64 {
	if end := c.QuietUntil(at(now)); !end.IsZero() {
		return end.UnixMilli()
	}
	return 0
}

// same reports whether two notifications say the same, each as it is true when it is sent.
func (n *Note) same(o *Note) bool {
	return n.Channel == o.Channel && n.Template == o.Template && n.Rule == o.Rule && n.Approval == o.Approval && n.End == o.End
}

// afterQuiet sends the notifications that have waited for the end of a quiet time,
// but for what is over by now.
func (x *step) afterQuiet() (fired bool) {
	due := slices.DeleteFunc(slices.Clone(x.s.Later), func(n *Note) bool { return n.Until > x.now })
	x.s.Later = slices.DeleteFunc(x.s.Later, func(n *Note) bool { return n.Until <= x.now })
	for _, n := range due {
		if x.isOver(n) {
			continue
		}
		if x.d.Now.Channels[n.Channel] == nil {
			x.noChannel(n.Channel)
			continue
		}
		n = new(*n)
		n.Until, n.MadeAt = 0, x.now
		x.sendNote(n)
	}
	return len(due) > 0
}

// isOver reports whether what a notification is about is not so any more.
func (x *step) isOver(n *Note) bool {
	return n.End && !x.s.Done() || n.Rule > 0 && n.Rule <= len(x.s.Told) && !x.s.Told[n.Rule-1]
}

// hushed puts the next attempt of a notification off to the end of a quiet time.
func (x *step) hushed(t *Task) bool {
	ch := x.d.Now.Channels[t.Note.Channel]
	if ch == nil || x.urgent(t.Note) {
		return false
	}
	until := quietUntil(&ch.Spec, x.now)
	if until > 0 {
		t.RetryAt, t.Note = until, new(*t.Note)
		t.Note.MadeAt += until - x.now
	}
	return until > 0
}
