package workers

import (
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/blank"
)

// repairAncestry keeps the ancestry fact valid after masking. A short secret can
// match the digits of a commit by chance. Its mask shifts all later ancestors, so
// the list is cut before it. Masked counts are removed.
func repairAncestry(facts map[string]any) {
	ancestry, ok := facts[events.FactAncestry].(map[string]any)
	if !ok {
		return
	}
	ancestors, _ := ancestry["ancestors"].(string)
	if intact, _, masked := strings.Cut(ancestors, blank.Mark); masked {
		ancestry["ancestors"] = intact[:len(intact)-len(intact)%events.AncestorDigits]
	}
	if ancestry["depth"] == blank.Mark {
		delete(ancestry, "depth")
	}
	for _, key := range []string{"behind", "ahead"} {
		counts, _ := ancestry[key].(map[string]any)
		for commit, count := range counts {
			if count == blank.Mark || strings.Contains(commit, blank.Mark) {
				delete(counts, commit)
			}
		}
	}
}
