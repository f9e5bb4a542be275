package console

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// environmentInfo combines an environment's status with its definition.
type environmentInfo struct {
	events.EnvironmentView
	Service, Stage string                 // values of the service and stage labels, if it has both
	Definition     *workflows.Environment // nil if the definition was deleted
	Gaps           []versionGap           // how it compares with the environments that it follows
}

// environmentsBody is the data for the environments page. Environments with service
// and stage labels form a grid, and the others a list.
type environmentsBody struct {
	Stages   []string
	Services []serviceRow
	Others   []environmentInfo

	Query, Show     string // the text and the status to filter by
	Filters         []environmentFilter
	Total           int // number of environments, without filters
	First, Last, Of int // positions of this page's environments among those that match
	Previous, Next  string
}

// environmentFilter is a link that selects environments by status.
type environmentFilter struct {
	Label, To string
	Count     int
	Here      bool
}

// serviceRow is one service's row in the grid of environments.
type serviceRow struct {
	Name  string
	Cells [][]environmentInfo // by stage; a service can have several environments in a stage
}

// environmentsPerPage is the size of a page, which ends with a complete service unless
// that has more environments than this.
const environmentsPerPage = 75

func environmentsPage(v *userRequest) page {
	all, defs := queryRequired[events.Environments](v, events.VerbEnvironments, events.ListEnvironments{Brief: true}).Environments, v.loadDefinitions()
	if v.pageErr != nil {
		return page{}
	}
	b := &environmentsBody{Query: strings.TrimSpace(v.FormValue("q")), Show: v.FormValue("show"), Total: len(all)}
	order := defs.loadPipelineOrder()
	number, _ := strconv.Atoi(v.FormValue("page")) // anything invalid selects the first page
	shown := b.selectPage(b.filter(all, defs, order), number)
	if len(shown) > 0 {
		var names []string
		for _, e := range shown {
			names = append(names, e.Name)
		}
		for _, view := range queryRequired[events.Environments](v, events.VerbEnvironments, events.ListEnvironments{Names: strings.Join(names, ",")}).Environments {
			if i := slices.Index(names, view.Name); i >= 0 {
				shown[i].EnvironmentView = view
				shown[i].loadGaps(v, order)
			}
		}
	}
	b.arrange(shown, order.stages)
	return page{Name: "environments", Title: "Environments", Tab: "/environments", Command: "penstock environments", Body: b}
}

// filter returns the environments that match the filters, in display order, and counts
// the matches of each status filter.
func (b *environmentsBody) filter(all []events.EnvironmentView, defs *activeDefinitions, order *pipelineOrder) (matching []environmentInfo) {
	byName := make(map[string]*events.EnvironmentView, len(all))
	for i := range all {
		byName[all[i].Name] = &all[i]
	}
	statuses := []struct {
		name, label string
		matches     func(e *events.EnvironmentView) bool
	}{
		{"", "All", func(*events.EnvironmentView) bool { return true }},
		{"behind", "Behind or different", func(e *events.EnvironmentView) bool {
			return e.Uncertain != "" || slices.ContainsFunc(order.upstream[e.Name], func(name string) bool {
				other := cmp.Or(byName[name], &events.EnvironmentView{})
				return other.Uncertain != "" || !sameArtifacts(e.Live, other.Live)
			})
		}},
		{"canary", "Canary", func(e *events.EnvironmentView) bool { return e.Canary != nil }},
		{"held", "Held", func(e *events.EnvironmentView) bool { return len(e.Holds) > 0 }},
	}
	for _, s := range statuses {
		b.Filters = append(b.Filters, environmentFilter{Label: s.label, To: environmentsPath(b.Query, s.name, 1), Here: s.name == b.Show})
	}
	query := strings.ToLower(b.Query)
	for n := range all {
		e := newEnvironmentInfo(all[n], defs)
		if !strings.Contains(strings.ToLower(e.Name), query) && !strings.Contains(strings.ToLower(e.Service), query) {
			continue
		}
		for i, s := range statuses {
			if s.matches(&all[n]) {
				if b.Filters[i].Count++; s.name == b.Show {
					matching = append(matching, e)
				}
			}
		}
	}
	slices.SortStableFunc(matching, func(a, b environmentInfo) int { // environments without a service come last
		return cmp.Or(min(len(b.Service), 1)-min(len(a.Service), 1), strings.Compare(a.Service, b.Service))
	})
	return matching
}

// selectPage returns the page with the given number, or the nearest one, and sets the
// links to its neighbors.
func (b *environmentsBody) selectPage(all []environmentInfo, number int) []environmentInfo {
	for n, start := 1, 0; ; n++ {
		end := min(start+environmentsPerPage, len(all))
		for cut := end; end < len(all) && cut > start; cut-- {
			if all[cut].Service == "" || all[cut].Service != all[cut-1].Service {
				end = cut
				break
			}
		}
		if n < number && end < len(all) {
			start = end
			continue
		}
		if b.First, b.Last, b.Of = start+1, end, len(all); n > 1 {
			b.Previous = environmentsPath(b.Query, b.Show, n-1)
		}
		if end < len(all) {
			b.Next = environmentsPath(b.Query, b.Show, n+1)
		}
		return all[start:end]
	}
}

func environmentsPath(query, show string, page int) string {
	values := url.Values{"q": {query}, "show": {show}, "page": {strconv.Itoa(page)}}
	maps.DeleteFunc(values, func(name string, v []string) bool { return v[0] == "" || name == "page" && page == 1 })
	return strings.TrimSuffix("/environments?"+values.Encode(), "?")
}

// arrange puts environments, which are sorted by service, into the grid and the list.
func (b *environmentsBody) arrange(shown []environmentInfo, stageOrder []string) {
	for _, e := range shown {
		if e.Service != "" && !slices.Contains(b.Stages, e.Stage) {
			b.Stages = append(b.Stages, e.Stage)
		}
	}
	slices.SortStableFunc(b.Stages, func(x, y string) int { return slices.Index(stageOrder, x) - slices.Index(stageOrder, y) })
	for _, e := range shown {
		if e.Service == "" {
			b.Others = append(b.Others, e)
			continue
		}
		if n := len(b.Services); n == 0 || b.Services[n-1].Name != e.Service {
			b.Services = append(b.Services, serviceRow{e.Service, make([][]environmentInfo, len(b.Stages))})
		}
		cell := &b.Services[len(b.Services)-1].Cells[slices.Index(b.Stages, e.Stage)]
		*cell = append(*cell, e)
	}
}

// newEnvironmentInfo looks up the definition and labels of e.
func newEnvironmentInfo(e events.EnvironmentView, defs *activeDefinitions) environmentInfo {
	p, labels := environmentInfo{EnvironmentView: e, Definition: defs.Environments[e.Name]}, e.Labels
	if p.Definition != nil {
		labels = p.Definition.Metadata.Labels
	}
	if labels["service"] != "" && labels["stage"] != "" {
		p.Service, p.Stage = labels["service"], labels["stage"]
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

// maxCellReasonRunes limits the reason that a list of environments repeats for each.
const maxCellReasonRunes = 120

// ShortWhy is like Why, but fits a list.
func (p environmentInfo) ShortWhy() string { return render.Truncate(p.Why(), maxCellReasonRunes) }
