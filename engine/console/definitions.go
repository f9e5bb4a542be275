package console

import (
	"cmp"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// definitionsBody is the data for the page that lists the active definitions.
type definitionsBody struct {
	Kinds     []definitionGroup
	Pager     listPager
	FullPaths bool // always false; see serverBody
	Sources   []events.DefinitionSource
	Owner     string // the source that can apply any definition
	Wide      int    // number of permissions whose restrictions are not fully enforced until there is an owner
}

// definitionGroup holds the definitions of one kind.
type definitionGroup struct {
	Kind        string
	Definitions []events.Definition
}

func definitionsPage(v *userRequest) page {
	list := queryRequired[events.Definitions](v, events.VerbDefinitions, nil)
	info := queryRequired[events.ServerInfo](v, events.VerbServer, nil)
	b := definitionsBody{Sources: info.Sources, Owner: info.Owner, Wide: info.Wide}
	kinds := workflows.Kinds()
	slices.SortFunc(list.Definitions, func(a, b events.Definition) int {
		return cmp.Or(slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind), strings.Compare(a.Name, b.Name))
	})
	list.Definitions, b.Pager = paginate(v, list.Definitions, rowsPerPage, func(d events.Definition) string { return d.Kind + "/" + d.Name })
	for _, d := range list.Definitions {
		if n := len(b.Kinds); n == 0 || b.Kinds[n-1].Kind != d.Kind {
			b.Kinds = append(b.Kinds, definitionGroup{Kind: d.Kind})
		}
		group := &b.Kinds[len(b.Kinds)-1]
		group.Definitions = append(group.Definitions, d)
	}
	return page{Name: "definitions", Title: "Definitions", Tab: "/definitions", Command: "penstock definitions", Body: b}
}

// definitionBody is the data for the page that shows the source of a current or past
// definition.
type definitionBody struct {
	events.ShownDefinition
	Lines []sourceLine
	Pager listPager // of the versions
}

func definitionPage(v *userRequest) page {
	q := events.ShowDefinition{Kind: v.PathValue("kind"), Name: v.PathValue("name"), Digest: v.URL.Query().Get("digest")}
	d := queryRequired[events.ShownDefinition](v, events.VerbShowDefinition, q)
	if d.Kind == "" {
		return v.abortPage(http.StatusNotFound, "%s %s not found", q.Kind, q.Name)
	}
	slices.Reverse(d.Versions) // newest first
	doc := toDocument(d.DefinitionText)
	b := definitionBody{ShownDefinition: d, Lines: sourceLines(&doc)}
	b.Versions, b.Pager = paginate(v, d.Versions, rowsPerPage, nil)
	of := d.Kind + "/" + d.Name
	command := "penstock show " + of
	if q.Digest != "" {
		command += "@" + shortID(d.Digest)
	}
	return page{Name: "definition", Title: of, Tab: "/definitions", Command: command, Body: b}
}

// serverBody is the data for the server status page, which lists engines and
// workers.
type serverBody struct {
	events.ServerInfo
	Pools     []workerPool
	Unserved  []string // tasks that no connected worker can run
	FullPaths bool     // the user is an administrator, and sees paths on the server
}

const maxUnservedTasks = 10

// workerPool is a named group of workers and their slot usage.
type workerPool struct {
	Name        string
	Workers     []events.WorkerInfo
	Busy, Slots int
}

func serverPage(v *userRequest) page {
	info := queryRequired[events.ServerInfo](v, events.VerbServer, nil)
	b := serverBody{ServerInfo: info, FullPaths: v.user.Kind == bus.KindAdmin}
	for _, problem := range v.loadDefinitions().findUnservedTasks(&info) {
		b.Unserved = append(b.Unserved, problem.Message)
	}
	b.Unserved = render.Limit(b.Unserved, maxUnservedTasks)
	workers := slices.SortedFunc(slices.Values(info.Workers), func(a, b events.WorkerInfo) int {
		return cmp.Or(strings.Compare(a.Pool, b.Pool), strings.Compare(a.Worker, b.Worker))
	})
	for _, w := range workers {
		if n := len(b.Pools); n == 0 || b.Pools[n-1].Name != w.Pool {
			b.Pools = append(b.Pools, workerPool{Name: w.Pool})
		}
		p := &b.Pools[len(b.Pools)-1]
		p.Workers, p.Busy, p.Slots = append(p.Workers, w), p.Busy+w.Busy, p.Slots+w.Slots
	}
	return page{Name: "server", Title: "Server", Tab: "/server", Command: "penstock status", Body: b}
}

