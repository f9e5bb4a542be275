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

// Note is a pending notification. It holds enough information to render the message
// again from the run's current state when it is sent.
type Note struct {
	Channel  string `json:"c"`
	Template string `json:"tpl,omitempty"`
	Reason   string `json:"why,omitempty"` // why the notification is sent again
	Approval string `json:"of,omitempty"`  // key of the approval that the notification requests, or overrideReviewTopic; the notification is dropped when that closes
	MadeAt   int64  `json:"t"`
	Unsure   int    `json:"unsure,omitempty"` // number of attempts that may or may not have delivered the message
	Rule     int    `json:"rule,omitempty"`   // 1-based index of the notify rule that triggered the notification
	End      bool   `json:"end,omitempty"`    // the notification reports the end of the run
	Until    int64  `json:"until,omitempty"`  // deferred until this time, the end of the channel's quiet hours
	Urgent   bool   `json:"urgent,omitempty"` // ignores quiet hours
	Text     string `json:"text,omitempty"`   // replaces the generated text
	Once     bool   `json:"once,omitempty"`   // not retried after a failure
}

// Untold records that the last notification to a channel could not be delivered.
type Untold struct {
	Channel string `json:"c"`
	Reason  string `json:"why"`
	At      int64  `json:"t"`
}

// evalNotifyRules sends the notifications whose condition has become true.
// Subscribers get an event. A channel with a URL also gets a task, which the run
// does not wait for, so that an unreachable channel never blocks it.
func (x *step) evalNotifyRules() {
	rules := x.d.Workflow.Spec.Notify
	if len(x.s.Told) != len(rules) {
		x.s.Told = make([]bool, len(rules))
	}
	for i, r := range rules {
		extra := map[string]any{"state": x.s.At, "outcome": x.s.Outcome}
		ok, err := x.evalWorkflowRule(r.When, fmt.Sprintf("spec.notify[%d].when", i), extra)
		if err != nil {
			x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: r.Channel,
				Error: &events.TaskError{Code: events.CodeRuleError, Message: err.Error()}})
			continue
		}
		if ok && !x.s.Told[i] {
			x.notifyChannel(r.Channel, r.Template, "", i+1)
		}
		x.s.Told[i] = ok
	}
}

// resendNotifications sends the notifications whose condition is true again, with a
// reason.
func (x *step) resendNotifications(reason string) {
	for i, r := range x.d.Workflow.Spec.Notify {
		ok, err := x.evalWorkflowRule(r.When, fmt.Sprintf("spec.notify[%d].when", i), map[string]any{"state": x.s.At, "outcome": x.s.Outcome})
		if ok && err == nil {
			x.notifyChannel(r.Channel, r.Template, reason, i+1)
		}
	}
}

// notifyChannel creates and sends one notification. reason explains why it is being
// repeated, and rule is the 1-based index of the notify rule that triggered it.
func (x *step) notifyChannel(channel, template, reason string, rule int) {
	n := &Note{Channel: channel, Template: template, Reason: reason, MadeAt: x.now, Rule: rule}
	if a := x.s.Open; a != nil {
		n.Approval = a.key()
	}
	x.sendNotification(n)
}

