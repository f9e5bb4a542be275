package index

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
)

// observeAuthor indexes the identification of an author, or a merge. The caller must
// hold the write lock.
func (x *Index) observeAuthor(e partition.Entry) {
	state, ok := e.State.(*env.Author)
	if !ok {
		return
	}
	if m := state.Merge; m.Commit != "" && !slices.Contains(x.openers[m.Commit], m.Opener) {
		x.openers[m.Commit] = append(x.openers[m.Commit], m.Opener)
	}
	if id := state.Identification; id.V > x.authors[id.Author].V {
		x.authors[id.Author] = id
	}
}

// Identification returns the identification of an author. Its version is 0 if there is
// none.
func (x *Index) Identification(author string) record.Identification {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.authors[author]
}

// Openers returns the accounts that opened the pull requests that a commit merged. The
// commit is abbreviated by events.NewCommitPrefix.
func (x *Index) Openers(commit string) []string {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return slices.Clone(x.openers[commit])
}
