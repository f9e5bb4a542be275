package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/targets"
	"github.com/penstock-cd/penstock/workflows"
)

// redeployment is a rollback or restart that has passed every check and can start.
type redeployment struct {
	log       *deploymentLog
	spec      *workflows.Environment
	selection env.Selection
	defs      run.Definitions // definitions of the run that made the original deployment
	start     record.Start
	plan      events.RollbackPlan
}

func (s *Service) planRollback(ctx context.Context, who Principal, req events.PlanRollback) (*events.RollbackPlan, error) {
	r, err := s.prepareRedeployment(ctx, who, events.KindRollback, req.Environment, req.To)
	if err != nil {
		return nil, err
	}
	return &r.plan, nil
}

func (s *Service) rollBackEnvironment(ctx context.Context, who Principal, req events.RollbackEnvironment) (*events.Redeployment, error) {
	return s.redeploy(ctx, who, events.KindRollback, req)
}

func (s *Service) restartEnvironment(ctx context.Context, who Principal, req events.RestartEnvironment) (*events.Redeployment, error) {
	return s.redeploy(ctx, who, events.KindRestart, events.RollbackEnvironment{ID: req.ID, Environment: req.Environment, Reason: req.Reason, Secrets: req.Secrets})
}

// redeploy starts a rollback or restart. A repeated request returns the same run.
func (s *Service) redeploy(ctx context.Context, who Principal, kind string, req events.RollbackEnvironment) (*events.Redeployment, error) {
	id := record.Derive(kind, who.Kind, who.Name, req.ID, req.Environment)
	if st, err := s.loadRunState(ctx, id); err != nil || st != nil {
		return s.repeatRedeployment(ctx, who, st, err)
	}
	r, err := s.prepareRedeployment(ctx, who, kind, req.Environment, req.To)
	if err != nil {
		return nil, err
	}
	name := r.plan.Environment
	if req.Expect != "" && req.Expect != r.plan.ID {
		return nil, requestErrorf(events.CodeConflict, "%s has changed since the rollback was planned, so nothing was started; review the new plan and try again", name)
	}
	if req.Hold && !r.plan.MayHold {
		return nil, requestErrorf(events.CodeDenied, "%s is not allowed to hold %s, so nothing was started: %s", who.Name, name, s.denialReason(who, workflows.ActEnvHold, workflows.EnvironmentOf(req.Environment)))
	}
	r.start.Run, r.start.Redeploy.Reason = id, req.Reason
	if err := s.addSecretInputs(ctx, who, r, req.Secrets); err != nil {
		return nil, err
	}
	if req.Hold {
		request := events.HoldEnvironment{ID: record.RollbackHold + id, Environment: req.Environment, Reason: "rollback " + id + prefixIfSet(", ", req.Reason)}
		answer, err := holdHandler(record.InEnvHold)(s, ctx, who, request)
		if err = cmp.Or(err, errorUnlessApplied(answer)); err != nil {
			return nil, err
		}
		r.start.Redeploy.Hold = request.ID
	}
	view, err := s.startRun(ctx, who, req.ID, r.start)
	if p, ok := errors.AsType[*answerError](err); ok && req.Hold {
		p.answer.Reason += fmt.Sprintf("; %s stays held until penstock environments unhold %s", name, name)
	}
	if err != nil {
		return nil, err
	}
	return &events.Redeployment{Run: *view, Plan: r.plan}, nil
}

// repeatRedeployment responds to a request whose run has already started.
func (s *Service) repeatRedeployment(ctx context.Context, who Principal, st *run.State, err error) (*events.Redeployment, error) {
	if err != nil {
		return nil, err
	}
	view, err := s.runDetails(ctx, who, st.ID, false)
	if err != nil {
		return nil, err
	}
	r := st.Redeploy
	log, sel := s.newDeploymentLog(ctx, r.Environment, s.o.Index.Environment(r.Environment)), env.Selection{Artifacts: r.Artifacts}
	for d := range log.all() {
		if d.ID == r.Current {
			sel.Current = &d
		}
		if d.ID == r.Target {
			sel.Sources = append(sel.Sources, d)
		}
		if len(sel.Sources) > 0 && (r.Current == "" || sel.Current != nil) {
			break
		}
	}
	out := &events.Redeployment{Run: *view, Plan: events.RollbackPlan{Environment: s.displayName(r.Environment)}}
	if len(sel.Sources) > 0 {
		err = log.describeVersions(&out.Plan, sel, s.runReadFilter(who))
	}
	return out, cmp.Or(log.err, err)
}

// addSecretInputs masks the secret inputs that the deployment reads and stores their values.
func (s *Service) addSecretInputs(ctx context.Context, who Principal, r *redeployment, values map[string]string) error {
	if missing := slices.DeleteFunc(slices.Clone(r.plan.Secrets), func(name string) bool { return values[name] != "" }); len(missing) > 0 {
		return missingSecretsError("secret inputs are deleted when a run ends; provide these again", missing)
	}
	given := record.Values{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if in := r.defs.Workflow.Spec.Inputs[name]; in == nil || !in.Secret {
			return requestErrorf(events.CodeInvalid, "workflow %s has no secret input %q", r.start.Workflow, name)
		}
		given[name] = values[name]
	}
	masked, err := s.maskSecretInputs(ctx, who, workflows.ActRunRetry, r.start.Run, r.defs.Workflow, given)
	maps.Copy(r.start.Inputs, masked)
	return err
}

