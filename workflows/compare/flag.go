package compare

import (
	"fmt"

	"github.com/penstock-cd/penstock/workflows"
)

func (d *differ) diffFlag(a, b *workflows.Flag) {
	d.diffValueMap("variant", a.Spec.Values(), b.Spec.Values())
	d.diffField("released variant", a.Spec.On(), b.Spec.On(), neverWeakens)
	d.diffField("default variant", a.Spec.Off(), b.Spec.Off(), neverWeakens)
	d.diffSet(describeEach(a.Spec.Targeting, describeTargetingRule), describeEach(b.Spec.Targeting, describeTargetingRule), neutralFormat("serves %s"), neutralFormat("no longer serves %s"))
	for _, env := range unionKeys(a.Spec.Shares, b.Spec.Shares) {
		d.diffField("share in "+env, formatShare(a.Spec.Shares, env), formatShare(b.Spec.Shares, env), neverWeakens)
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
