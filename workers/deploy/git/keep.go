package git

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// planKept logs the kept names that differ from the record, and extends a setter so
// that one whose value is empty gets the recorded value. A kept name that cannot be
// read does not stop the deployment.
func (x *change) planKept(ctx context.Context, to setter) setter {
	for _, p := range x.kept {
		is, err := x.currentValue(ctx, p)
		switch {
		case err != nil:
		case is == "":
			x.locations = append(x.locations, p)
		default:
			if is, err = x.resolveArtifact(ctx, p, is); err == nil {
				driver.NoteDrift(x.to, x.request, p.name, is)
			}
		}
		if err != nil {
			x.to.Note(fmt.Sprintf("leaving %s unchanged; cannot read its current value: %v", p.name, err))
		}
	}
	return func(p place, path, is string) (string, error) {
		switch {
		case !slices.Contains(x.request.Keep, p.name):
			return to(p, path, is)
		case is != "":
			return is, nil
		case p.Value != "":
			return x.lastValue(ctx, p)
		}
		if value, err := x.valueOf(p, path, is); err == nil {
			return value, nil
		}
		return x.lastValue(ctx, p) // an empty value does not show which form it has
	}
}

// lastValue returns the value that the newest deployment of a location's artifact set,
// or "".
func (x *change) lastValue(ctx context.Context, p place) (string, error) {
	all, err := x.readRecords(ctx, time.Time{})
	for _, m := range all {
		if driver.Same(m.Version[p.name], p.artifact) {
			return m.Now[p.name], nil
		}
	}
	return "", err
}

// checkKept returns an error if the edited files change a kept value, because a listed
// name has the same location.
func (x *change) checkKept(ctx context.Context, files map[string][]byte) error {
	for _, p := range x.kept {
		file, edited := files[p.File]
		if !edited {
			continue
		}
		if was, err := x.currentValue(ctx, p); err == nil && was != "" {
			if _, is, _, err := x.setValue(file, p, keepValue); err != nil || is != was {
				return p.noValueError("another artifact sets the same value")
			}
		}
	}
	return nil
}
