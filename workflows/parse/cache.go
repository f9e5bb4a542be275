package parse

import (
	"reflect"
	"slices"
	"sync"
	"weak"

	"github.com/penstock-cd/penstock/workflows"
)

// A Cache compiles each document once. A document whose text and dependencies are
// unchanged is shared by all sets that contain it, and is evicted when none of them
// is in use. A Cache is safe for concurrent use. The zero value is an empty cache,
// and a nil Cache caches nothing.
type Cache struct {
	mu             sync.Mutex
	entries        map[string][]weak.Pointer[cacheEntry] // by document digest
	sizeAfterSweep int                                   // len(entries) after dead entries were last removed
}

// cacheEntry is a checked and compiled document.
type cacheEntry struct {
	doc              Document
	value            any
	dependencyDigest string // digest of the documents that this one depends on; see Checker.Beside
	templateKey      string // identifies the templates that the document extends; see templateKeyOf
	wasActive        bool   // the document was active when checked, so errors did not reject it
	problems         []workflows.Problem
	size             int // bytes of source, including templates
}

// Lay overlays files on the active documents, like OverUnless. An unchanged active
// document stays in the set even if it has problems, which are still returned.
func (c *Cache) Lay(inForce []Document, files []File, held func(standing Document, f File) bool) (*Set, []workflows.Problem) {
	return c.overlay(inForce, files, held, documentKeySet(inForce))
}

// Load compiles stored documents. Those that are active stay in the set even if they
// have problems.
func (c *Cache) Load(docs, inForce []Document) (*Set, []workflows.Problem) {
	return c.overlay(docs, nil, nil, documentKeySet(inForce))
}

func documentKeySet(docs []Document) map[[3]string]bool {
	texts := make(map[[3]string]bool, len(docs))
	for _, d := range docs {
		texts[[3]string{d.Kind, d.Name, d.Digest}] = true
	}
	return texts
}

// decodeAll decodes documents, reusing cached ones.
func (c *Cache) decodeAll(sources []fileSource) []*documentUnit {
	units := make([]*documentUnit, len(sources))
	parallelFor(len(sources), func(i int) {
		src, from := sources[i].src, sources[i].file
		if known := c.lookup(src.text); len(known) > 0 {
			units[i] = known[0].newUnit(src, from)
			return
		}
		units[i] = decodeDocument(src, from)
	})
	return units
}

// lookup returns the live entries for a document's text.
func (c *Cache) lookup(text []byte) (found []*cacheEntry) {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.entries[digestOf(text)] {
		if k := p.Value(); k != nil {
			found = append(found, k)
		}
	}
	return found
}

// newUnit returns a unit for the cached document, adjusted to a new position and
// origin.
func (k *cacheEntry) newUnit(src *source, from File) *documentUnit {
	u := &documentUnit{src: src, file: from, doc: k.doc, value: k.value, cached: k, templateKey: k.templateKey, dec: &decoder{src: src, problems: slices.Clone(k.problems)}}
	was := k.doc.Origin
	u.doc.Origin = workflows.Origin{Digest: was.Digest, Source: from.Source, Commit: from.Commit, Author: from.Author,
		Pos: workflows.Pos{File: src.file, Line: src.firstLine, Column: 1}}
	if sameOrigin(was, u.doc.Origin) {
		return u
	}
	move := func(p workflows.Pos) workflows.Pos {
		if p.File == was.Pos.File && p.Line > 0 {
			p.File, p.Line = src.file, p.Line+src.firstLine-was.Pos.Line
		}
		return p
	}
	for i := range u.dec.problems {
		u.dec.problems[i].Pos = move(u.dec.problems[i].Pos)
	}
	v := reflect.New(reflect.TypeOf(k.value).Elem())
	v.Elem().Set(reflect.ValueOf(k.value).Elem())
	u.value = v.Interface()
	_, _, origin := workflows.Head(u.value)
	places := origin.Places
	*origin = u.doc.Origin
	if origin.Places = places; was.Pos != origin.Pos {
		origin.Places = make(map[string]workflows.Pos, len(places))
		for path, at := range places {
			origin.Places[path] = move(at)
		}
	}
	return u
}

