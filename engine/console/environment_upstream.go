package console

import (
	"net/url"
	"reflect"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// pipelineOrder is the order in which versions move through the environments.
type pipelineOrder struct {
	stages   []string            // values of the stage label, earliest first
	upstream map[string][]string // for each environment, those that get a version before it
}

// maxUpstreams is how many other environments an environment is compared with.
const maxUpstreams = 3

// loadPipelineOrder derives the order from the definitions. An environment follows the
// ones that it promotes from, or else the one that a workflow deploys the same artifact
// to before it, or else those of its service in the previous stage.
func (f *activeDefinitions) loadPipelineOrder() *pipelineOrder {
	order, _ := cachedQuery(f, "pipeline order", func() (*pipelineOrder, error) { // cannot fail
		o := &pipelineOrder{upstream: map[string][]string{}}
		for _, e := range f.Environments {
			if p := e.Spec.Promotes(); p != nil {
				for _, from := range p.Environments {
					o.upstream[e.Metadata.Name] = append(o.upstream[e.Metadata.Name], f.Called(from))
				}
			}
			if stage := e.Metadata.Labels["stage"]; stage != "" && !slices.Contains(o.stages, stage) {
				o.stages = append(o.stages, stage)
			}
		}
		f.sortStages(o.stages)
		for _, d := range f.List {
			if w := f.Workflows[d.Name]; d.Kind == workflows.KindWorkflow && w != nil {
				o.addWorkflow(f, w)
			}
		}
		o.addPreviousStages(f)
		return o, nil
	})
	return order
}

func (o *pipelineOrder) addWorkflow(f *activeDefinitions, w *workflows.Workflow) {
	placements, seen := f.DeploysTo(w.Ordered()), map[string]bool{}
	for i, p := range placements {
		for _, name := range p.Environments {
			if name = f.Called(name); i > 0 && !seen[name] && o.upstream[name] == nil {
				before, refs := placements[i-1], p.Artifact.Refs()
				if len(before.Environments) == 1 && len(refs) > 0 && reflect.DeepEqual(refs, before.Artifact.Refs()) {
					o.upstream[name] = []string{f.Called(before.Environments[0])}
				}
			}
			seen[name] = true
		}
	}
}

func (o *pipelineOrder) addPreviousStages(f *activeDefinitions) {
	byCell := map[[2]string][]string{}
	for _, e := range f.Environments {
		cell := [2]string{e.Metadata.Labels["service"], e.Metadata.Labels["stage"]}
		if cell[0] != "" && cell[1] != "" && !slices.Contains(byCell[cell], e.Metadata.Name) {
			byCell[cell] = append(byCell[cell], e.Metadata.Name)
		}
	}
	for cell, names := range byCell {
		var earlier []string
		for _, stage := range o.stages[:slices.Index(o.stages, cell[1])] {
			if found := byCell[[2]string{cell[0], stage}]; found != nil {
				earlier = slices.Sorted(slices.Values(found))
			}
		}
		for _, name := range names {
			if o.upstream[name] == nil {
				o.upstream[name] = earlier[:min(len(earlier), maxUpstreams)]
			}
		}
	}
}

// sameArtifacts reports whether two environments run the same artifacts.
func sameArtifacts(a, b []events.ArtifactView) bool {
	digests := func(list []events.ArtifactView) (all []string) {
		for _, v := range list {
			all = append(all, v.Name+"="+events.ArtifactDigest(v.Artifact))
		}
		slices.Sort(all)
		return all
	}
	return slices.Equal(digests(a), digests(b))
}

// versionGap says how an environment's version relates to that of another one.
type versionGap struct {
	badge
	To string // URL of the comparison
}

func comparisonPath(name, other string) string {
	return environmentPath(name) + "/compare?" + url.Values{"with": {other}}.Encode()
}

// maxGaps is how many differences from one other environment a summary lists.
const maxGaps = 3

// loadGaps compares e with the environments that it follows.
func (e *environmentInfo) loadGaps(v *userRequest, order *pipelineOrder) {
	comparisons := slices.Clone(e.Behind)
	if len(comparisons) == 0 {
		for _, other := range order.upstream[e.Name] {
			comparisons = append(comparisons, events.EnvironmentComparison{With: other})
		}
	}
	for _, c := range comparisons {
		to := comparisonPath(e.Name, c.With)
		if len(e.Behind) == 0 || slices.ContainsFunc(c.Artifacts, isUncounted) { // a full comparison also reads what the builds reported
			full, err := queryService[events.EnvironmentComparison](v, events.VerbEnvCompare, events.CompareEnvironments{Environment: e.Name, With: c.With})
			if err != nil {
				e.Gaps = append(e.Gaps, versionGap{badge{"warn", "Could not be compared with " + c.With, "people"}, to})
				continue
			}
			c.Artifacts = full.Artifacts
		}
		for _, b := range summarizeComparison(c) {
			e.Gaps = append(e.Gaps, versionGap{b, to})
		}
	}
}

func isUncounted(c events.ArtifactComparison) bool {
	return c.Here != nil && c.There != nil && c.Relation != events.RelationSame && c.Commits == 0 && c.HereUncertain+c.ThereUncertain == ""
}

// summarizeComparison returns one badge if all artifacts compare alike, and otherwise
// one for each artifact that differs.
func summarizeComparison(c events.EnvironmentComparison) (badges []badge) {
	var distinct []badge
	for _, a := range c.Artifacts {
		b := relationBadge(a, c.With)
		if !slices.Contains(distinct, b) {
			distinct = append(distinct, b)
		}
		if a.Name != "" {
			b.Word = a.Name + ": " + b.Word
		}
		if !isIdentical(a) {
			badges = append(badges, b)
		}
	}
	if len(distinct) == 1 {
		distinct[0].Word = render.Capitalize(distinct[0].Word)
		return distinct
	}
	if len(badges) > maxGaps {
		return append(badges[:maxGaps-1], badge{"warn", render.Count(len(badges)-maxGaps+1, "more difference"), "people"})
	}
	return badges
}

func isIdentical(c events.ArtifactComparison) bool {
	return c.Relation == events.RelationSame && c.Here != nil && c.There != nil && events.ArtifactDigest(c.Here.Artifact) == events.ArtifactDigest(c.There.Artifact)
}

// relationBadge describes one artifact. Only identical artifacts get a check mark.
func relationBadge(c events.ArtifactComparison, other string) badge {
	b := badge{"warn", render.Relation(c, other), "people"}
	switch {
	case c.HereUncertain+c.ThereUncertain != "":
	case isIdentical(c):
		b.Icon, b.Class = "check", "good"
	case c.Relation != events.RelationBehind && c.Relation != events.RelationAhead:
	case c.Commits == 0:
		b.Word += ", commit count unknown"
	default:
		b.Icon = "commit"
	}
	return b
}
