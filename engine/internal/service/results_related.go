package service

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// evidenceSet gathers the evidence about some artifacts from the runs that handled them.
type evidenceSet struct {
	s       *Service
	ctx     context.Context
	reads   func(workflow string) bool
	digests []string

	runs    []*runEvidence
	tasks   []taskEvidence
	seen    map[string]bool
	built   map[string]bool // the digests whose build was found
	denied  bool            // the caller may not read a related run
	partial bool            // a related run is no longer stored, or there are too many
	err     error
}

// Limits on the runs that one evidenceSet reads.
const (
	maxRelatedRuns = 200
	maxOriginRuns  = 3 // for each promoted artifact
)

func (s *Service) newEvidenceSet(ctx context.Context, reads func(string) bool, artifacts []string) *evidenceSet {
	set := &evidenceSet{s: s, ctx: ctx, reads: reads, seen: map[string]bool{}, built: map[string]bool{}}
	for _, a := range artifacts {
		set.digests = append(set.digests, events.ArtifactDigest(a))
	}
	return set
}

// load returns the evidence of a related run, or nil if it is not available.
func (set *evidenceSet) load(id string) *runEvidence {
	if set.err != nil || id == "" {
		return nil
	}
	e, err := set.s.loadEvidence(set.ctx, id)
	switch {
	case err != nil:
		set.err = err
	case e == nil:
		set.partial = true
	case !set.reads(e.workflow):
		set.denied = true
	default:
		return e
	}
	return nil
}

// addFamily adds a run with its descendants and ancestors, and those of their other
// children and starters that built one of the artifacts. If deployedAt is not 0, it
// leaves out what was redone after that time, which may be about other artifacts.
func (set *evidenceSet) addFamily(e *runEvidence, deployedAt int64) {
	if e == nil || set.seen[e.id] {
		return
	}
	line := []*runEvidence{e}
	for len(line) < maxStarterDepth {
		parent := set.load(line[0].parent)
		if parent == nil {
			break
		}
		line = slices.Insert(line, 0, parent)
	}
	set.addTree(line[0], "", line[1:], deployedAt)
	if starter := line[0].starter; starter != "" && len(set.unbuilt()) > 0 {
		if from := set.load(starter); from != nil && set.buildsArtifact(from) {
			set.addFamily(from, deployedAt)
		}
	}
}

// addTree adds a run and its children. toward is the chain of descendants that leads to
// the run in question. Children off that chain may handle other artifacts, and are left
// out unless they built one of these or built nothing and ran in a state of their own.
func (set *evidenceSet) addTree(e *runEvidence, prefix string, toward []*runEvidence, deployedAt int64) {
	if set.seen[e.id] {
		return
	}
	set.seen[e.id], set.runs = true, append(set.runs, e)
	for _, digest := range e.built {
		set.built[digest] = true
	}
	children := set.latestChildren(e)
	if len(toward) > 0 {
		children[toward[0].parentPath] = toward[0]
	}
	for _, t := range e.tasks {
		if child := children[t.path]; child != nil && repeatsChildResult(t, child) || deployedAt > 0 && t.redoneAt > deployedAt {
			continue
		}
		t.slot, t.workflow = prefix+t.path, e.workflow
		set.tasks = append(set.tasks, t)
	}
	for _, path := range slices.Sorted(maps.Keys(children)) {
		switch child := children[path]; {
		case len(toward) > 0 && child == toward[0]:
			set.addTree(child, prefix+path+".", toward[1:], deployedAt)
		case deployedAt > 0 && child.startedAt > deployedAt && len(child.built) > 0 && !set.buildsArtifact(child):
		case len(toward) == 0 || set.buildsArtifact(child) || len(child.built) == 0 && topState(path) != topState(toward[0].parentPath):
			set.addTree(child, prefix+path+".", nil, deployedAt)
		}
	}
}

func topState(path string) string {
	state, _, _ := strings.Cut(path, ".")
	return state
}

// repeatsChildResult reports whether t only summarizes a result of the child run whose
// outputs it has.
func repeatsChildResult(t taskEvidence, child *runEvidence) bool {
	has := func(match func(taskEvidence) bool) bool { return slices.ContainsFunc(child.tasks, match) }
	return (t.test == nil || has(func(c taskEvidence) bool { return c.test != nil })) && (t.scan == nil || has(func(c taskEvidence) bool { return c.scan != nil }))
}

// latestChildren returns the newest child run for each task of a run.
func (set *evidenceSet) latestChildren(e *runEvidence) map[string]*runEvidence {
	latest := map[string]*runEvidence{}
	for i, id := range set.s.o.Index.Children(e.id) {
		if len(set.runs)+i >= maxRelatedRuns {
			set.partial = true
			break
		}
		if child := set.load(id); child != nil && (latest[child.parentPath] == nil || latest[child.parentPath].startedAt <= child.startedAt) {
			latest[child.parentPath] = child
		}
	}
	return latest
}

