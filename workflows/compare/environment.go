package compare

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

func (d *differ) environment(a, b *workflows.Environment) {
	if d.name = b.Metadata.Name; a.Metadata.Name != d.name {
		d.add("was called %s", a.Metadata.Name)
	}
	d.labels(a.Metadata.Labels, b.Metadata.Labels)
	d.values("target", a.Spec.Target, b.Spec.Target)
	d.values("config", a.Spec.Config, b.Spec.Config)
	for _, k := range keysOf(a.Spec.Secrets, b.Spec.Secrets) {
		d.field("secret "+k, a.Spec.Secrets[k], b.Spec.Secrets[k], plainly)
	}
	d.rules(a.Spec.Require, b.Spec.Require)
	d.promotion(a.Spec.Promotes(), b.Spec.Promotes())
	d.windows(a.Spec.Windows, b.Spec.Windows)
	d.breakGlass(a.Spec.BreakGlass, b.Spec.BreakGlass)
	d.rollback(orZero(a.Spec.Rollback), orZero(b.Spec.Rollback))
}

func (d *differ) promotion(before, after *workflows.Promotion) {
	a, b := orZero(before), orZero(after)
	switch {
	case before == nil || after == nil || len(a.Environments)+len(b.Environments) == 2:
		d.field("promotesFrom", a.Places(), b.Places(), guard)
	case a.Any() != b.Any():
		d.note(b.Any(), "promotesFrom changed from %s to %s", a.Places(), b.Places())
	default:
		d.set(a.Environments, b.Environments,
			word{"promotesFrom: %s added", b.Any()}, word{"promotesFrom: %s removed", !a.Any()})
	}
	if after != nil {
		span(d, "soak time of promotesFrom", a.Soak, b.Soak, true, false, true)
	}
}

func (d *differ) values(what string, a, b map[string]any) {
	for _, k := range keysOf(a, b) {
		x, inA := a[k]
		y, inB := b[k]
		switch {
		case !inA:
			d.add("%s %s added: %s", what, k, text(y))
		case !inB:
			d.add("%s %s removed (was %s)", what, k, text(x))
		case !same(x, y):
			d.add("%s %s changed from %s to %s", what, k, text(x), text(y))
		}
	}
}

func (d *differ) rules(a, b []*workflows.Rule) {
	matched(a, b, func(r *workflows.Rule) string { return r.Name },
		func(x, y *workflows.Rule) { d.field("rule "+x.Name, x.Expression, y.Expression, plainly) },
		func(r *workflows.Rule) { d.add("rule %s added: %s", r.Name, text(r.Expression)) },
		func(r *workflows.Rule) { d.weaker("rule %s removed (was %s)", r.Name, text(r.Expression)) })
}

func (d *differ) windows(a, b *workflows.Windows) {
	x, y := orZero(a), orZero(b)
	zone := func(w workflows.Windows) string {
		if w.Timezone == "" && (len(w.Allow) > 0 || len(w.Freeze) > 0) {
			return "UTC"
		}
		return w.Timezone
	}
	if zone(x) != "" && zone(y) != "" {
		d.field("time zone of the windows", zone(x), zone(y), plainly)
	}
	d.allow(x.Allow, y.Allow)
	matched(x.Freeze, y.Freeze, freezeKey, func(f, g *workflows.FreezeWindow) {
		if freezeWords(f) != freezeWords(g) {
			d.note(shorter(f, g), "freeze changed from %s to %s", freezeWords(f), freezeWords(g))
		}
	}, func(f *workflows.FreezeWindow) { d.add("freeze added: %s", freezeWords(f)) },
		func(f *workflows.FreezeWindow) { d.weaker("freeze removed (was %s)", freezeWords(f)) })
	d.field("what an ending window does", cmp.Or(x.AtEnd, "finish"), cmp.Or(y.AtEnd, "finish"), plainly)
}

// freezeKey tells which freezes of two definitions are the same one: by their
// reason, or else by when they begin.
func freezeKey(f *workflows.FreezeWindow) string {
	return cmp.Or(f.Reason, f.RRule, f.From)
}

// recurrence says from which day on something comes again, and on which it does not.
func recurrence(from string, except []string) (words string) {
	if from != "" {
		words = " from " + from
	}
	if len(except) > 0 {
		words += " except " + strings.Join(except, ", ")
	}
	return words
}

