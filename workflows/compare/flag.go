package compare

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/workflows"
)

// diffFlag compares two flags. An edit takes effect in every environment as soon as
// it is applied, without the steps, approvals and holds of a release. It therefore
// counts as weaker if it can give users a value that was not released to them.
func (d *differ) diffFlag(a, b *workflows.Flag) {
	before, after := a.Spec.Values(), b.Spec.Values()
	for _, name := range unionKeys(before, after) {
		x, inA := before[name]
		y, inB := after[name]
		switch {
		case !inA:
			d.addChange("variant %s added: %s", name, formatValue(y))
		case !inB:
			d.addChange("variant %s removed (was %s)", name, formatValue(x))
		case !equivalent(x, y):
			from, to := formatChanged(x, y)
			d.recordChange(servesVariant(b, name), "variant %s changed from %s to %s", name, from, to)
		}
	}
	d.diffField("released variant", a.Spec.On(), b.Spec.On(), weakensWhen{changed: true})
	d.diffField("default variant", a.Spec.Off(), b.Spec.Off(), weakensWhen{changed: true})
	d.diffTargeting(a, b)
	for _, env := range unionKeys(a.Spec.Shares, b.Spec.Shares) {
		raised := b.Spec.Shares[env] > a.Spec.Shares[env]
		d.diffField("share in "+env, formatShare(a.Spec.Shares, env), formatShare(b.Spec.Shares, env), weakensWhen{added: raised, changed: raised})
	}
}

// servesVariant reports whether any user can get a variant of a flag.
func servesVariant(f *workflows.Flag, variant string) bool {
	return variant == f.Spec.On() || variant == f.Spec.Off() || slices.ContainsFunc(f.Spec.Targeting, func(r *workflows.FlagRule) bool { return r.Variant == variant })
}

// diffTargeting compares targeting rules. Their order matters, because the first match
// wins.
func (d *differ) diffTargeting(a, b *workflows.Flag) {
	before, after := describeEach(a.Spec.Targeting, describeTargetingRule), describeEach(b.Spec.Targeting, describeTargetingRule)
	var keptBefore, keptAfter []string
	for i, rule := range a.Spec.Targeting {
		if slices.Contains(after, before[i]) {
			keptBefore = append(keptBefore, before[i])
			continue
		}
		// Its users move on to later rules and the release, which can only take the
		// released variant away from them if there is no third variant.
		withdraws := rule.Variant == b.Spec.On() && len(b.Spec.Values()) == 2
		d.recordChange(!withdraws, "no longer serves %s", before[i])
	}
	for i, rule := range b.Spec.Targeting {
		if slices.Contains(before, after[i]) {
			keptAfter = append(keptAfter, after[i])
			continue
		}
		d.recordChange(rule.Variant != b.Spec.Off(), "serves %s", after[i])
	}
	if !slices.Equal(keptBefore, keptAfter) {
		d.addWeakening("targeting rules are in a different order")
	}
}

func describeTargetingRule(r *workflows.FlagRule) string {
	return r.Variant + " when " + r.When.Source
}

func formatShare(shares map[string]int, env string) string {
	if share, ok := shares[env]; ok {
		return fmt.Sprintf("%d%%", share)
	}
	return ""
}