// sendNotification renders a notification and queues it for delivery, unless its
// channel defers it.
func (x *step) sendNotification(n *Note) {
	if x.deferNotification(n) {
		return
	}
	channel, template, reason := n.Channel, n.Template, n.Reason
	h, err := x.renderNotification(n)
	x.emit(events.Notification, h)
	if err != nil && x.s.Core > 0 {
		x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: channel, Error: &events.TaskError{Code: events.CodeRuleError,
			Message: fmt.Sprintf("cannot render template %s, so the default text was sent: %v", template, err)}})
	}
	ch := x.d.Now.Channels[channel]
	if ch == nil || ch.Spec.URL == "" || x.coalesceNotification(n) {
		return
	}
	if n.Reason != reason { // n took over the reason of the notification that it replaced, so render it again
		more, _ := x.renderNotification(n)
		h.Text = more.Text
	}
	x.s.Notes++
	t := &Task{Path: fmt.Sprintf("notify.%d", x.s.Notes), Kind: "notify", Pool: events.DefaultPool, Runs: events.RunsRepeatable,
		Attempt: 1, Detached: true, With: record.Values{"channel": channel, "url": ch.Spec.URL, "title": x.s.Title, "text": h.Text}}
	if x.s.Core > 0 {
		t.Note, t.With["attempts"] = n, int64(1) // the engine handles retries instead of the worker, and keeps trying for much longer
		addMarkup(t.With, ch.Spec.Templates[template])
	}
	x.s.Tasks = append(x.s.Tasks, t)
	x.queueTask(t)
}

// addMarkup lists the parts of a message that the chat service may interpret as
// markup. Only the template's literal text qualifies, never interpolated values.
func addMarkup(with map[string]any, text *workflows.Data) {
	if own := markupLiterals(text); len(own) > 0 {
		with["markup"] = workflows.Normal(own)
	}
}

func markupLiterals(text *workflows.Data) []string {
	return slices.DeleteFunc(text.Literals(), func(piece string) bool { return !strings.ContainsAny(piece, "<>&@[]") })
}

// renderNotification renders a notification from the current state. If the template
// fails, it returns the default text along with the error.
func (x *step) renderNotification(n *Note) (events.Happening, error) {
	switch {
	case n.Approval == overrideReviewTopic:
		return x.renderReviewReminder(n), nil
	case n.Text != "":
		return events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Text: n.Text}, nil
	}
	reasons := x.summarizedWaitReasons()
	short := render.Waiting(reasons)
	if x.s.Phase == phaseDone {
		short = render.End(x.s.Outcome, x.s.endReason())
	}
	if x.s.Quotes {
		short = strings.Join(strings.Fields(short), " ")
	}
	h := events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Reason: n.Reason, Standard: true}
	why := map[string]any{"short": short, "reason": n.Reason, "missing": []any{}, "environments": []any{}, "can": []any{}, "deadline": "", "command": "", "link": x.runURL()}
	again := "" // a reminder repeats the original text unchanged
	if n.Reason != "" && n.Reason != events.Reminder {
		again = " (" + n.Reason + ")"
	}
	lines := []string{fmt.Sprintf("%s %s: %s", x.s.Title, x.s.ID, short) + again}
	if a := x.s.Open; a != nil {
		h.Content, h.Environments, h.Deadline = a.Content, a.About(), timePtr(a.Expires)
		h.Missing, h.Why = x.unmetRequirements(a), truncateWaitReasons(reasons)
		if role := x.escalationRole(a); role != "" && n.Reason == escalationReason(role) {
			h.Roles = []string{role}
		}
		asked := "Requested by " + x.s.starter()
		if a.Expires > 0 {
			why["deadline"] = fromMillis(a.Expires).Format(time.RFC3339)
			asked += ", expires " + formatTime(a.Expires)
		}
		why["missing"], why["environments"] = workflows.Normal(h.Missing), workflows.Normal(x.displayEnvNames(a.About()...))
		why["command"] = fmt.Sprintf("penstock approve %s %s", x.s.ID, a.State)
		if i := slices.IndexFunc(reasons, func(r events.WaitReason) bool { return r.What == events.WaitApproval }); i >= 0 {
			why["can"] = workflows.Normal(reasons[i].Can)
		}
		lines = append(lines, x.planSummaryLines(a)...)
		lines = append(lines, asked, why["command"].(string))
	}
	if x.s.Core == 0 {
		lines = lines[:1]
	} else if l := x.runURL(); l != "" {
		lines = append(lines, l)
	}
	h.Text, why["details"] = strings.Join(lines, "\n"), strings.Join(lines[1:], "\n")
	var err error
	if ch := x.d.Now.Channels[n.Channel]; ch != nil && n.Template != "" {
		scope := map[string]any{"state": x.s.At, "outcome": x.s.Outcome, "why": why}
		if x.s.Core > 0 {
			scope["run"] = x.templateRunScope()
		}
		if x.s.Quotes {
			scope["inputs"] = quoteLines(map[string]any(x.s.Inputs))
		}
		h.Text, err = x.renderTemplate(ch.Spec.Templates[n.Template], scope, h.Text)
		h.Standard = err != nil || ch.Spec.Templates[n.Template] == nil
		if !strings.Contains(h.Text, n.Reason) {
			h.Text += again
		}
	}
	return h, err
}