func freezeWords(f *workflows.FreezeWindow) string {
	words := f.From + " to " + f.To
	if f.RRule != "" {
		words = f.RRule + recurrence(f.From, f.Except) + " for " + f.For.String()
	}
	if f.Reason != "" {
		words += " (" + f.Reason + ")"
	}
	return words
}

// shorter reports whether a freeze leaves out time that it had. Of two rules
// that repeat the length and the days left out are compared.
func shorter(a, b *workflows.FreezeWindow) bool {
	if a.RRule != "" || b.RRule != "" {
		gone := func(day string) bool { return !slices.Contains(a.Except, day) }
		return a.RRule != b.RRule || a.From != b.From || b.For < a.For || slices.ContainsFunc(b.Except, gone)
	}
	return b.From > a.From || b.To < a.To
}

const minutesOfWeek = 7 * 24 * 60

// allow compares the times of the week in which something may enter, minute
// by minute. Without a window that is always.
func (d *differ) allow(a, b []*workflows.AllowWindow) {
	x, y := week(a), week(b)
	wider, narrower := 0, 0
	for i := range x {
		if y[i] && !x[i] {
			wider++
		} else if x[i] && !y[i] {
			narrower++
		}
	}
	before, after := allowWords(a), allowWords(b)
	switch {
	case wider == 0 && narrower == 0:
	case narrower == 0:
		d.weaker("window widened from %s to %s", before, after)
	case wider == 0:
		d.add("window narrowed from %s to %s", before, after)
	default:
		d.weaker("window moved from %s to %s", before, after)
	}
}

var days = []string{"mon", "tue", "wed", "thu", "fri", "sat", "sun"}

func week(windows []*workflows.AllowWindow) (open [minutesOfWeek]bool) {
	if len(windows) == 0 {
		for i := range open {
			open[i] = true
		}
	}
	for _, w := range windows {
		from, to := minuteOf(w.From, 0), minuteOf(w.To, 24*60)
		if to <= from {
			to += 24 * 60 // ends on the next day
		}
		for i, day := range days {
			if len(w.Days) > 0 && !slices.Contains(w.Days, day) {
				continue
			}
			for m := from; m < to; m++ {
				open[(i*24*60+m)%minutesOfWeek] = true
			}
		}
	}
	return open
}

// minuteOf reads "09:30"; what is none is missing.
func minuteOf(s string, missing int) int {
	t, err := time.Parse("15:04", s)
	if err != nil {
		return missing
	}
	return t.Hour()*60 + t.Minute()
}

func allowWords(windows []*workflows.AllowWindow) string {
	if len(windows) == 0 {
		return "always"
	}
	var parts []string
	for _, w := range windows {
		parts = append(parts, cmp.Or(strings.Join(w.Days, ", "), "every day")+" "+cmp.Or(w.From, "00:00")+"–"+cmp.Or(w.To, "24:00"))
	}
	return strings.Join(parts, "; ")
}

func (d *differ) breakGlass(a, b *workflows.BreakGlass) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.weaker("break-glass access added: %s may bypass its rules and windows", list(b.Roles))
	case b == nil:
		d.add("break-glass access removed (was for %s)", list(a.Roles))
	default:
		d.set(a.Roles, b.Roles, weak("%s may also use break-glass access"), plain("%s may no longer use break-glass access"))
		span(d, "time to review break-glass access", a.ReviewWithin, b.ReviewWithin, true, true, false)
	}
}

func (d *differ) rollback(a, b workflows.Rollback) {
	switch {
	case a.Disabled && !b.Disabled:
		d.weaker("rollback and restart enabled")
	case !a.Disabled && b.Disabled:
		d.add("rollback and restart disabled")
	case a.Disabled:
		d.field("reason for disabling rollback", a.Reason, b.Reason, plainly)
	}
	d.set(a.Roles, b.Roles, weak("%s may roll back without approvals or windows"), plain("%s may no longer roll back without approvals or windows"))
	if len(a.Roles) > 0 && len(b.Roles) > 0 {
		span(d, "time to review a rollback", a.ReviewWithin, b.ReviewWithin, true, true, false)
	}
}

