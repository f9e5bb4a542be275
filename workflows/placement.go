package workflows

import (
	"maps"
	"reflect"
	"slices"
)

// canary reports whether a state begins a deployment or a release in steps, which
// keeps its environment while it is unfinished.
func (s *State) canary() bool {
	d := s.Rollout()
	return d != nil && d.Strategy == "canary"
}

// Placement is what a state deploys, by one or several branches, and where. Named
// artifacts that come from different results have one placement each.
type Placement struct {
	Environments []string // sorted, as Catalog.Known names them
	Artifact     *Data    // what is deployed, where that says of which state it is a result
}

// DeploysTo gives the deployments of states, and those of the workflows that
// they start. Where a state may choose any environment while it runs, all are
// listed.
func (c *Catalog) DeploysTo(states []*State) []Placement {
	var found []Placement
	add := func(states []*State, own bool) {
		for _, s := range states {
			first := len(found) // of this state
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
					p.Environments = append(p.Environments, c.deploysTo(b, s.ForEach)...)
					slices.Sort(p.Environments)
					p.Environments = slices.Compact(p.Environments)
				}
			}
		}
	}
	add(states, true)
	for _, w := range c.startedBy(states) {
		add(w.Ordered(), false)
	}
	return found
}

// StartedBy gives the workflows that a workflow starts, and those that these start.
func (c *Catalog) StartedBy(w *Workflow) []*Workflow { return c.startedBy(w.Ordered()) }

func (c *Catalog) startedBy(states []*State) []*Workflow {
	var found []*Workflow
	add := func(states []*State) {
		for _, call := range children(states) {
			if w := c.Workflows[call.to]; w != nil && !slices.Contains(found, w) {
				found = append(found, w)
			}
		}
	}
	add(states)
	for i := 0; i < len(found); i++ { // found grows
		add(found[i].Ordered())
	}
	return found
}

func (c *Catalog) deploysTo(b *Body, each *ForEach) []string {
	names, open := c.environments(b, each)
	if open {
		names = slices.Collect(maps.Keys(c.Environments))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return c.Environments[name] == nil })
	for i, name := range names {
		names[i] = c.Known(name)
	}
	return names
}

// TellsAuthors reports whether a task of a workflow, or of those that it
// starts, can tell who wrote the change: a build, or one of a kind of one's own.
func (c *Catalog) TellsAuthors(w *Workflow) bool {
	for _, w := range append(c.StartedBy(w), w) {
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				if b.Task == "build" || b.Task == "image" || b.Task != "" && shipped[b.Task] == nil {
					return true
				}
			}
		}
	}
	return false
}

// OnlyReleases reports whether a workflow, with those that it starts, changes
// nothing in environments but what users get of flags. Nobody has written what it
// brings them.
func (c *Catalog) OnlyReleases(w *Workflow) bool {
	releases := false
	for _, w := range append(c.StartedBy(w), w) {
		if slices.ContainsFunc(w.Spec.Finally, func(f *Finally) bool { return f.Environment != "" }) {
			return false
		}
		for _, s := range w.Spec.States {
			for _, b := range s.Bodies() {
				if b.Release == nil && b.Doing().Environment != "" || b.Task == "build" || b.Task == "image" {
					return false
				}
				releases = releases || b.Release != nil
			}
		}
	}
	return releases
}

var shipped = ShippedKinds()
