package janitor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

const (
	// KeepLast is the minimum time that the last record of a run or event stays in LOG. It
	// covers the period in which the start could be retried, and is longer than the
	// retention of incoming events.
	KeepLast = 30 * 24 * time.Hour
	// KeepRuns is how many aggregates LOG holds before the last records of runs are also
	// removed, oldest first. Users list and rerun old runs, so these records are kept
	// until they would slow down engine startup.
	KeepRuns = 200_000

	// defaultDutyCycle is the fraction of time that may be spent removing records.
	defaultDutyCycle = 0.2
	// maxSweepDuration limits one sweep. The next sweep resumes where it stopped.
	maxSweepDuration = 30 * time.Second
)

// Records frees space in LOG.
//
// It reads the audit log from its own mark, lagging by the retention period. When it
// finds the record that ended a run, it removes the run's earlier records from LOG;
// they are read from the audit log after that. So it never removes a record that the
// audit log does not have. The older records of aggregates that never end, such as
// environments, are removed periodically.
//
// The last record of an incoming event is removed after a month, when the event can no
// longer be resent. The last record of a run is removed only when LOG holds more than
// KeepRuns aggregates. The newest record of a partition is always kept, because the
// checkpoint names it and a partition that loses it is stopped.
//
// Probes are removed from LOG once the audit log has passed them.
//
// A record that has not been dispatched is kept regardless of age, along with the
// later records of its partition, and is reconsidered after dispatch. If LOG has lost
// an aggregate's newest record, the older ones are kept, because they are current
// again. Removal is idempotent, and the mark is stored afterward.
type Records struct {
	Audit audit.Store
	Log   jetstream.JetStream // JetStream context of the account that holds LOG
	Marks jetstream.KeyValue  // stores the janitor's position in the audit log
	// Passed returns, for each partition, the sequence up to which records have definitely
	// been dispatched.
	Passed    func(ctx context.Context) (map[int]uint64, error)
	Keep      time.Duration     // retention of ended aggregates' records; forever if negative
	Runs      int               // overrides KeepRuns, for tests
	Note      func(removed int) // called after each sweep that removed something; may be nil
	Now       func() time.Time  // time.Now when nil
	Logger    *slog.Logger      //
	dutyCycle float64           // defaultDutyCycle when 0
}

// recordsMark is the key under which the janitor stores its position in the audit
// log.
const recordsMark = "janitor.records"

// position is the janitor's progress through the audit log. It has a message
// sequence for each of the three kinds of records that are removed. Partitions whose
// records could not be removed yet have their own, earlier sequences.
type position struct {
	Older     uint64         `json:"older"` // progress in removing superseded records
	Last      uint64         `json:"last"`  // progress in removing the last records of events
	OlderLeft map[int]uint64 `json:"olderLeft,omitempty"`
	LastLeft  map[int]uint64 `json:"lastLeft,omitempty"`
	Runs      uint64         `json:"runs,omitempty"` // progress in removing the last records of runs
	RunsLeft  map[int]uint64 `json:"runsLeft,omitempty"`
}

