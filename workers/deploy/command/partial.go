package command

import (
	"errors"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// codeStatusUnknown means that the status command reported that it cannot tell what is
// deployed.
const codeStatusUnknown = "status_unknown"

func isStatusUnknown(err error) bool {
	f, ok := errors.AsType[*deploy.Failure](err)
	return ok && f.Code == codeStatusUnknown
}

// removes reports whether replacing one version with another removes an artifact
// instead of replacing it.
func removes(from, to driver.Version) bool { return len(to) == 0 || droppedName(from, to) != "" }

// checkRemoval returns an error if a rollback would remove an artifact without evidence
// that nothing was there before it. A removal that a user requests needs no evidence.
func (x *change) checkRemoval(was versions) error {
	r := x.request
	if r.Undo == "" || r.Action != "" || !r.Removes() && droppedName(was.Live, x.version) == "" {
		return nil
	}
	why := ""
	switch first := x.state.firstDeployment(r.Undo); {
	case was.Partial:
		why = "status reports a partial deployment"
	case first == nil && x.reportsPartial:
		why = "this host did not deploy it and cannot tell what it replaced"
	case first == nil:
	case first.Was == nil && r.Removes():
		why = "the version before it is unknown; add a status command so that the target can report it"
	case first.Was != nil && first.Was.Partial:
		why = "it replaced a partial deployment of an unknown version"
	}
	if why == "" {
		return nil
	}
	return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("not removing %s: %s; check the environment, then deploy a working version or remove the application", events.ShortArtifact(r.Undo), why)}
}

// firstDeployment returns the attempt that most recently introduced an artifact, such
// as the first step of its canary, or nil if this host has no record of one.
func (m *envState) firstDeployment(artifact string) (first *attempt) {
	for _, a := range slices.Backward(m.Attempts) {
		if a.Undo || !a.Want.Live.Has(artifact) && !a.Want.Beside.Has(artifact) {
			continue
		}
		if first = a; a.Was == nil || !a.Was.Beside.Has(artifact) {
			break
		}
	}
	return first
}

// expectsLive reports whether this host's last successful attempt left a version live.
func (m *envState) expectsLive() bool {
	for _, a := range slices.Backward(m.Attempts) {
		if a.Result != nil && a.Result.Outcome == events.Succeeded {
			return len(a.Want.Live) > 0
		}
	}
	return false
}
