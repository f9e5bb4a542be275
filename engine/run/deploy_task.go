package run

import (
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/workflows"
)

// coreVersionDeployTasks is the first core version in which rules, promotion and
// approvals cover the artifacts that are given as plain inputs of a deploy task. Earlier
// runs judged such a task by the artifact of another state.
const coreVersionDeployTasks = 18

// deployInputArtifacts returns the artifacts that a state gives to deploy tasks for an
// environment as plain inputs: with task: deploy, or under with of a deployment.
func (x *step) deployInputArtifacts(st *workflows.State, env string) (artifacts []string) {
	for _, w := range x.workIn(st, env, func(b *workflows.Body) bool { return b.Task == "deploy" || b.Deploy != nil }) {
		artifacts = append(artifacts, x.artifactInputs(w.body.Doing().With, env, w.scope())...)
	}
	return artifacts
}

// finallyArtifacts returns the artifacts that the finally tasks deploy to an
// environment, once the run has reached them.
func (x *step) finallyArtifacts(env string) (artifacts []string) {
	for _, t := range x.s.Tasks {
		if t.Closing && t.Deploys && t.Env == env {
			artifacts = append(artifacts, x.artifactInputs(x.taskActivity(t).With, env, map[string]any{})...)
		}
	}
	return artifacts
}

// artifactInputs evaluates the inputs artifact and artifacts. An unknown one is "".
func (x *step) artifactInputs(with map[string]*workflows.Data, env string, scope map[string]any) (artifacts []string) {
	if x.s.Core < coreVersionDeployTasks {
		return nil
	}
	scope["env"] = x.envScope(env)
	for _, name := range []string{"artifact", "artifacts"} {
		if with[name] == nil {
			continue
		}
		v, err := x.evalData(name, with[name], scope)
		switch named, isMap := v.(map[string]any); {
		case err != nil:
			artifacts = append(artifacts, "")
		case isMap:
			for _, key := range sortedKeys(named) {
				artifacts = append(artifacts, strings.TrimSpace(record.Text(named[key])))
			}
		default:
			artifacts = append(artifacts, strings.TrimSpace(record.Text(v)))
		}
	}
	return artifacts
}
