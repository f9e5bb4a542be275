package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// definitionsBody is the data for the page that lists the active definitions.
type definitionsBody struct {
	Kinds   []definitionKind
	Sources []events.DefinitionSource
	Owner   string // the source that can apply any definition
	Wide    int    // number of permissions that are broader than they appear while there is no owner
}

// definitionGroup holds the definitions of one kind.
type definitionKind struct {
	Kind        string
	Definitions []events.Definition
}

func definitions(v *visit) page {
	list := need[events.Definitions](v, events.VerbDefinitions, nil)
	info := need[events.ServerInfo](v, events.VerbServer, nil)
	b := definitionsBody{Sources: info.Sources, Owner: info.Owner, Wide: info.Wide}
	for _, kind := range workflows.Kinds() {
		k := definitionKind{Kind: kind}
		for _, d := range list.Definitions {
			if d.Kind == kind {
				k.Definitions = append(k.Definitions, d)
			}
		}
		slices.SortFunc(k.Definitions, func(a, b events.Definition) int { return strings.Compare(a.Name, b.Name) })
		if len(k.Definitions) > 0 {
			b.Kinds = append(b.Kinds, k)
		}
	}
	return page{Name: "definitions", Title: "Definitions", Tab: "/workflows", Command: "penstock definitions", Body: b}
}

// definitionBody is the data for the page that shows the source of a current or past
// definition.
type definitionBody struct {
	events.ShownDefinition
	Lines []sourceLine
}

func definition(v *visit) page {
	q := events.ShowDefinition{Kind: v.PathValue("kind"), Name: v.PathValue("name"), Digest: v.URL.Query().Get("digest")}
	d := need[events.ShownDefinition](v, events.VerbShowDefinition, q)
	if d.Kind == "" {
		return v.refuse(http.StatusNotFound, "%s %s not found", q.Kind, q.Name)
	}
	slices.Reverse(d.Versions) // newest first
	doc := documentOf(d.DefinitionText)
	of := d.Kind + "/" + d.Name
	command := "penstock show " + of
	if q.Digest != "" {
		command += "@" + short(d.Digest)
	}
	return page{Name: "definition", Title: of, Tab: "/workflows", Command: command, Body: definitionBody{d, linesOf(&doc)}}
}

// serverBody is the data for the server status page, which lists engines and
// workers.
type serverBody struct {
	events.ServerInfo
	Pools    []pool
	Unserved []workflows.Problem // tasks that no connected worker can run
}

// workerPool is a named group of workers and their slot usage.
type pool struct {
	Name        string
	Workers     []events.WorkerInfo
	Busy, Slots int
}

func server(v *visit) page {
	info := need[events.ServerInfo](v, events.VerbServer, nil)
	b := serverBody{ServerInfo: info, Unserved: v.inForce().unserved(&info)}
	workers := slices.SortedFunc(slices.Values(info.Workers), func(a, b events.WorkerInfo) int {
		return cmp.Or(strings.Compare(a.Pool, b.Pool), strings.Compare(a.Worker, b.Worker))
	})
	for _, w := range workers {
		if n := len(b.Pools); n == 0 || b.Pools[n-1].Name != w.Pool {
			b.Pools = append(b.Pools, pool{Name: w.Pool})
		}
		p := &b.Pools[len(b.Pools)-1]
		p.Workers, p.Busy, p.Slots = append(p.Workers, w), p.Busy+w.Busy, p.Slots+w.Slots
	}
	return page{Name: "server", Title: "Server", Command: "penstock status", Body: b}
}

// Trusted reports whether a worker trusts the keys that the engines sign tasks with.
func (b serverBody) Trusted(w events.WorkerInfo) bool { return w.Trusts(b.TaskKeys) }

// findUnservedTasks returns a problem for each task that no connected worker can
// run. If only is not empty, it checks just those workflows.
func (f *inForce) unserved(info *events.ServerInfo, only ...string) (found []workflows.Problem) {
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
type inForce struct {
	List []events.Definition
	*workflows.Catalog
	documents []parse.Document
	answers   sync.Map // see cachedQuery
}

// cachedQuery returns the result of load and caches it under key until the active
// definitions change. Queries that read the audit log are too slow to repeat on
// every page load.
func known[T any](f *inForce, question string, ask func() (T, error)) (T, error) {
	if answer, ok := f.answers.Load(question); ok {
		return answer.(T), nil
	}
	answer, err := ask()
	if err == nil {
		f.answers.Store(question, answer)
	}
	return answer, err
}

// findDocument returns the source of a definition, or nil if it does not exist or
// the user cannot read it.
func (f *inForce) document(kind, name string) *parse.Document {
	for i, d := range f.documents {
		if d.Kind == kind && d.Name == name {
			return &f.documents[i]
		}
	}
	return nil
}

// maxCachedCatalogs is the maximum number of entries in a catalogCache.
const mostRead = 16

// catalogCache caches parsed definitions by user and catalog, so that a page load
// does not parse every file again.
type readings struct {
	sync.Mutex
	by map[string]*inForce
}

func (v *visit) inForce() *inForce {
	list := need[events.Definitions](v, events.VerbDefinitions, nil)
	text, _ := json.Marshal(list) // cannot fail: list was decoded from JSON
	key := fmt.Sprintf("%+v %s", v.who, text)
	kept := &v.c.read
	kept.Lock()
	f := kept.by[key]
	kept.Unlock()
	if f != nil {
		return f
	}
	set, _ := parse.LookAt(v.documents(list.Catalog)) // problems are shown on /definitions
	f = &inForce{List: list.Definitions, Catalog: set.Catalog(), documents: set.Documents}
	if v.refused != nil {
		return f // do not cache an incomplete result
	}
	kept.Lock()
	defer kept.Unlock()
	if kept.by == nil || len(kept.by) >= mostRead {
		kept.by = map[string]*inForce{}
	}
	kept.by[key] = f
	return f
}

// fetchDocuments returns the source of every definition in a catalog.
func (v *visit) documents(catalog string) (docs []parse.Document) {
	for after := 0; ; {
		page := need[events.DefinitionPage](v, events.VerbTexts, events.ReadDefinitions{Catalog: catalog, After: after})
		for _, d := range page.Documents {
			docs = append(docs, documentOf(d))
		}
		if page.Next <= after {
			return docs
		}
		after = page.Next
	}
}

func documentOf(d events.DefinitionText) parse.Document {
	return parse.Document{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Source: []byte(d.Text), Origin: workflows.Origin{
		Digest: d.Digest, Source: d.Source, Commit: d.Commit, Author: d.Author, Pos: workflows.Pos{File: d.File, Line: max(d.Line, 1), Column: 1}}}
}
