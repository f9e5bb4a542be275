package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Lookup returns the definitions that a record was produced with, given the digests
// of the catalog that the run started with and of the catalog that was active for
// the record.
type Lookup func(started, inForce, workflow string) (Definitions, error)

// Verify replays a run from its stored records, oldest first. It checks that
// versions have no gaps, that each record contains the hash of the previous one, and
// that the same definitions, state and input produce the same decisions, events,
// tasks and state. Every rule is thereby evaluated again on its recorded inputs.
func Verify(id string, stored [][]byte, lookup Lookup) events.Verification {
	v := events.Verification{Run: id, Records: len(stored)}
	var prev *State
	head := ""
	for i, p := range stored {
		r, err := record.Decode(p)
		if err != nil {
			v.Problems = append(v.Problems, fmt.Sprintf("record %d: %v", i+1, err))
			break
		}
		if r.Aggregate != record.Run || r.ID != id {
			v.Problems = append(v.Problems, fmt.Sprintf("record %d: belongs to %s %s", i+1, r.Aggregate, r.ID))
		}
		if r.V != int64(i+1) {
			v.Problems = append(v.Problems, fmt.Sprintf("record %d has version %d, so records are missing or out of order", i+1, r.V))
		}
		if r.Prev != head {
			v.Problems = append(v.Problems, fmt.Sprintf("record %d: expects the previous hash %.12s but found %.12s, so one of the two records was modified", i+1, r.Prev, head))
		}
		head = record.Hash(p)
		v.Decisions += len(r.Decisions)
		s, err := Load(r.State)
		if err != nil {
			v.Problems = append(v.Problems, fmt.Sprintf("record %d: cannot read its state: %v", i+1, err))
			break
		}
		differ, onlyWording, err := Replay(prev, s, r, p, lookup)
		switch {
		case err != nil:
			v.Problems = append(v.Problems, err.Error())
		case onlyWording || len(differ) > 0 && r.Core != CoreVersion:
			v.OtherCore++
		default:
			v.Problems = append(v.Problems, differ...)
		}
		prev = s
		if len(v.Problems) > 20 {
			v.Problems = append(v.Problems, "too many problems; the remaining records were not checked")
			break
		}
	}
	v.Head = head
	v.OK = len(v.Problems) == 0 && len(stored) > 0
	return v
}

// Refold replays a record and returns the differences, or the reason that it cannot
// be replayed.
//
// Deprecated: Use Replay.
func Refold(prev, s *State, r *record.Record, stored []byte, lookup Lookup) []string {
	differ, _, err := Replay(prev, s, r, stored, lookup)
	if err != nil {
		return []string{err.Error()}
	}
	return differ
}

// DecideAgain replays a record and returns the differences.
//
// Deprecated: Use Replay.
func DecideAgain(prev, s *State, r *record.Record, stored []byte, lookup Lookup) (differ []string, err error) {
	differ, _, err = Replay(prev, s, r, stored, lookup)
	return differ, err
}

// Replay repeats the step that produced a record of a run. It returns the differences,
// and whether they are only in the wording of messages. prev is the state before the
// record, or nil for the first one, and s is the record's own state. An error means
// that the record's definitions are missing.
func Replay(prev, s *State, r *record.Record, stored []byte, lookup Lookup) (differ []string, onlyWording bool, err error) {
	defer func() {
		if p := recover(); p != nil { // a tampered state can violate the core's assumptions
			differ = append(differ, fmt.Sprintf("record %d: cannot be replayed: %v", r.V, p))
		}
	}()
	d, err := lookup(s.Catalog, r.Catalog, s.Workflow)
	if err != nil {
		return nil, false, fmt.Errorf("record %d: its definitions are missing: %w", r.V, err)
	}
	again := Step(d, prev, r.V, r.In, r.T)
	if !again.Record {
		return []string{fmt.Sprintf("record %d: its input has no effect when replayed: %s", r.V, again.Answer.Reason)}, false, nil
	}
	if prev == nil { // ignore the origin, because the definition may have moved to another file since
		again.State.Origin = s.Origin
	}
	if r.T != s.Now {
		differ = append(differ, fmt.Sprintf("record %d: its time is %d, but the time in its state is %d", r.V, r.T, s.Now))
	}
	problems, onlyWording := record.Compare(stored, r.V, record.Outcome{Answer: again.Answer, Decisions: again.Decisions,
		Events: again.Events, Tasks: again.Tasks, State: again.State, Previous: prev})
	return append(differ, problems...), onlyWording && len(differ) == 0, nil
}