// Sweep deletes one batch of expired records and reports whether any remain.
func (r *Records) Sweep(ctx context.Context) (more bool, err error) {
	if err := r.removeProbes(ctx); err != nil || r.Keep < 0 {
		return false, err
	}
	now := time.Now
	if r.Now != nil {
		now = r.Now
	}
	at, rev, err := r.loadPosition(ctx)
	if err != nil {
		return false, err
	}
	log, err := r.Log.Stream(ctx, events.StreamLog)
	if err != nil {
		return false, fmt.Errorf("stream %s: %w", events.StreamLog, err)
	}
	passed, err := r.Passed(ctx)
	if err != nil {
		return false, err
	}
	s := &sweep{r: r, ctx: ctx, log: log, now: now(), deadline: time.Now().Add(maxSweepDuration), newest: map[int]uint64{}}
	err = s.read(&at.Older, &at.OlderLeft, r.Keep, func(d audit.Superseded) (uint64, error) {
		if d.First {
			return 0, nil
		}
		if passed[d.VP] < d.Seq {
			return 0, errNotDispatched
		}
		return d.Seq, nil // remove the aggregate's earlier records, but keep this one
	})
	last := func(d audit.Superseded) (uint64, error) {
		if passed[d.VP] < d.Seq {
			return 0, errNotDispatched
		}
		newest, err := s.newestOf(d.VP)
		if err != nil || d.Seq >= newest {
			return 0, err
		}
		return d.Seq + 1, nil
	}
	if err == nil {
		err = s.read(&at.Last, &at.LastLeft, max(KeepLast, r.Keep), func(d audit.Superseded) (uint64, error) {
			if !d.Ended || d.Aggregate == record.Run {
				return 0, nil
			}
			return last(d)
		})
	}
	if spare := int(log.CachedInfo().State.NumSubjects) - cmp.Or(r.Runs, KeepRuns); err == nil && spare > 0 {
		err = s.read(&at.Runs, &at.RunsLeft, max(KeepLast, r.Keep), func(d audit.Superseded) (uint64, error) {
			switch {
			case !d.Ended || d.Aggregate != record.Run || runStillNeeded(d.Data):
				return 0, nil
			case spare <= 0:
				return 0, audit.ErrEnough
			}
			spare--
			return last(d)
		})
	}
	if stored := r.storePosition(ctx, at, rev); err == nil {
		err = stored
	}
	if r.Note != nil && s.removed > 0 {
		r.Note(s.removed)
	}
	if errors.Is(err, errSweepTimeUp) {
		return true, nil
	}
	return false, err
}

// removeProbes removes the write probes from LOG that the audit log has already
// accounted for.
func (r *Records) removeProbes(ctx context.Context) error {
	pos, err := audit.Position(ctx, r.Audit)
	if err != nil {
		return err
	}
	return journal.ForgetProbes(ctx, r.Log, pos)
}

var (
	// errSweepTimeUp ends a sweep that has reached its deadline.
	errSweepTimeUp = errors.New("the sweep reached its time limit")
	// errNotDispatched means that records must be kept until their partition has
	// dispatched them.
	errNotDispatched = errors.New("the record has not been dispatched yet")
)

// runStillNeeded reports whether an ended run must be kept: it still holds a lock that
// a user has to unlock, or it has emergency overrides to review or look up.
func runStillNeeded(stored []byte) bool {
	r, err := record.Decode(stored)
	if err != nil {
		return true
	}
	state, err := run.Load(r.State)
	return err != nil || len(state.Kept) > 0 || len(state.GlassViews()) > 0
}

// sweep is the state of a sweep in progress.
type sweep struct {
	r        *Records
	ctx      context.Context
	log      jetstream.Stream
	now      time.Time
	deadline time.Time
	removed  int // number of purge calls
	newest   map[int]uint64
}

// newestOf returns the sequence of a partition's newest record, cached for the rest of
// the sweep.
func (s *sweep) newestOf(vp int) (uint64, error) {
	if seq, known := s.newest[vp]; known {
		return seq, nil
	}
	filter := partition.Filters([]int{vp})[0]
	m, err := s.log.GetLastMsgForSubject(s.ctx, filter)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("stream %s: get the newest record of partition %d: %w", events.StreamLog, vp, err)
	}
	s.newest[vp] = m.Sequence
	return m.Sequence, nil
}

// purgeRule returns the sequence below which an aggregate's records are removed, or 0
// for none. It returns errNotDispatched if they cannot be removed yet, and
// audit.ErrEnough to stop reading.
type purgeRule func(audit.Superseded) (below uint64, err error)

