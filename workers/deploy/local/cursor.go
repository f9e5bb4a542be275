package local

import (
	"crypto/rand"
	"slices"
	"time"
)

// maxCursors limits the positions that are kept. A metric needs two at a time.
const maxCursors = 128

// cursorStore remembers where samples ended, so that the next sample of each metric
// starts exactly there. The caller provides locking.
type cursorStore[T any] struct {
	entries []cursorEntry[T] // the oldest first
}

type cursorEntry[T any] struct {
	id, previous string
	at           time.Time
	position     T
}

// resume returns the position and time of a cursor. The cursor stays valid, because the
// sample may be repeated, but the one before it is no longer needed.
func (s *cursorStore[T]) resume(id string) (position T, at time.Time, ok bool) {
	i := slices.IndexFunc(s.entries, func(e cursorEntry[T]) bool { return e.id == id })
	if i < 0 {
		return position, at, false
	}
	found := s.entries[i]
	s.entries = slices.DeleteFunc(s.entries, func(e cursorEntry[T]) bool { return e.id == found.previous })
	return found.position, found.at, true
}

// save returns a new cursor for the end of a sample that started at previous.
func (s *cursorStore[T]) save(previous string, at time.Time, position T) string {
	if len(s.entries) >= maxCursors {
		s.entries = slices.Delete(s.entries, 0, 1)
	}
	id := rand.Text()[:12]
	s.entries = append(s.entries, cursorEntry[T]{id, previous, at, position})
	return id
}
