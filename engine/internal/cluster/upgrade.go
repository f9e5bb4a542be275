package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// AwaitOlder blocks while an engine that cannot read records of a format is alive.
// An engine counts as stopped when it has left, or has not reported for as long as its
// peers wait for it. waiting receives the sorted instance names whenever they change.
func AwaitOlder(ctx context.Context, r Registry, format int, waiting func(instances []string)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	entries, err := r.Watch(ctx)
	if err != nil {
		return fmt.Errorf("cannot watch the other engines: %w", err)
	}
	tick := time.NewTicker(beat)
	defer tick.Stop()
	type sighting struct {
		instance string
		at       time.Time // by this host's monotonic clock, so that clock skew does not matter
	}
	older, caughtUp := map[string]sighting{}, false
	var reported []string
	for {
		select {
		case <-tick.C:
			if caughtUp {
				maps.DeleteFunc(older, func(_ string, s sighting) bool { return time.Since(s.at) > expiry })
			}
		case e, open := <-entries:
			if !open {
				return fmt.Errorf("cannot watch the other engines: %w", cmp.Or(ctx.Err(), errWatchEnded))
			}
			caughtUp = caughtUp || e.Caught
			delete(older, e.Key)
			if m, err := decodeMember(e.Value); err == nil && strings.HasPrefix(e.Key, enginePrefix) && m.Record < format {
				older[e.Key] = sighting{m.Instance, time.Now()}
			}
		}
		if !caughtUp {
			continue
		}
		if len(older) == 0 {
			return nil
		}
		var instances []string
		for _, s := range older {
			instances = append(instances, s.instance)
		}
		if slices.Sort(instances); !slices.Equal(instances, reported) {
			reported = instances
			waiting(instances)
		}
	}
}
