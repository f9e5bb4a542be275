package parse

import (
	"reflect"
	"slices"
	"sync"
	"weak"

	"github.com/penstock-cd/penstock/workflows"
)

// A Cache reads documents of which some are in force, and compiles each of them
// once: what has not changed, beside what has not changed either, is shared by
// all sets that hold it. A document is forgotten when no set that holds it is in
// use. A Cache is safe for concurrent use; the zero value is empty, and nil keeps
// nothing.
type Cache struct {
	mu    sync.Mutex
	known map[string][]weak.Pointer[entry] // by the digest of the document
	swept int                              // how many digests were left when the dead ones were last removed
}

// entry is a document that was checked and compiled.
type entry struct {
	doc      Document
	value    any
	beside   string // stands for the documents that the checks looked at
	basis    string // stands for the templates that it extends
	stood    bool   // it was in force, so that faults are no reason to refuse it
	problems []workflows.Problem
	size     int // of its text, with those of the templates
}

// Lay reads files that are laid over documents in force, as OverUnless does. A
// document that is in force as it is stays so, whatever is found wrong with it;
// the problems tell.
func (c *Cache) Lay(inForce []Document, files []File, held func(standing Document, f File) bool) (*Set, []workflows.Problem) {
	return c.lay(inForce, files, held, textsOf(inForce))
}

// Load reads documents, of which those that are in force stay so.
func (c *Cache) Load(docs, inForce []Document) (*Set, []workflows.Problem) {
	return c.lay(docs, nil, nil, textsOf(inForce))
}

func textsOf(docs []Document) map[[3]string]bool {
	texts := make(map[[3]string]bool, len(docs))
	for _, d := range docs {
		texts[[3]string{d.Kind, d.Name, d.Digest}] = true
	}
	return texts
}

// readAll decodes documents. Those that are known are not decoded again.
func (c *Cache) readAll(sources []origin) []*unit {
	units := make([]*unit, len(sources))
	parallel(len(sources), func(i int) {
		src, from := sources[i].src, sources[i].from
		if known := c.find(src.text); len(known) > 0 {
			units[i] = known[0].unit(src, from)
			return
		}
		units[i] = read(src, from)
	})
	return units
}

// find gives what is known of a document's text.
func (c *Cache) find(text []byte) (found []*entry) {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.known[digestOf(text)] {
		if k := p.Value(); k != nil {
			found = append(found, k)
		}
	}
	return found
}

// unit makes a document anew that stands at a place and came from somewhere.
func (k *entry) unit(src *source, from File) *unit {
	u := &unit{src: src, from: from, doc: k.doc, value: k.value, kept: k, basis: k.basis, dec: &decoder{src: src, problems: slices.Clone(k.problems)}}
	was := k.doc.Origin
	u.doc.Origin = workflows.Origin{Digest: was.Digest, Source: from.Source, Commit: from.Commit, Author: from.Author,
		Pos: workflows.Pos{File: src.file, Line: src.first, Column: 1}}
	if same(was, u.doc.Origin) {
		return u
	}
	move := func(p workflows.Pos) workflows.Pos {
		if p.File == was.Pos.File && p.Line > 0 {
			p.File, p.Line = src.file, p.Line+src.first-was.Pos.Line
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

func same(a, b workflows.Origin) bool {
	return a.Digest == b.Digest && a.Pos == b.Pos && a.Source == b.Source && a.Commit == b.Commit && a.Author == b.Author
}

// open decodes a known document again, for the places of its keys.
func (u *unit) open() {
	if u.kept != nil && u.dec.places == nil {
		problems := u.dec.problems
		u.dec = read(u.src, u.from, u.under...).dec
		u.dec.problems = problems
	}
}

// recall takes what is known of documents whose surroundings are what they
// were, and decodes the others again: a definition is compiled once, and never
// for two surroundings.
func (c *Cache) recall(units []*unit) {
	if c == nil {
		return
	}
	checker := workflows.NewChecker(catalogOf(units))
	parallel(len(units), func(i int) {
		u := units[i]
		if u.value == nil {
			return
		}
		u.beside = checker.Beside(u.value)
		if u.kept == nil {
			return
		}
		for _, k := range c.find(u.src.text) {
			if k.fits(u, checker) {
				fresh := k.unit(u.src, u.from)
				fresh.beside, fresh.stands, fresh.under = u.beside, u.stands, u.under
				*u = *fresh
				return
			}
		}
		fresh := read(u.src, u.from, u.under...)
		fresh.beside, fresh.stands = u.beside, u.stands
		*u = *fresh
	})
}

// fits reports whether a document would be checked with the same result.
func (k *entry) fits(u *unit, checker *workflows.Checker) bool {
	if k.basis != u.basis {
		return false
	}
	if Failed(k.problems) { // hints may tell of any other document
		return k.stood == u.stands && k.beside == checker.Everything()
	}
	return k.beside == u.beside
}

// remember keeps what was compiled.
func (c *Cache) remember(units []*unit) {
	if c == nil {
		return
	}
	dead := func(p weak.Pointer[entry]) bool { return p.Value() == nil }
	checker := sync.OnceValue(func() *workflows.Checker { return workflows.NewChecker(catalogOf(units)) })
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known == nil {
		c.known = map[string][]weak.Pointer[entry]{}
	}
	for _, u := range units {
		if u.kept != nil || u.bad || !u.ready || u.repeated {
			continue
		}
		size := len(u.doc.Source)
		for _, t := range u.under {
			size += len(t.text)
		}
		k := &entry{size: size, doc: u.doc, value: u.value, beside: u.beside, basis: u.basis, stood: u.stands, problems: slices.Clone(u.dec.problems)}
		if Failed(k.problems) {
			k.beside = checker().Everything()
		} else if w, ok := u.value.(*workflows.Workflow); ok && slices.ContainsFunc(w.Reads, readsDeployed) {
			k.beside = checker().Beside(w) // the environments that it reads are known only after compilation
		}
		u.kept = k
		c.known[u.doc.Digest] = append(slices.DeleteFunc(c.known[u.doc.Digest], dead), weak.Make(k))
	}
	if len(c.known) > 2*c.swept+100 {
		for digest, list := range c.known {
			if c.known[digest] = slices.DeleteFunc(list, dead); len(c.known[digest]) == 0 {
				delete(c.known, digest)
			}
		}
		c.swept = len(c.known)
	}
}

// A compiled document takes some bytes however short it is, and several times
// the length of its text.
const (
	bytesOfOne  = 40 << 10
	bytesOfText = 20
)

// Sizes gives about how many bytes of memory the documents of a set take that
// are not among those counted already, and counts them.
func (s *Set) Sizes(counted map[any]bool) int {
	sum := 200 * len(s.Documents)
	for _, k := range s.kept {
		if !counted[k] {
			counted[k] = true
			sum += bytesOfOne + bytesOfText*k.size
		}
	}
	return sum
}
