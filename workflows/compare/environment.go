package compare

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (d *differ) diffEnvironment(a, b *workflows.Environment) {
	if d.name = b.Metadata.Name; a.Metadata.Name != d.name {
		d.addChange("renamed from %s", a.Metadata.Name)
	}
	d.diffLabels(a.Metadata.Labels, b.Metadata.Labels)
	d.diffValueMap("target", a.Spec.Target, b.Spec.Target)
	if a.Spec.CustomTarget != b.Spec.CustomTarget {
		d.addChange("customTarget changed from %t to %t", a.Spec.CustomTarget, b.Spec.CustomTarget)
	}
	d.diffValueMap("config", a.Spec.Config, b.Spec.Config)
	for _, k := range unionKeys(a.Spec.Secrets, b.Spec.Secrets) {
		d.diffField("secret "+k, a.Spec.Secrets[k], b.Spec.Secrets[k], neverWeakens)
	}
	d.diffSet(unionKeys(a.Spec.SecretEnv, nil), unionKeys(b.Spec.SecretEnv, nil), weakeningFormat("every deployment receives secret %s"), neutralFormat("deployments no longer receive secret %s automatically"))
	d.diffRules(a.Spec.Require, b.Spec.Require)
	d.diffSigners(a.Spec.Signers, b.Spec.Signers)
	d.diffPromotion(a.Spec.Promotes(), b.Spec.Promotes())
	d.diffWindows(a.Spec.Windows, b.Spec.Windows)
	d.diffBreakGlass(a.Spec.BreakGlass, b.Spec.BreakGlass)
	d.diffRollback(orZero(a.Spec.Rollback), orZero(b.Spec.Rollback))
}

func (d *differ) diffPromotion(before, after *workflows.Promotion) {
	a, b := orZero(before), orZero(after)
	switch {
	case before == nil || after == nil || len(a.Environments)+len(b.Environments) == 2:
		d.diffField("promotesFrom", a.Places(), b.Places(), weakensIfRemoved)
	case a.Any() != b.Any():
		d.recordChange(b.Any(), "promotesFrom changed from %s to %s", a.Places(), b.Places())
	default:
		d.diffSet(a.Environments, b.Environments,
			changeFormat{"promotesFrom: %s added", b.Any()}, changeFormat{"promotesFrom: %s removed", !a.Any()})
	}
	if after != nil {
		diffQuantity(d, "soak time of promotesFrom", a.Soak, b.Soak, true, false, true)
	}
}

func (d *differ) diffValueMap(what string, a, b map[string]any) {
	for _, k := range unionKeys(a, b) {
		x, inA := a[k]
		y, inB := b[k]
		switch {
		case !inA:
			d.addChange("%s %s added: %s", what, k, formatValue(y))
		case !inB:
			d.addChange("%s %s removed (was %s)", what, k, formatValue(x))
		case !equivalent(x, y):
			before, after := formatChanged(x, y)
			d.addChange("%s %s changed from %s to %s", what, k, before, after)
		}
	}
}

func (d *differ) diffRules(a, b []*workflows.Rule) {
	pairByKey(a, b, func(r *workflows.Rule) string { return r.Name },
		func(x, y *workflows.Rule) { d.diffField("rule "+x.Name, x.Expression, y.Expression, neverWeakens) },
		func(r *workflows.Rule) { d.addChange("rule %s added: %s", r.Name, formatValue(r.Expression)) },
		func(r *workflows.Rule) { d.addWeakening("rule %s removed (was %s)", r.Name, formatValue(r.Expression)) })
}

func (d *differ) diffWindows(a, b *workflows.Windows) {
	x, y := orZero(a), orZero(b)
	zone := func(w workflows.Windows) string {
		if w.Timezone == "" && (len(w.Allow) > 0 || len(w.Freeze) > 0) {
			return "UTC"
		}
		return w.Timezone
	}
	if zone(x) != "" && zone(y) != "" {
		d.diffField("time zone of the windows", zone(x), zone(y), neverWeakens)
	}
	d.diffAllowWindows(x.Allow, y.Allow)
	pairByKey(x.Freeze, y.Freeze, freezeKey, func(f, g *workflows.FreezeWindow) {
		if describeFreeze(f) != describeFreeze(g) {
			d.recordChange(isFreezeShortened(f, g), "freeze changed from %s to %s", describeFreeze(f), describeFreeze(g))
		}
	}, func(f *workflows.FreezeWindow) { d.addChange("freeze added: %s", describeFreeze(f)) },
		func(f *workflows.FreezeWindow) { d.addWeakening("freeze removed (was %s)", describeFreeze(f)) })
	d.diffField("action when a window closes", cmp.Or(x.AtEnd, "finish"), cmp.Or(y.AtEnd, "finish"), neverWeakens)
}

