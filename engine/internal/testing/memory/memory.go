// Package memory provides an in-memory store for testing code that uses the journal.
// It runs the real journal on a fake server, with fault injection.
package memory

import (
	"context"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/events"
)

// Fault is a failure to inject into a write.
type Fault int

// Faults, and the error that the writer sees for each.
const (
	None          Fault = iota
	UnknownStored       // stored, but reported as journal.ErrUnknown
	UnknownLost         // lost, and reported as journal.ErrUnknown
	UnknownLate         // reported as journal.ErrUnknown, and stored by DeliverLate
	Full                // journal.ErrFull
	Unavailable         // journal.ErrUnavailable
	FencedStored        // stored, but a former leader rejects it with journal.ErrFenced
)

var errorByFault = map[Fault]*fakejs.Refusal{
	UnknownStored: {Status: 503, Code: 10077, Description: "error writing"},
	UnknownLost:   {Status: 503, Code: 10077, Description: "error writing"},
	UnknownLate:   {Status: 503, Code: 10077, Description: "error writing"},
	Full:          fakejs.RefuseStorage,
	Unavailable:   fakejs.RefuseNoLeader,
	FencedStored:  fakejs.RefuseSequence,
}

// Store is a fake server shared by the journals that it opens, as engines share a
// real one.
type Store struct {
	server *fakejs.Server

	mu            sync.Mutex
	chooseFault   func(subject string, data []byte) Fault
	delayedKeys   map[string]bool // Event.What of the writes to hold for DeliverLate
	delayedEvents []*fakejs.Event
	openJournals  map[*trackedJournal]bool
}

// trackedJournal is a journal that unregisters from its Store when it is closed.
type trackedJournal struct {
	journal.Journal
	store *Store
}

func (o *trackedJournal) Close(ctx context.Context) error {
	o.store.mu.Lock()
	delete(o.store.openJournals, o)
	o.store.mu.Unlock()
	return o.Journal.Close(ctx)
}

// New returns an empty store.
func New() *Store {
	m := &Store{delayedKeys: map[string]bool{}, openJournals: map[*trackedJournal]bool{}}
	m.server = fakejs.New(fakejs.Options{Net: m})
	c := m.server.Client("test")
	for _, cfg := range append(journal.Streams(1),
		jetstream.StreamConfig{Name: events.StreamTasks, Subjects: []string{"penstock.task.>"}, AllowAtomicPublish: true},
		jetstream.StreamConfig{Name: events.StreamOut, Subjects: []string{"penstock.out.>"}, AllowAtomicPublish: true}) {
		if _, err := c.CreateStream(context.Background(), cfg); err != nil {
			panic(err)
		}
	}
	return m
}

// Inject sets the function that chooses a fault for every write, including those of
// publishers. Pass nil to stop injecting faults.
func (m *Store) Inject(f func(subject string, data []byte) Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.chooseFault = f
}

// Submit implements fakejs.Net. In a batch, the first fault applies to all writes.
func (m *Store) Submit(e *fakejs.Event) {
	m.mu.Lock()
	fault := None
	for _, w := range e.Writes {
		if m.chooseFault != nil && fault == None && !e.Again {
			fault = m.chooseFault(w.Subject, w.Data)
		}
	}
	late := e.Again && m.delayedKeys[e.What]
	if late {
		delete(m.delayedKeys, e.What)
		m.delayedEvents = append(m.delayedEvents, e)
	} else if fault == UnknownLate {
		m.delayedKeys[e.What] = true
	}
	m.mu.Unlock()
	if !late {
		e.Arrive(fakejs.Fate{Refuse: errorByFault[fault], Yet: fault == UnknownStored || fault == UnknownLate || fault == FencedStored})
	}
}

// DeliverLate delivers the writes that UnknownLate held back.
func (m *Store) DeliverLate() {
	m.mu.Lock()
	late := m.delayedEvents
	m.delayedEvents = nil
	m.mu.Unlock()
	for _, e := range late {
		e.Arrive(fakejs.Fate{})
	}
}

// LoseTail drops the last n records, as a power cut does with lazy sync, so their
// sequences are reused. It interrupts all connections and waits until every journal
// has noticed.
func (m *Store) LoseTail(n int) {
	before := map[*trackedJournal]uint64{}
	m.mu.Lock()
	for o := range m.openJournals {
		before[o] = o.Interruptions()
	}
	m.mu.Unlock()
	m.server.LoseTail(events.StreamLog, n)
	m.server.Restart(0)
	m.server.Reconnect()
	for o, seen := range before {
		for o.Interruptions() == seen {
			time.Sleep(time.Millisecond)
		}
	}
}

// unbatchedOptions sends each record separately, so that a fault affects only that
// record.
var unbatchedOptions = journal.Options{Sync: journal.SyncLazy}

// Open returns a new journal on the store.
func (m *Store) Open() journal.Journal {
	j, err := journal.OpenOn(context.Background(), m.server.Client("engine"), unbatchedOptions)
	if err != nil {
		panic(err)
	}
	o := &trackedJournal{j, m}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.openJournals[o] = true
	return o
}

// Publisher returns a publisher for the task or event stream.
func (m *Store) Publisher(stream string) journal.Publisher {
	p, err := journal.NewPublisherOn(context.Background(), m.server.Client("engine"), stream, unbatchedOptions)
	if err != nil {
		panic(err)
	}
	return p
}

// Published returns the messages stored in a stream.
func (m *Store) Published(stream string) []fakejs.Stored { return m.server.Messages(stream, 1) }
