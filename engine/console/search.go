package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// searchResult is a page, action or object that the search can link to.
type hit struct {
	To, Name, What string
	also           string // additional text to match
}

// quickLinks are the main pages and common actions.
var places = []hit{
	{"/", "Home: your pending approvals", "page", ""},
	{"/runs/new", "Start a run", "action", ""},
	{"/runs?status=waiting", "Runs waiting for approval", "list", ""},
	{"/runs?status=failed", "Failed runs", "list", ""},
	{"/runs", "All runs", "list", ""},
	{"/environments", "Environments: deployed versions", "page", ""},
	{"/workflows", "Workflows", "page", ""},
	{"/measures", "DORA metrics", "page", ""},
}

// registerSearch registers the search page and the endpoint that returns results to
// the search dialog as the user types.
func (c *console) jump() {
	c.page("GET /jump", func(v *visit) page {
		return page{Name: "jump", Title: "Search", Body: jumpBody{v.FormValue("q"), v.hits(v.FormValue("q"))}}
	})
	c.mux.HandleFunc("GET /jump/hits", c.visited(func(w http.ResponseWriter, v *visit) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		if err := templates()["jump"].ExecuteTemplate(w, "hits", v.hits(v.FormValue("q"))); err != nil {
			c.o.Log.Debug("cannot send search results", "error", err) // the client has disconnected
		}
	}))
}

type jumpBody struct {
	Asked string
	Hits  []hit
}

// search returns the results that contain every word of the query. It omits anything
// that the user cannot read or that fails to load.
func (v *visit) hits(typed string) []hit {
	words := strings.Fields(strings.ToLower(typed))
	if len(words) == 0 {
		return places
	}
	found := find(words, 6, v.runHits(words, typed))
	return append(found, find(words, 8, append(v.named(), places...))...)
}

// definitionResults returns a search result for each environment and workflow, and a
// start action for each workflow that the user can start.
func (v *visit) named() (all []hit) {
	environments, _ := ask[events.Environments](v, events.VerbEnvironments, nil)
	for _, e := range environments.Environments {
		all = append(all, hit{"/environments/" + url.PathEscape(e.Name), e.Name, "environment", e.Commit})
	}
	list, _ := ask[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{})
	for _, w := range list.Workflows {
		all = append(all, hit{"/workflows/" + url.PathEscape(w.Name), w.Name, "workflow", w.Description})
		if w.Start {
			all = append(all, hit{"/runs/new?workflow=" + url.QueryEscape(w.Name), "Start " + w.Name, "action", "run new"})
		}
	}
	return all
}

// filterResults returns up to limit candidates that contain all the words.
func find(words []string, most int, in []hit) (found []hit) {
	for _, h := range in {
		text := strings.ToLower(h.Name + " " + h.What + " " + h.also)
		if len(found) < most && !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			found = append(found, h)
		}
	}
	return found
}

// runCandidates returns the run whose ID starts with the query or, failing that, the
// newest runs. It uses the slower search of older runs only if none of those match.
func (v *visit) runHits(words []string, typed string) []hit {
	if id := strings.TrimSpace(typed); len(id) > 3 && !strings.ContainsAny(id, " /") {
		if r, err := ask[events.RunView](v, events.VerbGet, events.GetRun{Run: id}); err == nil {
			return []hit{runHit(r)}
		}
	}
	newest := v.newest()
	if len(newest) < mostNewest || find(words, 1, newest) != nil {
		return newest
	}
	longest := slices.MaxFunc(words, func(a, b string) int { return len(a) - len(b) })
	list, _ := ask[events.RunList](v, events.VerbList, events.ListRuns{Text: longest, Limit: 50})
	return hitsOf(list.Runs)
}

// maxRecentRuns is the number of recent runs that the search checks first.
const mostNewest = 200

// recentRunResults returns a search result for each of the most recent runs.
func (v *visit) newest() []hit {
	list, _ := ask[events.RunList](v, events.VerbList, events.ListRuns{Limit: mostNewest})
	return hitsOf(list.Runs)
}

func hitsOf(runs []events.RunView) (all []hit) {
	for _, r := range runs {
		all = append(all, runHit(r))
	}
	return all
}

func runHit(r events.RunView) hit {
	return hit{"/runs/" + url.PathEscape(r.ID), r.Title, "run " + short(r.ID) + ", " + strings.ToLower(lookOf(r).Word), r.ID + " " + r.RequestedBy + " " + r.Workflow}
}
