package deploy

import (
	"context"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Matches holds a pattern's matches per minute in the output of the new and old
// versions. A field is nil if no such instance ran.
type Matches struct {
	New *float64 `json:"new,omitempty"`
	Old *float64 `json:"old,omitempty"` // of all others that ran at the same time
	// Cursor marks the end of the window, as in Seen.
	Cursor string `json:"cursor,omitempty"`
}

// Reader is a Driver whose targets store the output of instances.
type Reader interface {
	Driver
	// Match counts the matches of a regular expression in the recent output of the artifact
	// of r and of other artifacts.
	Match(ctx context.Context, r Request, pattern string, window time.Duration) (Matches, error)
}

// Match counts the matches of a pattern in the output of an artifact, and of the other
// artifacts in an environment.
func Match(ctx context.Context, drivers map[string]Driver, e *events.TaskEnvironment, artifact, pattern string, window time.Duration) (Matches, error) {
	return MatchSelection(ctx, drivers, e, Selection{Artifact: artifact, Window: window}, pattern)
}

// MatchSelection is like Match, for one deployment.
func MatchSelection(ctx context.Context, drivers map[string]Driver, e *events.TaskEnvironment, s Selection, pattern string) (Matches, error) {
	reader, r, err := analysisDriver[Reader](drivers, e, s, "does not collect logs")
	if err != nil {
		return Matches{}, err
	}
	return reader.Match(ctx, r, pattern, s.Window)
}
