package service

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// stopEnvironment stops what is deployed in an environment. It starts a single-state
// run under the workflow that deployed it, so the same rules, policies, windows and
// lock apply.
func (s *Service) stopEnvironment(ctx context.Context, who Principal, req events.StopEnvironment) (*events.RunView, error) {
	cat := s.o.Definitions.Current()
	e := s.o.Index.Environment(req.Environment)
	switch {
	case e == nil && cat.Environments[req.Environment] == nil:
		return nil, s.environmentNotFound(req.Environment)
	case e == nil || e.Deployed == nil || e.Deployed.Artifact == "":
		return nil, requestErrorf(events.CodeConflict, "nothing is deployed in %s", s.displayName(req.Environment))
	case cat.Environments[req.Environment] == nil:
		return nil, requestErrorf(events.CodeConflict, "environment %s is no longer defined, so its target is unknown; apply its definition again, then retry", s.displayName(req.Environment))
	}
	st, _, d, err := s.loadRun(ctx, e.Deployed.Run)
	if err != nil {
		return nil, err
	}
	if !s.hasPermission(who, workflows.ActRunRetry, workflows.RunOf(d.Workflow)) {
		return nil, requestErrorf(events.CodeDenied, "%s is not allowed to stop what %s deploys: that requires the permission %s", who.Name, st.Workflow, workflows.ActRunRetry)
	}
	effect, _ := replacedDeployment{deployment: e.Deployed}.findEffect(st, e.Name)
	req.Environment = s.displayName(req.Environment)
	doc, err := newStopWorkflow(e.Deployed.Artifact, deploymentPool(d.Workflow, effect), st.Workflow, req)
	if err != nil {
		return nil, err
	}
	catalog, err := s.o.Definitions.Beside(ctx, st.Workflow, doc)
	if err != nil {
		return nil, s.wrapStoreFull("nothing was stopped", err)
	}
	return s.startRun(ctx, who, req.ID, record.Start{Run: record.Derive("stop", who.Kind, who.Name, req.ID, req.Environment),
		Workflow: st.Workflow, Catalog: catalog, Inputs: record.Values{"reason": req.Reason}})
}

// deploymentPool returns the worker pool that made a deployment.
func deploymentPool(w *workflows.Workflow, e *run.Effect) string {
	if e == nil || w.Spec.States[e.State] == nil {
		return ""
	}
	st := w.Spec.States[e.State]
	if _, branch, inner := strings.Cut(e.Path, "."); inner && st.Parallel[branch] != nil {
		return st.Parallel[branch].Pool
	}
	if st.ForEach != nil && st.ForEach.Do != nil {
		return st.ForEach.PoolOf(e.Member)
	}
	return st.Pool
}

// newStopWorkflow returns a workflow that stops or removes an artifact in an
// environment. A worker that does not support this leaves the artifact running and
// reports it in its outputs.
func newStopWorkflow(artifact, pool, name string, req events.StopEnvironment) ([]byte, error) {
	if strings.Contains(artifact, "${{") {
		return nil, requestErrorf(events.CodeConflict, "the artifact deployed in %s has a name that cannot be used in a workflow: %q", req.Environment, artifact)
	}
	action := "stop"
	if req.Remove {
		action = "remove"
	}
	type object = map[string]any
	stop := object{
		"deploy":       object{"environment": req.Environment, "strategy": "recreate", "artifact": artifact, "with": object{"action": action}},
		"startTimeout": "10m", "timeout": "10m",
		"transitions": []any{object{"to": "stopped", "when": "outcome == 'succeeded' && stop.artifact == ''"}, object{"to": "failed"}},
	}
	if pool != "" {
		stop["pool"] = pool
	}
	return json.Marshal(object{"apiVersion": "penstock/v1", "kind": "Workflow", "metadata": object{"name": name},
		"spec": object{"title": action + " " + req.Environment, "initial": "stop", "inputs": object{"reason": object{"type": "string"}},
			"states": object{"stop": stop, "stopped": object{"final": "succeeded"}, "failed": object{"final": "failed"}}}})
}
