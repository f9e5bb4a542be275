package run

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Note is what a notification under way says, so that it can be said again as
// it is true then.
type Note struct {
	Channel  string `json:"c"`
	Template string `json:"tpl,omitempty"`
	Reason   string `json:"why,omitempty"` // why it is made once more
	Approval string `json:"of,omitempty"`  // the approval that it asks for, or ofGlass; with it the notification is over
	MadeAt   int64  `json:"t"`
	Unsure   int    `json:"unsure,omitempty"` // attempts of which nobody knows whether the message arrived
	Rule     int    `json:"rule,omitempty"`   // the rule of the workflow that asked for it, from 1
	End      bool   `json:"end,omitempty"`    // it is about the end of the run
	Until    int64  `json:"until,omitempty"`  // it waits for the end of its channel's quiet time
	Urgent   bool   `json:"urgent,omitempty"` // it waits for no such time
	Text     string `json:"text,omitempty"`   // in place of what the run says of itself
	Once     bool   `json:"once,omitempty"`   // it is not sent again after a failure
}

// Untold is a channel that did not get the last message to it.
type Untold struct {
	Channel string `json:"c"`
	Reason  string `json:"why"`
	At      int64  `json:"t"`
}

// notify sends the notifications whose condition has become true. Subscribers
// get an event; a channel with a URL gets a task besides, which nothing waits
// for, so that a dead channel never blocks a run.
func (x *step) notify() {
	rules := x.d.Workflow.Spec.Notify
	if len(x.s.Told) != len(rules) {
		x.s.Told = make([]bool, len(rules))
	}
	for i, r := range rules {
		extra := map[string]any{"state": x.s.At, "outcome": x.s.Outcome}
		ok, err := x.rule(r.When, fmt.Sprintf("spec.notify[%d].when", i), extra)
		if err != nil {
			x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: r.Channel,
				Error: &events.TaskError{Code: events.CodeRuleError, Message: err.Error()}})
			continue
		}
		if ok && !x.s.Told[i] {
			x.tell(r.Channel, r.Template, "", i+1)
		}
		x.s.Told[i] = ok
	}
}

// tellAgain sends the notifications whose condition holds once more, and says why.
func (x *step) tellAgain(reason string) {
	for i, r := range x.d.Workflow.Spec.Notify {
		ok, err := x.rule(r.When, fmt.Sprintf("spec.notify[%d].when", i), map[string]any{"state": x.s.At, "outcome": x.s.Outcome})
		if ok && err == nil {
			x.tell(r.Channel, r.Template, reason, i+1)
		}
	}
}

// tell makes one notification; reason says why one that was made before is made
// again, and rule which one of the workflow has asked for it, from 1.
func (x *step) tell(channel, template, reason string, rule int) {
	n := &Note{Channel: channel, Template: template, Reason: reason, MadeAt: x.now, Rule: rule}
	if a := x.s.Open; a != nil {
		n.Approval = a.key()
	}
	x.sendNote(n)
}

// sendNote writes a notification and has it sent, unless its channel wants it later.
func (x *step) sendNote(n *Note) {
	if x.waitsFor(n) {
		return
	}
	channel, template, reason := n.Channel, n.Template, n.Reason
	h, err := x.written(n)
	x.emit(events.Notification, h)
	if err != nil && x.s.Core > 0 {
		x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: channel, Error: &events.TaskError{Code: events.CodeRuleError,
			Message: fmt.Sprintf("cannot render template %s, so the default text was sent: %v", template, err)}})
	}
	ch := x.d.Now.Channels[channel]
	if ch == nil || ch.Spec.URL == "" || x.joins(n) {
		return
	}
	if n.Reason != reason { // it takes the place of one that said more
		more, _ := x.written(n)
		h.Text = more.Text
	}
	x.s.Notes++
	t := &Task{Path: fmt.Sprintf("notify.%d", x.s.Notes), Kind: "notify", Pool: events.DefaultPool, Runs: events.RunsRepeatable,
		Attempt: 1, Detached: true, With: record.Values{"channel": channel, "url": ch.Spec.URL, "title": x.s.Title, "text": h.Text}}
	if x.s.Core > 0 {
		t.Note, t.With["attempts"] = n, int64(1) // the engine tries again, for much longer
		addMarkup(t.With, ch.Spec.Templates[template])
	}
	x.s.Tasks = append(x.s.Tasks, t)
	x.queue(t)
}

// addMarkup names the pieces of a text that may be markup of its service: the
// author's own, and nothing that a value brings.
func addMarkup(with map[string]any, text *workflows.Data) {
	if own := markup(text); len(own) > 0 {
		with["markup"] = workflows.Normal(own)
	}
}

func markup(text *workflows.Data) []string {
	return slices.DeleteFunc(text.Literals(), func(piece string) bool { return !strings.ContainsAny(piece, "<>&@[]") })
}