// Trusted reports whether a worker trusts the keys that the engines sign tasks with.
func (b serverBody) Trusted(w events.WorkerInfo) bool { return w.Trusts(b.TaskKeys) }

// findUnservedTasks returns a problem for each task that no connected worker can
// run. If only is not empty, it checks just those workflows.
func (f *activeDefinitions) findUnservedTasks(info *events.ServerInfo, only ...string) (found []workflows.Problem) {
	serves := func(pool, kind, target string) bool {
		return slices.ContainsFunc(info.Workers, func(w events.WorkerInfo) bool { return w.Pool == pool && w.Does(kind, target) })
	}
	for _, d := range f.List {
		if w := f.Workflows[d.Name]; d.Kind == workflows.KindWorkflow && w != nil && (len(only) == 0 || slices.Contains(only, d.Name)) {
			found = append(found, f.Unserved(w, serves)...)
		}
	}
	return found
}

// activeDefinitions holds the parsed definitions that a user can read. Their
// expressions are not compiled, because only the engine evaluates them.
type activeDefinitions struct {
	List []events.Definition
	*workflows.Catalog
	version    string // see events.Definitions.Version
	documents  []parse.Document
	redacted   map[string]bool // the environments whose target, config and secrets the user cannot read
	queryCache sync.Map        // see cachedQuery
}

// cachedQuery returns the result of load and caches it under key until the active
// definitions change. Queries that read the audit log are too slow to repeat on
// every page load.
func cachedQuery[T any](f *activeDefinitions, key string, load func() (T, error)) (T, error) {
	if answer, ok := f.queryCache.Load(key); ok {
		return answer.(T), nil
	}
	answer, err := load()
	if err == nil {
		f.queryCache.Store(key, answer)
	}
	return answer, err
}

// findDocument returns the source of a definition, or nil if it does not exist or
// the user cannot read it.
func (f *activeDefinitions) findDocument(kind, name string) *parse.Document {
	for i, d := range f.documents {
		if d.Kind == kind && d.Name == name {
			return &f.documents[i]
		}
	}
	return nil
}

// maxCachedCatalogs is the maximum number of entries in a catalogCache.
const maxCachedCatalogs = 16

// catalogCache caches parsed definitions by user, so that a page load
// does not parse every file again.
type catalogCache struct {
	sync.Mutex
	entries map[string]*activeDefinitions
}

func (v *userRequest) loadDefinitions() *activeDefinitions {
	key, cache := fmt.Sprintf("%+v", v.user), &v.console.definitionCache
	cache.Lock()
	f := cache.entries[key]
	cache.Unlock()
	req := events.ListDefinitions{Unless: "none"}
	if f != nil {
		req.Unless = cmp.Or(f.version, req.Unless)
	}
	list := queryRequired[events.Definitions](v, events.VerbDefinitions, req)
	if f != nil && (list.Version == req.Unless || list.Version == "" && reflect.DeepEqual(list.Definitions, f.List)) { // a service may report no version
		return f
	}
	documents, redacted := v.fetchDocuments(list.Catalog)
	set, _ := parse.LookAt(documents) // problems are shown on /definitions
	f = &activeDefinitions{List: list.Definitions, Catalog: set.Catalog(), documents: set.Documents, redacted: redacted, version: list.Version}
	if v.pageErr != nil {
		return f // do not cache an incomplete result
	}
	cache.Lock()
	defer cache.Unlock()
	if cache.entries == nil || len(cache.entries) >= maxCachedCatalogs {
		cache.entries = map[string]*activeDefinitions{}
	}
	cache.entries[key] = f
	return f
}

// fetchDocuments returns the source of every definition in a catalog, and the names of
// the environments whose source is redacted.
func (v *userRequest) fetchDocuments(catalog string) (docs []parse.Document, redacted map[string]bool) {
	redacted = map[string]bool{}
	for after := 0; ; {
		page := queryRequired[events.DefinitionPage](v, events.VerbTexts, events.ReadDefinitions{Catalog: catalog, After: after})
		for _, d := range page.Documents {
			if docs = append(docs, toDocument(d)); d.Redacted {
				redacted[d.Name] = true
			}
		}
		if page.Next <= after {
			return docs, redacted
		}
		after = page.Next
	}
}

func toDocument(d events.DefinitionText) parse.Document {
	return parse.Document{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Source: []byte(d.Text), Origin: workflows.Origin{
		Digest: d.Digest, Source: d.Source, Commit: d.Commit, Author: d.Author, Pos: workflows.Pos{File: d.File, Line: max(d.Line, 1), Column: 1}}}
}
