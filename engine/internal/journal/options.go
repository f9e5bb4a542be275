package journal

import "time"

// Sync modes. The mode is a server setting; the journal needs to know it because the
// fastest way to send differs between them.
const (
	SyncAlways = "always" // the server syncs to disk before it acknowledges
	SyncLazy   = "lazy"   // the server syncs periodically
)

// Options configure sending. The zero value suits an embedded server that always syncs.
type Options struct {
	// Sync is SyncAlways (when empty) or SyncLazy.
	Sync string
	// AckTimeout is how long to wait for an acknowledgment before a record's outcome is
	// considered unknown. The default is 5s.
	AckTimeout time.Duration
	// MaxQueue is the maximum number of queued records. Further records fail with ErrFull.
	// The default is 100,000.
	MaxQueue int
	// Gather is how long a queue of 16 or more records waits for more, so that they can be
	// sent as one group. Shorter queues are sent without waiting.
	Gather time.Duration
}

const (
	defaultAckTimeout = 5 * time.Second
	defaultMaxQueue   = 100_000
)

func (o Options) withDefaults() Options {
	if o.Sync == "" {
		o.Sync = SyncAlways
	}
	if o.AckTimeout <= 0 {
		o.AckTimeout = defaultAckTimeout
	}
	if o.MaxQueue <= 0 {
		o.MaxQueue = defaultMaxQueue
	}
	return o
}
