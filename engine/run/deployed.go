package run

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// UnreadEnvironments returns the environment names that the workflow passes to
// deployed() and whose values the run has not read and pinned yet. s is nil if the
// run has not started.
func UnreadEnvironments(d Definitions, s *State) (names []string) {
	for _, ref := range d.Workflow.Reads {
		if ref[0] != workflows.DeployedScope || len(ref) < 2 || slices.Contains(names, ref[1]) {
			continue
		}
		if s == nil || s.Reads[ref[1]] == nil {
			names = append(names, ref[1])
		}
	}
	return names
}

// WithLiveVersions returns a copy of s for Inspect. For each environment that the
// expression p reads with deployed() and the run has not read yet, the copy holds
// the current live version.
func WithLiveVersions(s *State, p workflows.Program, live func(environment string) record.Values) *State {
	s = s.clone()
	for _, ref := range p.Refs() {
		if ref[0] == workflows.DeployedScope && len(ref) > 1 && s.Reads[ref[1]] == nil {
			setEntry(&s.Reads, ref[1], live(ref[1]))
		}
	}
	return s
}

// readRefs returns the values that an expression with these references reads. It
// pins the value of deployed() at its first read.
func (x *step) readRefs(extra map[string]any, refs [][]string) record.Values {
	for _, ref := range refs {
		if ref[0] != workflows.DeployedScope || len(ref) < 2 || x.s.Reads[ref[1]] != nil {
			continue
		}
		if version := x.in.Deployed[ref[1]]; version != nil {
			setEntry(&x.s.Reads, ref[1], version)
		}
	}
	return record.Cut(x.scopeLookup(extra), refs)
}

// checkDeployedReads returns an error if a task is waiting to promote an artifact
// that is missing from the result of deployed(). That result is pinned at its first
// read, so waiting cannot help.
func (x *step) checkDeployedReads(t *Task) *events.TaskError {
	deployments := x.deploymentsOf(t)
	if len(deployments) != 1 { // with several possible deployments, the run may never reach the faulty one
		return nil
	}
	artifacts := artifactData(deployments[0].body)
	for _, name := range sortedKeys(artifacts) {
		refs := artifacts[name].Refs()
		if len(refs) == 0 || slices.ContainsFunc(refs, func(ref []string) bool {
			return ref[0] != workflows.DeployedScope || len(ref) < 2 || x.s.Reads[ref[1]] == nil
		}) {
			continue
		}
		if v, err := x.evalData(name, artifacts[name], nil); err != nil || v == nil || v == "" {
			return &events.TaskError{Code: events.CodeRuleError, Message: fmt.Sprintf(
				"%s had no such artifact when this run read it with deployed(). Deploy it there first, then start a new run", refs[0][1])}
		}
	}
	return nil
}

// withoutNewReads keeps calls of deployed() from pinning their values until restore
// is called. Use it when evaluating the expressions of later states ahead of time.
func (x *step) withoutNewReads() (restore func()) {
	deployed := x.in.Deployed
	x.in.Deployed = nil
	return func() { x.in.Deployed = deployed }
}

// deployedScope returns the values of deployed() that the run has read.
func (x *step) deployedScope() map[string]any {
	scope := map[string]any{}
	for name, version := range x.s.Reads {
		scope[name] = map[string]any(version)
	}
	return scope
}

// sourceFromDeployed returns the source of an artifact that the run has read with
// deployed(). It is not marked Located, so no rule trusts it.
func (x *step) sourceFromDeployed(artifact string) (source record.Source, read bool) {
	for _, name := range sortedKeys(x.s.Reads) {
		version := x.s.Reads[name]
		if ref, _ := version["artifact"].(string); ref != "" && SameArtifact(ref, artifact) {
			source.Repository, _ = version["repository"].(string)
			source.Commit, _ = version["commit"].(string)
			return source, true
		}
	}
	return source, false
}