// quoteLines prefixes the continuation lines of strings in v with "> ", so that a
// run's inputs cannot forge lines that look like Penstock's own.
func quoteLines(v any) any {
	switch x := v.(type) {
	case string:
		return strings.ReplaceAll(strings.TrimRight(x, "\n"), "\n", "\n> ")
	case []any:
		out := make([]any, len(x))
		for i, e := range x {
			out[i] = quoteLines(e)
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(x))
		for k, e := range x {
			out[k] = quoteLines(e)
		}
		return out
	}
	return v
}

// formatTime formats a time in milliseconds for a message that may be read on another day.
func formatTime(ms int64) string { return render.Clock{}.Time(fromMillis(ms)) }

// runURL returns the URL of the run, or "" if the server's external URL is unknown.
func (x *step) runURL() string {
	if x.s.URL == "" {
		return ""
	}
	return strings.TrimSuffix(x.s.URL, "/") + "/v1/runs/" + x.s.ID
}

// templateRunScope returns the run variable for notification templates. Unknown
// authors are an empty list, and the continuation lines of an error are quoted like
// those of inputs.
func (x *step) templateRunScope() map[string]any {
	m := x.runScope()
	if m["error"] != nil && x.s.Quotes {
		m["error"] = quoteLines(m["error"])
	}
	if m["authors"] == nil {
		m["authors"] = []any{}
	}
	return m
}

// key returns the ID of an approval within its run.
func (a *Approval) key() string {
	if a.Step > 0 {
		return fmt.Sprintf("%s/%d/%d", a.Of, a.Visit, a.Step)
	}
	return fmt.Sprintf("%s/%d", a.State, a.Visit)
}

// coalesceNotification reports whether n was merged into an equivalent notification
// that awaits a retry. An equivalent notification that is already queued for a
// worker is canceled in favor of n instead.
func (x *step) coalesceNotification(n *Note) bool {
	for _, t := range x.s.Tasks {
		o := t.Note
		if o == nil || n.Approval == "" || o.Approval != n.Approval || o.Channel != n.Channel || o.Template != n.Template {
			continue
		}
		if n.Reason == events.Reminder && o.Reason != "" {
			n.Reason = o.Reason // keep the earlier reason, such as an escalation, which the channel has not received yet
		}
		switch t.Status {
		case taskBackoff: // the pending notification is rendered again before its retry, so merge into it
			t.Note = new(*o)
			t.Note.Reason = n.Reason
			return true
		case taskQueued:
			n.MadeAt = o.MadeAt
			x.endTask(t, events.Cancelled, nil, &events.TaskError{Code: "superseded", Message: "a newer message replaced it"})
		}
	}
	return false
}

// refreshNotification updates the URL and text of a notification before a retry.
func (x *step) refreshNotification(t *Task) {
	with := maps.Clone(t.With)
	if ch := x.d.Now.Channels[t.Note.Channel]; ch != nil {
		with["url"] = ch.Spec.URL
	}
	if a := x.s.Open; t.Note.Approval == overrideReviewTopic || a != nil && a.key() == t.Note.Approval {
		h, _ := x.renderNotification(t.Note)
		with["text"] = h.Text
	}
	t.With = with
}

