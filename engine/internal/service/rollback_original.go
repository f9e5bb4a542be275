package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// checkOtherSources rejects a rollback whose artifacts come from several
// deployments, unless all of them have the same settings as the first and need no
// approvals of their own.
func (s *Service) checkOtherSources(ctx context.Context, who Principal, r *redeployment) error {
	first, compatible := r.selection.Sources[0], true
	for _, source := range r.selection.Sources[1:] {
		original, defs, err := s.loadOriginalRun(ctx, who, r, source)
		if err != nil {
			return err
		}
		start, _, err := run.PrepareRedeploy(defs, original, *r.start.Redeploy)
		compatible = compatible && err == nil && source.Settings == first.Settings && len(start.Redeploy.Guards) == 0
	}
	if compatible {
		return nil
	}
	var commands []string
	for _, source := range slices.Backward(r.selection.Sources) {
		commands = append(commands, fmt.Sprintf("penstock rollback %s --to %s", r.plan.Environment, source.Run))
	}
	return requestErrorf(events.CodeConflict, "the earlier artifacts of %s were deployed separately, with their own settings or approvals, so nothing was started; restore them in this order: %s",
		r.plan.Environment, strings.Join(commands, ", then "))
}

// checkMayRedeploy returns an error unless a principal may retry a run.
func (s *Service) checkMayRedeploy(who Principal, st *run.State, d run.Definitions) error {
	if resource := workflows.RunOf(d.Workflow); !s.hasPermission(who, workflows.ActRunRetry, resource) {
		return requestErrorf(events.CodeDenied, "%s is not allowed to roll back or restart deployments of %s: %s", who.Name, st.Workflow, s.denialReason(who, workflows.ActRunRetry, resource))
	}
	return nil
}

// loadOriginalRun loads the records and definitions of the run that made a
// deployment, if the requester may retry that run.
func (s *Service) loadOriginalRun(ctx context.Context, who Principal, r *redeployment, source record.DeploymentEntry) (original run.Original, defs run.Definitions, err error) {
	st, _, d, err := s.loadRun(ctx, source.Run)
	if p, ok := errors.AsType[*answerError](err); ok && p.Code() == events.CodeNotFound {
		return original, defs, requestErrorf(events.CodeConflict, "the records of run %s, which deployed this version, are gone; start a new run for that version", source.Run)
	}
	if err != nil {
		return original, defs, err
	}
	if err := s.checkMayRedeploy(who, st, d); err != nil {
		return original, defs, err
	}
	if defs, err = s.Definitions(st.Catalog, d.Now.Digest, st.Workflow); err != nil {
		return original, defs, err
	}
	original.State, err = s.findRecord(ctx, source.Run, func(rec *record.Record) bool {
		i := slices.IndexFunc(rec.Tasks, func(t *events.Task) bool { return isDeployTaskFor(t, r.log.name, source) })
		if i >= 0 {
			original.Task = rec.Tasks[i]
		}
		return i >= 0
	})
	if err != nil {
		return original, defs, err
	}
	if original.State == nil {
		return original, defs, requestErrorf(events.CodeConflict, "run %s has no record of deploying %s to %s, so its settings are unknown; start a new run for that version",
			source.Run, events.ShortArtifact(source.Artifacts[0].Ref), r.plan.Environment)
	}
	for child := original.State; child.Parent != nil; child = original.Parents[len(original.Parents)-1] {
		parent, err := s.findRecord(ctx, child.Parent.Run, func(rec *record.Record) bool {
			return slices.ContainsFunc(rec.Events, func(e record.Emitted) bool { return e.Type == events.ChildStarted && e.Data.Child == child.ID })
		})
		if err != nil {
			return original, defs, err
		}
		if parent == nil {
			return original, defs, requestErrorf(events.CodeConflict, "the records of run %s are gone, so the approvals of this version are unknown; start a new run for that version", child.Parent.Run)
		}
		original.Parents = append(original.Parents, parent)
	}
	return original, defs, nil
}

// isDeployTaskFor reports whether a task carried out a deployment. An imported
// deployment may lack its path and grant.
func isDeployTaskFor(t *events.Task, environment string, d record.DeploymentEntry) bool {
	if t.Kind != "deploy" || t.Mode == events.ModeStatus || t.Environment == nil || t.Environment.Name != environment || t.With["undo"] != nil || t.With["action"] != nil {
		return false
	}
	if d.Path != "" {
		return t.State == d.Path && t.Fence.Grant == d.Grant && t.Issued.UnixMilli() <= d.LiveAt
	}
	return run.SameArtifact(record.Text(t.With["artifact"]), d.Artifacts[0].Ref)
}

// findRecord returns the state after the newest record of a run that matches, or nil.
func (s *Service) findRecord(ctx context.Context, id string, match func(*record.Record) bool) (*run.State, error) {
	entries, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, e := range slices.Backward(entries) {
		rec, err := record.Decode(e.Data)
		if err != nil {
			return nil, err
		}
		if match(rec) {
			return run.Load(rec.State)
		}
	}
	return nil, nil
}
