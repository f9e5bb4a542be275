package sim

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// faultFreePlan returns a plan without faults that exercises every invariant.
func faultFreePlan() plan {
	p := generatePlan(1)
	p.engines, p.workers, p.faultDuration, p.sync = 2, 2, 40*time.Second, journal.SyncAlways
	p.actions = []action{{0, "start job", "ana", 1}, {0, "start release", "ana", 2}, {5, "start tenant", "marta", 3}, {9, "push", "li", 4},
		{9000, "approve", "marta", 0}, {15000, "approve", "marta", 1}, {16000, "start job", "ana", 5}, {20000, "cancel", "ana", 7}, {22000, "approve", "li", 0}}
	return p
}

// history is the data that a fault-free simulation produced.
type history struct {
	messages      []fakejs.Stored
	auditedHashes map[uint64]string
	target        *target
	cats          *catalogs
}

func recordHistory(t *testing.T) history {
	t.Helper()
	h := history{cats: newCatalogs(t)}
	o := simulateAndInspect(t, faultFreePlan(), h.cats, func(w *simulation) {
		h.cats = w.cats
		h.messages, h.auditedHashes, h.target = w.checker.allMessages, w.checker.observed.auditedHashes, w.target
	})
	if o.err != nil {
		t.Fatal(o.err)
	}
	return h
}

// decodeEntries returns a fresh copy of the log.
func (h history) decodeEntries(t *testing.T) []*logEntry {
	t.Helper()
	var list []*logEntry
	for _, m := range h.messages {
		e, err := decodeLogEntry(m)
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, e)
	}
	return list
}

// mustFindEntry returns the index of the first entry that satisfies match.
func mustFindEntry(t *testing.T, list []*logEntry, match func(*logEntry) bool) int {
	t.Helper()
	i := slices.IndexFunc(list, match)
	if i < 0 {
		t.Fatal("the healthy history has nothing of that kind")
	}
	return i
}

func isAppliedInput(kind string) func(*logEntry) bool {
	return func(e *logEntry) bool {
		return e.rec != nil && e.rec.In.Kind == kind && e.rec.Answer.Status == events.StatusApplied
	}
}

// previousEntry returns the last entry before index i that has the same aggregate.
func previousEntry(list []*logEntry, i int) *logEntry {
	for j := i - 1; j >= 0; j-- {
		if list[j].rec != nil && list[j].rec.Aggregate == list[i].rec.Aggregate && list[j].rec.ID == list[i].rec.ID {
			return list[j]
		}
	}
	return nil
}