// freezeKey identifies a freeze across versions: by its reason, or else by its rule
// or start date.
func freezeKey(f *workflows.FreezeWindow) string {
	return cmp.Or(f.Reason, f.RRule, f.From)
}

// describeRecurrence describes the first day and the excluded days of a recurrence.
func describeRecurrence(from string, except []string) (words string) {
	if from != "" {
		words = " from " + from
	}
	if len(except) > 0 {
		words += " except " + strings.Join(except, ", ")
	}
	return words
}

func describeFreeze(f *workflows.FreezeWindow) string {
	words := f.From + " to " + f.To
	if f.RRule != "" {
		words = f.RRule + describeRecurrence(f.From, f.Except) + " for " + f.For.String()
	}
	if f.Reason != "" {
		words += " (" + f.Reason + ")"
	}
	return words
}

// isFreezeShortened reports whether freeze b may omit time that a covers. For
// recurring freezes, any change to the rule or the first day counts.
func isFreezeShortened(a, b *workflows.FreezeWindow) bool {
	if a.RRule != "" || b.RRule != "" {
		gone := func(day string) bool { return !slices.Contains(a.Except, day) }
		return a.RRule != b.RRule || a.From != b.From || b.For < a.For || slices.ContainsFunc(b.Except, gone)
	}
	return b.From > a.From || b.To < a.To
}

const minutesPerWeek = 7 * 24 * 60

// diffAllowWindows compares weekly deployment windows minute by minute. No windows
// means always open.
func (d *differ) diffAllowWindows(a, b []*workflows.AllowWindow) {
	x, y := openMinutes(a), openMinutes(b)
	wider, narrower := 0, 0
	for i := range x {
		if y[i] && !x[i] {
			wider++
		} else if x[i] && !y[i] {
			narrower++
		}
	}
	before, after := describeAllowWindows(a), describeAllowWindows(b)
	switch {
	case wider == 0 && narrower == 0:
	case narrower == 0:
		d.addWeakening("window widened from %s to %s", before, after)
	case wider == 0:
		d.addChange("window narrowed from %s to %s", before, after)
	default:
		d.addWeakening("window moved from %s to %s", before, after)
	}
}

var weekdays = []string{"mon", "tue", "wed", "thu", "fri", "sat", "sun"}

func openMinutes(windows []*workflows.AllowWindow) (open [minutesPerWeek]bool) {
	if len(windows) == 0 {
		for i := range open {
			open[i] = true
		}
	}
	for _, w := range windows {
		from, to := minuteOfDay(w.From, 0), minuteOfDay(w.To, 24*60)
		if to <= from {
			to += 24 * 60 // the window ends on the next day
		}
		for i, day := range weekdays {
			if len(w.Days) > 0 && !slices.Contains(w.Days, day) {
				continue
			}
			for m := from; m < to; m++ {
				open[(i*24*60+m)%minutesPerWeek] = true
			}
		}
	}
	return open
}

// minuteOfDay parses a time such as "09:30", and returns fallback if it is invalid.
func minuteOfDay(s string, fallback int) int {
	t, err := time.Parse("15:04", s)
	if err != nil {
		return fallback
	}
	return t.Hour()*60 + t.Minute()
}

func describeAllowWindows(windows []*workflows.AllowWindow) string {
	if len(windows) == 0 {
		return "always"
	}
	var parts []string
	for _, w := range windows {
		parts = append(parts, cmp.Or(strings.Join(w.Days, ", "), "every day")+" "+cmp.Or(w.From, "00:00")+"–"+cmp.Or(w.To, "24:00"))
	}
	return strings.Join(parts, "; ")
}

func (d *differ) diffBreakGlass(a, b *workflows.BreakGlass) {
	switch {
	case a == nil && b == nil:
	case a == nil:
		d.addWeakening("emergency override added: %s may bypass its rules and windows", render.And(b.Roles))
	case b == nil:
		d.addChange("emergency override removed (was for %s)", render.And(a.Roles))
	default:
		d.diffSet(a.Roles, b.Roles, weakeningFormat("%s may also use an emergency override"), neutralFormat("%s may no longer use an emergency override"))
		diffQuantity(d, "time to review an emergency override", a.ReviewWithin, b.ReviewWithin, true, true, false)
	}
}

