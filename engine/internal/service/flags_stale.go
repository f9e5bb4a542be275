package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// staleFlagAge is how long all users must get the same variant before a flag is
// stale.
const staleFlagAge = 30 * 24 * time.Hour

// staleFlagReason returns why a flag is no longer useful, or "" if it still is.
// used is its state in the environments that use it.
func (s *Service) staleFlagReason(ctx context.Context, names *flagNames, def *workflows.Flag, used []events.FlagPlaceView) string {
	old := s.Now().Add(-staleFlagAge)
	variant, since := uniformVariant(names.catalog, def, names.withUnusedSamples(used))
	if variant == "" || since.After(old) {
		return ""
	}
	stored, err := s.o.Definitions.Since(ctx, def.Origin.Digest)
	if err != nil { // treat the flag as not stale until the next check
		s.o.Log.Warn("cannot determine when a flag was defined", "flag", def.Metadata.Name, "error", err)
		return ""
	}
	if stored.After(since) {
		since = stored
	}
	if since.After(old) {
		return ""
	}
	return fmt.Sprintf("all users have had %s in every environment since %s; remove the flag from the application, then from the definitions", variant, since.Format(time.DateOnly))
}

// uniformVariant returns the variant that all users get in every environment, and
// the time of the last change by a run or user. It returns "" if users get different
// variants.
func uniformVariant(cat *workflows.Catalog, def *workflows.Flag, places []events.FlagPlaceView) (variant string, since time.Time) {
	if def.Spec.Keep || len(def.Spec.Targeting) > 0 {
		return "", since
	}
	for _, p := range filterToUsingServices(cat, places) {
		gets, from := def.Spec.Off(), p.Since
		switch {
		case p.Off != nil:
			from = &p.Off.At
		case p.Share >= 100:
			gets = def.Spec.On()
		case p.Share > 0:
			return "", since
		}
		if p.Holder != "" || variant != "" && variant != gets {
			return "", since
		}
		if variant = gets; from != nil && from.After(since) {
			since = *from
		}
	}
	return variant, since
}

// filterToUsingServices keeps the environments of the services that have used a
// flag, according to the service label. Environments of other services are
// irrelevant to it.
func filterToUsingServices(cat *workflows.Catalog, places []events.FlagPlaceView) (own []events.FlagPlaceView) {
	service := func(p events.FlagPlaceView) string { return cat.Environments[p.Environment].Metadata.Labels["service"] }
	used := map[string]bool{}
	for _, p := range places {
		if p.Share > 0 || p.Run != "" || p.Off != nil {
			used[service(p)] = true
		}
	}
	for _, p := range places {
		if used[service(p)] || len(used) == 0 {
			own = append(own, p)
		}
	}
	return own
}

// staleFlagCache caches the names of stale flags. A flag takes a month to become
// stale, so scanning all environments on every request is unnecessary.
type staleFlagCache struct {
	mu         sync.Mutex
	catalog    string
	computedAt time.Time
	names      []string
}

// staleFlagCacheTTL is how long the cache is valid if the definitions do not change.
const staleFlagCacheTTL = time.Minute

func (s *Service) staleFlagNames(ctx context.Context) []string {
	d, catalog := &s.staleFlags, s.o.Definitions.Current().Digest
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.catalog != catalog || time.Since(d.computedAt) > staleFlagCacheTTL {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), environmentListTimeout) // concurrent requests share this result, so one caller must not cancel it
		defer cancel()
		d.catalog, d.computedAt, d.names = catalog, time.Now(), nil
		names := s.currentFlagNames()
		for _, name := range names.flags {
			if s.staleFlagReason(ctx, names, names.catalog.Flags[name], s.usedFlagEnvironments(Principal{}, names.catalog, name)) != "" {
				d.names = append(d.names, name)
			}
		}
	}
	return d.names
}

// flagChangeWarnings describes how users are affected when a change removes a flag
// or restores a removed one.
func (s *Service) flagChangeWarnings(changes []events.Definition) (texts []string) {
	cat := s.o.Definitions.Current()
	for _, def := range changes {
		what := map[string]string{"removed": "is removed, so applications that still evaluate it get their own default; it was on for", "created": "existed before, and is on again for"}[def.Change]
		if def.Kind != workflows.KindFlag || what == "" {
			continue
		}
		for _, in := range slices.Sorted(maps.Keys(cat.Environments)) {
			e := s.o.Index.Environment(cat.Known(workflows.FlagPlace(def.Name, in)))
			if cat.Called(in) == in && e != nil && e.Flag != nil && e.Flag.Run != "" && e.Flag.Off == nil && e.Flag.Share > 0 {
				texts = append(texts, fmt.Sprintf("Flag %s %s %d%% of the users in %s", def.Name, what, e.Flag.Share, in))
			}
		}
	}
	return texts
}
