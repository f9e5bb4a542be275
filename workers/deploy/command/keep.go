package command

import (
	"maps"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// withoutKept returns v without the artifacts named in Request.Keep, which the
// deployment must leave unchanged.
func (x *change) withoutKept(v versions) versions {
	v.Live, v.Beside = v.Live.Without(x.request.Keep), v.Beside.Without(x.request.Keep)
	return v
}

// withKept returns v with each artifact named in Request.Keep replaced by the
// artifact of that name in from, if there is one.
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

// matches reports whether the current versions are the expected ones. A name in
// Request.Keep may have any artifact, but must still be present.
func (x *change) matches(now, expected versions) bool {
	expected.Live = x.withKept(expected.Live, now.Live)
	now.Beside, expected.Beside = now.Beside.Without(x.request.Keep), expected.Beside.Without(x.request.Keep)
	return now.sameTraffic(expected)
}

// savedVersions returns the versions that this host saved, or nil. Names in
// Request.Keep get their artifact from the request instead, because another host may
// have deployed them since.
func (x *change) savedVersions() *versions {
	if x.state.Now == nil {
		return nil
	}
	now := *x.state.Now
	now.Live = x.withKept(now.Live, x.request.Artifacts)
	return &now
}
