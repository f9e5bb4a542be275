package deploy

import (
	"context"

	"github.com/penstock-cd/penstock/events"
)

// Release is a version of a program and how it is to run: everything that is
// needed to start it, now or again after a crash.
type Release struct {
	Artifact string            `json:"artifact"`          // digest
	Run      string            `json:"run"`               // the run that deploys it
	Attempt  string            `json:"attempt"`           // the attempt of the deploy task
	Settings Settings          `json:"settings"`          // with defaults filled in
	Environ  map[string]string `json:"environ"`           // variables that Penstock sets; Settings.Env takes precedence
	Secrets  map[string]string `json:"secrets,omitempty"` // references by name; each start reads the values
	Options  map[string]any    `json:"options,omitempty"` // as in Request
}

// Group identifies the instances that a Target started for one release. They receive
// traffic and are stopped together.
type Group string

// Running is a group and its release.
type Running struct {
	Group   Group
	Release Release
}

// Target is a strategy's view of one environment. Only one rollout works on a target at
// a time. Every method is safe to repeat and returns promptly once ctx is done. An
// error that should be shown to users verbatim is a *Failure.
type Target interface {
	// Current returns the live release; ok is false if there is none.
	Current(ctx context.Context) (live Running, ok bool, err error)
	// Prepare does the setup for r that users cannot notice, such as checking the artifact
	// and opening ports.
	Prepare(ctx context.Context, r Release) error
	// Start starts r without traffic. On error nothing of it runs.
	Start(ctx context.Context, r Release) (Group, error)
	// Healthy waits until every instance of g has passed several consecutive health checks.
	// Otherwise it returns a *Failure with code "never_healthy" that describes what the
	// checks found.
	Healthy(ctx context.Context, g Group) error
	// Weights sets each group's share of new requests; requests in flight are not moved. A
	// group that is not listed gets no traffic.
	Weights(ctx context.Context, shares map[Group]int) error
	// Verify sends requests through the public address. It returns an error unless g
	// responds successfully and stays up under traffic for its bake time.
	Verify(ctx context.Context, g Group) error
	// Commit durably makes g the live release, so that it is restored when the target
	// restarts. With an empty g, nothing is live.
	Commit(ctx context.Context, g Group) error
	// Drain waits until g has no request in flight, at most its drain time.
	Drain(ctx context.Context, g Group) error
	// Stop stops every instance of g. Stopping a stopped group is not an error.
	Stop(ctx context.Context, g Group) error
	// Forgo reverts Prepare for a release that did not become live.
	Forgo(ctx context.Context, r Release) error
}

// Splitter is a Target that can keep a second release, the canary, alongside the live
// one from one rollout to the next.
type Splitter interface {
	Target
	// Beside returns the canary and its percentage of the traffic; ok is false if there is
	// none.
	Beside(ctx context.Context) (r Running, weight int, ok bool, err error)
	// Share durably records g as the canary, with a percentage of the traffic. An empty g
	// records that there is none. It does not change routing.
	Share(ctx context.Context, g Group, weight int) error
	// Scale resizes g to n instances, at least one. New instances are healthy before they
	// get traffic, and removed ones finish their requests first.
	Scale(ctx context.Context, g Group, n int) error
}

// Failure describes why a deployment failed, for users and for retry rules.
type Failure struct {
	Code      string // snake_case
	Message   string
	Retryable bool
	Output    string // the program's last output
}

func (f *Failure) Error() string { return f.Message }

// sameArtifact reports whether two artifacts have the same digest. The registry of an
// image is ignored.
func sameArtifact(a, b string) bool { return events.ArtifactDigest(a) == events.ArtifactDigest(b) }
