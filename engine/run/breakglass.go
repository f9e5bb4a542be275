package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// breakGlass applies an emergency override: the run bypasses an environment's rules,
// policies, windows and holds. It never bypasses the lock or the workflow's own
// approvals.
func (x *step) breakGlass(b *events.BreakGlass) {
	b = new(*b)
	b.Environment = x.d.Now.Known(b.Environment)
	if code, reason := x.checkBreakGlass(b); reason != "" {
		x.rejectCommand(events.CommandRefused, code, reason)
		return
	}
	setEntry(&x.s.Glass, b.Environment, &Cancelled{By: x.in.By, Reason: b.Reason, At: x.now})
	x.recordOverride(b.Environment, b.Reason, x.d.Now.Environment(b.Environment).Spec.BreakGlass.ReviewWithin)
	for _, t := range x.s.Tasks {
		if t.Status == taskAwaitingEnv && t.Env == b.Environment && t.Before == "" { // the task is already queued for the lock, so repeat its request with the override
			x.send(record.Environment, t.Env, record.Input{Kind: record.InEnvRequest,
				Request: &record.EnvRequest{Run: x.s.ID, State: t.Path, Glass: true, Priority: x.lockPriority()}})
			break
		}
	}
}

// recordOverride records an emergency override, which another user must review.
func (x *step) recordOverride(env, reason string, reviewWithin workflows.Duration) {
	g := &Glass{Env: env, By: x.in.By, Reason: reason, At: x.now}
	h := events.Happening{State: x.s.At, Environment: env, By: x.in.By, Roles: x.senderRoles(), Reason: reason}
	if reviewWithin > 0 {
		g.ReviewBy = x.now + reviewWithin.D().Milliseconds()
		h.ReviewBy = timePtr(g.ReviewBy)
	}
	x.s.Broken = append(x.s.Broken, g)
	x.recordIdentities(g.By)
	x.emit(events.GlassBroken, h)
}

// checkBreakGlass returns an error code and reason if the emergency override is not
// allowed.
func (x *step) checkBreakGlass(b *events.BreakGlass) (code, reason string) {
	env := x.d.Now.Environment(b.Environment)
	switch {
	case x.s.Done():
		return events.CodeConflict, x.alreadyEndedText()
	case env == nil:
		return events.CodeNotFound, fmt.Sprintf("environment %q not found", b.Environment)
	case env.Spec.BreakGlass == nil:
		return events.CodeConflict, fmt.Sprintf("environment %s does not allow emergency overrides; its definition has no breakGlass", x.d.Now.Called(b.Environment))
	case !slices.ContainsFunc(x.senderRoles(), func(r string) bool { return slices.Contains(env.Spec.BreakGlass.Roles, r) }):
		return events.CodeDenied, fmt.Sprintf("%s has %s, but an emergency override for %s requires %s", x.in.By, heldRolesText(x.senderRoles()), x.d.Now.Called(b.Environment),
			joinWords(env.Spec.BreakGlass.Roles))
	case b.Reason == "":
		return events.CodeInvalid, "an emergency override requires a reason, which is recorded permanently"
	case x.s.Glass[b.Environment] != nil:
		return events.CodeConflict, fmt.Sprintf("%s already used an emergency override for %s in this run", x.s.Glass[b.Environment].By, x.d.Now.Called(b.Environment))
	case len(x.s.Broken) >= maxOverrides:
		return events.CodeConflict, fmt.Sprintf("this run has reached the limit of %d emergency overrides; start another run", maxOverrides)
	}
	return "", ""
}

// An emergency override must be reviewed by a user who may approve for its
// environment and who neither started the run nor used the override. The run tracks
// the review, even after it has ended, because it has the timers, channels and user
// identities. Its last record stays in the log until then.

// Glass is an emergency override of an environment for a run. It stays in the state
// permanently.
type Glass struct {
	Env      string  `json:"env"`
	By       string  `json:"by"`
	Reason   string  `json:"why,omitempty"`
	At       int64   `json:"t"`
	ReviewBy int64   `json:"reviewBy,omitempty"` // review deadline, after which reminders are sent
	Whole    int64   `json:"whole,omitempty"`    // when a retry of the run ended the override
	Review   *Review `json:"review,omitempty"`   // nil until the override is reviewed
}

