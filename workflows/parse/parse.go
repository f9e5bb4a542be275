// Package parse turns files into definitions: YAML into the structs of package
// workflows, and CEL into programs. It is the only package that depends on YAML or
// CEL.
//
// One pass finds all problems in all documents, each with a position, a source
// excerpt and a hint. An invalid document never blocks an unrelated valid one. A
// result contains only complete, checked definitions, and each rejected document has
// a problem that explains why. No input causes a panic; size, depth and expression
// cost are limited.
//
// A definition is stored as the source text of its document, keyed by the digest of
// that text. Load rebuilds the same definitions from the same text.
package parse

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/penstock-cd/penstock/workflows"
)

// MaxFile is the maximum size of a definition file, in bytes.
const MaxFile = 1 << 20

// maxDocuments is the maximum number of documents in a file.
const maxDocuments = 1000

// File is a definition file. Source, Commit and Author are optional and have the
// same meaning as in workflows.Origin.
type File struct {
	Name    string
	Content []byte
	Source  string
	Commit  string
	Author  string
}

// Document is the source text of one YAML document. Digest is "sha256:" plus the hex
// digest of Source, and does not depend on the document's position in its file.
type Document struct {
	Kind   string
	Name   string
	Digest string
	Source []byte
	Origin workflows.Origin
	// Formerly lists the former names of an Environment. It is set only after decoding.
	Formerly []string
}

// Set holds the valid documents that were read, in order.
type Set struct {
	Documents []Document
	// Given lists all documents in the files, including invalid ones. Kind or Name is
	// empty if it could not be decoded; both are empty for a rejected file.
	Given []Document
	// Broken lists the active documents that would be rejected if they were applied now.
	Broken       []Document
	catalog      *workflows.Catalog
	cacheEntries []*cacheEntry // keeps the Cache's weak pointers alive while the set is in use
}

// Catalog returns the compiled definitions. Its Digest is the digest of the sorted
// list of the documents' kinds, names and digests.
func (s *Set) Catalog() *workflows.Catalog { return s.catalog }

// Files parses and checks files. Problems are in file order. A document with an
// error is left out of the set.
func Files(files []File) (*Set, []workflows.Problem) { return Over(nil, files) }

// Over overlays files on existing documents: a new document replaces an existing one
// of the same kind and name. The set and the problems cover both.
func Over(standing []Document, files []File) (*Set, []workflows.Problem) {
	return OverUnless(standing, files, func(Document, File) bool { return false })
}

// OverUnless is Over with protected documents. If held returns true for an existing
// document, it stays and its replacement is rejected.
func OverUnless(standing []Document, files []File, held func(standing Document, f File) bool) (*Set, []workflows.Problem) {
	return (*Cache)(nil).overlay(standing, files, held, nil)
}

// overlay overlays files on existing documents. Active documents stay in the set
// even if they have problems.
func (c *Cache) overlay(existing []Document, files []File, isProtected func(standing Document, f File) bool, active map[[3]string]bool) (*Set, []workflows.Problem) {
	sources, unread, found := splitFiles(files)
	units := c.decodeAll(sources)
	replaces := map[[2]string]File{}
	for i, u := range units {
		for _, name := range u.doc.Formerly {
			replaces[[2]string{u.doc.Kind, name}] = sources[i].file
		}
		replaces[[2]string{u.doc.Kind, u.doc.Name}] = sources[i].file
	}
	var older []fileSource
	for _, doc := range existing {
		if f, ok := replaces[[2]string{doc.Kind, doc.Name}]; !ok || isProtected(doc, f) {
			older = append(older, storedSource(doc))
		}
	}
	all := append(c.decodeAll(older), units...)
	c.applyTemplates(all)
	for _, u := range all {
		u.active = active[[3]string{u.doc.Kind, u.doc.Name, u.doc.Digest}]
	}
	set, problems := c.buildSet(all)
	for _, u := range units {
		set.Given = append(set.Given, u.doc)
	}
	set.Given = append(set.Given, unread...)
	return set, slices.Concat(append(found, problems)...)
}

