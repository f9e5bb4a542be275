package kubernetes

import (
	"fmt"
	"testing"
)

func TestSkipOneTimeWork(t *testing.T) {
	objects, err := decodeObjects([]byte(`apiVersion: v1
kind: List
items:
- {apiVersion: batch/v1, kind: Job, metadata: {name: migrate}}
- {apiVersion: v1, kind: Pod, metadata: {name: seed, annotations: {helm.sh/hook: pre-upgrade}}}
- {apiVersion: v1, kind: Pod, metadata: {name: plain}}
- {apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}}
`))
	if err != nil {
		t.Fatal(err)
	}
	r := &release{Objects: objects}
	if got := r.skipOneTimeWork(); len(got) != 2 || got[0].Name != "migrate" || got[1].Name != "seed" {
		t.Errorf("skipped %v", got)
	}
	x := &clusterDeployment{recordStore: &recordStore{environmentRecord: environmentRecord{Releases: map[string]*release{"r": r}}}}
	if jobs := r.pendingJobs(); len(jobs) > 0 {
		t.Errorf("Jobs would run: %v", jobs)
	}
	applied, err := x.buildObjects(t.Context(), releaseState{Live: "r"}, false)
	var names []string
	for _, o := range applied {
		names = append(names, o.GetName())
	}
	if err != nil || fmt.Sprint(names) != "[plain nightly]" {
		t.Errorf("applied %v, %v", names, err)
	}
}
