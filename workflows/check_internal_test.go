package workflows

import (
	"slices"
	"testing"
)

// The unchecked rest of a document may have errors, so exceeding the problem limit
// is an error even if all problems are warnings.
func TestAddProblem_TooManyWarningsIsError(t *testing.T) {
	k := &docChecker{}
	for range maxProblems + 5 {
		k.warnAtKey("spec", "doubtful", "", "this may be meant otherwise")
	}
	if len(k.problems) != maxProblems+1 || !slices.ContainsFunc(k.problems, func(p Problem) bool { return !p.Warning }) {
		t.Errorf("%d problems, all of them warnings", len(k.problems))
	}
}