// read resumes reading the audit log and removes records that have been in it for
// longer than keep. Lagging partitions are handled first.
func (s *sweep) read(next *uint64, behind *map[int]uint64, keep time.Duration, what purgeRule) (err error) {
	if *behind == nil {
		*behind = map[int]uint64{}
	}
	left := *behind
	for _, vp := range slices.Sorted(maps.Keys(left)) {
		if err := s.catchUp(*next, left, vp, what); err != nil {
			return err
		}
	}
	*next, err = audit.Done(s.ctx, s.r.Audit, *next, s.now.Add(-keep), func(d audit.Superseded) error {
		if _, behind := left[d.VP]; behind {
			return nil
		}
		below, err := what(d)
		if errors.Is(err, errNotDispatched) {
			left[d.VP] = d.Message
			return nil
		}
		if err != nil {
			return err
		}
		return s.remove(d, below)
	})
	return err
}

// catchUp advances a lagging partition to the position of the others.
func (s *sweep) catchUp(end uint64, left map[int]uint64, vp int, what purgeRule) error {
	behind := false
	next, err := audit.Done(s.ctx, s.r.Audit, left[vp], s.now, func(d audit.Superseded) error {
		if d.Message >= end {
			return audit.ErrEnough
		}
		below, err := what(d)
		if behind = err != nil; errors.Is(err, errNotDispatched) {
			return audit.ErrEnough
		}
		if err != nil {
			return err
		}
		return s.remove(d, below)
	}, vp)
	if left[vp] = next; err == nil && !behind {
		delete(left, vp)
	}
	return err
}

// remove removes the records of a subject below a sequence, if LOG has the
// record that supersedes them.
func (s *sweep) remove(d audit.Superseded, below uint64) error {
	if below == 0 {
		return nil
	}
	if time.Now().After(s.deadline) {
		return errSweepTimeUp
	}
	began := time.Now()
	m, err := s.log.GetMsg(s.ctx, d.Seq)
	if errors.Is(err, jetstream.ErrMsgNotFound) || err == nil && (m.Subject != d.Subject || !bytes.Equal(m.Data, d.Data)) {
		return nil // the superseding record was already removed, or was lost
	}
	if err != nil {
		return fmt.Errorf("stream %s: record %d of %s: %w", events.StreamLog, d.Seq, d.Subject, err)
	}
	if err := s.log.Purge(s.ctx, jetstream.WithPurgeSubject(d.Subject), jetstream.WithPurgeSequence(below)); err != nil {
		return fmt.Errorf("stream %s: delete the records of %s before sequence %d: %w", events.StreamLog, d.Subject, below, err)
	}
	s.removed++
	rest := time.Duration(float64(time.Since(began)) * (1/cmp.Or(s.r.dutyCycle, defaultDutyCycle) - 1))
	repeat.Pause(s.ctx, rest)
	return s.ctx.Err()
}

func (r *Records) loadPosition(ctx context.Context) (at position, rev uint64, err error) {
	e, err := r.Marks.Get(ctx, recordsMark)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return at, 0, nil
	}
	if err == nil {
		err = json.Unmarshal(e.Value(), &at)
	}
	if err != nil {
		return at, 0, fmt.Errorf("read the sweep position: %w", err)
	}
	return at, e.Revision(), nil
}

// storePosition saves the janitor's position, unless another engine has updated it
// in the meantime.
func (r *Records) storePosition(ctx context.Context, at position, rev uint64) error {
	p, err := json.Marshal(at)
	if err == nil {
		_, err = r.Marks.Update(ctx, recordsMark, p, rev)
	}
	if err != nil {
		return fmt.Errorf("store the sweep position: %w", err)
	}
	return nil
}

// Run sweeps until ctx ends.
func (r *Records) Run(ctx context.Context) {
	for wait := Every; repeat.Pause(ctx, wait); {
		more, err := r.Sweep(ctx)
		if err != nil && ctx.Err() == nil {
			r.Logger.Warn("could not remove old records; retrying", "error", err)
		}
		if wait = Every; more {
			wait = time.Second
		}
	}
}
