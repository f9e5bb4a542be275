package scenario

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// scenarioSignatures returns the scenario's verified attestations as the signatures that
// a build or image task would report. One without a signer is signed by every signer.
func (w *simulation) scenarioSignatures() (list []events.Signature) {
	var signers []*workflows.Signer
	for _, name := range sortedKeys(w.catalog.Environments) {
		signers = append(signers, w.catalog.Environments[name].Spec.Signers...)
	}
	for _, name := range sortedKeys(w.catalog.Policies) {
		signers = append(signers, w.catalog.Policies[name].Spec.Signers...)
	}
	for _, a := range w.spec.Facts.Attestations {
		text := func(field string) string { s, _ := a[field].(string); return s }
		for _, signer := range signers {
			s := events.Signature{Type: text("type"), Key: events.KeyFingerprint(signer.Key), PredicateType: text("predicateType"),
				Repository: text("repository"), Commit: text("commit"), Builder: text("builder")}
			if a["verified"] == true && (text("signer") == "" || text("signer") == signer.Name) && !slices.Contains(list, s) {
				list = append(list, s)
			}
		}
	}
	return list
}