// written is a notification as it is true now. With an error its text is the
// standard one.
func (x *step) written(n *Note) (events.Happening, error) {
	switch {
	case n.Approval == ofGlass:
		return x.writtenOfGlass(n), nil
	case n.Text != "":
		return events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Text: n.Text}, nil
	}
	reasons := x.why()
	short := render.Waiting(reasons)
	if x.s.Phase == phaseDone {
		short = render.End(x.s.Outcome, x.s.endReason())
	}
	if x.s.Quotes {
		short = strings.Join(strings.Fields(short), " ")
	}
	h := events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Reason: n.Reason, Standard: true}
	why := map[string]any{"short": short, "reason": n.Reason, "missing": []any{}, "environments": []any{}, "can": []any{}, "deadline": "", "command": "", "link": x.link()}
	again := "" // of a reminder nothing is said: its text is what people know
	if n.Reason != "" && n.Reason != events.Reminder {
		again = " (" + n.Reason + ")"
	}
	lines := []string{fmt.Sprintf("%s %s: %s", x.s.Title, x.s.ID, short) + again}
	if a := x.s.Open; a != nil {
		h.Content, h.Environments, h.Deadline = a.Content, a.About(), timePtr(a.Expires)
		h.Missing, h.Why = x.missing(a), bounded(reasons)
		if role := x.escalatesTo(a); role != "" && n.Reason == escalationReason(role) {
			h.Roles = []string{role}
		}
		asked := "Requested by " + x.s.starter()
		if a.Expires > 0 {
			why["deadline"] = at(a.Expires).Format(time.RFC3339)
			asked += ", expires " + formatTime(a.Expires)
		}
		why["missing"], why["environments"] = workflows.Normal(h.Missing), workflows.Normal(x.called(a.About()...))
		why["command"] = fmt.Sprintf("penstock approve %s %s", x.s.ID, a.State)
		if i := slices.IndexFunc(reasons, func(r events.WaitReason) bool { return r.What == events.WaitApproval }); i >= 0 {
			why["can"] = workflows.Normal(reasons[i].Can)
		}
		lines = append(lines, asked, why["command"].(string))
	}
	if x.s.Core == 0 {
		lines = lines[:1]
	} else if l := x.link(); l != "" {
		lines = append(lines, l)
	}
	h.Text, why["details"] = strings.Join(lines, "\n"), strings.Join(lines[1:], "\n")
	var err error
	if ch := x.d.Now.Channels[n.Channel]; ch != nil && n.Template != "" {
		scope := map[string]any{"state": x.s.At, "outcome": x.s.Outcome, "why": why}
		if x.s.Core > 0 {
			scope["run"] = x.runForPeople()
		}
		if x.s.Quotes {
			scope["inputs"] = quoted(map[string]any(x.s.Inputs))
		}
		h.Text, err = x.text(ch.Spec.Templates[n.Template], scope, h.Text)
		h.Standard = err != nil || ch.Spec.Templates[n.Template] == nil
		if !strings.Contains(h.Text, n.Reason) {
			h.Text += again
		}
	}
	return h, err
}

// quoted marks the lines that values bring into a message, so that nobody who
// starts a run writes one that looks like Penstock's own.
func quoted(v any) any {
	switch x := v.(type) {
	case string:
		return strings.ReplaceAll(strings.TrimRight(x, "\n"), "\n", "\n> ")
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = quoted(e)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(x))
		for k, e := range x {
			out[k] = quoted(e)
		}
		return out
	}
	return v
}

// formatTime formats a time in milliseconds for a message that may be read on another day.
func formatTime(ms int64) string { return render.Clock{}.Time(at(ms)) }

// link leads to the run, where the server knows how others reach it.
func (x *step) link() string {
	if x.s.URL == "" {
		return ""
	}
	return strings.TrimSuffix(x.s.URL, "/") + "/v1/runs/" + x.s.ID
}

// runForPeople is run as a text reads it: authors that nobody knows yet are
// none, and further lines of an error are marked as those of inputs are.
func (x *step) runForPeople() map[string]any {
	m := x.runScope()
	if m["error"] != nil && x.s.Quotes {
		m["error"] = quoted(m["error"])
	}
	if m["authors"] == nil {
		m["authors"] = []any{}
	}
	return m
}

// key names an approval within its run.
func (a *Approval) key() string {
	if a.Step > 0 {
		return fmt.Sprintf("%s/%d/%d", a.Of, a.Visit, a.Step)
	}
	return fmt.Sprintf("%s/%d", a.State, a.Visit)
}

// joins reports whether a notification that has not been sent yet says the same
// as n, so that n is no message of its own. One that a worker may take at any
// moment gives way to n instead.
func (x *step) joins(n *Note) bool {
	for _, t := range x.s.Tasks {
		o := t.Note
		if o == nil || n.Approval == "" || o.Approval != n.Approval || o.Channel != n.Channel || o.Template != n.Template {
			continue
		}
		if n.Reason == events.Reminder && o.Reason != "" {
			n.Reason = o.Reason // that it was escalated is not known there yet
		}
		switch t.Status {
		case taskBackoff: // it is written anew before it is sent
			t.Note = new(*o)
			t.Note.Reason = n.Reason
			return true
		case taskQueued:
			n.MadeAt = o.MadeAt
			x.end(t, events.Cancelled, nil, &events.TaskError{Code: "superseded", Message: "a newer message replaced it"})
		}
	}
	return false
}

