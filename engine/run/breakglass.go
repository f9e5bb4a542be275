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

// breakGlass passes the rules, policies, windows and holds of an environment
// for this run. Its lock is never passed, nor an approval of the workflow.
func (x *step) breakGlass(b *events.BreakGlass) {
	b = new(*b)
	b.Environment = x.d.Now.Known(b.Environment)
	if code, reason := x.noGlass(b); reason != "" {
		x.refuse(events.CommandRefused, code, reason)
		return
	}
	set(&x.s.Glass, b.Environment, &Cancelled{By: x.in.By, Reason: b.Reason, At: x.now})
	x.recordGlass(b.Environment, b.Reason, x.d.Now.Environment(b.Environment).Spec.BreakGlass.ReviewWithin)
	for _, t := range x.s.Tasks {
		if t.Status == taskLocked && t.Env == b.Environment && t.Before == "" { // it waits for the lock already
			x.send(record.Environment, t.Env, record.Input{Kind: record.InEnvRequest,
				Request: &record.EnvRequest{Run: x.s.ID, State: t.Path, Glass: true, Priority: x.priority()}})
			break
		}
	}
}

// recordGlass records access that another person must review.
func (x *step) recordGlass(env, reason string, reviewWithin workflows.Duration) {
	g := &Glass{Env: env, By: x.in.By, Reason: reason, At: x.now}
	h := events.Happening{State: x.s.At, Environment: env, By: x.in.By, Roles: x.roles(), Reason: reason}
	if reviewWithin > 0 {
		g.ReviewBy = x.now + reviewWithin.D().Milliseconds()
		h.ReviewBy = timePtr(g.ReviewBy)
	}
	x.s.Broken = append(x.s.Broken, g)
	x.know(g.By)
	x.emit(events.GlassBroken, h)
}

// noGlass says why the glass may not be broken, or "".
func (x *step) noGlass(b *events.BreakGlass) (code, reason string) {
	env := x.d.Now.Environment(b.Environment)
	switch {
	case x.s.Done():
		return events.CodeConflict, x.alreadyEndedText()
	case env == nil:
		return events.CodeNotFound, fmt.Sprintf("environment %q not found", b.Environment)
	case env.Spec.BreakGlass == nil:
		return events.CodeConflict, fmt.Sprintf("environment %s does not allow emergency overrides; its definition has no breakGlass", x.d.Now.Called(b.Environment))
	case !slices.ContainsFunc(x.roles(), func(r string) bool { return slices.Contains(env.Spec.BreakGlass.Roles, r) }):
		return events.CodeDenied, fmt.Sprintf("%s has %s, but an emergency override for %s requires %s", x.in.By, heldRolesText(x.roles()), x.d.Now.Called(b.Environment),
			joinWords(env.Spec.BreakGlass.Roles))
	case b.Reason == "":
		return events.CodeInvalid, "an emergency override requires a reason, which is recorded permanently"
	case x.s.Glass[b.Environment] != nil:
		return events.CodeConflict, fmt.Sprintf("%s already used an emergency override for %s in this run", x.s.Glass[b.Environment].By, x.d.Now.Called(b.Environment))
	case len(x.s.Broken) >= maxBroken:
		return events.CodeConflict, fmt.Sprintf("this run has reached the limit of %d emergency overrides; start another run", maxBroken)
	}
	return "", ""
}

// Broken glass waits for somebody who may approve for its environment, and who
// neither started the run nor broke it. The run itself keeps it, ended or not:
// it has the timers, the channels and the people. Its last record stays in the
// log for that.

// Glass is the glass of an environment that was broken for the run. It stays in
// the state for good.
type Glass struct {
	Env      string  `json:"env"`
	By       string  `json:"by"`
	Reason   string  `json:"why,omitempty"`
	At       int64   `json:"t"`
	ReviewBy int64   `json:"reviewBy,omitempty"` // from then on people are reminded
	Whole    int64   `json:"whole,omitempty"`    // when the run began again, and the environment's rules with it
	Review   *Review `json:"review,omitempty"`   // nil while nobody has reviewed it
}

