package service

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

func TestUncertainty_LastsUntilRedeployed(t *testing.T) {
	web, job := record.Artifact{Name: "web", Ref: "sha256:1"}, record.Artifact{Name: "job", Ref: "sha256:2"}
	completed := func(a ...record.Artifact) record.DeploymentEntry {
		return record.DeploymentEntry{LiveAt: 1, Artifacts: a}
	}
	for name, c := range map[string]struct {
		next record.DeploymentEntry
		want string
	}{
		"in progress":      {record.DeploymentEntry{Status: events.DeploymentInProgress}, events.CommitUnknown},
		"failed":           {record.DeploymentEntry{Status: events.DeploymentFailed}, events.CommitUnknown},
		"undone":           {record.DeploymentEntry{LiveAt: 1, Undone: true}, events.CommitUnknown},
		"another artifact": {completed(job), events.CommitUnknown},
		"redeployed":       {completed(web), events.CommitLive},
		"stopped":          {completed(), events.CommitLive},
	} {
		h := &env.History{Live: []record.LiveArtifact{{Artifact: web}, {Artifact: job}},
			Recent: []record.DeploymentEntry{completed(web, job), {Unknown: true, Artifacts: []record.Artifact{web}}, c.next}}
		uncertain := newWorkerRegistry().uncertainty("shop", &events.EnvironmentView{}, h)
		if got := withUncertainty(events.CommitEnvironment{Status: events.CommitLive}, uncertain, h); got.Status != c.want {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}

// A server that has just started must not call a drifted version live for a minute.
func TestUncertainty_StartsWithFirstDifferentReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, h := newWorkerRegistry(), &env.History{}
		v := events.EnvironmentView{Artifact: "sha256:1", At: new(time.Now().Add(-time.Hour))}
		check := func(running, want string) {
			t.Helper()
			l.recordHello("default", events.Hello{Worker: "w/1", Targets: []events.TargetInfo{{Environment: "shop", Artifact: running, Instances: 1, Healthy: 1}}})
			got := withUncertainty(events.CommitEnvironment{Status: events.CommitLive}, l.uncertainty("shop", &v, h), h)
			if got.Uncertain != want || (got.Status == events.CommitLive) != (want == "") {
				t.Errorf("got %+v, want %q", got, want)
			}
		}
		check("sha256:0", events.UncertainUnconfirmed)
		time.Sleep(driftGracePeriod)
		check("sha256:0", events.UncertainDrift)
		check("sha256:1", "")
	})
}