// dropPendingNotifications drops the unsent notifications about an approval or a
// review.
func (x *step) dropPendingNotifications(topic, why string) {
	x.s.Later = slices.DeleteFunc(x.s.Later, func(n *Note) bool { return n.Approval == topic })
	for _, t := range x.s.Tasks {
		if t.Note != nil && t.Note.Approval == topic && (t.Status == taskQueued || t.Status == taskBackoff) {
			x.endTask(t, events.Cancelled, nil, &events.TaskError{Code: "superseded", Message: why})
		}
	}
}

// shouldRetryNotification reports whether a failed notification may be retried.
// Retries continue for a day, but a message that may already have been delivered is
// retried only once.
func (x *step) shouldRetryNotification(t *Task, err *events.TaskError) bool {
	if t.Note.Once {
		return false
	}
	lost := err.Code == events.CodeWorkerLost
	if lost || err.Code == events.CodeUnanswered || err.Code == events.CodeTimeout {
		t.Note = new(*t.Note)
		t.Note.Unsure++
		return t.Note.Unsure < 2
	}
	return err.Retryable && x.now-t.Note.MadeAt < notifyRetryWindow.Milliseconds()
}

// emitChannelNotFound emits the failure event for a channel that no longer exists.
func (x *step) emitChannelNotFound(channel string) {
	x.emit(events.NotificationFailed, events.Happening{State: x.s.At, Channel: channel,
		Error: &events.TaskError{Code: events.CodeNotFound, Message: fmt.Sprintf("channel %q no longer exists", channel)}})
}

// handleNotificationEnd processes a finished notification task and reports its
// failure, if any.
func (x *step) handleNotificationEnd(t *Task) {
	if t.Note != nil && t.Outcome == events.Cancelled {
		return
	}
	channel, _ := t.With["channel"].(string)
	if t.Note != nil {
		x.s.Untold = slices.DeleteFunc(x.s.Untold, func(u Untold) bool { return u.Channel == channel })
	}
	if t.Outcome == events.Succeeded || t.Note != nil && t.Note.Once { // the sender of a one-shot notification checks the task's result itself
		return
	}
	x.emit(events.NotificationFailed, events.Happening{State: t.Path, Channel: channel, Error: t.Error})
	if t.Note != nil {
		x.s.Untold = append(x.s.Untold, Untold{Channel: channel, Reason: t.Error.Message, At: x.now})
	}
}

// undeliveredNotifications describes the notifications that have not been delivered,
// and why.
func (s *State) undeliveredNotifications(now int64) []string {
	var lines []string
	for _, t := range s.Tasks {
		switch {
		case t.Note == nil:
		case t.Status == taskBackoff && t.Error != nil:
			lines = append(lines, fmt.Sprintf("A notification to %s failed and will be retried at %s: %s", t.Note.Channel,
				formatTime(t.RetryAt), t.Error.Message))
		case t.Status == taskQueued && now-t.QueuedAt > slowNotifyThreshold.Milliseconds():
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

// Message renders the notification that a channel would receive about the run now.
// If template is empty, it uses that of a notify rule for the channel, preferring a
// rule whose condition is true. It has no side effects.
func Message(d Definitions, s *State, now int64, channel, template string) (events.ChannelMessage, error) {
	x := &step{ctx: context.Background(), d: d.For(s), s: s.clone(), now: max(now, s.Now), dryRun: true}
	x.updateUserNames()
	if template == "" {
		template = x.templateFor(channel)
	}
	n := &Note{Channel: channel, Template: template, MadeAt: x.now}
	if a := x.s.Open; a != nil {
		n.Approval = a.key()
	}
	h, err := x.renderNotification(n)
	m := events.ChannelMessage{Run: s.ID, Template: template, Title: s.Title, Text: h.Text}
	if ch := d.Now.Channels[channel]; ch != nil {
		m.Markup = markupLiterals(ch.Spec.Templates[template])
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
