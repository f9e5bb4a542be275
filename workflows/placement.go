package workflows

import (
	"maps"
	"reflect"
	"slices"
)

// startsCanary reports whether a state starts a stepwise deployment or release,
// which keeps its environment locked until it finishes.
func (s *State) startsCanary() bool {
	d := s.Rollout()
	return d != nil && d.Strategy == "canary"
}

// Placement is an artifact that a state deploys, in one or more branches, and its
// destinations. Named artifacts that come from different results have one placement
// each.
type Placement struct {
	Environments []string // sorted original names; see Catalog.Known
	Artifact     *Data    // the artifact expression, which identifies the state that produces it; nil for a child workflow
}

// DeploysTo returns the deployments of the states and of the workflows that they
// start. If a state chooses its environment at run time, all environments are
// listed.
func (c *Catalog) DeploysTo(states []*State) []Placement {
	var found []Placement
	add := func(states []*State, own bool) {
		for _, s := range states {
			first := len(found) // index of this state's first placement
			for _, b := range s.Bodies() {
				if b.Deploy == nil {
					continue
				}
				artifacts := []*Data{nil}
				if own {
					artifacts = b.Deploy.artifactValues()
				}
				for _, artifact := range artifacts {
					i := slices.IndexFunc(found[first:], func(p Placement) bool { return reflect.DeepEqual(p.Artifact.Refs(), artifact.Refs()) })
					if i < 0 {
						i = len(found) - first
						found = append(found, Placement{Artifact: artifact})
					}
					p := &found[first+i]
					p.Environments = append(p.Environments, c.deploymentEnvironments(b, s.ForEach)...)
					slices.Sort(p.Environments)
					p.Environments = slices.Compact(p.Environments)
				}
			}
		}
	}
	add(states, true)
	for _, w := range c.descendantWorkflows(states) {
		add(w.Ordered(), false)
	}
	return found
}

// StartedBy returns the workflows that w starts, directly or indirectly.
func (c *Catalog) StartedBy(w *Workflow) []*Workflow { return c.descendantWorkflows(w.Ordered()) }

func (c *Catalog) descendantWorkflows(states []*State) []*Workflow {
	var found []*Workflow
	add := func(states []*State) {
		for _, call := range childCalls(states) {
			if w := c.Workflows[call.workflow]; w != nil && !slices.Contains(found, w) {
				found = append(found, w)
			}
		}
	}
	add(states)
	for i := 0; i < len(found); i++ { // add appends to found during the loop
		add(found[i].Ordered())
	}
	return found
}

func (c *Catalog) deploymentEnvironments(b *Body, each *ForEach) []string {
	names, open := c.bodyEnvironments(b, each)
	if open {
		names = slices.Collect(maps.Keys(c.Environments))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return c.Environments[name] == nil })
	for i, name := range names {
		names[i] = c.Known(name)
	}
	return names
}

// TellsAuthors reports whether w or a workflow that it starts has a task that can
// identify the authors of a change: build, image or a custom kind.
func (c *Catalog) TellsAuthors(w *Workflow) bool {
	for _, w := range append(c.StartedBy(w), w) {
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				if b.Task == "build" || b.Task == "image" || b.Task != "" && (builtinKinds[b.Task] == nil || b.Task == runKind && !c.Kinds[runKind].IsBuiltinRun() || b.Task == planKind && !c.isPlanTask(b)) {
					return true
				}
			}
		}
	}
	return false
}

// OnlyReleases reports whether w and the workflows that it starts only release
// flags or run the live version of an application. Such a change has no authors.
func (c *Catalog) OnlyReleases(w *Workflow) bool {
	releases := false
	for _, w := range append(c.StartedBy(w), w) {
		if slices.ContainsFunc(w.Spec.Finally, func(f *Finally) bool { return f.Environment != "" && !f.RunsLive(c.Kinds) }) {
			return false
		}
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				if b.RunsLive(c.Kinds) {
					releases = true
					continue
				}
				if b.Release == nil && b.Doing().Environment != "" || b.Task == "build" || b.Task == "image" {
					return false
				}
				releases = releases || b.Release != nil
			}
		}
	}
	return releases
}

var builtinKinds = ShippedKinds()
