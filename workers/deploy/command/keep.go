package command

import (
	"maps"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// listed returns versions without the names that the request keeps.
func (x *change) listed(v versions) versions {
	v.Live, v.Beside = v.Live.Without(x.request.Keep), v.Beside.Without(x.request.Keep)
	return v
}

// withKept returns a version whose kept names have the artifacts of another one,
// where that has them.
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
	return now.is(expected)
}

// remembered returns what this host remembers, or nil. Kept names have their recorded
// artifact, because another host may have deployed them since.
func (x *change) remembered() *versions {
	if x.memory.Now == nil {
		return nil
	}
	now := *x.memory.Now
	now.Live = x.withKept(now.Live, x.request.Artifacts)
	return &now
}