// Each invariant must pass on a valid history and fail on the same history with one
// mutation.
func TestInvariants_DetectMutations(t *testing.T) {
	h := recordHistory(t)
	clone := func(e *logEntry) *logEntry {
		c := *e
		r := *e.rec
		c.rec = &r
		return &c
	}
	for id, change := range map[string]func(*observedState, []*logEntry) []*logEntry{
		"I1": func(tl *observedState, list []*logEntry) []*logEntry {
			tl.uncheckedResponses = append(tl.uncheckedResponses, commandResponse{record.Run, "job1", record.Input{Kind: record.InStart}, events.Answer{Status: events.StatusApplied, Record: 999}})
			return list
		},
		"I2": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InStart))
			return slices.Delete(list, i, i+1)
		},
		"I3": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InAttemptFinish))
			list[i].data = []byte(strings.Replace(string(list[i].data), `"outcome":"succeeded"`, `"outcome":"failed"`, 1))
			return list
		},
		"I4": func(tl *observedState, list []*logEntry) []*logEntry {
			tl.target = &target{}
			return list
		},
		"I5": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InAttemptStart))
			other := clone(list[i])
			other.rec.In.Attempt = &record.Attempt{Task: list[i].rec.In.Attempt.Task, Worker: "somebody else"}
			return slices.Insert(list, i+1, other)
		},
		"I6": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, func(e *logEntry) bool {
				s, ok := e.state.(*env.Environment)
				return ok && s.Holder != nil
			})
			other := clone(list[i])
			other.state = &env.Environment{Line: env.Line{Holder: &env.Holder{Run: "another", Grant: list[i].state.(*env.Environment).Holder.Grant}}}
			return slices.Insert(list, i+1, other)
		},
		"I7": func(tl *observedState, list []*logEntry) []*logEntry {
			tl.uncheckedResponses = append(tl.uncheckedResponses, commandResponse{record.Run, "job1", record.Input{ID: "lost", Kind: record.InDecide, By: "ana"}, events.Answer{Status: events.StatusApplied}})
			return list
		},
		"I9": func(_ *observedState, list []*logEntry) []*logEntry {
			list[mustFindEntry(t, list, isAppliedInput(record.InDecide))].rec.In.By = "mallory"
			return list
		},
		"I11": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InDecide))
			previousEntry(list, i).state.(*run.State).Open.Expires = list[i].rec.T
			return list
		},
		"I12": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, func(e *logEntry) bool { return isAppliedInput(record.InTimer)(e) && e.rec.Aggregate == record.Run })
			list[i].rec.T = 1
			return list
		},
		"I12 by a wrong clock": func(_ *observedState, list []*logEntry) []*logEntry {
			list[mustFindEntry(t, list, isAppliedInput(record.InTimer))].observedAt = simStart.Add(-time.Hour)
			return list
		},
		"I12 twice": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InTimer))
			return slices.Insert(list, i, list[i])
		},
		"I9 about something else": func(_ *observedState, list []*logEntry) []*logEntry {
			e := list[mustFindEntry(t, list, isAppliedInput(record.InDecide))]
			e.rec.In.Decide = new(*e.rec.In.Decide)
			e.rec.In.Decide.Content = "another"
			return list
		},
		"I19": func(tl *observedState, list []*logEntry) []*logEntry {
			tl.stopped = map[int]error{7: errors.New("for nothing")}
			return list
		},
		"I19 in a running partition": func(tl *observedState, list []*logEntry) []*logEntry {
			tl.damagedPartitions[7], tl.mustStop[7] = true, "its checkpoint knows more"
			return list
		},
		"I13": func(_ *observedState, list []*logEntry) []*logEntry {
			i := mustFindEntry(t, list, isAppliedInput(record.InAttemptStart))
			previousEntry(list, i).state.(*run.State).Cancel = &run.Cancelled{By: "ana"}
			return list
		},
		"I14": func(_ *observedState, list []*logEntry) []*logEntry {
			list[mustFindEntry(t, list, isAppliedInput(record.InAttemptFinish))].rec.Engine = "a zombie"
			return list
		},
		"I15": func(tl *observedState, list []*logEntry) []*logEntry {
			delete(tl.auditedHashes, list[len(list)-1].seq)
			return list
		},
		"I16": func(tl *observedState, list []*logEntry) []*logEntry {
			delete(tl.auditedHashes, list[mustFindEntry(t, list, isAppliedInput(record.InStart))].seq)
			return list
		},
		"I16 in a running partition": func(_ *observedState, list []*logEntry) []*logEntry {
			return list[:mustFindEntry(t, list, isAppliedInput(record.InAttemptStart))+1]
		},
		"I18": func(_ *observedState, list []*logEntry) []*logEntry {
			return list[:mustFindEntry(t, list, isAppliedInput(record.InAttemptStart))+1]
		},
		"I21": func(_ *observedState, list []*logEntry) []*logEntry {
			list[mustFindEntry(t, list, isAppliedInput(record.InAttemptFinish))].state.(*run.State).Catalog = "sha256:others"
			return list
		},
	} {
		t.Run(id, func(t *testing.T) {
			i := slices.IndexFunc(invariants, func(c invariant) bool { return c.id == strings.Fields(id)[0] })
			if err := h.replay(t, invariants[i], nil); err != nil {
				t.Fatalf("the healthy history does not pass: %v", err)
			}
			if err := h.replay(t, invariants[i], change); err == nil {
				t.Error("it notices nothing")
			}
		})
	}
	if len(invariants) != 17 {
		t.Errorf("there are %d checks: each needs a case here", len(invariants))
	}
}

// replay checks the history, after an optional mutation, against one invariant.
func (h history) replay(t *testing.T, c invariant, change func(*observedState, []*logEntry) []*logEntry) error {
	tl := newObservedState(h.target, h.cats)
	tl.audit, tl.auditedHashes = &auditResult{}, maps.Clone(h.auditedHashes)
	list := h.decodeEntries(t)
	if change != nil {
		list = change(tl, list)
	}
	for _, e := range list {
		if c.onEntry != nil {
			if err := c.onEntry(tl, e); err != nil {
				return err
			}
		}
		tl.addEntry(e)
	}
	if c.onResponse != nil {
		for _, a := range tl.uncheckedResponses {
			if err := c.onResponse(tl, a); err != nil {
				return err
			}
		}
	}
	if c.onRemoval != nil {
		return c.onRemoval(tl, list[mustFindEntry(t, list, isAppliedInput(record.InStart))])
	}
	if c.atEnd != nil {
		return c.atEnd(tl)
	}
	return nil
}

