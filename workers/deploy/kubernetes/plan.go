package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// plan returns the changes that the request would make in all clusters.
func (f clusterGroup) plan(ctx context.Context) (deploy.Plan, error) {
	p, sum := deploy.Plan{Changes: []deploy.Change{}}, sha256.New()
	for _, x := range f {
		changes, err := x.planChanges(ctx)
		if err != nil {
			return p, x.prefixClusterName(err)
		}
		for _, c := range changes {
			if len(f) > 1 {
				c.Object = x.cluster.name + ": " + c.Object
			}
			p.Changes = append(p.Changes, c.Change)
			if err := json.NewEncoder(sum).Encode([]any{x.environment, c.Action, c.Object, c.identity}); err != nil {
				return p, err
			}
		}
	}
	p.Digest = fmt.Sprintf("sha256:%x", sum.Sum(nil))
	return p, nil
}

// checkPlan fails if the request has a plan and would make other changes.
func (f clusterGroup) checkPlan(ctx context.Context) error {
	r := f[0].request
	if r.Plan == "" || r.Undo != "" || r.Redeploy != "" || !slices.ContainsFunc(f, func(x *clusterDeployment) bool { return !x.continuesRelease() }) {
		return nil
	}
	f[0].reporter.Progress("checking the plan")
	p, err := f.plan(ctx)
	if err != nil || p.Digest == r.Plan {
		return err
	}
	for _, c := range p.Changes {
		f[0].reporter.Note("the deployment would now " + c.Action + " " + c.Object)
	}
	return &deploy.Failure{Code: deploy.CodePlanChanged, Message: "the deployment no longer matches its plan, so nothing was changed; the cluster or the manifests have changed since, or the plan had other inputs; plan and approve it again"}
}

// plannedChange is a change with the content that the plan's digest covers.
type plannedChange struct {
	deploy.Change
	identity any
}

// renderInterval separates two renderings of a chart, so that timestamps differ.
const renderInterval = time.Second

// planChanges returns the changes in one cluster. It works on a copy of the record.
func (x *clusterDeployment) planChanges(ctx context.Context) ([]plannedChange, error) {
	store, err := loadRecord(ctx, x.cluster, x.envScope)
	if err != nil {
		return nil, err
	}
	p := newClusterDeployment(x.config, store, x.request, x.reporter, x.helm)
	p.planning, p.request.Fence = true, store.Fence
	if _, err := x.source.locate(ctx, x.helm); err != nil {
		return nil, err
	}
	p.source = new(*x.source)
	p.source.request.Values = map[string]string{} // a plan has the names of secrets, but not their values
	for name := range x.request.Secrets {
		p.source.request.Values[name] = ""
	}
	r, err := p.readRelease(ctx)
	if err != nil {
		return nil, err
	}
	d := &differ{}
	if r.isChart() { // values that differ between two renderings are random, and cannot be planned
		if !repeat.Pause(ctx, renderInterval) {
			return nil, context.Cause(ctx)
		}
		again, err := p.readRelease(ctx)
		if err != nil {
			return nil, err
		}
		d.findGenerated(slices.Concat(r.Objects, r.hooks()), slices.Concat(again.Objects, again.hooks()))
	}
	secret := p.source.buildSecret(x.cluster.namespace)
	if live := filterObjects(p.Releases[p.Now.Live].allObjects(), p.isEnvironmentSecret); secret != nil && len(live) > 0 &&
		slices.Equal(slices.Sorted(maps.Keys(mapField(live[0], "data"))), slices.Sorted(maps.Keys(x.request.Secrets))) {
		secret = live[0]
	}
	if err := p.completeRelease(ctx, r, secret); err != nil {
		return nil, err
	}
	changes, err := p.diffRelease(ctx, r, d)
	slices.SortStableFunc(changes, func(a, b plannedChange) int { return strings.Compare(a.Object, b.Object) })
	return changes, err
}

// diffRelease compares a release with the cluster.
func (x *clusterDeployment) diffRelease(ctx context.Context, r *release, d *differ) (changes []plannedChange, err error) {
	for _, o := range x.missingCRDs {
		changes = append(changes, d.describe(deploy.ChangeCreate, nil, o))
	}
	for _, o := range r.Objects {
		existing, err := x.cluster.getIfServed(ctx, keyOf(o))
		if err != nil {
			return nil, err
		}
		o = x.withHelmMetadata(r, o)
		switch {
		case x.isEnvironmentSecret(o): // the diffs of the workloads show its use
		case isJob(o):
			if _, reusable, _ := x.findJob(ctx, o); !reusable || r.runsBeforePods(o) {
				changes = append(changes, d.describe(deploy.ChangeRun, nil, o))
			}
		case existing == nil:
			changes = append(changes, d.describe(deploy.ChangeCreate, nil, o))
		default:
			keepRolloutSelector(r, o, existing)
			result, err := x.cluster.dryRun(ctx, o, existing)
			if err != nil {
				return nil, wrapAPIError(keyOf(o), err)
			}
			if c := d.describe(deploy.ChangeUpdate, existing, result); c.Diff != "" {
				changes = append(changes, c)
			}
		}
	}
	events := []string{"pre-upgrade", "post-upgrade"}
	if r.isChart() && r.Chart.Install {
		events = []string{"pre-install", "post-install"}
	}
	for _, o := range filterObjects(r.hooks(), func(o *object) bool { return hasHelmEvent(o, events...) }) {
		c, err := x.diffHook(ctx, o, d)
		if err != nil {
			return nil, err
		}
		if c.Diff != "" {
			changes = append(changes, c)
		}
	}
	leaving, err := x.findAllLeaving(ctx, r)
	for _, o := range leaving {
		c := plannedChange{Change: deploy.Change{Action: deploy.ChangeDelete, Object: displayName(o)}}
		if x.retainReason(o) != "" {
			c.Action = deploy.ChangeKeep
		}
		changes = append(changes, c)
	}
	return changes, err
}

// diffHook describes a hook that Helm will create. One without pods replaces the object
// of its last run, so that is an update.
func (x *clusterDeployment) diffHook(ctx context.Context, o *object, d *differ) (plannedChange, error) {
	if podSpecs(o) != nil {
		return d.describe(deploy.ChangeRun, nil, o), nil
	}
	existing, err := x.cluster.getIfServed(ctx, keyOf(o))
	if err != nil || existing == nil {
		return d.describe(deploy.ChangeCreate, nil, o), err
	}
	result, err := x.cluster.dryRun(ctx, o, existing)
	if err != nil { // Helm recreates the object, so its immutable fields may change
		result = o
	}
	return d.describe(deploy.ChangeUpdate, existing, result), nil
}

// findAllLeaving returns the objects that Penstock or Helm would delete for a release,
// unless they are retained.
func (x *clusterDeployment) findAllLeaving(ctx context.Context, r *release) ([]*object, error) {
	leaving, err := x.findObsolete(ctx, r)
	if err == nil && r.isChart() {
		var history helmHistory
		var more []*object
		if history, err = x.loadHelmHistory(ctx, r.Chart.Name); err == nil {
			more, err = x.findLeavingHelm(ctx, r.Chart.Name, history, r.Objects)
		}
		leaving = append(leaving, filterObjects(more, func(o *object) bool { return indexOf(leaving, o) < 0 })...)
	}
	return filterObjects(leaving, func(o *object) bool { return !x.isEnvironmentSecret(o) }), err
}

func displayName(o *object) string {
	return o.GetKind() + " " + strings.TrimPrefix(o.GetNamespace()+"/", "/") + cmp.Or(o.GetName(), "(unnamed)")
}