// prepareRedeployment selects the version and checks everything that can be known
// before the run starts. It changes nothing.
func (s *Service) prepareRedeployment(ctx context.Context, who Principal, kind, name, to string) (*redeployment, error) {
	r, err := s.selectVersion(ctx, who, kind, name, to)
	if err != nil {
		return nil, err
	}
	source := r.selection.Sources[0]
	original, defs, err := s.loadOriginalRun(ctx, who, r, source)
	if err != nil {
		return nil, err
	}
	r.defs = defs
	if err := s.checkOtherSources(ctx, who, r); err != nil {
		return nil, err
	}
	kindOfTarget, settings := environmentTarget(r.spec)
	strategy, _ := original.Task.With["strategy"].(string)
	spec := *r.start.Redeploy
	spec.Restores, spec.Target, spec.Artifacts, spec.Settings, spec.EventAt = source.Origin(), source.ID, r.selection.Artifacts, source.Settings, source.EventAt
	spec.Restarts, spec.Strategy = r.selection.Restarts, targets.RollbackStrategy(kindOfTarget, settings, strategy)
	if r.selection.Current != nil {
		spec.Current = r.selection.Current.ID
	}
	if r.start, r.plan.Secrets, err = run.PrepareRedeploy(r.defs, original, spec); err != nil {
		return nil, requestErrorf(events.CodeConflict, "cannot repeat the deployment of run %s: %v; start a new run for that version", source.Run, err)
	}
	if err := s.checkDeployable(ctx, r, original.Task); err != nil {
		return nil, err
	}
	preview := record.Input{Kind: record.InStart, Start: new(r.start)}
	preview.Start.Run, preview.Start.Core = "preview", run.CoreVersion
	s.setSender(&preview, who)
	if a := run.PreviewRedeploy(r.defs, preview, s.o.Owner.Now(), &r.plan); a.Status != events.StatusApplied {
		return nil, requestErrorf(a.Code, "%s", a.Reason)
	}
	return r, s.completePlan(ctx, who, r)
}

// selectVersion chooses the version to roll back to or restart. It reads the
// environment's own latest record, which unlike the index is never stale.
func (s *Service) selectVersion(ctx context.Context, who Principal, kind, name, to string) (*redeployment, error) {
	if flag, in, ok := workflows.CutFlagPlace(s.displayName(name)); ok {
		return nil, requestErrorf(events.CodeInvalid, "%s is a feature flag, which has no versions; use penstock flags off %s --environment %s", s.displayName(name), flag, in)
	}
	if err := s.checkEnvironmentExists(name); err != nil {
		return nil, err
	}
	spec, called := s.o.Definitions.Current().Environment(name), s.displayName(name)
	if spec == nil {
		return nil, requestErrorf(events.CodeConflict, "environment %s no longer exists; define it again first", called)
	}
	if reason := run.RollbackDisabled(spec); reason != "" {
		return nil, requestErrorf(events.CodeConflict, "%s", reason)
	}
	stored, _, err := s.o.Owner.State(ctx, record.Environment, name)
	if err != nil {
		return nil, err
	}
	state, _ := stored.(*env.Environment)
	r := &redeployment{log: s.newDeploymentLog(ctx, name, state), spec: spec, plan: events.RollbackPlan{Environment: called}}
	if to == "" {
		if err := r.checkHolderReports(); err != nil {
			return nil, err
		}
	}
	selector := env.Selector{Spec: spec, History: r.log.history, Deployments: r.log.all(), Marked: func(artifact string) bool { return len(s.blockingMarks(name, artifact)) > 0 }}
	previous := kind == events.KindRollback
	switch {
	case kind == events.KindRestart:
		r.selection, err = selector.Live()
	case to == "":
		r.selection, err = selector.Previous()
	default:
		r.selection, err = selector.ByID(to)
		plain, plainErr := selector.Previous()
		previous = err == nil && plainErr == nil && plain.Sources[0].Origin() == r.selection.Sources[0].Origin() && len(plain.Artifacts) == len(r.selection.Artifacts)
	}
	r.start.Redeploy = &record.Redeploy{Kind: kind, Environment: name, Previous: previous}
	if current := r.selection.Current; err != nil && current != nil { // report a missing permission first, because the selection error's advice would not help that user
		if st, _, d, err := s.loadRun(ctx, current.Run); err == nil {
			if err := s.checkMayRedeploy(who, st, d); err != nil {
				return nil, err
			}
		}
	}
	switch {
	case r.log.err != nil:
		return nil, r.log.err
	case errors.Is(err, env.ErrAmbiguous):
		return nil, requestErrorf(events.CodeInvalid, "several runs or deployments in %s start with %q; use more characters of the ID", called, to)
	case err != nil && to != "":
		return nil, notFoundErrorf(events.MissingDeployment, "no completed deployment to %s matches %q; penstock history %s lists them", called, to, called)
	case err != nil && (kind == events.KindRestart || r.selection.Current == nil):
		return nil, notFoundErrorf(events.MissingDeployment, "nothing has been deployed to %s yet", called)
	case err != nil && r.selection.Current.Status == events.DeploymentInProgress:
		return nil, notFoundErrorf(events.MissingDeployment, "%s has no earlier version to roll back to; to stop the deployment that is in progress, use penstock cancel %s", called, r.selection.Current.Run)
	case err != nil:
		return nil, notFoundErrorf(events.MissingDeployment, "%s has no earlier version%s to roll back to, apart from any that were rolled back or marked as bad; deploy a fix, or choose a version from penstock history %s with --to",
			called, prefixIfSet(" of ", unnamedImage(r.selection.Current)), called)
	}
	return r, nil
}

