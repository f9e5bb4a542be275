package console

import (
	"net/http"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
)

// Limits on the lists of the comparison page.
const (
	maxComparedCommits  = 200
	maxComparedSettings = 100
	maxSettingLength    = 300
	maxSuggestions      = 12
)

// comparisonBody is the data for the page that compares two environments.
type comparisonBody struct {
	Name, With   string
	Suggestions  []string // other environments to compare with
	Problem      string   // why there is no comparison
	Artifacts    []comparedArtifact
	Changes      []comparedCommits
	Settings     []compare.Difference
	SettingCount int
	HasSettings  bool    // the user can read both definitions
	Hidden       [2]bool // for each environment, the user cannot read its target, config and secrets
}

type comparedArtifact struct {
	events.ArtifactComparison
	Result              badge
	HereNote, ThereNote *uncertaintyNote
}

// comparedCommits lists the commits that only one of the environments has.
type comparedCommits struct {
	events.ChangeView
	In, NotIn string
}

func comparisonPage(v *userRequest) page {
	defs := v.loadDefinitions()
	b := &comparisonBody{Name: defs.Called(v.PathValue("name")), With: strings.TrimSpace(v.FormValue("with"))}
	b.Suggestions = defs.suggestComparisons(b.Name)
	if b.With == "" && len(b.Suggestions) > 0 {
		b.With = b.Suggestions[0]
	}
	p := page{Name: "environment_compare", Title: "Compare " + b.Name, Tab: "/environments", Body: b}
	if b.With == "" {
		return p
	}
	p.Command = "penstock environments compare " + b.Name + " " + b.With
	c, err := queryService[events.EnvironmentComparison](v, events.VerbEnvCompare, events.CompareEnvironments{Environment: b.Name, With: b.With, Commits: true})
	if err != nil {
		if b.Problem, p.status = toSentence(err.Error()), httpStatusOf(err); p.status == http.StatusForbidden {
			v.pageErr = err
		}
		return p
	}
	b.With = c.With
	for _, a := range c.Artifacts {
		result := relationBadge(a, c.With)
		result.Word = render.Capitalize(result.Word)
		b.Artifacts = append(b.Artifacts, comparedArtifact{a, result, describeUncertainty(a.HereUncertain), describeUncertainty(a.ThereUncertain)})
		b.addCommits(a, c.Changes)
	}
	if here, there := defs.Environments[b.Name], defs.Environments[b.With]; here != nil && there != nil {
		if b.Hidden = [2]bool{defs.redacted[b.Name], defs.redacted[b.With]}; b.HasHidden() {
			here, there = withoutConfiguration(*here), withoutConfiguration(*there)
		}
		all := compare.Environments(defs.Catalog, here, there)
		b.HasSettings, b.SettingCount, b.Settings = true, len(all), all[:min(len(all), maxComparedSettings)]
		for i, d := range b.Settings {
			b.Settings[i].Values = [2]string{render.Truncate(d.Values[0], maxSettingLength), render.Truncate(d.Values[1], maxSettingLength)}
		}
	}
	return p
}

// HasHidden reports whether the targets, config and secrets cannot be compared.
func (b *comparisonBody) HasHidden() bool { return b.Hidden[0] || b.Hidden[1] }

func withoutConfiguration(e workflows.Environment) *workflows.Environment {
	e.Spec.Target, e.Spec.Config, e.Spec.Secrets = nil, nil, nil
	return &e
}

// addCommits adds the commits between the two versions of an artifact, unless another
// artifact has the same ones.
func (b *comparisonBody) addCommits(a events.ArtifactComparison, known []events.ChangeView) {
	if a.Here == nil || a.There == nil || a.Relation != events.RelationBehind && a.Relation != events.RelationAhead {
		return
	}
	list, room := comparedCommits{In: b.With, NotIn: b.Name}, maxComparedCommits
	if a.Relation == events.RelationAhead {
		list.In, list.NotIn = b.Name, b.With
	}
	isSameRange := func(c events.ChangeView) bool { return c.Deployed == a.Here.Commit && c.Commit == a.There.Commit }
	for _, c := range b.Changes {
		if room -= len(c.Commits); isSameRange(c.ChangeView) {
			return
		}
	}
	list.Deployed, list.Commit = a.Here.Commit, a.There.Commit
	if i := slices.IndexFunc(known, isSameRange); i >= 0 {
		list.ChangeView = known[i]
	}
	list.Total, list.Commits = max(list.Total, a.Commits), list.Commits[:min(len(list.Commits), room)]
	b.Changes = append(b.Changes, list)
}

// suggestComparisons returns the environments that one follows, those that follow it,
// and the others of its service.
func (f *activeDefinitions) suggestComparisons(name string) []string {
	order, service := f.loadPipelineOrder(), ""
	if e := f.Environments[name]; e != nil {
		service = e.Metadata.Labels["service"]
	}
	var related []string
	for _, e := range f.Environments {
		other := e.Metadata.Name
		if other != name && !slices.Contains(order.upstream[name], other) && (service != "" && e.Metadata.Labels["service"] == service || slices.Contains(order.upstream[other], name)) {
			related = append(related, other)
		}
	}
	slices.Sort(related)
	all := slices.Concat(order.upstream[name], slices.Compact(related))
	return all[:min(len(all), maxSuggestions)]
}
