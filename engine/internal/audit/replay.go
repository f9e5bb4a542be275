package audit

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Catalogs looks up definitions by digest.
type Catalogs interface {
	ByDigest(digest string) (*workflows.Catalog, error)
}

// replayState is the state of an aggregate after its last replayed record.
type replayState struct {
	v     int64
	hash  [sha256.Size]byte
	seq   uint64
	time  time.Time // when the last record was stored
	at    uint64    // sequence of the audit log message with the last record; 0 if it was read from LOG
	state any
	known bool // state is valid for version v
	newer bool // has an unreadable record from a newer version of Penstock
	ended bool // the aggregate has ended, so its state is not kept; it may be resumed later

	otherCore bool  // the last record is from another core version and replays differently
	unread    error // why the last record's definitions could not be read

	excused string // if set, why the next record need not be consecutive
	lost    bool   // a recorded loss covers the replayed records
}

// replayRecord replays the next record of an aggregate and compares the result. before
// is the result of the earlier records: the zero value if there are none, or a version
// without a state if the previous state is unknown. It returns the number of rules
// evaluated and any problems. After a problem, replay continues from the record as
// stored.
func replayRecord(before replayState, seq uint64, subject string, stored []byte, defs Catalogs) (after replayState, decisions int, problems []problem) {
	r, err := record.Decode(stored)
	if newer := new(record.FormatError); errors.As(err, &newer) && newer.Format > record.FormatVersion {
		// Only the newer version of Penstock that wrote this record can check it, so the next
		// record's predecessor is unknown.
		return replayState{seq: seq, newer: true}, 0, []problem{{text: err.Error()}}
	}
	if err != nil {
		before.known, before.state, before.seq = false, nil, seq
		return before, 0, []problem{{fatal: true, text: err.Error()}}
	}
	wrong := func(format string, args ...any) {
		problems = append(problems, problem{fatal: true, text: fmt.Sprintf(format, args...)})
	}
	after = replayState{v: r.V, hash: sha256.Sum256(stored), seq: seq, known: true, newer: before.newer}
	if events.LogSubject(r.Aggregate, r.ID) != subject {
		wrong("record %d belongs to %s %s but is stored under a different subject", r.V, r.Aggregate, r.ID)
	}
	switch {
	case before.v == 0 && r.V == 1 && r.Prev == "":
	case r.V != before.v+1 && (before.v > 0 || before.known):
		wrong("version %d follows version %d: records are missing or out of order", r.V, before.v)
		before.known = false
	case r.V != before.v+1: // the aggregate's earlier records were not read, so its state is unknown
		before.known = false
	case r.Prev != hex.EncodeToString(before.hash[:]):
		wrong("record %d has previous hash %.12s, but the previous record has hash %s: one of them was changed", r.V, r.Prev, hex.EncodeToString(before.hash[:6]))
		before.known = false
	}
	state, err := env.Load(r.Aggregate, r.State)
	if err != nil {
		after.known = false
		wrong("record %d: cannot read its state: %v", r.V, err)
		return after, 0, problems
	}
	after.state, after.ended = state, hasEnded(state)
	if before.known || r.V == 1 {
		differ, onlyWording, err := redecide(before.state, state, r, stored, defs)
		switch {
		case errors.Is(err, jetstream.ErrKeyNotFound):
			problems = append(problems, problem{text: err.Error()})
		case err != nil:
			after.unread = err
		case onlyWording || len(differ) > 0 && r.Core != run.CoreVersion:
			after.otherCore = true
		default:
			for _, text := range differ { // not fatal: the record is intact, and the core may have a bug
				problems = append(problems, problem{text: text})
			}
		}
		decisions = len(r.Decisions)
	}
	return after, decisions, problems
}

// hasEnded reports whether an aggregate has ended, so that its records need not stay
// in LOG.
func hasEnded(state any) bool {
	switch s := state.(type) {
	case *run.State:
		return s.Done() && s.Idle()
	case *env.Event:
		return len(s.Messages()) == 0
	}
	return false
}

// redecide recomputes a record from its input and the previous state. It returns the
// differences from the stored record, and whether they are only in wording. An error
// means that the record's definitions are unavailable.
func redecide(before, state any, r *record.Record, stored []byte, defs Catalogs) (differ []string, onlyWording bool, err error) {
	defer func() {
		if p := recover(); p != nil { // a tampered state may violate the core's invariants
			differ = append(differ, fmt.Sprintf("record %d: replay failed: %v", r.V, p))
		}
	}()
	if r.Aggregate == record.Run {
		prev, _ := before.(*run.State)
		return run.Replay(prev, state.(*run.State), r, stored, Lookup(defs))
	}
	var cat *workflows.Catalog
	if r.Aggregate != record.Key {
		if cat, err = defs.ByDigest(r.Catalog); err != nil {
			return nil, false, fmt.Errorf("record %d: cannot load its definitions: %w", r.V, err)
		}
	}
	t, err := env.Step(cat, r.Aggregate, r.ID, before, r.V, r.In, r.T)
	if err != nil {
		return nil, false, err
	}
	if !t.Record {
		return []string{fmt.Sprintf("record %d: on replay, its input has no effect: %s", r.V, t.Answer.Reason)}, false, nil
	}
	differ, onlyWording = record.Compare(stored, r.V, record.Outcome{Answer: t.Answer, Decisions: t.Decisions, Events: t.Events, State: t.State, Previous: before})
	return differ, onlyWording, nil
}

// Lookup returns a function that finds the definitions of a run in defs.
func Lookup(defs Catalogs) run.Lookup {
	return func(started, inForce, workflow string) (run.Definitions, error) {
		pinned, err := defs.ByDigest(started)
		if err != nil {
			return run.Definitions{}, err
		}
		now, err := defs.ByDigest(inForce)
		if err != nil {
			return run.Definitions{}, err
		}
		wf := pinned.Workflows[workflow]
		if wf == nil {
			return run.Definitions{}, errors.New("workflow " + workflow + " not found in definitions " + started)
		}
		return run.Definitions{Workflow: wf, Kinds: pinned.Kinds, Now: now, Pinned: pinned}, nil
	}
}
