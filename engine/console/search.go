package console

import (
	"bytes"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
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
	{"/environments", "Roll back: choose an environment", "action", "rollback revert undo"},
	{"/holds", "Hold or release environments", "action", "holds freeze stop unhold"},
	{"/environments?show=behind", "Environments that are behind", "list", "compare"},
	{"/environments?show=canary", "Canaries in progress", "list", "canary abort"},
	{"/flags", "Feature flags", "page", "turn off on kill switch"},
	{"/audit/deployments", "Audit: deployments and approvals", "page", "who approved report export csv"},
	{"/workflows", "Workflows", "page", ""},
	{"/definitions", "Definitions", "page", "roles policy policies sources"},
	{"/measures", "DORA metrics", "page", ""},
	{"/server", "Server", "page", "workers engines status"},
}

// auditLinks are the pages that require permission to read everything.
var auditLinks = []searchResult{
	{"/audit", "Audit log", "page", "verify"},
	{"/audit/definitions", "Audit: definition changes", "page", "history"},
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
		_, _ = w.Write(c.finishHTML(b.Bytes())) // fails only if the client has disconnected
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
	links := quickLinks
	if filterResults(words, 1, auditLinks) != nil && v.readsEverything() {
		links = slices.Concat(links, auditLinks)
	}
	definitions := v.definitionResults()
	return slices.Concat(commitResults(words), filterResults(words, 4, links), filterResults(words, 6, environmentActions(words, definitions)),
		filterResults(words, 6, v.runCandidates(words, query)), filterResults(words, 8, append(definitions, v.flagResults(words)...)))
}

// commitResults returns a link to the status of a commit if the query can be a hash.
func commitResults(words []string) []searchResult {
	if len(words) != 1 || !isCommitHash(words[0]) {
		return nil
	}
	return []searchResult{{"/commits/" + words[0], "Where is commit " + shortID(words[0]) + "?", "commit", ""}}
}

// environmentActions returns the rollback and hold of each environment, if the query
// starts with such a word.
func environmentActions(words []string, definitions []searchResult) (all []searchResult) {
	for _, d := range definitions {
		switch {
		case d.What != "environment":
		case words[0] == "roll" || words[0] == "rollback":
			all = append(all, searchResult{d.To + "/rollback", "Roll back " + d.Name, "action", "rollback"})
		case words[0] == "hold":
			all = append(all, searchResult{d.To, "Hold " + d.Name, "action", ""})
		}
	}
	return all
}

// flagResults returns the flags whose name contains the longest word of the query.
func (v *userRequest) flagResults(words []string) (all []searchResult) {
	words = slices.DeleteFunc(slices.Clone(words), func(w string) bool { return w == "flag" })
	list, _ := queryService[events.Flags](v, events.VerbFlags, events.ListFlags{Flag: containsPattern(longestWord(words)), Used: true, Limit: flagsPerPage})
	for _, f := range list.Flags {
		all = append(all, searchResult{flagPath(f.Name), f.Name, "flag", ""})
	}
	return all
}

func longestWord(words []string) (longest string) {
	for _, w := range words {
		if len(w) > len(longest) {
			longest = w
		}
	}
	return longest
}

// definitionResults returns a search result for each environment and workflow, and a
// start action for each workflow that the user can start.
func (v *userRequest) definitionResults() (all []searchResult) {
	for _, name := range v.definitionNames()[workflows.KindEnvironment] {
		all = append(all, searchResult{"/environments/" + url.PathEscape(name), name, "environment", ""})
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
	if len(words) == 1 && isCommitHash(words[0]) {
		list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Text: words[0], Batches: true, Limit: 6})
		found := toRunResults(list.Runs)
		for i := range found {
			found[i].keywords = words[0]
		}
		return found
	}
	newest := v.recentRunResults()
	if len(newest) < maxRecentRuns || filterResults(words, 1, newest) != nil {
		return newest
	}
	list, _ := queryService[events.RunList](v, events.VerbList, events.ListRuns{Text: longestWord(words), Limit: 50})
	return toRunResults(list.Runs)
}

// maxRecentRuns is the number of recent runs that the search checks first.
const maxRecentRuns = 50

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