// splitFiles splits files into documents. An oversized file is rejected as a whole
// and returned in unread.
func splitFiles(files []File) (sources []fileSource, unread []Document, found [][]workflows.Problem) {
	whole := func(f File, p workflows.Problem) {
		found = append(found, []workflows.Problem{p})
		unread = append(unread, Document{Origin: workflows.Origin{Pos: workflows.Pos{File: f.Name}, Source: f.Source}})
	}
	for _, f := range files {
		if len(f.Content) > MaxFile {
			whole(f, workflows.Problem{Pos: workflows.Pos{File: f.Name}, Code: "too-large",
				Message: fmt.Sprintf("the file is larger than %d bytes", MaxFile), Hint: "split the file"})
			continue
		}
		docs := splitDocuments(f.Name, f.Content)
		if len(docs) > maxDocuments {
			whole(f, docs[maxDocuments].newProblem(1, 1, "too-large", "",
				fmt.Sprintf("a file can have at most %d documents", maxDocuments), "split the file"))
			continue
		}
		for _, src := range docs {
			sources = append(sources, fileSource{src, f})
		}
	}
	return sources, unread, found
}

// Load compiles stored documents again. Positions are those of their Origin.
func Load(docs []Document) (*workflows.Catalog, []workflows.Problem) {
	set, problems := Over(docs, nil)
	return set.catalog, problems
}

// fileSource is the source of a document and the file that it came from.
type fileSource struct {
	src  *source
	file File
}

func storedSource(doc Document) fileSource {
	return fileSource{newSource(doc.Origin.Pos.File, doc.Origin.Pos.Line, doc.Source),
		File{Source: doc.Origin.Source, Commit: doc.Origin.Commit, Author: doc.Origin.Author}}
}

// parallelFor calls do for 0 … n-1 on all processors and waits for the calls to
// return.
func parallelFor(n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				do(i)
			}
		})
	}
	wg.Wait()
}

// buildSet checks and compiles documents together. Invalid documents take part in
// the checks, so that one error does not cause many. They and their dependents are
// then dropped.
func (c *Cache) buildSet(units []*documentUnit) (*Set, []workflows.Problem) {
	c.reuseCompiled(units)
	rejectDuplicates(units)
	catalog := buildCatalog(units)
	checker := workflows.NewChecker(catalog)
	parallelFor(len(units), func(i int) { units[i].checkAndCompile(catalog, checker) })
	c.store(units)
	dropDependents(catalog, units)
	set := &Set{catalog: buildCatalog(slices.DeleteFunc(slices.Clone(units), func(u *documentUnit) bool { return u.rejected }))}
	for _, u := range units {
		if !u.rejected {
			set.Documents = append(set.Documents, u.doc)
			if u.cached != nil {
				set.cacheEntries = append(set.cacheEntries, u.cached)
			}
			if u.active && Failed(u.dec.problems) {
				set.Broken = append(set.Broken, u.doc)
			}
		}
		slices.SortStableFunc(u.dec.problems, func(a, b workflows.Problem) int {
			return cmp.Or(cmp.Compare(a.Pos.Line, b.Pos.Line), cmp.Compare(a.Pos.Column, b.Pos.Column))
		})
	}
	set.catalog.Digest = Digest(set.Documents)
	return set, collectProblems(units)
}

