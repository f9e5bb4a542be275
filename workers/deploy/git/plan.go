package git

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// plan returns the setter that writes the values of the requested deployment or
// rollback.
func (x *change) plan(ctx context.Context) (setter, error) {
	if x.request.Undo == "" {
		return x.planDeploy(ctx)
	}
	planUndo := x.planUndo
	if len(x.Artifacts) > 0 {
		planUndo = x.planNamedUndo
	}
	to, err := planUndo(ctx)
	if err != nil {
		return nil, err
	}
	return x.planExtraUndo(ctx, to)
}

// planDeploy returns a setter that sets every location to its artifact. If a
// secondary artifact is unchanged and has a Value template, its current value is
// kept, because the template may use variables that only an earlier deployment had.
func (x *change) planDeploy(ctx context.Context) (setter, error) {
	if x.Render != nil {
		return x.planRender(ctx), nil
	}
	if len(x.locations) < 2 || !slices.ContainsFunc(x.editedLocations(), func(p place) bool { return p.Value != "" }) {
		return x.valueOf, nil
	}
	all, err := x.readRecords(ctx, time.Time{})
	return func(p place, path, is string) (string, error) {
		if p.Value != "" && p.name != x.primary().name && driver.Same(recordedArtifact(all, p, is), p.artifact) {
			return is, nil
		}
		return x.valueOf(p, path, is)
	}, err
}

func (x *change) notOursError(p place, is string) error {
	return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("%s has %s instead of %s, which was to be rolled back; check the file and resolve this manually", p.File, is, events.ShortArtifact(x.request.Undo))}
}

func (x *change) noCommitError() error {
	return &deploy.Failure{Code: deploy.CodeNotOurs, Message: fmt.Sprintf("no commit on the branch records the version before %s; resolve this manually", events.ShortArtifact(x.request.Undo))}
}

// planUndo returns a setter that rolls back a target that has a single, unnamed
// artifact.
func (x *change) planUndo(ctx context.Context) (setter, error) {
	r := x.request
	if r.Artifact != "" && x.Value == "" && x.Render == nil {
		return func(p place, path, was string) (string, error) {
			switch is := p.artifactOf(was); {
			case driver.Same(is, r.Artifact):
				return was, nil
			case !driver.Same(is, r.Undo):
				return "", x.notOursError(p, was)
			}
			return x.valueOf(p, path, was)
		}, nil
	}
	all, err := x.readRecords(ctx, time.Time{})
	i := slices.IndexFunc(all, func(m commitRecord) bool { return m.Version.Has(r.Undo) })
	if err == nil && i < 0 {
		err = x.noCommitError()
	}
	return func(p place, _, is string) (string, error) {
		if x.deployedByEarlierRun(all[i], p) {
			return is, nil
		}
		if is != all[i].Now[""] && is != all[i].Was[""] {
			return "", x.notOursError(p, is)
		}
		return all[i].Was[""], nil
	}, err
}

// deployedByEarlierRun reports whether m is another run's deployment of the artifact
// that a rollback restores. The deployment being undone then made no commit, and m must
// not be reverted in its place.
func (x *change) deployedByEarlierRun(m commitRecord, p place) bool {
	return m.Run != x.request.Run && p.artifact != "" && driver.Same(m.Version[p.name], p.artifact)
}

// planNamedUndo returns a setter that rolls named artifacts back to the earlier
// version. An artifact that the undone deployment added is reset to the value that
// its location had before.
func (x *change) planNamedUndo(ctx context.Context) (setter, error) {
	all, err := x.readRecords(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	ours := slices.DeleteFunc(slices.Clone(all), func(m commitRecord) bool { return !m.Version.Without(x.request.Keep).Has(x.request.Undo) })
	if len(ours) == 0 {
		return x.planUndoWithoutRecords(ctx)
	}
	undone, wanted := ours[0].Version.Without(x.request.Keep), x.version(x.request)
	if wanted.Named() == nil && undone.Named() != nil { // the deployment being undone replaced an unnamed artifact with named ones
		x.locations = nil
	}
	for _, name := range undone.Names() {
		if _, listed := x.Artifacts[name]; wanted[name] == "" && (listed || name == "") {
			x.locations = append(x.locations, x.locationFor(name, "", undone[name]))
		}
	}
	return func(p place, path, is string) (string, error) {
		if p.artifact != "" && (driver.Same(p.artifactOf(is), p.artifact) || driver.Same(recordedArtifact(all, p, is), p.artifact)) {
			return is, nil
		}
		changed := slices.DeleteFunc(slices.Clone(ours), func(m commitRecord) bool { return m.Was[p.name] == m.Now[p.name] })
		i := slices.IndexFunc(changed, func(m commitRecord) bool { return m.Now[p.name] == is })
		switch {
		case i >= 0 && p.artifact != "" && p.Value == "":
			return x.valueOf(p, path, is)
		case i >= 0:
			return changed[i].Was[p.name], nil
		case len(changed) == 0, p.Value != "" && changed[0].Was[p.name] == is:
			return is, nil
		case p.artifact == "" && slices.ContainsFunc(changed, func(m commitRecord) bool { return m.Was[p.name] == is }):
			return is, nil // the value has already been rolled back
		}
		return "", x.notOursError(p, is)
	}, nil
}

// planUndoWithoutRecords restores the earlier version after a merge has dropped the
// trailers. That works only where the values are digests.
func (x *change) planUndoWithoutRecords(ctx context.Context) (setter, error) {
	current := driver.Version{}
	for _, p := range x.locations {
		is, err := x.currentValue(ctx, p)
		if err != nil {
			return nil, err
		}
		if current[p.name] = p.artifactOf(is); p.Value != "" {
			return nil, x.noCommitError()
		}
	}
	if len(current)+len(x.kept) < len(x.Artifacts) || !current.Has(x.request.Undo) && !current.Equal(x.version(x.request)) {
		return nil, x.noCommitError()
	}
	return x.valueOf, nil
}