func (d *differ) diffRollback(a, b workflows.Rollback) {
	switch {
	case a.Disabled && !b.Disabled:
		d.addWeakening("rollback and restart enabled")
	case !a.Disabled && b.Disabled:
		d.addChange("rollback and restart disabled")
	case a.Disabled:
		d.diffField("reason for disabling rollback", a.Reason, b.Reason, neverWeakens)
	}
	d.diffSet(a.Roles, b.Roles, weakeningFormat("%s may roll back without approvals or windows"), neutralFormat("%s may no longer roll back without approvals or windows"))
	if len(a.Roles) > 0 && len(b.Roles) > 0 {
		diffQuantity(d, "time to review a rollback", a.ReviewWithin, b.ReviewWithin, true, true, false)
	}
}

func (d *differ) diffPolicy(a, b *workflows.Policy) {
	d.diffRules(a.Spec.Require, b.Spec.Require)
	d.diffSigners(a.Spec.Signers, b.Spec.Signers)
	var lost, won []string
	for _, env := range unionKeys(environmentsByOriginalName(d.after), nil) {
		x, y := d.before.Environments[env], d.after.Environments[env]
		if x == nil {
			x = y
		}
		for _, w := range unionKeys(d.after.Workflows, nil) {
			switch was, is := a.Matches(x, w), b.Matches(y, w); {
			case was && !is:
				lost = append(lost, w+" in "+y.Metadata.Name)
			case is && !was:
				won = append(won, w+" in "+y.Metadata.Name)
			}
		}
	}
	if len(lost) > 0 {
		d.addWeakening("narrowed: no longer applies to %s", render.And(lost))
	}
	if len(won) > 0 {
		d.addChange("widened: now also applies to %s", render.And(won))
	}
	if len(lost)+len(won) > 0 {
		return
	}
	// The selectors match the same definitions today, but a changed selector may match
	// different ones later.
	d.diffSet(a.Spec.Environments, b.Spec.Environments,
		changeFormat{"selects environments %s", len(a.Spec.Environments) == 0}, changeFormat{"no longer selects environments %s", len(b.Spec.Environments) > 0})
	d.diffSet(a.Spec.Workflows, b.Spec.Workflows,
		changeFormat{"selects workflows %s", len(a.Spec.Workflows) == 0}, changeFormat{"no longer selects workflows %s", len(b.Spec.Workflows) > 0})
	for _, k := range unionKeys(a.Spec.Labels, b.Spec.Labels) {
		d.diffField("selected label "+k, a.Spec.Labels[k], b.Spec.Labels[k], weakensWhen{added: true, changed: true})
	}
}

// Difference is a setting that differs between two environments. The value is "" for
// an environment that lacks the setting.
type Difference struct {
	Key    string // "config replicas"
	Values [2]string
}

// Environments returns the differences between two environments of a catalog, sorted
// by key. Names and display text are ignored.
func Environments(c *workflows.Catalog, a, b *workflows.Environment) (found []Difference) {
	x, y := environmentSettings(c, a), environmentSettings(c, b)
	for _, key := range unionKeys(x, y) {
		if x[key] != y[key] {
			found = append(found, Difference{Key: key, Values: [2]string{x[key], y[key]}})
		}
	}
	return found
}

// environmentSettings returns the settings of an environment as a flat map.
func environmentSettings(c *workflows.Catalog, e *workflows.Environment) map[string]string {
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
		if slices.ContainsFunc(unionKeys(c.Workflows, nil), func(w string) bool { return p.Matches(e, w) }) {
			m["policy "+name] = "applies"
		}
	}
	if p := e.Spec.Promotes(); p != nil {
		m["promotesFrom"] = "artifacts that " + p.Words()
	}
	if g := e.Spec.BreakGlass; g != nil {
		m["breakGlass"] = render.And(g.Roles)
		if g.ReviewWithin > 0 {
			m["breakGlass"] += ", review within " + g.ReviewWithin.String()
		}
	}
	switch r := orZero(e.Spec.Rollback); {
	case r.Disabled:
		m["rollback"] = "disabled"
	case len(r.Roles) > 0:
		m["rollback"] = render.And(r.Roles)
		if r.ReviewWithin > 0 {
			m["rollback"] += ", review within " + r.ReviewWithin.String()
		}
	}
	if w := e.Spec.Windows; w != nil {
		m["windows timezone"], m["windows atEnd"] = w.Timezone, w.AtEnd
		if len(w.Allow) > 0 {
			m["windows allow"] = describeAllowWindows(w.Allow)
		}
		for _, f := range w.Freeze {
			m["freeze "+freezeKey(f)] = describeFreeze(f)
		}
	}
	return m
}

// flatten adds each leaf of v to m, keyed by its path.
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