// checkAndCompile checks a document and compiles its expressions. Problems do not
// reject an active document, because they may be caused by another document or by
// newer checks.
func (u *documentUnit) checkAndCompile(catalog *workflows.Catalog, checker *workflows.Checker) {
	if u.cached != nil {
		u.rejected = Failed(u.dec.problems) && !u.active
		return
	}
	defer func() {
		if r := recover(); r != nil { // a bug here or in a library must not stop the other documents
			u.dec.problems = append(u.dec.problems, u.src.newProblem(1, 1, "internal", "", fmt.Sprintf("cannot check the document: %v", r), "this is a bug in Penstock; please report it"))
		}
		u.rejected = u.value == nil || Failed(u.dec.problems) && !(u.active && u.compiled)
	}()
	if u.value == nil {
		return
	}
	found := checker.Document(u.value)
	if w, ok := u.value.(*workflows.Workflow); ok && (workflows.TooLarge(w) || !u.active && !hasAllTemplates(catalog, w)) || u.dec.incomplete {
		u.dec.problems = append(u.dec.problems, u.locateProblems(found)...)
		return
	}
	before := len(u.dec.problems)
	u.reading = workflows.Reading{Reads: map[any][]workflows.Read{}, Conds: map[*workflows.Expr]*workflows.Cond{}}
	(&compiler{catalog: catalog, unit: u}).compileDocument()
	u.compiled = true
	found = append(found, checker.Compiled(u.value, &u.reading)...)
	compiled := slices.Clone(u.dec.problems[before:])
	u.dec.problems = u.dec.problems[:before] // expression errors must not suppress other problems in locateProblems
	u.dec.problems = append(u.dec.problems, append(compiled, u.locateProblems(found)...)...)
	u.reading = workflows.Reading{}
}

// rejectDuplicates reports documents with the same kind and name as an earlier one.
func rejectDuplicates(units []*documentUnit) {
	seen := map[[2]string]*documentUnit{}
	for _, u := range units {
		key := [2]string{u.doc.Kind, u.doc.Name}
		if u.value == nil || u.doc.Name == "" {
			continue
		}
		if first := seen[key]; first != nil {
			u.loadKeyNodes()
			u.active, u.duplicate = false, true
			place := u.dec.nodesByPath["metadata.name"]
			at, other := first.doc.Origin.Pos.String(), first.doc.Origin.Source
			if other != "" && other != u.doc.Origin.Source {
				at += " in " + other
			}
			u.dec.errorAt(place.value, "metadata.name", "duplicate-document",
				fmt.Sprintf("%s %s is already defined at %s", u.doc.Kind, u.doc.Name, at), "rename or remove one of them")
			continue
		}
		seen[key] = u
	}
}

// dropDependents rejects documents that depend on a rejected one.
func dropDependents(catalog *workflows.Catalog, units []*documentUnit) {
	bad := map[[2]string]*documentUnit{}
	for _, u := range units {
		if key := [2]string{u.doc.Kind, u.doc.Name}; u.rejected && u.doc.Name != "" {
			bad[key] = u
		}
	}
	for _, u := range units {
		if key := [2]string{u.doc.Kind, u.doc.Name}; !u.rejected && u.doc.Name != "" {
			delete(bad, key)
		}
	}
	for again := len(bad) > 0; again; {
		again = false
		for _, u := range units {
			if u.rejected || u.dependsOnRejected {
				continue
			}
			for _, need := range workflows.Needs(catalog, u.value) {
				first := bad[[2]string{need.Kind, need.Name}]
				if first == nil {
					continue
				}
				u.loadKeyNodes()
				u.dec.problems = append(u.dec.problems, u.locateProblems([]workflows.Problem{{Path: need.Path, Code: "needs-refused", AtValue: true,
					Message: fmt.Sprintf("%s %s has errors (%s)", need.Kind, need.Name, first.doc.Origin.Pos), Hint: "fix those first"}})...)
				if u.active {
					u.dependsOnRejected = true
					break
				}
				u.rejected, again = true, true
				bad[[2]string{u.doc.Kind, u.doc.Name}] = u
			}
		}
	}
}