// Review is what somebody said who has looked at broken glass.
type Review struct {
	By      string `json:"by"`
	Comment string `json:"c,omitempty"`
	At      int64  `json:"t"`
}

const (
	maxBroken   = 20             // how often glass is broken for one run; all of it stays in the state
	remindAgain = 24 * time.Hour // people are reminded of broken glass no more often
	ofGlass     = "glass"        // what a notification is about that reminds of it: Note.Approval
)

// broken gives all glass that was broken for the run. Runs from before there
// were reviews know only what lets them in now.
func (s *State) broken() []*Glass {
	all := slices.Clone(s.Broken)
	for _, env := range sortedKeys(s.Glass) {
		if !slices.ContainsFunc(all, func(g *Glass) bool { return g.Env == env && g.Whole == 0 }) {
			all = append(all, &Glass{Env: env, By: s.Glass[env].By, Reason: s.Glass[env].Reason, At: s.Glass[env].At})
		}
	}
	return all
}

// unreviewed tells whether glass waits for a review, as a Summary says it.
func (s *State) unreviewed() string {
	waits := ""
	for _, g := range s.broken() {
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

// reviewDue is when people are reminded next, in milliseconds; 0 for never.
func (s *State) reviewDue() int64 {
	var due int64
	for _, g := range s.Broken {
		if g.Review == nil && g.ReviewBy > 0 && (due == 0 || g.ReviewBy < due) {
			due = g.ReviewBy
		}
	}
	if due > 0 && s.RemindedAt > 0 {
		due = max(due, s.RemindedAt+remindAgain.Milliseconds())
	}
	return due
}

// late is the glass of which people are reminded now.
func (x *step) late() []*Glass {
	return slices.DeleteFunc(slices.Clone(x.s.Broken), func(g *Glass) bool { return g.Review != nil || g.ReviewBy == 0 || g.ReviewBy > x.now })
}

// remindReview tells people that broken glass waits for a review.
func (x *step) remindReview() {
	x.s.RemindedAt = x.now
	for _, g := range x.late() {
		x.emit(events.GlassReminded, events.Happening{State: x.s.At, Environment: g.Env, By: g.By, Reason: g.Reason, ReviewBy: timePtr(g.ReviewBy)})
	}
	x.unsend(ofGlass, "a newer message replaced it")
	for _, channel := range x.channels() {
		if x.d.Now.Channels[channel] == nil {
			x.noChannel(channel)
			continue
		}
		x.sendNote(&Note{Channel: channel, Reason: events.Reminder, Approval: ofGlass, MadeAt: x.now})
	}
}

// channels are all that the workflow tells anything, as it is defined now: the
// run may have ended long ago.
func (x *step) channels() []string {
	w := cmp.Or(x.d.Now.Workflows[x.s.Workflow], x.d.Workflow)
	var names []string
	for _, r := range w.Spec.Notify {
		names = append(names, r.Channel)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// writtenOfGlass is a notification that reminds of broken glass, as it is true now.
func (x *step) writtenOfGlass(n *Note) events.Happening {
	h := events.Happening{State: x.s.At, Outcome: x.s.Outcome, Channel: n.Channel, Reason: n.Reason}
	lines := []string{fmt.Sprintf("%s %s: An emergency override needs a review", x.s.Title, x.s.ID)}
	for _, g := range x.late() {
		h.Environments = append(h.Environments, g.Env)
		lines = append(lines, fmt.Sprintf("%s used an emergency override for %s at %s (review due %s): %s", g.By, x.d.Now.Called(g.Env),
			formatTime(g.At), formatTime(g.ReviewBy), strings.Join(strings.Fields(g.Reason), " ")))
	}
	lines = append(lines, fmt.Sprintf("penstock review %s --comment TEXT", x.s.ID))
	if l := x.link(); l != "" {
		lines = append(lines, l)
	}
	h.Text = strings.Join(lines, "\n")
	return h
}

// review takes the word of somebody who has looked at broken glass.
func (x *step) review(r *events.ReviewRun) {
	r = new(*r)
	r.Environment = x.d.Now.Known(r.Environment)
	if code, reason := x.noReview(r); reason != "" {
		x.refuse(events.CommandRefused, code, reason)
		return
	}
	x.know(x.in.By)
	for i, g := range x.s.Broken {
		if g.Review != nil || r.Environment != "" && r.Environment != g.Env {
			continue
		}
		x.s.Broken[i] = new(*g)
		x.s.Broken[i].Review = &Review{By: x.in.By, Comment: r.Comment, At: x.now}
		x.emit(events.GlassReviewed, events.Happening{State: x.s.At, Environment: g.Env, By: x.in.By, Roles: x.roles(), Comment: r.Comment})
	}
	if len(x.late()) == 0 {
		x.unsend(ofGlass, "the override has been reviewed")
	}
}

// noReview says why somebody may not review the glass that is meant, or "".
func (x *step) noReview(r *events.ReviewRun) (code, reason string) {
	who, roles := x.in.By, x.roles()
	meant := slices.DeleteFunc(slices.Clone(x.s.Broken), func(g *Glass) bool { return r.Environment != "" && r.Environment != g.Env })
	var envs []string
	for _, g := range meant {
		envs = append(envs, g.Env)
	}
	if !x.mayApprove(&Approval{Envs: envs}, roles) {
		return events.CodeDenied, deniedText(who, roles, "review an emergency override, which requires permission to approve for "+cmp.Or(strings.Join(x.called(envs...), ", "), "the run"))
	}
	if len(meant) == 0 {
		return events.CodeNotFound, "no emergency override was used for " + cmp.Or(x.d.Now.Called(r.Environment), "any environment") + " in this run"
	}
	last := meant[len(meant)-1]
	if meant = slices.DeleteFunc(meant, func(g *Glass) bool { return g.Review != nil }); len(meant) == 0 {
		return events.CodeConflict, fmt.Sprintf("%s has already reviewed the emergency override for %s", last.Review.By, x.d.Now.Called(last.Env))
	}
	for _, g := range meant {
		switch x.eyes(who) {
		case x.s.starter():
			return events.CodeDenied, fmt.Sprintf("%s started this run, so someone else must review its emergency override", who)
		case x.nameOf(g.By):
			return events.CodeDenied, fmt.Sprintf("%s used the emergency override for %s, so someone else must review it", who, x.d.Now.Called(g.Env))
		}
	}
	if strings.TrimSpace(r.Comment) == "" {
		return events.CodeInvalid, "a review requires a comment, which is recorded permanently"
	}
	return "", ""
}

// GlassOf gives the glass behind which a run entered an environment at a time,
// in milliseconds; nil where the environment's rules counted.
func (s *State) GlassOf(environment string, at int64) *events.GlassView {
	for _, g := range slices.Backward(s.broken()) {
		if g.Env == environment && g.At <= at && (g.Whole == 0 || at < g.Whole) {
			return new(g.view())
		}
	}
	return nil
}

// GlassViews gives all glass that was broken for the run, as people see it.
func (s *State) GlassViews() (list []events.GlassView) {
	for _, g := range s.broken() {
		list = append(list, g.view())
	}
	return list
}

// glassFor is GlassViews with the present names of the environments.
func glassFor(d Definitions, s *State) []events.GlassView {
	list := s.GlassViews()
	for i := range list {
		list[i].Environment = d.Now.Called(list[i].Environment)
	}
	return list
}

func (g *Glass) view() events.GlassView {
	v := events.GlassView{Environment: g.Env, By: g.By, Reason: g.Reason, At: at(g.At), ReviewBy: timePtr(g.ReviewBy)}
	if r := g.Review; r != nil {
		v.ReviewedBy, v.ReviewedAt, v.Comment = r.By, timePtr(r.At), r.Comment
	}
	return v
}
