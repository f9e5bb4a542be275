package compare

import (
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// diffSigners reports changes of the trusted keys. Removing the last signer weakens too,
// because rules then accept what custom workers report.
func (d *differ) diffSigners(before, after []*workflows.Signer) {
	describe := func(signers []*workflows.Signer) (list []string) {
		for _, s := range signers {
			list = append(list, s.Name+" (key "+events.ShortArtifact(events.KeyFingerprint(s.Key))+")")
		}
		return list
	}
	d.diffSet(describe(before), describe(after), changeFormat{"signer %s added", true}, changeFormat{"signer %s removed", len(after) == 0})
}
