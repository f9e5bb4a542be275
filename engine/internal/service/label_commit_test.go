package service_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

const labeledImage = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: labeled}
spec:
  initial: image
  states:
    image: {task: image, with: {image: 'shop:1'}, next: ship, onFail: stopped}
    ship: {deploy: {environment: place, strategy: recreate, artifact: '${{ image.digest }}'}, next: guarded, onFail: stopped}
    guarded: {deploy: {environment: guarded, strategy: recreate, artifact: '${{ image.digest }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: guarded}
spec:
  target: {local: {}}
  require: [{name: known commit, expression: 'has(artifact.commit) && artifact.commit != ""'}]
`

func TestLabelCommit_IsShownButNotTrusted(t *testing.T) {
	t.Parallel()
	d := newTestEngine(t).newDeployWorker()
	d.asAdmin(events.VerbApply, events.Apply{ID: "labeled", Files: []events.SourceFile{{Name: "labeled.yaml", Content: labeledImage}}}, nil)
	digest, commit := "sha256:"+strings.Repeat("1", 64), strings.Repeat("a", 40)
	var r events.RunView
	d.asAdmin(events.VerbStart, events.StartRun{ID: "r", Workflow: "labeled"}, &r)
	d.awaitWaitReason(r.ID, "worker")
	d.asAdmin(events.VerbGet, events.GetRun{Run: r.ID}, &r)
	d.asWorker(events.VerbAttemptStart, events.StartRequest{Task: r.Tasks[0].ID, Run: r.ID, Worker: "w"})
	d.asWorker(events.VerbAttemptFinish, events.FinishRequest{Task: r.Tasks[0].ID, Run: r.ID, Worker: "w", Result: events.Result{Outcome: events.Succeeded,
		Outputs: map[string]any{"image": "shop@" + digest, "digest": digest, "tag": "1", "size": 1, "platforms": []string{}, "commit": commit},
		Facts:   map[string]any{events.FactLabelCommit: commit}}})
	d.completeDeploy(r.ID, digest)

	if _, h := d.awaitHistory(digest); len(h.Deployments) != 1 || h.Deployments[0].Commit != commit || h.Deployments[0].Repository != "" {
		t.Errorf("history: %+v", h.Deployments)
	}
	d.awaitWaitReason(r.ID, "rule")
	var list events.Environments
	d.asAdmin(events.VerbEnvironments, nil, &list)
	if !slices.ContainsFunc(list.Environments, func(e events.EnvironmentView) bool {
		return e.Name == "place" && len(e.Live) == 1 && e.Live[0].Commit == commit && (e.Artifact == "" || e.Commit == commit)
	}) {
		t.Errorf("environments: %+v", list)
	}
}
