package index

import (
	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
)

// observeAuthor indexes the identification of an author. The caller must hold the write
// lock.
func (x *Index) observeAuthor(e partition.Entry) {
	state, ok := e.State.(*env.Author)
	if !ok {
		return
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