// assertViolationFound runs modified plans until one violates an invariant in ids.
func assertViolationFound(t *testing.T, seeds int, change func(*plan), ids ...string) {
	t.Helper()
	cats := newCatalogs(t)
	var others []string
	for seed := range seeds {
		p := generatePlan(uint64(seed + 1))
		p.settleTimeout = 2 * time.Minute
		change(&p)
		o := simulate(t, p, cats)
		if o.err == nil {
			continue
		}
		for _, id := range ids {
			if strings.HasPrefix(o.err.Error(), id+",") {
				return
			}
		}
		others = append(others, o.err.Error())
	}
	t.Errorf("nobody reports any of %v in %d seeds; what was reported: %v", ids, seeds, others)
}

// Without fencing on the server, a former owner can write, and the checker must
// report it.
func TestChecker_DetectsMissingFence(t *testing.T) {
	skipUnlessLong(t)
	assertViolationFound(t, 20, func(p *plan) {
		p.broken.Expectations, p.engines = true, 3
		for i := range p.actions {
			if p.actions[i].isFault() {
				p.actions[i] = action{p.actions[i].atMillis, "zombie", engineNames[i%3], 100 + 50*i}
			}
		}
		for i := range 8 {
			p.actions = append(p.actions, action{5000 + 9000*i, "zombie", engineNames[i%3], 300})
		}
		slices.SortStableFunc(p.actions, func(a, b action) int { return a.atMillis - b.atMillis })
	}, "I14", "I2")
}

// Without faults, only the last record of each finished run remains in the end.
func TestJanitor_RemovesOldRecords(t *testing.T) {
	p := faultFreePlan()
	p.runPastRetention = true
	if o := simulate(t, p, newCatalogs(t)); o.err != nil || o.coverage["records removed"] == 0 {
		t.Errorf("%v; seen: %v", o.err, o.coverage)
	}
}

// The checker must report a janitor that does not wait for the audit log.
func TestChecker_DetectsPrematureRemoval(t *testing.T) {
	assertViolationFound(t, 5, func(p *plan) { p.purgeEarly = true }, "I16")
}

// checkpointlessJournal hides checkpoints and connection interruptions.
type checkpointlessJournal struct{ journal.Journal }

func (checkpointlessJournal) LoadCheckpoints(context.Context) (map[int][]byte, error) {
	return nil, nil
}
func (checkpointlessJournal) Interruptions() uint64 { return 0 }

// rejectionTrustingJournal assumes that a rejected write was not stored.
type rejectionTrustingJournal struct{ journal.Journal }

func (b rejectionTrustingJournal) Append(vp int, subject string, data []byte, done func(uint64, error)) {
	b.Journal.Append(vp, subject, data, func(seq uint64, err error) {
		if err != nil && strings.Contains(err.Error(), "the server rejected the write") {
			err = journal.ErrUnavailable
		}
		done(seq, err)
	})
}

// The checker must report a journal that trusts a former leader's rejection while
// the new leader stores the write.
func TestChecker_DetectsTrustedRejection(t *testing.T) {
	assertViolationFound(t, 20, func(p *plan) {
		p.replicas = 3
		p.wrapJournal = func(j journal.Journal) journal.Journal { return rejectionTrustingJournal{j} }
		for i := range p.actions {
			if p.actions[i].isFault() {
				p.actions[i].kind = "refused and stored"
			}
		}
	}, "I2")
}

// The checker must report an engine that does not detect a lost log tail.
func TestChecker_DetectsUnnoticedLoss(t *testing.T) {
	skipUnlessLong(t)
	assertViolationFound(t, 10, func(p *plan) {
		p.sync, p.skipAuditComparison = journal.SyncLazy, true
		p.wrapJournal = func(j journal.Journal) journal.Journal { return checkpointlessJournal{j} }
		for i := range p.actions {
			if p.actions[i].isFault() {
				p.actions[i].kind = "power cut"
			}
		}
	}, "I19")
}

// lossyPublisher drops every third message but reports it as stored.
type lossyPublisher struct {
	journal.Publisher
	n atomic.Int64
}

func (l *lossyPublisher) Publish(msgs ...journal.Message) {
	for _, m := range msgs {
		if l.n.Add(1)%3 != 0 {
			l.Publisher.Publish(m)
			continue
		}
		go m.Done(1, nil)
	}
}

func (l *lossyPublisher) Close(ctx context.Context) error { return l.Publisher.Close(ctx) }

// The checker must report the runs that get stuck when a relay loses tasks.
func TestChecker_DetectsLostTask(t *testing.T) {
	skipUnlessLong(t)
	assertViolationFound(t, 5, func(p *plan) {
		p.settleTimeout = 10 * time.Minute
		p.wrapPublisher = func(j journal.Publisher) journal.Publisher { return &lossyPublisher{Publisher: j} }
	}, "I18")
}