// Review is a user's review of an emergency override.
type Review struct {
	By      string `json:"by"`
	Comment string `json:"c,omitempty"`
	At      int64  `json:"t"`
}

const (
	maxOverrides           = 20             // emergency overrides per run; all of them stay in the state
	reviewReminderInterval = 24 * time.Hour // minimum time between review reminders
	overrideReviewTopic    = "glass"        // the value of Note.Approval in a review reminder
)

// allOverrides returns all emergency overrides of the run. Runs that predate reviews
// have only their active overrides.
func (s *State) allOverrides() []*Glass {
	all := slices.Clone(s.Broken)
	for _, env := range sortedKeys(s.Glass) {
		if !slices.ContainsFunc(all, func(g *Glass) bool { return g.Env == env && g.Whole == 0 }) {
			all = append(all, &Glass{Env: env, By: s.Glass[env].By, Reason: s.Glass[env].Reason, At: s.Glass[env].At})
		}
	}
	return all
}

// reviewStatus returns the value of record.Summary.Review: whether a review is
// pending or overdue.
func (s *State) reviewStatus() string {
	waits := ""
	for _, g := range s.allOverrides() {
		switch {
		case g.Review != nil:
		case g.ReviewBy > 0 && g.ReviewBy <= s.Now:
			return record.ReviewLate
		default:
			waits = record.ReviewWaits
		}
	}
	return waits
}

// nextReviewReminder returns when the next review reminder is due, in Unix
// milliseconds, or 0 if none is.
func (s *State) nextReviewReminder() int64 {
	var due int64
	for _, g := range s.Broken {
		if g.Review == nil && g.ReviewBy > 0 && (due == 0 || g.ReviewBy < due) {
			due = g.ReviewBy
		}
	}
	if due > 0 && s.RemindedAt > 0 {
		due = max(due, s.RemindedAt+reviewReminderInterval.Milliseconds())
	}
	return due
}

// overdueOverrides returns the emergency overrides whose review is overdue.
func (x *step) overdueOverrides() []*Glass {
	return slices.DeleteFunc(slices.Clone(x.s.Broken), func(g *Glass) bool { return g.Review != nil || g.ReviewBy == 0 || g.ReviewBy > x.now })
}

// sendReviewReminder sends a reminder that emergency overrides await review.
func (x *step) sendReviewReminder() {
	x.s.RemindedAt = x.now
	for _, g := range x.overdueOverrides() {
		x.emit(events.GlassReminded, events.Happening{State: x.s.At, Environment: g.Env, By: g.By, Reason: g.Reason, ReviewBy: timePtr(g.ReviewBy)})
	}
	x.dropPendingNotifications(overrideReviewTopic, "a newer message replaced it")
	for _, channel := range x.notifyChannels() {
		if x.d.Now.Channels[channel] == nil {
			x.emitChannelNotFound(channel)
			continue
		}
		x.sendNotification(&Note{Channel: channel, Reason: events.Reminder, Approval: overrideReviewTopic, MadeAt: x.now})
	}
}

