package run

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxKeyBytes is the maximum length of a concurrency key or a forEach member.
const maxKeyBytes = 200

// evalConcurrencyKey returns the concurrency key of a new run. It returns "" if the
// workflow has none or a parent already holds it.
func (x *step) evalConcurrencyKey() (string, error) {
	c := x.d.Workflow.Spec.Concurrency
	if c == nil {
		return "", nil
	}
	v, err := x.evalData("concurrency.key", c.Key, nil)
	if err != nil {
		return "", fmt.Errorf("cannot evaluate the concurrency key: %w", err)
	}
	key := record.Text(v)
	if key == "" || len(key) > maxKeyBytes {
		return "", fmt.Errorf("the concurrency key is %d bytes long, but must be 1 to %d", len(key), maxKeyBytes)
	}
	if p := x.in.Start.Parent; p != nil && slices.Contains(p.Keys, key) {
		return "", nil
	}
	return key, nil
}

// enterWithKey enters a state as soon as the run holds its concurrency key.
func (x *step) enterWithKey(name string) {
	k := x.s.Key
	if k == nil || k.Grant > 0 {
		x.enterState(name)
		return
	}
	k.Then = name
	k.Asked++
	x.s.At = name
	x.requestKey()
	x.emit(events.KeyQueued, events.Happening{State: name, Key: k.Key})
}

// waitsForKey reports whether the run is still waiting for its concurrency key.
func (x *step) waitsForKey() bool {
	return x.s.Phase == phaseRunning && x.s.Key != nil && x.s.Key.Grant == 0
}

// requestKey requests the concurrency key, unless a request is already pending.
func (x *step) requestKey() {
	k := x.s.Key
	asked := false
	for _, m := range x.s.Outbox { // a request is pending only if it is the last message to the key
		if m.To == record.Key {
			asked = m.Input.Kind == record.InKeyRequest
		}
	}
	if !asked {
		x.send(record.Key, k.Key, record.Input{Kind: record.InKeyRequest, Key: &record.Claim{Key: k.Key, Run: x.s.ID, Policy: cmp.Or(x.d.Workflow.Spec.Concurrency.Policy, workflows.PolicyQueue), Asked: k.Asked}})
	}
}

// handleKeyGranted accepts the concurrency key and continues the run.
func (x *step) handleKeyGranted(c *record.Claim) {
	k := x.s.Key
	switch {
	case k != nil && c.Grant <= k.Taken: // ignore a duplicate grant; the run may have released the key since
		x.replyWithoutRecord(events.StatusAlready, "", "")
	case !x.waitsForKey() || c.Key != k.Key:
		x.replyWithoutRecord(events.StatusRefused, events.CodeConflict, "the run is no longer waiting for this key")
	case x.isPaused():
		x.replyWithoutRecord(events.StatusRefused, events.CodeConflict, "the run is paused")
	default:
		k.Grant, k.Taken = c.Grant, c.Grant
		x.emit(events.KeyGranted, events.Happening{State: k.Then, Key: k.Key, Grant: c.Grant})
		x.enterState(k.Then)
	}
}

// handleKeyDenied ends a run that was denied its concurrency key. No work has
// started, so no finally tasks run.
func (x *step) handleKeyDenied(c *record.Claim) {
	if x.replyIfDuplicate(x.in.ID, "key") { // a duplicate denial must not end a run that has since requested the key again
		return
	}
	if !x.waitsForKey() || c.Key != x.s.Key.Key || c.Asked != x.s.Key.Asked {
		x.replyWithoutRecord(events.StatusStale, "", "the run is no longer waiting for this key")
		return
	}
	x.markProcessed(x.in.ID, "key")
	if c.Reason == record.Superseded {
		x.endBeforeStart(events.Superseded, &events.TaskError{Code: events.CodeConcurrency, Message: fmt.Sprintf("the newer run %s has the same concurrency key, %s", c.Holder, c.Key)})
		return
	}
	x.endBeforeStart(events.Rejected, &events.TaskError{Code: events.CodeConcurrency, Message: fmt.Sprintf("run %s holds concurrency key %s", c.Holder, c.Key)})
}

// endBeforeStart ends a run that is waiting for its concurrency key.
func (x *step) endBeforeStart(outcome string, err *events.TaskError) {
	if outcome == events.Cancelled {
		x.send(record.Key, x.s.Key.Key, record.Input{Kind: record.InKeyRelease, Key: &record.Claim{Key: x.s.Key.Key, Run: x.s.ID}})
	}
	x.s.Outcome, x.s.Error, x.s.Phase = outcome, err, phaseFinally
	x.s.Paused, x.s.Held, x.s.Listen = nil, nil, nil
	x.closeIfFinished()
}

// releaseKey releases the concurrency key, if the run holds it.
func (x *step) releaseKey() {
	k := x.s.Key
	if k == nil || k.Grant == 0 {
		return
	}
	x.send(record.Key, k.Key, record.Input{Kind: record.InKeyRelease, Key: &record.Claim{Key: k.Key, Run: x.s.ID, Grant: k.Grant}})
	x.emit(events.KeyReleased, events.Happening{Key: k.Key, Grant: k.Grant})
	k.Grant = 0
}
