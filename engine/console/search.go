package console

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// searchResult is a page, action or object that the search can link to.
type searchResult struct {
	To, Name, What string
	keywords       string // additional text to match
}

// quickLinks are the main pages and common actions.
var quickLinks = []searchResult{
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
func (c *console) registerSearch() {
	c.page("GET /jump", func(v *userRequest) page {
		return page{Name: "jump", Title: "Search", Body: searchBody{v.FormValue("q"), v.search(v.FormValue("q"))}}
	})
	c.mux.HandleFunc("GET /jump/hits", c.requireSignIn(func(w http.ResponseWriter, v *userRequest) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		var b bytes.Buffer
		if err := templates()["jump"].ExecuteTemplate(&b, "hits", v.search(v.FormValue("q"))); err != nil {
			http.Error(w, "cannot render the search results", http.StatusInternalServerError)
			return
		}
		_, _ = w.Write(c.withBasePath(b.Bytes())) // fails only if the client has disconnected
	}))
}

type searchBody struct {
	Asked string
	Hits  []searchResult
}

// search returns the results that contain every word of the query. It omits anything
// that the user cannot read or that fails to load.
func (v *userRequest) search(query string) []searchResult {
	words := strings.Fields(strings.ToLower(query))
	if len(words) == 0 {
		return quickLinks
	}
	found := filterResults(words, 6, v.runCandidates(words, query))
	return append(found, filterResults(words, 8, append(v.definitionResults(), quickLinks...))...)
}

// definitionResults returns a search result for each environment and workflow, and a
// start action for each workflow that the user can start.
func (v *userRequest) definitionResults() (all []searchResult) {
	environments, _ := queryService[events.Environments](v, events.VerbEnvironments, nil)
	for _, e := range environments.Environments {
		all = append(all, searchResult{"/environments/" + url.PathEscape(e.Name), e.Name, "environment", e.Commit})
	}
	list, _ := queryService[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{})
	for _, w := range list.Workflows {
		all = append(all, searchResult{"/workflows/" + url.PathEscape(w.Name), w.Name, "workflow", w.Description})
		if w.Start {
			all = append(all, searchResult{"/runs/new?workflow=" + url.QueryEscape(w.Name), "Start " + w.Name, "action", "run new"})
		}
	}
	return all
}

// filterResults returns up to limit candidates that contain all the words.
func filterResults(words []string, limit int, candidates []searchResult) (found []searchResult) {
	for _, h := range candidates {
		text := strings.ToLower(h.Name + " " + h.What + " " + h.keywords)
		if len(found) < limit && !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			found = append(found, h)
		}
	}
	return found
}

// runCandidates returns the run whose ID starts with the query or, failing that, the
// newest runs. It uses the slower search of older runs only if none of those match.
func (v *userRequest) runCandidates(words []string, query string) []searchResult {
	if id := strings.TrimSpace(query); len(id) > 3 && !strings.ContainsAny(id, " /") {
		if r, err := queryService[events.RunView](v, events.VerbGet, events.GetRun{Run: id}); err == nil {
			return []searchResult{toRunResult(r)}
		}
	}
	newest := v.recentRunResults()
	if len(newest) < maxRecentRuns || filterResults(words, 1, newest) != nil {
		return newest
	}
	longest := slices.MaxFunc(words, func(a, b string) int { return len(a) - len(b) })
	list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Text: longest, Limit: 50})
	return toRunResults(list.Runs)
}

// maxRecentRuns is the number of recent runs that the search checks first.
const maxRecentRuns = 200

// recentRunResults returns a search result for each of the most recent runs.
func (v *userRequest) recentRunResults() []searchResult {
	list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Limit: maxRecentRuns})
	return toRunResults(list.Runs)
}

func toRunResults(runs []events.RunView) (all []searchResult) {
	for _, r := range runs {
		all = append(all, toRunResult(r))
	}
	return all
}

func toRunResult(r events.RunView) searchResult {
	return searchResult{"/runs/" + url.PathEscape(r.ID), r.Title, "run " + shortID(r.ID) + ", " + strings.ToLower(runBadge(r).Word), r.ID + " " + r.RequestedBy + " " + r.Workflow}
}