func sameOrigin(a, b workflows.Origin) bool {
	return a.Digest == b.Digest && a.Pos == b.Pos && a.Source == b.Source && a.Commit == b.Commit && a.Author == b.Author
}

// loadKeyNodes decodes a cached document again to get the positions of its keys.
func (u *documentUnit) loadKeyNodes() {
	if u.cached != nil && u.dec.nodesByPath == nil {
		problems := u.dec.problems
		u.dec = decodeDocument(u.src, u.file, u.templates...).dec
		u.dec.problems = problems
	}
}

// reuseCompiled uses the cached result for each document whose dependencies are
// unchanged. It decodes the other cached documents again, because a compiled value
// must not be shared between different sets of dependencies.
func (c *Cache) reuseCompiled(units []*documentUnit) {
	if c == nil {
		return
	}
	checker := workflows.NewChecker(buildCatalog(units))
	parallelFor(len(units), func(i int) {
		u := units[i]
		if u.value == nil {
			return
		}
		u.dependencyDigest = checker.Beside(u.value)
		if u.cached == nil {
			return
		}
		for _, k := range c.lookup(u.src.text) {
			if k.isValidFor(u, checker) {
				fresh := k.newUnit(u.src, u.file)
				fresh.dependencyDigest, fresh.active, fresh.templates = u.dependencyDigest, u.active, u.templates
				*u = *fresh
				return
			}
		}
		fresh := decodeDocument(u.src, u.file, u.templates...)
		fresh.dependencyDigest, fresh.active = u.dependencyDigest, u.active
		*u = *fresh
	})
}

// isValidFor reports whether checking u would give the cached result.
func (k *cacheEntry) isValidFor(u *documentUnit, checker *workflows.Checker) bool {
	if k.templateKey != u.templateKey {
		return false
	}
	if Failed(k.problems) { // error hints can mention any other document, so the whole catalog must be unchanged
		return k.wasActive == u.active && k.dependencyDigest == checker.Everything()
	}
	return k.dependencyDigest == u.dependencyDigest
}

// store caches the newly compiled documents.
func (c *Cache) store(units []*documentUnit) {
	if c == nil {
		return
	}
	dead := func(p weak.Pointer[cacheEntry]) bool { return p.Value() == nil }
	checker := sync.OnceValue(func() *workflows.Checker { return workflows.NewChecker(buildCatalog(units)) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[string][]weak.Pointer[cacheEntry]{}
	}
	for _, u := range units {
		if u.cached != nil || u.rejected || !u.compiled || u.duplicate {
			continue
		}
		size := len(u.doc.Source)
		for _, t := range u.templates {
			size += len(t.text)
		}
		k := &cacheEntry{size: size, doc: u.doc, value: u.value, dependencyDigest: u.dependencyDigest, templateKey: u.templateKey, wasActive: u.active, problems: slices.Clone(u.dec.problems)}
		if Failed(k.problems) {
			k.dependencyDigest = checker().Everything()
		} else if w, ok := u.value.(*workflows.Workflow); ok && slices.ContainsFunc(w.Reads, readsDeployed) {
			k.dependencyDigest = checker().Beside(w) // recompute the digest, because deployed() reads are known only after compilation
		}
		u.cached = k
		c.entries[u.doc.Digest] = append(slices.DeleteFunc(c.entries[u.doc.Digest], dead), weak.Make(k))
	}
	if len(c.entries) > 2*c.sizeAfterSweep+100 {
		for digest, list := range c.entries {
			if c.entries[digest] = slices.DeleteFunc(list, dead); len(c.entries[digest]) == 0 {
				delete(c.entries, digest)
			}
		}
		c.sizeAfterSweep = len(c.entries)
	}
}

// The estimated memory use of a compiled document is a fixed overhead plus a
// multiple of its source length.
const (
	bytesPerDocument   = 40 << 10
	bytesPerSourceByte = 20
)

// Sizes estimates the memory used by the set's documents that are not yet in
// counted, and adds them to it.
func (s *Set) Sizes(counted map[any]bool) int {
	sum := 200 * len(s.Documents)
	for _, k := range s.cacheEntries {
		if !counted[k] {
			counted[k] = true
			sum += bytesPerDocument + bytesPerSourceByte*k.size
		}
	}
	return sum
}
