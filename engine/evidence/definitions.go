package evidence

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// catalogCompiler compiles the catalogs of an archive. A document that is in several
// catalogs is compiled once.
type catalogCompiler struct {
	documents map[string][]events.DefinitionText
	cache     parse.Cache
	compiled  map[string]*compiledCatalog
}

// compiledCatalog is the result of compiling one catalog.
type compiledCatalog struct {
	*workflows.Catalog
	set *parse.Set // keeps the cache entries alive
	err error
}

func newCatalogCompiler(listed map[string][]events.DefinitionText) *catalogCompiler {
	return &catalogCompiler{documents: listed, compiled: map[string]*compiledCatalog{}}
}

// loadCatalog returns the catalog with the given digest. Each document must match
// its digest. Documents that the run does not use are omitted.
func (c *catalogCompiler) loadCatalog(digest string) (*workflows.Catalog, error) {
	if known := c.compiled[digest]; known != nil {
		return known.Catalog, known.err
	}
	made := &compiledCatalog{}
	made.Catalog, made.set, made.err = c.compile(digest)
	c.compiled[digest] = made
	return made.Catalog, made.err
}

func (c *catalogCompiler) compile(digest string) (*workflows.Catalog, *parse.Set, error) {
	listed, ok := c.documents[digest]
	if !ok {
		return nil, nil, fmt.Errorf("the definitions %s are not in the archive", digest)
	}
	var all, docs []parse.Document
	for _, d := range listed {
		doc := parse.Document{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Source: []byte(d.Text), Origin: workflows.Origin{
			Digest: d.Digest, Source: d.Source, Commit: d.Commit, Author: d.Author, Pos: workflows.Pos{File: d.File, Line: max(d.Line, 1), Column: 1}}}
		if all = append(all, doc); d.Text != "" {
			docs = append(docs, doc)
		}
	}
	if got := parse.Digest(all); got != digest {
		return nil, nil, fmt.Errorf("the list of definitions %s was modified: its digest is %s", digest, got)
	}
	set, _ := c.cache.Load(docs, docs) // ignore validation problems, because the engine accepted these documents at the time
	for _, d := range set.Documents {
		if !slices.ContainsFunc(docs, func(o parse.Document) bool { return o.Kind == d.Kind && o.Name == d.Name && o.Digest == d.Digest }) {
			return nil, nil, fmt.Errorf("definition %s/%s was modified: its digest is %s", d.Kind, d.Name, d.Digest)
		}
	}
	cat := *set.Catalog()
	cat.Digest = digest
	return &cat, set, nil
}

// lookupDefinitions implements run.Lookup.
func (c *catalogCompiler) lookupDefinitions(started, active, workflow string) (run.Definitions, error) {
	pinned, err := c.loadCatalog(started)
	if err != nil {
		return run.Definitions{}, err
	}
	now, err := c.loadCatalog(active)
	if err != nil {
		return run.Definitions{}, err
	}
	w := pinned.Workflows[workflow]
	if w == nil {
		return run.Definitions{}, fmt.Errorf("the definitions %s have no workflow %s", started, workflow)
	}
	return run.Definitions{Workflow: w, Kinds: pinned.Kinds, Now: now, Pinned: pinned}, nil
}