// notifyChannels returns the channels that the workflow notifies. It uses the active
// definition, because the run may have ended long ago.
func (x *step) notifyChannels() []string {
	w := cmp.Or(x.d.Now.Workflows[x.s.Workflow], x.d.Workflow)
	var names []string
	for _, r := range w.Spec.Notify {
		names = append(names, r.Channel)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// renderReviewReminder renders a review reminder from the current state.
func (x *step) renderReviewReminder(n *Note) events.Happening {
	h := events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Reason: n.Reason}
	lines := []string{fmt.Sprintf("%s %s: An emergency override needs a review", x.s.Title, x.s.ID)}
	for _, g := range x.overdueOverrides() {
		h.Environments = append(h.Environments, g.Env)
		lines = append(lines, fmt.Sprintf("%s used an emergency override for %s at %s (review due %s): %s", g.By, x.d.Now.Called(g.Env),
			formatTime(g.At), formatTime(g.ReviewBy), strings.Join(strings.Fields(g.Reason), " ")))
	}
	lines = append(lines, fmt.Sprintf("penstock review %s --comment TEXT", x.s.ID))
	if l := x.runURL(); l != "" {
		lines = append(lines, l)
	}
	h.Text = strings.Join(lines, "\n")
	return h
}

// handleReview records a user's review of emergency overrides.
func (x *step) handleReview(r *events.ReviewRun) {
	r = new(*r)
	r.Environment = x.d.Now.Known(r.Environment)
	if code, reason := x.checkReview(r); reason != "" {
		x.rejectCommand(events.CommandRefused, code, reason)
		return
	}
	x.recordIdentities(x.in.By)
	for i, g := range x.s.Broken {
		if g.Review != nil || r.Environment != "" && r.Environment != g.Env {
			continue
		}
		x.s.Broken[i] = new(*g)
		x.s.Broken[i].Review = &Review{By: x.in.By, Comment: r.Comment, At: x.now}
		x.emit(events.GlassReviewed, events.Happening{State: x.s.At, Environment: g.Env, By: x.in.By, Roles: x.senderRoles(), Comment: r.Comment})
	}
	if len(x.overdueOverrides()) == 0 {
		x.dropPendingNotifications(overrideReviewTopic, "the override has been reviewed")
	}
}

// checkReview returns an error code and reason if the sender may not review the
// selected overrides.
func (x *step) checkReview(r *events.ReviewRun) (code, reason string) {
	who, roles := x.in.By, x.senderRoles()
	meant := slices.DeleteFunc(slices.Clone(x.s.Broken), func(g *Glass) bool { return r.Environment != "" && r.Environment != g.Env })
	var envs []string
	for _, g := range meant {
		envs = append(envs, g.Env)
	}
	if !x.mayApprove(&Approval{Envs: envs}, roles) {
		if len(roles) == 0 && x.in.Admin {
			return events.CodeDenied, x.unnamedAdministratorText("review")
		}
		return events.CodeDenied, deniedText(who, roles, "review an emergency override, which requires permission to approve for "+cmp.Or(strings.Join(x.displayEnvNames(envs...), ", "), "the run"))
	}
	if len(meant) == 0 {
		return events.CodeNotFound, "no emergency override was used for " + cmp.Or(x.d.Now.Called(r.Environment), "any environment") + " in this run"
	}
	last := meant[len(meant)-1]
	if meant = slices.DeleteFunc(meant, func(g *Glass) bool { return g.Review != nil }); len(meant) == 0 {
		return events.CodeConflict, fmt.Sprintf("%s has already reviewed the emergency override for %s", last.Review.By, x.d.Now.Called(last.Env))
	}
	for _, g := range meant {
		switch x.canonicalVoter(who) {
		case x.s.starter():
			return events.CodeDenied, fmt.Sprintf("%s started this run, so someone else must review its emergency override", who)
		case x.currentUserName(g.By):
			return events.CodeDenied, fmt.Sprintf("%s used the emergency override for %s, so someone else must review it", who, x.d.Now.Called(g.Env))
		}
	}
	if strings.TrimSpace(r.Comment) == "" {
		return events.CodeInvalid, "a review requires a comment, which is recorded permanently"
	}
	return "", ""
}

// GlassOf returns the emergency override that was active for an environment at a
// time in Unix milliseconds, or nil if the environment's rules applied.
func (s *State) GlassOf(environment string, at int64) *events.GlassView {
	for _, g := range slices.Backward(s.allOverrides()) {
		if g.Env == environment && g.At <= at && (g.Whole == 0 || at < g.Whole) {
			return new(g.view())
		}
	}
	return nil
}

// GlassViews returns the API views of all emergency overrides of the run.
func (s *State) GlassViews() (list []events.GlassView) {
	for _, g := range s.allOverrides() {
		list = append(list, g.view())
	}
	return list
}

// overrideViews is like GlassViews, but uses the current names of the environments.
func overrideViews(d Definitions, s *State) []events.GlassView {
	list := s.GlassViews()
	for i := range list {
		list[i].Environment = d.Now.Called(list[i].Environment)
	}
	return list
}

func (g *Glass) view() events.GlassView {
	v := events.GlassView{Environment: g.Env, By: g.By, Reason: g.Reason, At: fromMillis(g.At), ReviewBy: timePtr(g.ReviewBy)}
	if r := g.Review; r != nil {
		v.ReviewedBy, v.ReviewedAt, v.Comment = r.By, timePtr(r.At), r.Comment
	}
	return v
}
