package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// place is an environment, with what its definition says of it.
type place struct {
	events.EnvironmentView
	Service, Stage string                 // its labels
	Definition     *workflows.Environment // nil when it is gone
}

// environmentsBody is the page of all environments: those that are labelled as a
// grid, the others as a list.
type environmentsBody struct {
	Stages   []string
	Services []serviceRow
	Others   []place
}

// serviceRow is a service in each stage.
type serviceRow struct {
	Name  string
	Cells [][]place // by stage; a service can have several environments in one
}

func environments(v *visit) page {
	list, defs := need[events.Environments](v, events.VerbEnvironments, nil), v.inForce()
	b, cells := environmentsBody{}, map[string]map[string][]place{}
	for _, e := range list.Environments {
		p := placeOf(e, defs)
		if p.Service == "" || p.Stage == "" {
			b.Others = append(b.Others, p)
			continue
		}
		if cells[p.Service] == nil {
			cells[p.Service] = map[string][]place{}
		}
		cells[p.Service][p.Stage] = append(cells[p.Service][p.Stage], p)
		if !slices.Contains(b.Stages, p.Stage) {
			b.Stages = append(b.Stages, p.Stage)
		}
	}
	defs.order(b.Stages)
	for _, service := range slices.Sorted(maps.Keys(cells)) {
		row := serviceRow{Name: service}
		for _, stage := range b.Stages {
			row.Cells = append(row.Cells, cells[service][stage])
		}
		b.Services = append(b.Services, row)
	}
	return page{Name: "environments", Title: "Environments", Tab: "/environments", Command: "penstock environments", Body: b}
}

// placeOf adds what the definition says of an environment.
func placeOf(e events.EnvironmentView, defs *inForce) place {
	p := place{EnvironmentView: e, Definition: defs.Environments[e.Name]}
	if p.Definition != nil {
		p.Service, p.Stage = p.Definition.Metadata.Labels["service"], p.Definition.Metadata.Labels["stage"]
	}
	return p
}

// order sorts stages as workflows go through them: behind a stage is what runs
// reach later.
func (f *inForce) order(stages []string) {
	before := map[string]map[string]bool{}
	passes := func(earlier, later string) {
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
				passes(stageOf(from), stageOf(e.Metadata.Name))
			}
		}
	}
	for _, w := range f.Workflows {
		var seen []string
		for _, to := range f.DeploysTo(w.Ordered()) {
			for _, environment := range to.Environments {
				stage := stageOf(environment)
				for _, earlier := range seen {
					passes(earlier, stage)
				}
				seen = append(seen, stage)
			}
		}
	}
	slices.SortFunc(stages, func(a, b string) int {
		return cmp.Or(cmp.Compare(len(before[a]), len(before[b])), strings.Compare(a, b))
	})
}

// Differences says how the environment differs from the ones that it promotes from.
func (p place) Differences() []string { return render.Differences(p.Behind) }

// LiveVersion describes the live artifacts.
func (p place) LiveVersion() string { return render.Version(p.Live) }

// Door says whether the environment lets runs in.
func (p place) Door() look {
	switch {
	case p.Undefined:
		return look{"warn", "Its definition is gone", "still"}
	case p.Open:
		return look{"check", "Open", "good"}
	case len(p.Holds) > 0:
		return look{"hold", "Held", "still"}
	case strings.HasPrefix(p.Closed, record.Frozen):
		return look{"snow", "Frozen", "still"}
	}
	return look{"clock", "Closed", "still"}
}

// Why says in words why the environment lets nothing in.
func (p place) Why() string {
	_, why, found := strings.Cut(p.Closed, ": ")
	if !found {
		why = p.Closed
	}
	return why
}
