package command

import (
	"maps"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// withoutKept returns versions without the names that the request keeps.
func (x *change) withoutKept(v versions) versions {
	v.Live, v.Beside = v.Live.Without(x.request.Keep), v.Beside.Without(x.request.Keep)
	return v
}

// withKept returns v with each kept name set to its artifact in from, if it has one.
func (x *change) withKept(v, from driver.Version) driver.Version {
	if v[""] != "" || len(x.request.Keep) == 0 {
		return v
	}
	merged := driver.Version{}
	maps.Copy(merged, v)
	for _, name := range x.request.Keep {
		if from[name] != "" {
			merged[name] = from[name]
		}
	}
	return merged
}

// matches reports whether status shows the expected versions. A kept name may have
// any artifact, but it must not be gone.
func (x *change) matches(now, expected versions) bool {
	expected.Live = x.withKept(expected.Live, now.Live)
	now.Beside, expected.Beside = now.Beside.Without(x.request.Keep), expected.Beside.Without(x.request.Keep)
	return now.sameTraffic(expected)
}

// savedVersions returns the versions that this host saved, or nil. Kept names have the
// artifact from the request, because another host may have deployed them since.
func (x *change) savedVersions() *versions {
	if x.state.Now == nil {
		return nil
	}
	now := *x.state.Now
	now.Live = x.withKept(now.Live, x.request.Artifacts)
	return &now
}