// unnamedImage returns the repository of the one image that a deployment set on a
// target that matches images, or "".
func unnamedImage(d *record.DeploymentEntry) string {
	if len(d.Artifacts) != 1 || d.Artifacts[0].Name != "" || d.Artifacts[0].Image == "" {
		return ""
	}
	return targets.ImageRepository(d.Artifacts[0].Ref)
}

// checkHolderReports rejects a rollback or restart if the lock holder got the lock
// before Penstock was upgraded and has since deployed. Such a run reports its
// deployment only when it releases the lock, so the history is incomplete.
func (r *redeployment) checkHolderReports() error {
	state := r.log.state
	if state == nil || state.Holder == nil {
		return nil
	}
	holder, err := r.log.runState(state.Holder.Run)
	if err != nil || holder == nil {
		return err
	}
	grant := holder.Grants[r.log.name]
	if _, reports := holder.Tracked[r.log.name]; reports || grant == 0 ||
		!slices.ContainsFunc(holder.Effects, func(e *run.Effect) bool { return e.Deploys && e.Env == r.log.name && e.Grant == grant }) {
		return nil
	}
	return requestErrorf(events.CodeConflict, "run %[1]s was deploying to %[2]s before Penstock was upgraded, so the current version is unknown; "+
		"use penstock cancel %[1]s, which undoes a canary, or choose a version from penstock history %[2]s with --to", holder.ID, r.plan.Environment)
}

// checkDeployable rejects a version that the environment, as it is defined now, cannot take.
func (s *Service) checkDeployable(ctx context.Context, r *redeployment, task *events.Task) error {
	name := r.plan.Environment
	kind, _ := environmentTarget(r.spec)
	for _, secret := range slices.Sorted(maps.Keys(task.Environment.Secrets)) {
		if r.spec.Spec.Secrets[secret] == "" {
			return requestErrorf(events.CodeConflict, "this version needs the secret %q, which %s no longer defines; add it to the environment's secrets first", secret, name)
		}
	}
	for _, a := range r.selection.Artifacts {
		short := events.ShortArtifact(a.Ref)
		if marks := s.blockingMarks(r.log.name, a.Ref); len(marks) > 0 && r.start.Redeploy.Kind == events.KindRollback {
			return requestErrorf(events.CodeConflict, "%s marked %s as bad (%s); choose another version, or clear the mark", marks[0].By, short, marks[0].Reason)
		}
		if _, same := task.Environment.Target[kind]; !same { // check compatibility only if the kind of target has changed since the original deployment
			if why := targets.Artifact(kind, a.Ref); why != "" {
				return requestErrorf(events.CodeConflict, "%s cannot take %s anymore: %s; start a new run for that version", name, short, why)
			}
		}
		deleted, err := s.artifactDeleted(ctx, a.Ref)
		if err != nil {
			return err
		}
		if deleted {
			return requestErrorf(events.CodeConflict, "artifact %s was deleted from the store, so nothing was changed; build it again with a new run%s, or choose another version with --to",
				short, prefixIfSet(" for commit ", shortCommit(a.Source.Commit)))
		}
	}
	return nil
}

// artifactDeleted reports whether the store once had an artifact and deleted it.
// Images, and artifacts that were never stored, are left to the worker.
func (s *Service) artifactDeleted(ctx context.Context, artifact string) (bool, error) {
	if !fullDigestPattern.MatchString(artifact) {
		return false, nil
	}
	store, err := s.workJS.ObjectStore(ctx, events.BucketBlobs)
	if err != nil {
		return false, err
	}
	info, err := store.GetInfo(ctx, artifact, jetstream.GetObjectInfoShowDeleted())
	if errors.Is(err, jetstream.ErrObjectNotFound) {
		return false, nil
	}
	return err == nil && info.Deleted, err
}

// environmentTarget returns the kind and settings of an environment's target.
func environmentTarget(spec *workflows.Environment) (kind string, settings map[string]any) {
	for kind, value := range spec.Spec.Target {
		settings, _ = value.(map[string]any)
		return kind, settings
	}
	return "", nil
}
