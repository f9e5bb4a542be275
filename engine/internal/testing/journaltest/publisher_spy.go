package journaltest

import (
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// Listened wraps an event publisher and calls Heard for each event of the given
// Type.
type Listened struct {
	journal.Publisher
	Type  string
	Heard func(journal.Message)
}

// Publish implements journal.Publisher.
func (l Listened) Publish(msgs ...journal.Message) {
	for _, m := range msgs {
		if strings.HasSuffix(m.Subject, "."+events.Token(events.ShortType(l.Type))) {
			l.Heard(m)
		}
	}
	l.Publisher.Publish(msgs...)
}
