package webhook

import (
	"errors"
	"slices"

	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workflows"
)

// lookupError is a failed query for a field of an event.
type lookupError struct {
	field string // the customData field, if only triggers that read it need the result
	err   error
}

// isTransient reports whether a failed query may succeed later.
func isTransient(err error) bool {
	_, refused := errors.AsType[*forgeapi.Refused](err)
	return !refused && !errors.Is(err, errTruncated)
}

// SkipLookups records why the provider cannot be queried for the missing fields.
func (d *Delivery) SkipLookups(reason string) {
	for i := range d.Events {
		if d.Events[i].missing != (missing{}) {
			d.Events[i].Incomplete = reason
		}
	}
}

// FailLookups records that no query was possible, for example because the token cannot be
// read.
func (d *Delivery) FailLookups(err error) {
	d.SkipLookups("the server cannot read the connection's token")
	for i := range d.Events {
		if e := &d.Events[i]; e.missing != (missing{}) {
			e.failed = append(e.failed, lookupError{err: err})
		}
	}
}

// NeedsRetry reports whether a query of Complete failed temporarily and its result is worth
// waiting for. An event does not wait for its paths or default branch unless a trigger
// reads them, so that an expired token delays as few events as possible.
func (d *Delivery) NeedsRetry(cat *workflows.Catalog) bool {
	for _, e := range d.Events {
		for _, f := range e.failed {
			if isTransient(f.err) && (f.field == "" || triggersRead(cat, e.Type, f.field)) {
				return true
			}
		}
	}
	return false
}

// triggersRead reports whether a trigger for an event type reads a field of customData, or
// an object that contains it.
func triggersRead(cat *workflows.Catalog, eventType, field string) bool {
	path := []string{"event", "data", "customData", field}
	overlaps := func(ref []string) bool {
		n := min(len(ref), len(path))
		return slices.Equal(ref[:n], path[:n])
	}
	for _, w := range cat.Workflows {
		for _, t := range w.Spec.Triggers {
			if !workflows.Match(t.Event, eventType) {
				continue
			}
			if t.When != nil && slices.ContainsFunc(t.When.Program.Refs(), overlaps) {
				return true
			}
			for _, input := range t.Inputs {
				if slices.ContainsFunc(input.Refs(), overlaps) {
					return true
				}
			}
		}
	}
	return false
}
