package measures

import (
	"cmp"
	"slices"
)

// leadTime is how long one commit took to go live.
type leadTime struct {
	commit    *commitNode
	ms        int64
	fromStart bool // measured from the start of a run, because the commit time is unknown
}

// sources maps artifacts to the commits that they were built from.
type sources struct {
	builds    map[string][]startedBuild // by digest, oldest first
	graphs    map[string]commitGraph    // by repository
	unsourced map[string]*commitNode    // stand-ins for artifacts without a commit, by digest
}

// startedBuild is a build with the start time of its run.
type startedBuild struct {
	*Build
	started int64
}

func sourcesOf(runs []Run) *sources {
	s := &sources{map[string][]startedBuild{}, map[string]commitGraph{}, map[string]*commitNode{}}
	for i := range runs {
		r := &runs[i]
		for k, b := range r.Builds {
			if b.Artifact != "" {
				s.builds[b.Artifact] = append(s.builds[b.Artifact], startedBuild{&r.Builds[k], r.Started})
			}
			s.graph(b.Repository).addBuild(b, r.Started)
		}
	}
	for _, builds := range s.builds {
		slices.SortFunc(builds, func(a, b startedBuild) int {
			return cmp.Or(cmp.Compare(a.started, b.started), cmp.Compare(a.Commit, b.Commit))
		})
	}
	return s
}

func (s *sources) graph(repository string) commitGraph {
	if s.graphs[repository] == nil {
		s.graphs[repository] = commitGraph{}
	}
	return s.graphs[repository]
}

// resolve returns an artifact with the source that a build reported. Several commits
// can produce one digest: the commit that the deployment names comes first, and then
// the latest one that was built before the deployment began.
func (s *sources) resolve(a Artifact, began int64) Artifact {
	builds := s.builds[a.Digest]
	if len(builds) == 0 {
		return a
	}
	i := slices.IndexFunc(builds, func(b startedBuild) bool { return b.Commit == a.Commit })
	if i < 0 {
		later, _ := slices.BinarySearchFunc(builds, began+1, func(b startedBuild, t int64) int { return cmp.Compare(b.started, t) })
		i = max(0, later-1)
	}
	a.Repository, a.Commit = builds[i].Repository, builds[i].Commit
	return a
}

func (s *sources) commitOf(a Artifact) *commitNode {
	if a.Commit != "" {
		return s.graph(a.Repository).node(a.Commit)
	}
	if s.unsourced[a.Digest] == nil {
		s.unsourced[a.Digest] = &commitNode{}
	}
	return s.unsourced[a.Digest]
}

// setLeadTimes gives each deployment of one environment the lead times of the
// commits that it added. The deployments are in order.
func (s *sources) setLeadTimes(deployments []*judged) {
	deepest := map[string]int{} // by repository: the greatest depth that has been live, or 0 if unknown
	for _, d := range deployments {
		if d.Live == 0 {
			continue
		}
		for _, a := range d.artifacts() {
			head := s.commitOf(a)
			added := head.markLive(d.Environment)
			if len(added) == 0 {
				continue
			}
			before, deployedBefore := deepest[a.Repository]
			if deepest[a.Repository] = max(before, head.depth); head.depth == 0 {
				deepest[a.Repository] = 0
			}
			if d.Rollback {
				continue
			}
			if !deployedBefore { // the first deployment counts only its own commit, not the whole earlier history
				added = added[:1]
			}
			counted := d.addLeadTimes(added)
			if before > 0 {
				d.untimed += max(0, head.depth-before-counted)
			}
		}
	}
}

// addLeadTimes adds the lead times of a deployed commit and of its ancestors whose
// times are known, and returns how many it added.
func (d *judged) addLeadTimes(commits []*commitNode) (counted int) {
	for i, c := range commits {
		since := c.committed
		if i == 0 {
			since = cmp.Or(since, c.firstBuilt, d.run.Started)
		}
		if since > 0 {
			d.leads = append(d.leads, leadTime{c, max(0, d.Live-since), c.committed == 0})
			counted++
		}
	}
	return counted
}

// mergeLeadTimes returns the longest lead time of each commit in two lists.
func mergeLeadTimes(a, b []leadTime) []leadTime {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y leadTime) int { return cmp.Compare(y.ms, x.ms) })
	seen := map[*commitNode]bool{}
	return slices.DeleteFunc(all, func(l leadTime) bool {
		repeated := seen[l.commit]
		seen[l.commit] = true
		return repeated
	})
}
