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
	Tasks    journal.Publisher  // publishes to events.StreamTasks
	Out      journal.Publisher  // publishes to events.StreamOut
	Key      ed25519.PrivateKey // signs tasks
	Catalogs Catalogs
	Instance string // name of this engine, as written in its records
	URL      string // public URL of the server; may be empty
	Beat     time.Duration
	BeatOut  time.Duration
	Resident int64 // memory limit for cached idle states, in record bytes; 256 MB when 0
	Clock    Clock
	Log      *slog.Logger

	Index    Index
	Versions Versions // may be nil
	Workers  Workers
	Audit    Audit
	// Send routes a command to the owner of its partition. It defaults to this owner's Do.
	Send func(ctx context.Context, agg, id string, in record.Input) events.Answer
	// Full returns the reason the store is full, if known.
	Full func() error
	// Lost is called when another engine has taken over a partition. It must not block.
	Lost func(vp int, err error)
	// Happened is called for each event of a record before it is published. It must not
	// block.
	Happened func(rec *record.Record, ev record.Emitted)
	// Traces returns the trace context of each task of a record.
	Traces func(rec *record.Record) []string
}

// Clock holds the time sources of an owner. The zero value uses the system clocks.
type Clock struct {
	Wall   func() time.Time
	Mono   func() time.Duration // monotonic time; defaults to the monotonic reading of Wall
	Asleep func() time.Duration // total time suspended since boot; read from the system when nil
	Skew   time.Duration        // how far the NATS server's clock is ahead of Wall at startup; negative if behind
}

// Catalogs provides the active definitions, and any definitions by digest.
type Catalogs interface {
	Current() *workflows.Catalog
	ByDigest(digest string) (*workflows.Catalog, error)
}

// Index tracks the state of all runs and environments, including those owned by
// other engines.
type Index interface {
	// Observe is called with each state when it is stored, or read during a takeover. It
	// must not block or modify the state.
	Observe(Entry)
	// Deployed returns the current deployment of an environment, or nil.
	Deployed(environment string) *record.Deployment
	// Sources returns the sources previously built for an environment, newest first.
	Sources(environment string) []record.Source
	// Absent reports whether an aggregate in a locally owned partition is certain to have
	// no record.
	Absent(agg, id string) bool
}

// Versions provides the live versions of environments, the marks on artifacts and the
// identifications of authors.
type Versions interface {
	// Environment returns the state of an environment, or nil if it was never used.
	Environment(name string) *env.Environment
	// HasMarks reports whether any artifact is marked as bad.
	HasMarks() bool
	// MarksOn returns the marks on a digest.
	MarksOn(digest string) []record.Mark
	// Identification returns the identification of an author; its version is 0 if there is none.
	Identification(author string) record.Identification
	// Openers returns the accounts that opened the pull requests that an abbreviated commit merged.
	Openers(commit string) []string
}

// Workers provides access to the workers that run tasks.
type Workers interface {
	// Serving returns the number of live workers for a task kind, if known.
	Serving(pool, kind string) (n int, known bool)
	// Prepare ensures that workers can receive tasks of a kind. It is called before the
	// first such task is published, and retried after an error.
	Prepare(ctx context.Context, pool, kind string) error
}

// Audit is the audit log, which has records that the journal may have lost.
type Audit interface {
	// Missing returns the partitions that have lost records, with the reason each must
	// stop. An error prevents all of them from being taken.
	Missing(ctx context.Context, vps []int) (map[int]error, error)
	// Ended takes, by partition, the newest record that the checkpoint names but the
	// journal lacks. It returns the hashes of those that ended a run or event, which means
	// that they expired and were not lost.
	Ended(ctx context.Context, newest map[int]uint64) (map[int]string, error)
}
