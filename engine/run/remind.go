package run

import (
	"github.com/penstock-cd/penstock/events"
)

// scheduleReminders sets the times of an approval's first reminder and of its
// escalation.
func (x *step) scheduleReminders(a *Approval) {
	spec := x.approvalSpec(a)
	if spec == nil || spec.Remind == nil {
		return
	}
	if every := spec.Remind.Every; every > 0 {
		a.RemindAt = x.now + every.D().Milliseconds()
	}
	if e := spec.Remind.Escalate; e != nil {
		a.EscalateAt = x.now + e.After.D().Milliseconds()
	}
}

// forEachDeadline calls visit with each deadline of an approval.
func (a *Approval) forEachDeadline(visit func(int64)) {
	visit(a.Expires)
	visit(a.RemindAt)
	visit(a.EscalateAt)
	for _, d := range a.Said {
		if d.Decision == events.Defer {
			visit(d.NotBefore)
		}
	}
}

// handleApprovalDeadlines handles the deadlines of an approval that have passed, and
// reports whether there were any.
func (x *step) handleApprovalDeadlines(a *Approval) bool {
	past := func(t int64) bool { return t > 0 && t <= x.now }
	due := past(a.Expires) // approvalOutcome handles expiration
	for i, d := range a.Said {
		if d.Decision == events.Defer && past(d.NotBefore) {
			a.Said[i].Decision, due = events.Approve, true
		}
	}
	if past(a.Expires) {
		return due
	}
	escalates := past(a.EscalateAt)
	if escalates && a.Unasked { // do not escalate, because no approver has been asked yet
		a.EscalateAt, escalates, due = x.now+ruleProbeHorizon.Milliseconds(), false, true
	}
	if escalates {
		due = true
		x.escalateApproval(a, "")
	}
	if past(a.RemindAt) {
		due = true
		x.emitReminder(a)
		if !escalates && !a.Unasked { // send a reminder only if approvers were asked and no escalation has just notified them
			x.resendNotifications(events.Reminder)
		}
	}
	return due
}

// emitReminder emits a reminder for a pending approval and schedules the next one.
func (x *step) emitReminder(a *Approval) {
	every := x.approvalSpec(a).Remind.Every.D().Milliseconds()
	a.RemindAt += (x.now-a.RemindAt)/every*every + every // missed reminders collapse into one
	if a.Unasked {
		return
	}
	x.emit(events.ApprovalReminded, x.pendingApprovalData(a))
}

// escalateApproval notifies the escalation role of a pending approval. by is the
// user who requested the escalation, if any.
func (x *step) escalateApproval(a *Approval, by string) {
	a.EscalateAt = 0
	h := x.pendingApprovalData(a)
	h.By, h.Roles = by, []string{x.escalationRole(a)}
	x.emit(events.ApprovalEscalated, h)
	reason := escalationReason(x.escalationRole(a))
	x.resendNotifications(reason)
	if channel := x.approvalSpec(a).Remind.Escalate.Channel; channel != "" {
		x.notifyChannel(channel, "", reason, 0)
	}
}

// escalationReason returns the documented reason of a notification about an escalation.
func escalationReason(role string) string { return "escalated to " + role }

// escalationRole returns the role that is notified when an approval is overdue, or
// "".
func (x *step) escalationRole(a *Approval) string {
	if spec := x.approvalSpec(a); spec != nil && spec.Remind != nil && spec.Remind.Escalate != nil {
		return spec.Remind.Escalate.To
	}
	return ""
}

// pendingApprovalData returns the event data that describes a pending approval.
func (x *step) pendingApprovalData(a *Approval) events.Happening {
	return events.Happening{State: a.State, Visit: a.Visit, Environments: a.About(), Missing: x.unmetRequirements(a), Content: a.Content, Deadline: timePtr(a.Expires)}
}