func (d *differ) policy(a, b *workflows.Policy) {
	d.rules(a.Spec.Require, b.Spec.Require)
	var lost, won []string
	for _, env := range keysOf(environments(d.after), nil) {
		x, y := d.before.Environments[env], d.after.Environments[env]
		if x == nil {
			x = y
		}
		for _, w := range keysOf(d.after.Workflows, nil) {
			switch was, is := a.Matches(x, w), b.Matches(y, w); {
			case was && !is:
				lost = append(lost, w+" in "+y.Metadata.Name)
			case is && !was:
				won = append(won, w+" in "+y.Metadata.Name)
			}
		}
	}
	if len(lost) > 0 {
		d.weaker("narrowed: it no longer holds for %s", list(lost))
	}
	if len(won) > 0 {
		d.add("widened: it holds for %s, too", list(won))
	}
	if len(lost)+len(won) > 0 {
		return
	}
	// What is selected is written otherwise, and nothing that is defined shows
	// a difference: a selector with less in it may still match more later.
	d.set(a.Spec.Environments, b.Spec.Environments,
		word{"selects environments %s", len(a.Spec.Environments) == 0}, word{"no longer selects environments %s", len(b.Spec.Environments) > 0})
	d.set(a.Spec.Workflows, b.Spec.Workflows,
		word{"selects workflows %s", len(a.Spec.Workflows) == 0}, word{"no longer selects workflows %s", len(b.Spec.Workflows) > 0})
	for _, k := range keysOf(a.Spec.Labels, b.Spec.Labels) {
		d.field("selected label "+k, a.Spec.Labels[k], b.Spec.Labels[k], effect{added: true, changed: true})
	}
}

// Difference is something that is not the same in two environments. What one of
// them does not have is "" there.
type Difference struct {
	Key    string // "config replicas"
	Values [2]string
}

// Environments gives what differs between two environments of a catalog, by key.
// Names and texts for people are no difference.
func Environments(c *workflows.Catalog, a, b *workflows.Environment) (found []Difference) {
	x, y := facts(c, a), facts(c, b)
	for _, key := range keysOf(x, y) {
		if x[key] != y[key] {
			found = append(found, Difference{Key: key, Values: [2]string{x[key], y[key]}})
		}
	}
	return found
}

// facts says what an environment is, point by point.
func facts(c *workflows.Catalog, e *workflows.Environment) map[string]string {
	m := map[string]string{}
	for name, v := range e.Metadata.Labels {
		m["label "+name] = v
	}
	flatten(m, "target ", e.Spec.Target)
	flatten(m, "config ", e.Spec.Config)
	for name, ref := range e.Spec.Secrets {
		m["secret "+name] = ref
	}
	for _, r := range e.Spec.Require {
		m["rule "+r.Name] = strings.Join(strings.Fields(r.Expression.Source), " ")
	}
	for name, p := range c.Policies {
		if slices.ContainsFunc(keysOf(c.Workflows, nil), func(w string) bool { return p.Matches(e, w) }) {
			m["policy "+name] = "applies"
		}
	}
	if p := e.Spec.Promotes(); p != nil {
		m["promotesFrom"] = p.Words()
	}
	if g := e.Spec.BreakGlass; g != nil {
		m["breakGlass"] = list(g.Roles)
		if g.ReviewWithin > 0 {
			m["breakGlass"] += ", review within " + g.ReviewWithin.String()
		}
	}
	switch r := orZero(e.Spec.Rollback); {
	case r.Disabled:
		m["rollback"] = "disabled"
	case len(r.Roles) > 0:
		m["rollback"] = list(r.Roles)
		if r.ReviewWithin > 0 {
			m["rollback"] += ", review within " + r.ReviewWithin.String()
		}
	}
	if w := e.Spec.Windows; w != nil {
		m["windows timezone"], m["windows atEnd"] = w.Timezone, w.AtEnd
		if len(w.Allow) > 0 {
			m["windows allow"] = allowWords(w.Allow)
		}
		for _, f := range w.Freeze {
			m["freeze "+freezeKey(f)] = freezeWords(f)
		}
	}
	return m
}

// flatten writes each value of a structure by its path.
func flatten(m map[string]string, at string, v map[string]any) {
	for key, v := range v {
		switch v := v.(type) {
		case map[string]any:
			if len(v) == 0 {
				m[at+key] = "{}"
			}
			flatten(m, at+key+".", v)
		case string:
			m[at+key] = v
		default:
			text, err := json.Marshal(v)
			if err != nil {
				text = fmt.Append(nil, v)
			}
			m[at+key] = string(text)
		}
	}
}
