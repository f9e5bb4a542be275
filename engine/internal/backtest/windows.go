package backtest

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// windowLog holds the times at which deployment windows mattered for a run.
type windowLog []*windowVisit

// windowVisit is one request for the lock of an environment.
type windowVisit struct {
	environment, state string
	closedAt           time.Time // when a window or freeze made the run wait, if one did
	grantedAt          time.Time // when the run got the lock, if it did
	overridden         bool      // an emergency override let the run in
}

// add notes the events of a record. s is the run's state before it.
func (l *windowLog) add(rec *record.Record, s *run.State) {
	for _, e := range rec.Events {
		h, at := e.Data, time.UnixMilli(rec.T).UTC()
		switch e.Type {
		case events.EnvironmentGranted:
			v := l.pending(h)
			v.grantedAt, v.overridden = at, s.Glass[h.Environment] != nil || s.Redeploy != nil && s.Redeploy.Expedited
		case events.EnvironmentClosed:
			closure := *cmp.Or(h.Closure, new(record.DecodeClosure(h.Reason)))
			if s.Grants[h.Environment] == 0 && (closure.Kind == events.ClosedByWindow || closure.Kind == events.ClosedByFreeze) {
				if v := l.pending(h); v.closedAt.IsZero() {
					v.closedAt = at
				}
			}
		}
	}
}

// pending returns the visit that still waits for an event's environment, adding it if
// there is none.
func (l *windowLog) pending(h events.Happening) *windowVisit {
	i := slices.IndexFunc(*l, func(v *windowVisit) bool { return v.environment == h.Environment && v.grantedAt.IsZero() })
	if i >= 0 {
		return (*l)[i]
	}
	*l = append(*l, &windowVisit{environment: h.Environment, state: h.State})
	return (*l)[len(*l)-1]
}

// compare returns a clause for each visit that only one set of windows delays.
func (l windowLog) compare(rules *ruleSets) (clauses []events.BacktestClause) {
	for _, v := range l {
		before, after := rules.sources[active].Environment(v.environment), rules.sources[changed].Environment(v.environment)
		if before == nil || after == nil || reflect.DeepEqual(before.Spec.Windows, after.Spec.Windows) {
			continue
		}
		result, door, at := v.compare(before.Spec.Windows, after.Spec.Windows)
		if result == "" {
			continue
		}
		c := events.BacktestClause{Result: result, Kind: events.ClauseWindow, Document: workflows.KindEnvironment + "/" + after.Metadata.Name,
			State: v.state, Environment: after.Metadata.Name, Name: door.Closure.Kind, Reason: render.Closure(door.Closure), At: at}
		if !door.Until.IsZero() {
			c.Until = &door.Until
		}
		clauses = append(clauses, c)
	}
	return clauses
}

// compare returns the result for a visit, the closure that decides it and its time. The
// result is "" if both sets of windows admit the run at the same time.
func (v *windowVisit) compare(before, after *workflows.Windows) (result string, closed env.Door, at time.Time) {
	at = v.closedAt
	if at.IsZero() {
		if at = v.grantedAt; v.overridden {
			return "", closed, at
		}
	}
	was, is := env.LookAt(before, at), env.LookAt(after, at)
	switch opensFirst := func(a, b env.Door) bool {
		return !b.Open && (a.Open || !a.Until.IsZero() && (b.Until.IsZero() || a.Until.Before(b.Until)))
	}; {
	case opensFirst(is, was):
		return events.BacktestAllowed, was, at
	case opensFirst(was, is) && !v.overridden:
		return events.BacktestBlocked, is, at
	}
	return "", closed, at
}