func (set *evidenceSet) buildsArtifact(e *runEvidence) bool {
	return slices.ContainsFunc(e.built, func(digest string) bool { return slices.Contains(set.digests, digest) })
}

// unbuilt returns the digests that none of the added runs has built.
func (set *evidenceSet) unbuilt() []string {
	return slices.DeleteFunc(slices.Clone(set.digests), func(digest string) bool { return set.built[digest] })
}

// addOrigins adds the runs that first deployed the promoted artifacts, because those
// runs built and checked them.
func (set *evidenceSet) addOrigins(deployments func() []artifactDeployment) {
	for _, digest := range set.unbuilt() {
		all := slices.DeleteFunc(slices.Clone(deployments()), func(d artifactDeployment) bool {
			return d.digest != digest || d.Kind != events.KindDeploy || set.seen[d.Run]
		})
		slices.SortStableFunc(all, func(a, b artifactDeployment) int { return cmp.Compare(a.time(), b.time()) })
		for _, d := range all[:min(len(all), maxOriginRuns)] {
			set.addFamily(set.load(d.Run), d.time())
		}
	}
}

// artifactDeployment is a deployment of one artifact to an environment.
type artifactDeployment struct {
	record.DeploymentEntry
	environment, digest string
}

func (d artifactDeployment) time() int64 { return cmp.Or(d.LiveAt, d.StartedAt, d.EndedAt) }

// findDeployments returns the recent deployments of artifacts in all environments,
// oldest first within each. For an older one, only the run and the time are known.
func (s *Service) findDeployments(digests []string) (found []artifactDeployment) {
	if len(digests) == 0 {
		return nil
	}
	cat := s.o.Definitions.Current()
	for _, name := range s.o.Index.Environments(cat) {
		e := s.o.Index.Environment(name)
		if e == nil {
			continue
		}
		known, _ := s.deployedDigestCache.get(name)
		if known.state != e {
			known = newDeployedDigests(e, cat.Environments[name])
			s.deployedDigestCache.put(name, known, 1, maxCachedEnvironments)
		}
		for _, digest := range digests {
			if known.digests[digest] {
				found = append(found, deploymentsIn(name, e, cat.Environments[name], digest)...)
			}
		}
	}
	return found
}

// deployedDigests is the set of artifacts in one version of an environment's state.
type deployedDigests struct {
	state   *env.Environment
	digests map[string]bool
}

// maxCachedEnvironments is how many deployedDigests are stored before the cache is cleared.
const maxCachedEnvironments = 20_000

func newDeployedDigests(e *env.Environment, spec *workflows.Environment) deployedDigests {
	known := deployedDigests{e, map[string]bool{}}
	for _, d := range e.Versions(spec).Recent {
		for _, a := range d.Artifacts {
			known.digests[events.ArtifactDigest(a.Ref)] = true
		}
	}
	for _, success := range e.Succeeded {
		known.digests[events.ArtifactDigest(success.Artifact)] = true
	}
	return known
}

// deploymentsIn is findDeployments for one environment and artifact.
func deploymentsIn(name string, e *env.Environment, spec *workflows.Environment, digest string) (found []artifactDeployment) {
	for _, d := range e.Versions(spec).Recent {
		if slices.ContainsFunc(d.Artifacts, func(a record.Artifact) bool { return events.ArtifactDigest(a.Ref) == digest }) {
			found = append(found, artifactDeployment{d, name, digest})
		}
	}
	for _, success := range e.Succeeded {
		if events.ArtifactDigest(success.Artifact) == digest && !slices.ContainsFunc(found, func(d artifactDeployment) bool { return d.Run == success.Run }) {
			found = slices.Insert(found, 0, artifactDeployment{record.DeploymentEntry{Kind: events.KindDeploy, Run: success.Run, LiveAt: success.At}, name, digest})
		}
	}
	return found
}

// maxHistorySearched is how many deployments are searched for the one that a rollback
// or restart restores.
const maxHistorySearched = 1000

// findOriginalDeployment returns the deployment with an ID, or the one that it restores.
// Its run is empty if the history does not have it.
func (s *Service) findOriginalDeployment(ctx context.Context, environment, id string) (record.DeploymentEntry, error) {
	log, searched := s.newDeploymentLog(ctx, environment, s.o.Index.Environment(environment)), 0
	for d := range log.all() {
		switch searched++; {
		case d.ID == id && d.Restores == nil:
			return d, nil
		case d.ID == id:
			id = d.Restores.ID
		case searched > maxHistorySearched:
			return record.DeploymentEntry{}, nil
		}
	}
	return record.DeploymentEntry{}, log.err
}
