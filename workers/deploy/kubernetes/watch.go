package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Running implements driver.Environment. It sums the status of all clusters.
func (f clusterGroup) Running(ctx context.Context) (all events.TargetInfo, err error) {
	for _, x := range f {
		if err == nil {
			err = x.addLiveStatus(ctx, &all)
		}
	}
	return all, err
}

// addLiveStatus adds the status of the live release in this cluster to all.
func (m *recordStore) addLiveStatus(ctx context.Context, all *events.TargetInfo) error {
	live := m.Releases[m.Now.Live]
	if live == nil { // the release was removed
		return nil
	}
	if all.Artifact == "" {
		all.Artifact = live.Artifact
	}
	named := map[string]string{}
	for _, a := range live.Artifacts {
		named[a.reportedName()] = a.Ref
	}
	for _, o := range live.Objects {
		if !live.isArtifactWorkload(o) || o.GetKind() == "Job" || o.GetKind() == "CronJob" {
			continue
		}
		existing, err := m.cluster.get(ctx, keyOf(o))
		if err != nil {
			return err
		}
		if existing == nil {
			continue
		}
		for _, a := range live.Artifacts {
			switch image := driftedImage(o, existing, a.Ref); {
			case image == "":
			case a.Ref == live.Artifact:
				all.Artifact, named[a.reportedName()] = image, image
			default:
				named[a.reportedName()] = image
				all.Changed = cmp.Or(all.Changed, fmt.Sprintf("%s runs %s instead of %s", keyOf(o), events.ShortArtifact(image), events.ShortArtifact(a.Ref)))
			}
		}
		if live.Artifact != "" && !m.ownsObject(existing) {
			all.Changed = cmp.Or(all.Changed, keyOf(o).String()+" was replaced outside Penstock")
		}
		all.Changed = cmp.Or(all.Changed, describeDrift(existing))
		want, ready := replicaCounts(existing)
		if outdated := countOutdatedPods(existing); outdated > 0 {
			ready = min(ready, want-outdated)
			all.Changed = cmp.Or(all.Changed, fmt.Sprintf("%d of %d pods of %s run an earlier version", outdated, want, keyOf(o)))
		}
		all.Instances += int(want)
		all.Healthy += int(min(want, ready))
	}
	delete(named, "")
	all.Artifacts = cmp.Or(all.Artifacts, events.JoinArtifacts(named))
	return nil
}

// describeDrift names the field manager that has changed a workload's containers
// since it was deployed, or returns "". Autoscalers and restarts change other fields
// and are ignored.
func describeDrift(existing *object) string {
	var deployed time.Time
	fields := existing.GetManagedFields()
	for _, f := range fields {
		if f.Manager == managerOf(existing) && f.Time != nil && f.Time.Time.After(deployed) {
			deployed = f.Time.Time
		}
	}
	for _, f := range fields {
		if f.Manager != managerOf(existing) && f.Subresource == "" && f.Time != nil && !f.Time.Time.Before(deployed) && f.FieldsV1 != nil && strings.Contains(f.FieldsV1.GetRawString(), `"f:containers"`) {
			return fmt.Sprintf("%s was changed with %s", keyOf(existing), f.Manager)
		}
	}
	return ""
}

// driftedImage returns the image that a workload runs instead of the deployed one,
// or "".
func driftedImage(o, existing *object, artifact string) string {
	now := containerImages(existing)
	for i, image := range containerImages(o) {
		if image == artifact && i < len(now) && now[i] != artifact {
			return now[i]
		}
	}
	return ""
}
