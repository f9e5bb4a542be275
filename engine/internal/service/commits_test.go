package service

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// mergeHistory returns a merge m of a and b, which share the base o: m → a → o, m →
// b → o.
func mergeHistory() events.CommitHistory {
	return events.CommitHistory{Commits: []events.HistoryCommit{{Commit: "m", Parents: []int{1, 2}}, {Commit: "a", Parents: []int{3}}, {Commit: "b", Parents: []int{3}}, {Commit: "o", Parents: []int{-1}}}}
}

func TestCommitsSince(t *testing.T) {
	type answer struct {
		Fresh           []int
		Total           int
		Complete, Known bool
	}
	cut := mergeHistory()
	cut.More = true
	ran := mergeHistory()
	ran.Since = map[string]events.HistorySince{"o": {Bases: []string{"o"}, Commits: 3}, "x": {Bases: []string{"a"}, Commits: 2}, "old": {Bases: []string{"old"}, Commits: 9}}
	for name, c := range map[string]struct {
		h     events.CommitHistory
		since string
		want  answer
	}{
		"one branch has it":            {mergeHistory(), "a", answer{[]int{0, 2}, 2, true, true}},
		"before both":                  {mergeHistory(), "o", answer{[]int{0, 1, 2}, 3, true, true}},
		"nothing is new":               {mergeHistory(), "m", answer{nil, 0, true, true}},
		"it is not known":              {mergeHistory(), "y", answer{}},
		"there are more behind":        {cut, "o", answer{[]int{0, 1, 2}, 3, true, true}},
		"it ran":                       {ran, "o", answer{[]int{0, 1, 2}, 3, true, true}},
		"deployed from a branch":       {ran, "x", answer{[]int{0, 2}, 2, true, true}},
		"it ran, longer ago than said": {ran, "old", answer{[]int{0, 1, 2, 3}, 9, false, true}},
	} {
		var got answer
		got.Fresh, got.Total, got.Complete, got.Known = commitsSince(&c.h, c.since)
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got)\n%s", name, diff)
		}
	}
}
