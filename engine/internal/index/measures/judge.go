package measures

import (
	"cmp"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
)

// Soon is the period after a deployment in which a repair marks it as failed.
const Soon = 24 * time.Hour

// judged is a deployment with its outcome.
type judged struct {
	Deployment
	run     *Run
	names   string // the names of all of the deployment's artifacts
	version string // the names and digests of all of the deployment's artifacts
	nth     int    // how many times the same run had already deployed this version to the environment
	rework  bool   // whether the deployment was an unplanned repair
	restart bool   // an earlier Penstock release restarted the environment by retrying the run

	leads    []leadTime // lead times of the commits that the deployment added
	untimed  int        // number of added commits without a lead time
	recovery int64      // milliseconds until the failed deployment was rolled back or repaired; -1 for none
}

// at returns the time at which the deployment is counted.
func (d *judged) at() int64 { return cmp.Or(d.Live, d.Served, d.Began) }

// broken reports whether the deployment failed and has not been restored.
func (d *judged) broken() bool { return d.Failed && d.Restored == 0 }

// judge determines the outcome of each deployment. It considers all runs, because
// users who cannot read a run still see its deployments in the environment's
// history.
func judge(runs []Run) []*judged {
	src := sourcesOf(runs)
	all := deploymentsOf(runs, src)
	byID := map[string]*judged{}
	environments := map[string][]*judged{}
	lines := map[[2]string][]*judged{} // consecutive deployments by environment and repository
	for _, d := range all {
		if d.ID != "" {
			byID[d.ID] = d
		}
		if d.Served == 0 {
			continue
		}
		key := [2]string{d.Environment, d.Repository}
		if line := lines[key]; len(line) > 0 && d.repeats(line[len(line)-1]) {
			d.restart = true
			continue
		}
		lines[key], environments[d.Environment] = append(lines[key], d), append(environments[d.Environment], d)
	}
	for _, deployments := range environments {
		src.setLeadTimes(deployments)
		blameRollbacks(deployments, byID)
	}
	for _, line := range lines {
		judgeSequence(line)
	}
	return slices.DeleteFunc(all, func(d *judged) bool { return d.restart })
}

// deploymentsOf returns the deployments of all runs, oldest first.
func deploymentsOf(runs []Run, src *sources) (all []*judged) {
	for i := range runs {
		nth := map[[2]string]int{}
		for _, d := range runs[i].Deployments {
			j := &judged{Deployment: d, run: &runs[i], recovery: -1}
			artifacts := d.artifacts()
			for k, a := range artifacts {
				artifacts[k] = src.resolve(a, d.Began)
				j.names, j.version = j.names+a.Name+" ", j.version+a.Name+"="+a.Digest+" "
			}
			j.setArtifacts(artifacts)
			what := [2]string{d.Environment, j.version}
			if j.nth = nth[what]; d.Served > 0 {
				nth[what]++
			}
			all = append(all, j)
		}
	}
	slices.SortStableFunc(all, func(a, b *judged) int { return cmp.Or(cmp.Compare(a.at(), b.at()), cmp.Compare(a.run.ID, b.run.ID)) })
	return all
}

// repeats reports whether an imported deployment only restarted the one before it.
func (d *judged) repeats(previous *judged) bool {
	return d.ID == "" && d.run == previous.run && d.version == previous.version && previous.Live > 0 && !previous.Failed && !d.Failed
}

// blameRollbacks marks the deployments that completed rollbacks have reverted as
// failed. The deployments are those of one environment, in order.
func blameRollbacks(deployments []*judged, byID map[string]*judged) {
	firstLive := map[string]int64{} // by digest
	for i, d := range deployments {
		if d.Live == 0 {
			continue
		}
		for _, a := range d.artifacts() {
			if _, known := firstLive[a.Digest]; !known && !d.Rollback {
				firstLive[a.Digest] = d.Live
			}
		}
		if !d.Rollback {
			continue
		}
		requested, replaced := byID[d.Reverts], d.predecessor(deployments[:i]) // these differ if another version went live while the rollback waited
		if replaced != nil && (replaced.version == d.version && replaced != requested || requested != nil && requested.at() > replaced.at()) {
			replaced = nil
		}
		for _, reverted := range []*judged{requested, replaced} {
			if reverted == nil || reverted.Served == 0 || reverted.Rollback && d.newest(firstLive) > reverted.newest(firstLive) { // reverting a rollback to a newer version is a roll forward, not a failure
				continue
			}
			reverted.Failed, reverted.Restored = true, cmp.Or(reverted.Restored, d.Live)
		}
	}
}

// predecessor returns the latest deployment in earlier that was still live with an
// artifact that d replaces, or nil.
func (d *judged) predecessor(earlier []*judged) *judged {
	for _, e := range slices.Backward(earlier) {
		for _, a := range e.artifacts() {
			sameSlot := func(b Artifact) bool {
				return a.Name == b.Name && (a.Name != "" || a.Repository == b.Repository || a.Repository == "" || b.Repository == "")
			}
			if e.Live > 0 && !e.Failed && slices.ContainsFunc(d.artifacts(), sameSlot) {
				return e
			}
		}
	}
	return nil
}

// newest returns when the newest artifact of d first went live.
func (d *judged) newest(firstLive map[string]int64) (at int64) {
	for _, a := range d.artifacts() {
		at = max(at, firstLive[a.Digest])
	}
	return at
}

// judgeSequence determines the outcome of consecutive deployments from those that
// followed them.
func judgeSequence(line []*judged) {
	first := map[string]int64{}   // when each version was first deployed
	there := map[string]*judged{} // the latest deployment that did not fail, by artifact names
	var last *judged
	for _, d := range line {
		since, known := first[d.version]
		if !known {
			since = d.at()
			first[d.version] = since
		}
		back := there[d.names] != nil && known && since < first[there[d.names].version]
		if d.Order == record.OrderOlder || d.Order == record.OrderNewer {
			back = d.Order == record.OrderOlder
		}
		repair := !d.Rollback && (back || d.Glass || d.run.Hotfix)
		d.rework = d.Rollback
		if last != nil {
			if repair && d.Live > 0 && !last.Failed && d.at()-last.at() <= Soon.Milliseconds() {
				last.Failed = true
			}
			d.rework = d.rework || repair || last.broken()
			if last.broken() && d.Live > 0 {
				last.Restored = d.Live
			}
		}
		if last == nil || d.Live > 0 || !last.broken() { // keep tracking an earlier failure until a deployment goes live
			last = d
		}
		if !d.Failed {
			there[d.names] = d
		}
	}
	for _, d := range line {
		if d.Failed && d.Restored > 0 {
			d.recovery = max(0, d.Restored-d.at())
		}
	}
}
