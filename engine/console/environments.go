package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentInfo combines an environment's status with its definition.
type environmentInfo struct {
	events.EnvironmentView
	Service, Stage string                 // values of the service and stage labels
	Definition     *workflows.Environment // nil if the definition was deleted
}

// environmentsBody is the data for the environments page. Environments with service
// and stage labels form a grid, and the others a list.
type environmentsBody struct {
	Stages   []string
	Services []serviceRow
	Others   []environmentInfo
}

// serviceRow is one service's row in the grid of environments.
type serviceRow struct {
	Name  string
	Cells [][]environmentInfo // by stage; a service can have several environments in a stage
}

func environmentsPage(v *userRequest) page {
	list, defs := queryRequired[events.Environments](v, events.VerbEnvironments, nil), v.loadDefinitions()
	b, cells := environmentsBody{}, map[string]map[string][]environmentInfo{}
	for _, e := range list.Environments {
		p := newEnvironmentInfo(e, defs)
		if p.Service == "" || p.Stage == "" {
			b.Others = append(b.Others, p)
			continue
		}
		if cells[p.Service] == nil {
			cells[p.Service] = map[string][]environmentInfo{}
		}
		cells[p.Service][p.Stage] = append(cells[p.Service][p.Stage], p)
		if !slices.Contains(b.Stages, p.Stage) {
			b.Stages = append(b.Stages, p.Stage)
		}
	}
	defs.sortStages(b.Stages)
	for _, service := range slices.Sorted(maps.Keys(cells)) {
		row := serviceRow{Name: service}
		for _, stage := range b.Stages {
			row.Cells = append(row.Cells, cells[service][stage])
		}
		b.Services = append(b.Services, row)
	}
	return page{Name: "environments", Title: "Environments", Tab: "/environments", Command: "penstock environments", Body: b}
}

// newEnvironmentInfo looks up the definition and labels of e.
func newEnvironmentInfo(e events.EnvironmentView, defs *activeDefinitions) environmentInfo {
	p := environmentInfo{EnvironmentView: e, Definition: defs.Environments[e.Name]}
	if p.Definition != nil {
		p.Service, p.Stage = p.Definition.Metadata.Labels["service"], p.Definition.Metadata.Labels["stage"]
	}
	return p
}

// sortStages sorts stages by how early workflows and promotions reach them.
func (f *activeDefinitions) sortStages(stages []string) {
	before := map[string]map[string]bool{}
	addEdge := func(earlier, later string) {
		if earlier != "" && earlier != later {
			if before[later] == nil {
				before[later] = map[string]bool{}
			}
			before[later][earlier] = true
		}
	}
	stageOf := func(environment string) string {
		if e := f.Environments[environment]; e != nil {
			return e.Metadata.Labels["stage"]
		}
		return ""
	}
	for _, e := range f.Environments {
		if p := e.Spec.Promotes(); p != nil {
			for _, from := range p.Environments {
				addEdge(stageOf(from), stageOf(e.Metadata.Name))
			}
		}
	}
	for _, w := range f.Workflows {
		var seen []string
		for _, to := range f.DeploysTo(w.Ordered()) {
			for _, environment := range to.Environments {
				stage := stageOf(environment)
				for _, earlier := range seen {
					addEdge(earlier, stage)
				}
				seen = append(seen, stage)
			}
		}
	}
	slices.SortFunc(stages, func(a, b string) int {
		return cmp.Or(cmp.Compare(len(before[a]), len(before[b])), strings.Compare(a, b))
	})
}

// Differences describes how the environment differs from the ones that it promotes
// from.
func (p environmentInfo) Differences() []string { return render.Differences(p.Behind) }

// LiveVersion describes the live artifacts.
func (p environmentInfo) LiveVersion() string { return render.Version(p.Live) }

// Door returns the badge that shows whether the environment accepts deployments.
func (p environmentInfo) Door() badge {
	switch {
	case p.Undefined:
		return badge{"warn", "Definition deleted", "still"}
	case p.Open:
		return badge{"check", "Open", "good"}
	case len(p.Holds) > 0:
		return badge{"hold", "Held", "still"}
	case p.Closure != nil && p.Closure.Kind == events.ClosedByFreeze:
		return badge{"snow", "Frozen", "still"}
	}
	return badge{"clock", "Closed", "still"}
}

// Why returns the reason that the environment is closed to deployments.
func (p environmentInfo) Why() string {
	switch c := p.Closure; {
	case c == nil:
		return p.Closed
	case c.Kind == events.ClosedByFreeze: // the badge already says that it is frozen
		return c.Reason
	default:
		return render.Closure(*c)
	}
}
