package env

import (
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/workflows"
)

// ErrUnknown means that a record has an aggregate type that only a newer version
// knows.
var ErrUnknown = errors.New("unknown record type")

// Load decodes the stored state of an aggregate of any type, including runs.
func Load(typ string, state []byte) (any, error) {
	switch typ {
	case record.Run:
		return run.Load(state)
	case record.Environment:
		return LoadEnvironment(state)
	case record.Event:
		return LoadEvent(state)
	case record.Key:
		return LoadKey(state)
	case record.Schedule:
		return LoadSchedule(state)
	case record.Page:
		return loadPage(state)
	case record.Marks:
		return loadMarks(state)
	case record.Author:
		return loadAuthor(state)
	}
	return nil, fmt.Errorf("%w %q; upgrade Penstock", ErrUnknown, typ)
}

// Step applies an input to an aggregate other than a run. prev is nil for a new
// aggregate.
func Step(cat *workflows.Catalog, typ, id string, prev any, v int64, in record.Input, now int64) (Transition, error) {
	switch typ {
	case record.Environment:
		state, _ := prev.(*Environment)
		return StepEnvironment(cat, id, state, v, in, now), nil
	case record.Event:
		state, _ := prev.(*Event)
		return StepEvent(cat, state, v, in, now), nil
	case record.Key:
		state, _ := prev.(*Key)
		return StepKey(id, state, in, now), nil
	case record.Schedule:
		state, _ := prev.(*Schedule)
		return StepSchedule(cat, id, state, v, in, now), nil
	case record.Page:
		state, _ := prev.(*Page)
		return stepPage(state, in, now), nil
	case record.Marks:
		state, _ := prev.(*Marks)
		return stepMarks(id, state, v, in, now), nil
	case record.Author:
		state, _ := prev.(*Author)
		return stepAuthor(cat, state, v, in, now), nil
	}
	return Transition{}, fmt.Errorf("%w %q", ErrUnknown, typ)
}
