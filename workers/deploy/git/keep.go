package git

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// planKept handles the named artifacts that the deployment leaves unchanged. It logs
// those that have drifted from their recorded version, and wraps the setter so that
// an empty value is restored to the recorded one. A value that cannot be read does
// not stop the deployment.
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
			return x.lastValue(ctx, p, is)
		}
		if value, err := x.valueOf(p, path, is); err == nil {
			return value, nil
		}
		return x.lastValue(ctx, p, is) // an empty value does not show whether to write a digest or an image, so reuse the last value
	}
}

// lastValue returns the value that was written when the location's artifact was last
// deployed, or fallback if it never was.
func (x *change) lastValue(ctx context.Context, p place, fallback string) (string, error) {
	all, err := x.readRecords(ctx, time.Time{})
	for _, m := range all {
		if driver.Same(m.Version[p.name], p.artifact) {
			return m.Now[p.name], nil
		}
	}
	return fallback, err
}

// checkKept returns an error if the edited files change the value of an artifact
// that must stay unchanged. That happens when a deployed artifact shares its
// location.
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