// rewrite brings a notification that is tried again up to date.
func (x *step) rewrite(t *Task) {
	with := maps.Clone(t.With)
	if ch := x.d.Now.Channels[t.Note.Channel]; ch != nil {
		with["url"] = ch.Spec.URL
	}
	if a := x.s.Open; t.Note.Approval == ofGlass || a != nil && a.key() == t.Note.Approval {
		h, _ := x.written(t.Note)
		with["text"] = h.Text
	}
	t.With = with
}

// unsend drops the notifications about something that were not sent yet.
func (x *step) unsend(about, why string) {
	x.s.Later = slices.DeleteFunc(x.s.Later, func(n *Note) bool { return n.Approval == about })
	for _, t := range x.s.Tasks {
		if t.Note != nil && t.Note.Approval == about && (t.Status == taskQueued || t.Status == taskBackoff) {
			x.end(t, events.Cancelled, nil, &events.TaskError{Code: "superseded", Message: why})
		}
	}
}

// resends reports whether a notification that has failed may be sent again: for
// a day, and of a message that may have arrived once more.
func (x *step) resends(t *Task, err *events.TaskError) bool {
	if t.Note.Once {
		return false
	}
	lost := err.Code == events.CodeWorkerLost
	if lost || err.Code == events.CodeUnanswered || err.Code == events.CodeTimeout {
		t.Note = new(*t.Note)
		t.Note.Unsure++
		return t.Note.Unsure < 2
	}
	return err.Retryable && x.now-t.Note.MadeAt < noticePatience.Milliseconds()
}

// noChannel tells that a channel is gone.
func (x *step) noChannel(channel string) {
	x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: channel,
		Error: &events.TaskError{Code: events.CodeNotFound, Message: fmt.Sprintf("channel %q no longer exists", channel)}})
}

// notified ends a notification task: it is forgotten, a failure is told.
func (x *step) notified(t *Task) {
	if t.Note != nil && t.Outcome == events.Cancelled {
		return
	}
	channel, _ := t.With["channel"].(string)
	if t.Note != nil {
		x.s.Untold = slices.DeleteFunc(x.s.Untold, func(u Untold) bool { return u.Channel == channel })
	}
	if t.Outcome == events.Succeeded || t.Note != nil && t.Note.Once { // whoever wants to know follows the task
		return
	}
	x.emit(events.NotificationFailed, events.Happening{State: t.Path, Channel: channel, Error: t.Error})
	if t.Note != nil {
		x.s.Untold = append(x.s.Untold, Untold{Channel: channel, Reason: t.Error.Message, At: x.now})
	}
}

// untold says which channels have not got a message, and why.
func (s *State) untold(now int64) []string {
	var lines []string
	for _, t := range s.Tasks {
		switch {
		case t.Note == nil:
		case t.Status == taskBackoff && t.Error != nil:
			lines = append(lines, fmt.Sprintf("A notification to %s failed and will be retried at %s: %s", t.Note.Channel,
				formatTime(t.RetryAt), t.Error.Message))
		case t.Status == taskQueued && now-t.QueuedAt > slowNotice.Milliseconds():
			lines = append(lines, fmt.Sprintf("A notification to %s has been waiting for a notify worker since %s", t.Note.Channel,
				formatTime(t.QueuedAt)))
		}
	}
	for _, n := range s.Later {
		lines = append(lines, fmt.Sprintf("A notification to %s is waiting for quiet hours to end at %s", n.Channel, formatTime(n.Until)))
	}
	for _, u := range s.Untold {
		lines = append(lines, fmt.Sprintf("Gave up on a notification to %s at %s: %s", u.Channel, formatTime(u.At), u.Reason))
	}
	return lines
}

// Message gives what a channel would get about the run as it stands. Without a
// template it is that of a rule of the workflow that names the channel, one that
// holds before others. It decides nothing.
func Message(d Definitions, s *State, now int64, channel, template string) (events.ChannelMessage, error) {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), mute: true}
	x.rename()
	if template == "" {
		template = x.templateFor(channel)
	}
	n := &Note{Channel: channel, Template: template, MadeAt: x.now}
	if a := x.s.Open; a != nil {
		n.Approval = a.key()
	}
	h, err := x.written(n)
	m := events.ChannelMessage{Run: s.ID, Template: template, Title: s.Title, Text: h.Text}
	if ch := d.Now.Channels[channel]; ch != nil {
		m.Markup = markup(ch.Spec.Templates[template])
	}
	return m, err
}

func (x *step) templateFor(channel string) (template string) {
	var rules []*workflows.NotifyRule
	for i, r := range x.d.Workflow.Spec.Notify {
		switch {
		case r.Channel != channel:
		case i < len(x.s.Told) && x.s.Told[i]:
			return r.Template
		default:
			rules = append(rules, r)
		}
	}
	if len(rules) > 0 {
		return rules[0].Template
	}
	return ""
}
