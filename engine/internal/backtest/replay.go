package backtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// replay evaluates the rules for one run.
type replay struct {
	o       *Options
	rules   *ruleSets
	records [][]byte
	states  map[int]*run.State // by index in records

	workflow string
	recorded *workflows.Workflow
	windows  windowLog
}

// differences returns the clauses that decide differently for the run.
func (r *replay) differences() ([]events.BacktestClause, error) {
	probe := &run.Probe{Outputs: r.outputs, Ran: r.o.Deployments.Ran}
	if err := r.replayRecords(probe); err != nil {
		if _, damaged := errors.AsType[*unreplayableError](err); !damaged {
			return nil, err
		}
		head, _ := record.DecodeHead(r.records[0]) // replayRecords has decoded it
		return []events.BacktestClause{{Result: events.BacktestUnknown, Document: workflows.KindWorkflow + "/" + r.workflow,
			Reason: err.Error(), At: time.UnixMilli(head.T).UTC()}}, nil
	}
	added, err := r.addedStateClauses()
	return distinct(slices.Concat(compareChecks(probe.Checks), r.windows.compare(r.rules), added)), err
}

// unreplayableError means that the run's records do not allow a backtest.
type unreplayableError struct{ error }

func (r *replay) replayRecords(probe *run.Probe) error {
	first, err := record.DecodeHead(r.records[0])
	if err != nil {
		return err
	}
	if r.workflow = first.Workflow; first.Old {
		s, err := r.state(0)
		if err != nil {
			return err
		}
		r.workflow = s.Workflow
	}
	filter := r.newRecordFilter()
	for i, data := range r.records {
		if head, err := record.DecodeHead(data); err != nil {
			return err
		} else if head.V != int64(i+1) {
			return &unreplayableError{fmt.Errorf("record %d of the run is missing", i+1)}
		}
		if filter.matches(r.records[max(i-1, 0)], data) {
			if err := r.replayRecord(probe, i); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *replay) replayRecord(probe *run.Probe, i int) error {
	var rec record.Record
	front, _ := splitRecord(r.records[i])
	if err := json.Unmarshal(append(slices.Clip(front), '}'), &rec); err != nil {
		return err
	}
	s, err := r.state(max(i-1, 0))
	if err != nil {
		return err
	}
	d, err := audit.Lookup(r.o.Catalogs)(s.Catalog, rec.Catalog, s.Workflow)
	if err != nil {
		return &unreplayableError{fmt.Errorf("cannot load the definitions of record %d: %w", rec.V, err)}
	}
	r.recorded = d.Workflow
	r.windows.add(&rec, s)
	prev := s
	if i == 0 {
		prev = nil
	}
	if err := probe.Replay(d, r.rules.apply(d, s.Redeploy), prev, &rec); err != nil {
		return &unreplayableError{err}
	}
	return nil
}

// stateKey precedes the state, which is the last field of a record. Events have a field
// of the same name, but its value is a string.
var stateKey = []byte(`,"state":{"id":"`)

// splitRecord splits a stored record into its state and the unterminated object before
// it, so that each can be decoded without the other.
func splitRecord(data []byte) (front, state []byte) {
	for from := 0; ; {
		i := bytes.Index(data[from:], stateKey)
		if i < 0 {
			return data[:len(data)-1], nil
		}
		i += from
		if isTopLevel(data[:i]) { // inputs and outputs may contain the same key
			return data[:i], data[i+len(`,"state":`) : len(data)-1]
		}
		from = i + 1
	}
}

// isTopLevel reports whether the start of a JSON object ends directly inside it.
func isTopLevel(start []byte) bool {
	depth, quoted := 0, false
	for i := 0; i < len(start); i++ {
		switch c := start[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{':
			depth++
		case c == '}':
			depth--
		}
	}
	return depth == 1
}

// state returns the run's state after the i-th record.
func (r *replay) state(i int) (s *run.State, err error) {
	if s = r.states[i]; s != nil {
		return s, nil
	}
	_, data := splitRecord(r.records[i])
	if s, err = run.Load(data); err != nil {
		return nil, fmt.Errorf("cannot read the state of a run: %w", err)
	}
	r.states[i] = s
	return s, nil
}

// outputs implements run.Probe.Outputs. Without outputs, a rule that reads them is unknown.
func (r *replay) outputs(version int64, state string) any {
	s, err := r.state(int(version - 1))
	if err != nil {
		return nil
	}
	return s.Values[state]
}

// recordFilter selects the records that a backtest must replay, without decoding them.
// Decoding is most of the cost, and most records only report on tasks. A false match
// costs only time.
type recordFilter struct {
	gates   []string // the states whose gates are evaluated
	entries bool     // approvals and entries into environments are evaluated
}

// maxSearchedEnvironments is the number of changed environments above which it is
// cheaper to replay a run than to search its records for their names.
const maxSearchedEnvironments = 20

func (r *replay) newRecordFilter() recordFilter {
	c := r.rules.changeOf(r.workflow)
	f := recordFilter{gates: c.gates, entries: r.rules.everywhere || c.labels || len(c.approvals) > 0 || len(r.rules.environments) > maxSearchedEnvironments}
	for _, name := range r.rules.environments {
		quoted := []byte(name + `"`)
		f.entries = f.entries || slices.ContainsFunc(r.records, func(data []byte) bool { return bytes.Contains(data, quoted) })
	}
	return f
}

func (f recordFilter) matches(previous, data []byte) bool {
	has := func(text string) bool { return bytes.Contains(data, []byte(text)) }
	isWaiting := func(data []byte) bool {
		return bytes.Contains(data, []byte(`"open":{`)) || bytes.Contains(data, []byte(`"s":"locked"`))
	}
	switch {
	case len(f.gates) > 0 && (f.leavesGate(data) || has(events.RunHeld) || has(`"paused":{`)): // a held or paused run evaluates its gate without leaving
		return true
	case !f.entries:
		return false
	case has(events.ApprovalClosed), has(`"environment":{`): // a task with an environment
		return true
	case has(`"kind":"` + record.InAttemptStart + `"`), has(`"kind":"` + record.InSendAnswer + `"`): // these inputs change no rule's result
		return has(events.StateLeft) && isWaiting(data)
	}
	return isWaiting(data) || isWaiting(previous)
}

// leavesGate reports whether a record has the event that one of the states was left.
func (f recordFilter) leavesGate(data []byte) bool {
	for _, event := range bytes.Split(data, []byte(events.StateLeft))[1:] {
		_, rest, _ := bytes.Cut(event, []byte(`"state":"`))
		if state, _, _ := bytes.Cut(rest, []byte(`"`)); slices.Contains(f.gates, string(state)) {
			return true
		}
	}
	return false
}

// addedStateClauses returns an unknown result for each changed gate or approval in a
// state that the run's workflow lacked, if the run got past that place.
func (r *replay) addedStateClauses() (clauses []events.BacktestClause, err error) {
	c, now := r.rules.changeOf(r.workflow), r.o.Changed.Workflows[r.workflow]
	for _, name := range slices.Concat(c.gates, c.approvals) {
		st := now.Spec.States[name]
		if st == nil || r.recorded != nil && hasSameRole(r.recorded.Spec.States[name], st) {
			continue
		}
		last, err := r.state(len(r.records) - 1)
		if err != nil {
			return nil, err
		}
		pinned, err := r.o.Catalogs.ByDigest(last.Catalog)
		if err != nil {
			return nil, err
		}
		then := pinned.Workflows[r.workflow]
		if last.Redeploy != nil || then == nil || hasSameRole(then.Spec.States[name], st) || !gotPast(last, then, now, name, map[string]bool{}) {
			continue
		}
		kind := events.ClauseApproval
		if len(st.Gate) > 0 {
			kind = events.ClauseGate
		}
		clauses = append(clauses, events.BacktestClause{Result: events.BacktestUnknown, Kind: kind, Document: workflows.KindWorkflow + "/" + r.workflow, State: name,
			Reason: fmt.Sprintf("the run's workflow had no %s in state %s", kind, name), At: time.UnixMilli(last.StartedAt).UTC()})
	}
	return clauses, nil
}

// hasSameRole reports whether a recorded state, which may be nil, offers a place for
// each gate and approval of a changed state.
func hasSameRole(recorded, st *workflows.State) bool {
	countApprovals := func(st *workflows.State) (n int) {
		for range st.Approvals() {
			n++
		}
		return n
	}
	if recorded == nil {
		recorded = &workflows.State{}
	}
	return (len(st.Gate) == 0 || recorded.Parallel != nil) && countApprovals(recorded) >= countApprovals(st)
}

// gotPast reports whether a run entered a state of the changed workflow or, if its own
// workflow lacks that state, one that follows it on success.
func gotPast(s *run.State, recorded, changed *workflows.Workflow, state string, seen map[string]bool) bool {
	if recorded.Spec.States[state] != nil {
		return s.Visits[state] > 0
	}
	st := changed.Spec.States[state]
	if seen[state] || st == nil {
		return false
	}
	seen[state] = true
	return st.Final == events.Succeeded && s.Outcome == events.Succeeded ||
		slices.ContainsFunc(st.Arms(), func(t *workflows.Transition) bool {
			return t.Takes(events.Succeeded) && gotPast(s, recorded, changed, t.To, seen)
		})
}
