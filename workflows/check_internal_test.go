package workflows

import (
	"slices"
	"testing"
)

// What is not looked at any more may be wrong, so a document is refused where there
// are more warnings than are told.
func TestMoreWarningsThanAreToldAreAFault(t *testing.T) {
	k := &docChecker{}
	for range maxProblems + 5 {
		k.warnAtKey("spec", "doubtful", "", "this may be meant otherwise")
	}
	if len(k.problems) != maxProblems+1 || !slices.ContainsFunc(k.problems, func(p Problem) bool { return !p.Warning }) {
		t.Errorf("%d problems, all of them warnings", len(k.problems))
	}
}
