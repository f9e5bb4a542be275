package service

import (
	"cmp"
	"math"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// approversKey identifies the approvers that a run had for an environment at a time.
type approversKey struct {
	run, environment string
	at               int64
}

func (l *deploymentLog) approversKey(d record.DeploymentEntry, id string) approversKey {
	return approversKey{id, l.name, cmp.Or(d.LiveAt, d.EndedAt, math.MaxInt64)}
}

// maxCachedApprovers is how many lists of approvers are stored before the cache is cleared.
const maxCachedApprovers = 100_000

// approversOf returns the users whose approval in a run covered a deployment. The run is
// the deployment's own or an ancestor. The names in d.Change are not used, because they
// include approvals for other environments and lack deferred ones. The caller must not
// modify the result.
func (l *deploymentLog) approversOf(d record.DeploymentEntry, id string) ([]string, error) {
	key := l.approversKey(d, id)
	if users, cached := l.s.approversCache.get(key); cached {
		return users, nil
	}
	st, loaded := l.runs[id]
	var err error
	if !loaded { // not added to l.runs, because a search may read thousands
		st, err = l.s.loadRunState(l.ctx, id)
	}
	if st == nil && err == nil {
		st, _, err = l.s.loadArchivedRun(l.ctx, id)
	}
	var given []*run.Approval
	if st != nil && err == nil {
		given, err = l.s.approvalsAt(l.ctx, st, key.at)
	}
	if err != nil {
		return nil, err
	}
	users := approvers(given, l.name, key.at)
	if key.at != math.MaxInt64 { // a canary can get more approvals
		l.s.approversCache.put(key, users, 1, maxCachedApprovers)
	}
	return users, nil
}

// approvers returns the users whose approval counted for an environment at a time.
func approvers(given []*run.Approval, environment string, at int64) (users []string) {
	for _, a := range given {
		if a.Stale || len(a.About()) > 0 && !slices.Contains(a.About(), environment) {
			continue
		}
		for i, d := range a.Said {
			changed := slices.ContainsFunc(a.Said[i+1:], func(later run.Decision) bool { return later.User == d.User && later.Decision != events.Escalate })
			approves := d.Decision == events.Approve || d.Decision == events.Defer
			if approves && d.At <= at && !changed && !d.Stale && d.Lapsed == "" && !slices.Contains(users, d.User) {
				users = append(users, d.User)
			}
		}
	}
	return slices.Clip(users)
}
