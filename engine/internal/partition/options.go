package partition

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Options configure an Owner. Everything below Log may be nil.
type Options struct {
	Journal  journal.Journal
	Tasks    journal.Publisher  // to events.StreamTasks
	Out      journal.Publisher  // to events.StreamOut
	Key      ed25519.PrivateKey // signs tasks
	Catalogs Catalogs
	Instance string // name of this engine, in its records
	URL      string // what people reach the server by; may be empty
	Beat     time.Duration
	BeatOut  time.Duration
	Resident int64 // bytes of records whose states are kept in memory while nothing is done with them; 256 MB when 0
	Clock    Clock
	Log      *slog.Logger

	Index    Index
	Versions Versions // may be nil
	Workers  Workers
	Audit    Audit
	// Send has a command carried out by whoever owns its partition; Do of
	// this owner when nil.
	Send func(ctx context.Context, agg, id string, in record.Input) events.Answer
	// Full says why the store takes no more, as far as known.
	Full func() error
	// Lost is told of a partition that another engine has taken over. It must not
	// block.
	Lost func(vp int, err error)
	// Happened is told of every event of a record before it is published. It must
	// not block.
	Happened func(rec *record.Record, ev record.Emitted)
	// Traces gives the trace context of each task of a record.
	Traces func(rec *record.Record) []string
}

// Clock are the clocks that an owner goes by. The zero value is this machine's.
type Clock struct {
	Wall   func() time.Time
	Mono   func() time.Duration // goes at an even pace; the monotonic reading of Wall when nil
	Asleep func() time.Duration // how long the machine was suspended since its start; asked of the system when nil
	Skew   time.Duration        // by how much the clock of the NATS server is ahead of Wall at the start; negative when it is behind
}

// Catalogs gives definitions: those in force, and any by digest.
type Catalogs interface {
	Current() *workflows.Catalog
	ByDigest(digest string) (*workflows.Catalog, error)
}

// Index knows all runs and environments, those of other engines included.
type Index interface {
	// Observe is told of every state as it is stored, or read when a partition is
	// taken. It must not block and must not change the state.
	Observe(Entry)
	// Deployed is what runs in an environment; nil for nothing.
	Deployed(environment string) *record.Deployment
	// Sources is what was built for an environment before, newest first.
	Sources(environment string) []record.Source
	// Absent reports whether it is certain that an aggregate of a partition that is
	// owned here has no record.
	Absent(agg, id string) bool
}

// Versions provides the live versions of environments and the marks on artifacts.
type Versions interface {
	// Environment returns the state of an environment, or nil if it was never used.
	Environment(name string) *env.Environment
	// HasMarks reports whether any artifact is marked as bad.
	HasMarks() bool
	// MarksOn returns the marks on a digest.
	MarksOn(digest string) []record.Mark
}

// Workers are those who take tasks.
type Workers interface {
	// Serving is how many live ones take tasks of a kind, if that is known.
	Serving(pool, kind string) (n int, known bool)
	// Prepare sees to it that they find the tasks of a kind. It is called before the
	// first one is published, again after an error.
	Prepare(ctx context.Context, pool, kind string) error
}

// Audit is the audit log, which has records that the journal may have lost.
type Audit interface {
	// Missing says which partitions have lost records, and why they must not go on.
	// An error keeps all of them from being taken.
	Missing(ctx context.Context, vps []int) (map[int]error, error)
	// Ended is asked for the newest records that checkpoints know and the journal
	// does not have, by partition. It gives the hashes of those with which a run or
	// event ended: such a record was removed because of its age.
	Ended(ctx context.Context, newest map[int]uint64) (map[int]string, error)
}