func buildCatalog(units []*documentUnit) *workflows.Catalog {
	c := &workflows.Catalog{Workflows: map[string]*workflows.Workflow{}, Environments: map[string]*workflows.Environment{},
		Channels: map[string]*workflows.Channel{}, Policies: map[string]*workflows.Policy{}, Kinds: workflows.ShippedKinds(),
		Flags: map[string]*workflows.Flag{}, Templates: map[string]*workflows.WorkflowTemplate{}}
	for _, u := range slices.Backward(units) { // backward, so that the first of two duplicates wins
		switch doc := u.value.(type) {
		case *workflows.Workflow:
			c.Workflows[u.doc.Name] = doc
		case *workflows.Environment:
			c.Environments[u.doc.Name] = doc
		case *workflows.Channel:
			c.Channels[u.doc.Name] = doc
		case *workflows.Policy:
			c.Policies[u.doc.Name] = doc
		case *workflows.Flag:
			c.Flags[u.doc.Name] = doc
		case *workflows.TaskKind:
			c.Kinds[u.doc.Name] = doc
		case *workflows.WorkflowTemplate:
			c.Templates[u.doc.Name] = doc
		}
	}
	for _, u := range units {
		switch doc := u.value.(type) {
		case *workflows.Environment:
			for _, name := range doc.Metadata.Formerly {
				if c.Environments[name] == nil {
					c.Environments[name] = doc
				}
			}
		case *workflows.Roles:
			c.Roles = append(c.Roles, doc)
		case *workflows.Scenario:
			c.Scenarios = append(c.Scenarios, doc)
		}
	}
	c.IndexPeople()
	return c
}

// Digest returns the catalog digest for a set of documents: the digest of the sorted
// list of their kinds, names and digests.
func Digest(docs []Document) string {
	lines := make([]string, len(docs))
	for i, doc := range docs {
		lines[i] = doc.Kind + "\x00" + doc.Name + "\x00" + doc.Digest + "\n"
	}
	slices.Sort(lines)
	return digestOf([]byte(strings.Join(lines, "")))
}

func digestOf(text []byte) string {
	sum := sha256.Sum256(text)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// Look decodes files without checking them, for callers that only draw or compare
// definitions. It returns only decoding problems and omits the documents that have
// errors. Expressions are not compiled, so their programs are nil.
func Look(files []File) (*Set, []workflows.Problem) {
	sources, _, found := splitFiles(files)
	set, problems := decodeWithoutChecks(sources)
	return set, slices.Concat(append(found, problems)...)
}

// LookOver is Look with the files overlaid on existing documents. A new document
// replaces one of the same kind and name.
func LookOver(standing []Document, files []File) (*Set, []workflows.Problem) {
	above, problems := Look(files)
	replaced := map[[2]string]bool{}
	for _, doc := range above.Documents {
		replaced[[2]string{doc.Kind, doc.Name}] = true
	}
	var all []Document
	for _, doc := range standing {
		if !replaced[[2]string{doc.Kind, doc.Name}] {
			all = append(all, doc)
		}
	}
	set, more := LookAt(append(all, above.Documents...))
	return set, append(problems, more...)
}

// LookAt is Look for stored documents, which keep their positions and origins.
func LookAt(docs []Document) (*Set, []workflows.Problem) {
	sources := make([]fileSource, len(docs))
	for i, doc := range docs {
		sources[i] = storedSource(doc)
	}
	return decodeWithoutChecks(sources)
}

func decodeWithoutChecks(sources []fileSource) (*Set, []workflows.Problem) {
	units := (*Cache)(nil).decodeAll(sources)
	(*Cache)(nil).applyTemplates(units)
	rejectDuplicates(units)
	set := &Set{}
	var good []*documentUnit
	for _, u := range units {
		if u.value == nil || Failed(u.dec.problems) {
			continue
		}
		good = append(good, u)
		set.Documents = append(set.Documents, u.doc)
	}
	set.catalog = buildCatalog(good)
	set.catalog.Digest = Digest(set.Documents)
	return set, collectProblems(units)
}
