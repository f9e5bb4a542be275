package env

import (
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// maxHolds is the maximum number of active holds on an environment.
const maxHolds = 100

// Hold blocks new deployments to an environment until it expires or a user removes
// it.
type Hold struct {
	ID     string `json:"id"`
	By     string `json:"by"`
	Reason string `json:"why,omitempty"`
	At     int64  `json:"t"`
	Until  int64  `json:"until,omitempty"` // 0 means no expiration
}

func (h Hold) closure() events.Closure {
	return events.Closure{Kind: events.ClosedByHold, By: h.By, Reason: h.Reason}
}

// addHold places a hold. A run that already has the lock continues.
func (e *Environment) addHold(in record.Input, t *Transition, v int64) string {
	h := Hold{ID: in.Hold.ID, By: in.By, Reason: in.Hold.Reason, At: e.wallClock()}
	if !in.Hold.Until.IsZero() {
		h.Until = in.Hold.Until.UnixMilli()
	}
	switch {
	case h.Until > 0 && h.Until <= e.wallClock():
		return "the end of the hold is in the past: " + render.Clock{}.Time(time.UnixMilli(h.Until))
	case len(e.Holds) >= maxHolds:
		return fmt.Sprintf("environment %s already has %d holds; remove some first", e.displayName, maxHolds)
	}
	e.Holds = append(e.Holds, h)
	e.emitEvent(t, v, events.EnvironmentHeld, in.By, h.Reason, h.Until)
	return ""
}

// removeHolds removes one hold or all of them.
func (e *Environment) removeHolds(in record.Input, t *Transition, v int64) string {
	n := len(e.Holds)
	e.Holds = slices.DeleteFunc(e.Holds, func(h Hold) bool { return in.Hold.Hold == "" || in.Hold.Hold == h.ID })
	switch {
	case n == 0:
		return "environment " + e.displayName + " is not on hold"
	case len(e.Holds) == n:
		return fmt.Sprintf("environment %s has no hold %q", e.displayName, in.Hold.Hold)
	}
	e.emitEvent(t, v, events.EnvironmentUnheld, in.By, in.Hold.Reason, 0)
	return ""
}

// expireHolds removes the holds that have expired.
func (e *Environment) expireHolds(t *Transition, v int64) {
	e.Holds = slices.DeleteFunc(e.Holds, func(h Hold) bool {
		over := h.Until > 0 && h.Until <= e.wallClock()
		if over {
			e.emitEvent(t, v, events.EnvironmentUnheld, "", "the hold by "+h.By+" expired", 0)
		}
		return over
	})
}

func (e *Environment) emitEvent(t *Transition, v int64, typ, by, reason string, until int64) {
	h := events.Happening{Environment: e.Name, By: by, Reason: reason, Record: v}
	if until > 0 {
		h.Deadline = new(time.UnixMilli(until).UTC())
	}
	t.Events = append(t.Events, record.Emitted{Type: typ, Data: h})
}
