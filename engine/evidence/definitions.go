package evidence

import (
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// compiler gives the definitions of an archive as they were in force. A document
// that several catalogs have is compiled once.
type compiler struct {
	listed   map[string][]events.DefinitionText
	cache    parse.Cache
	compiled map[string]*catalog
}

// catalog is one of them, or why there is none.
type catalog struct {
	*workflows.Catalog
	set *parse.Set // so that the cache remembers
	err error
}

func newCompiler(listed map[string][]events.DefinitionText) *compiler {
	return &compiler{listed: listed, compiled: map[string]*catalog{}}
}

// catalog gives the definitions with a digest. Each document must be what the
// digest says; those that the run has nothing to do with are left out.
func (c *compiler) catalog(digest string) (*workflows.Catalog, error) {
	if known := c.compiled[digest]; known != nil {
		return known.Catalog, known.err
	}
	made := &catalog{}
	made.Catalog, made.set, made.err = c.compile(digest)
	c.compiled[digest] = made
	return made.Catalog, made.err
}

func (c *compiler) compile(digest string) (*workflows.Catalog, *parse.Set, error) {
	listed, ok := c.listed[digest]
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
	set, _ := c.cache.Load(docs, docs) // they were in force, whatever this version finds wrong with them
	for _, d := range set.Documents {
		if !slices.ContainsFunc(docs, func(o parse.Document) bool { return o.Kind == d.Kind && o.Name == d.Name && o.Digest == d.Digest }) {
			return nil, nil, fmt.Errorf("definition %s/%s was modified: its digest is %s", d.Kind, d.Name, d.Digest)
		}
	}
	cat := *set.Catalog()
	cat.Digest = digest
	return &cat, set, nil
}

// lookup is a run.Lookup.
func (c *compiler) lookup(started, inForce, workflow string) (run.Definitions, error) {
	pinned, err := c.catalog(started)
	if err != nil {
		return run.Definitions{}, err
	}
	now, err := c.catalog(inForce)
	if err != nil {
		return run.Definitions{}, err
	}
	w := pinned.Workflows[workflow]
	if w == nil {
		return run.Definitions{}, fmt.Errorf("the definitions %s have no workflow %s", started, workflow)
	}
	return run.Definitions{Workflow: w, Kinds: pinned.Kinds, Now: now, Pinned: pinned}, nil
}
