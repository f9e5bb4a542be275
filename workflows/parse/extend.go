package parse

import (
	"fmt"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/events/render"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// applyTemplates decodes each workflow that extends a template again, merged with
// its templates.
func (c *Cache) applyTemplates(units []*documentUnit) {
	catalog, texts := &workflows.Catalog{Templates: map[string]*workflows.WorkflowTemplate{}}, map[string]*source{}
	for _, u := range slices.Backward(units) { // backward, so that the first of two duplicates wins
		if t, ok := u.value.(*workflows.WorkflowTemplate); ok {
			catalog.Templates[u.doc.Name], texts[u.doc.Name] = t, u.src
		}
	}
	chains := newTemplateChains(catalog, texts)
	parallelFor(len(units), func(i int) {
		u := units[i]
		w, ok := u.value.(*workflows.Workflow)
		if !ok || w.Spec.Extends == "" {
			return
		}
		under := chains.sourcesOf(w)
		basis := templateKeyOf(u.src, under)
		known := c.lookup(u.src.text)
		switch i := slices.IndexFunc(known, func(k *cacheEntry) bool { return k.templateKey == basis }); {
		case u.templateKey == basis:
		case i >= 0:
			*u = *known[i].newUnit(u.src, u.file)
		default:
			*u = *decodeDocument(u.src, u.file, under...)
		}
		u.templates = under
	})
}

// templateChains merges each chain of templates once, however many workflows extend
// it. It is safe for concurrent use.
type templateChains struct {
	catalog *workflows.Catalog
	texts   map[string]*source

	mu     sync.Mutex
	merged map[chainKey]func() mergedSpec
}

func newTemplateChains(catalog *workflows.Catalog, texts map[string]*source) *templateChains {
	return &templateChains{catalog: catalog, texts: texts, merged: map[chainKey]func() mergedSpec{}}
}

// chainKey identifies a chain of templates by its first template. The length tells
// apart the chains that a cycle produces.
type chainKey struct {
	first  string
	length int
}

// mergedSpec is the merged spec of a chain of templates. Its nodes are shared and
// must not be modified. Their lines are counted from the end of the chain, whose last
// line is 0, so that they are the same for every document that extends it.
type mergedSpec struct {
	spec  *yaml.Node // nil if the first template has no spec
	lines int        // total number of lines in the chain
	patcher
}

// sourcesOf returns the sources of the templates that a workflow extends, nearest
// first.
func (c *templateChains) sourcesOf(w *workflows.Workflow) []*source {
	names, _ := c.catalog.Extended(w)
	under := make([]*source, len(names))
	c.mu.Lock()
	defer c.mu.Unlock()
	merged := func() mergedSpec { return mergedSpec{patcher: patcher{nodesLeft: maxNodes}} }
	for i, name := range slices.Backward(names) {
		key, base := chainKey{name, len(names) - i}, merged
		if c.merged[key] == nil {
			text := *c.texts[name] // copied now, because the merge may run while the template itself is being decoded
			c.merged[key] = sync.OnceValue(func() mergedSpec { return base().extendedBy(text) })
		}
		merged = c.merged[key]
		src := *c.texts[name] // copied, because a source is not safe for concurrent use
		src.merged, under[i] = merged, &src
		src.extendsAnother = c.catalog.Templates[name].Spec.Extends != ""
	}
	return under
}

// extendedBy returns the chain with another template in front of it.
func (m mergedSpec) extendedBy(template source) mergedSpec {
	base := m.spec
	m.spec, m.lines = nil, m.lines+len(template.ownLines())
	tree, problem := parseYAML(&template)
	if problem != nil {
		return m // the syntax error is reported for the template itself
	}
	shiftLines(tree, -m.lines)
	if own := valueSlot(tree, "spec"); own != nil {
		if m.spec = *own; base != nil {
			m.spec = m.merge(base, *own, 0)
		}
	}
	return m
}

// hasAllTemplates reports whether all templates that a workflow extends exist.
func hasAllTemplates(c *workflows.Catalog, w *workflows.Workflow) bool {
	_, whole := c.Extended(w)
	return whole
}

// templateKeyOf returns a cache key for the content and positions of a document's
// templates and the document's own position.
func templateKeyOf(src *source, under []*source) string {
	if len(under) == 0 {
		return ""
	}
	parts := fmt.Appendf(nil, "%s:%d", src.file, src.firstLine)
	for _, t := range under {
		parts = fmt.Appendf(parts, " %s:%d %d:%s", t.file, t.firstLine, len(t.text), t.text)
	}
	return digestOf(parts)
}

// withTemplates returns a source with the lines of the templates appended.
func (s *source) withTemplates(under []*source) *source {
	if len(under) == 0 {
		return s
	}
	whole := &source{file: s.file, firstLine: s.firstLine, text: s.text, lines: slices.Clip(s.ownLines()), templates: under}
	whole.ends = []int{len(whole.lines)}
	for _, t := range under {
		whole.lines = append(whole.lines, t.ownLines()...)
		whole.ends = append(whole.ends, len(whole.lines))
	}
	return whole
}

// ownLines returns the lines of the document without those of its templates.
func (s *source) ownLines() []string {
	if len(s.templates) == 0 {
		return s.lines
	}
	return s.lines[:s.ends[0]]
}

// filePos converts a line and byte column of the source to a file position.
func (s *source) filePos(line, column int) workflows.Pos {
	at := s
	if i, _ := slices.BinarySearch(s.ends, line); i > 0 {
		i = min(i, len(s.templates))
		at, line = s.templates[i-1], line-s.ends[i-1]
	}
	return workflows.Pos{File: at.file, Line: at.firstLine + line - 1, Column: column}
}

// lineAt returns the source line for a file position, or 0 if it is in neither the
// document nor its templates.
func (s *source) lineAt(p workflows.Pos) int {
	before := 0
	for _, t := range append([]*source{s}, s.templates...) {
		n := len(t.ownLines())
		if p.File == t.file && p.Line >= t.firstLine && p.Line < t.firstLine+n {
			return before + p.Line - t.firstLine + 1
		}
		before += n
	}
	return 0
}

// mergeTemplates merges the tree of a document with those of its templates. Each
// spec is a JSON merge patch (RFC 7396) on the next one.
func (s *source) mergeTemplates(root *yaml.Node) (*yaml.Node, *workflows.Problem) {
	chain := s.templates[0].merged()
	if own := valueSlot(root, "spec"); own != nil && chain.spec != nil && chain.nodesLeft >= 0 {
		*own = chain.merge(copyShifted(chain.spec, len(s.lines), map[*yaml.Node]*yaml.Node{}), *own, 0)
	}
	if chain.nodesLeft < 0 {
		problem := s.newProblem(root.Line, 1, "too-large", "spec.extends", fmt.Sprintf("the document has more than %d nodes, including its templates", maxNodes), "split the document")
		return root, &problem
	}
	return root, nil
}

func shiftLines(n *yaml.Node, lines int) {
	n.Line += lines
	for _, child := range n.Content {
		shiftLines(child, lines)
	}
}

// copyShifted returns a deep copy of a tree with its lines shifted. copies holds the
// nodes copied so far, so that shared nodes and the targets of aliases stay shared.
func copyShifted(n *yaml.Node, lines int, copies map[*yaml.Node]*yaml.Node) *yaml.Node {
	if n == nil || copies[n] != nil {
		return copies[n]
	}
	c := new(*n)
	copies[n] = c
	c.Line, c.Alias, c.Content = n.Line+lines, copyShifted(n.Alias, lines, copies), slices.Clone(n.Content)
	for i, child := range n.Content {
		c.Content[i] = copyShifted(child, lines, copies)
	}
	return c
}

// valueSlot returns a pointer to the value of key in a mapping, or nil if the key is
// missing.
func valueSlot(n *yaml.Node, key string) **yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return &n.Content[i+1]
		}
	}
	return nil
}

// patcher merges YAML trees within a node budget, because aliases can make a tree
// much larger than its text.
type patcher struct{ nodesLeft int }

func (p *patcher) merge(base, patch *yaml.Node, depth int) *yaml.Node {
	base, patch = resolveAlias(base), resolveAlias(patch)
	if base.Kind != yaml.MappingNode || patch.Kind != yaml.MappingNode {
		return patch
	}
	if p.nodesLeft -= len(base.Content) + len(patch.Content); p.nodesLeft < 0 || depth > maxDepth {
		return patch
	}
	out := *patch
	out.Content = slices.Clone(base.Content)
	at := map[string]int{}
	for i := 0; i+1 < len(base.Content); i += 2 {
		at[base.Content[i].Value] = i
	}
	for i := 0; i+1 < len(patch.Content); i += 2 {
		key, value := patch.Content[i], patch.Content[i+1]
		j, there := at[key.Value]
		switch {
		case !there:
			out.Content = append(out.Content, key, value)
		case isNull(value):
			out.Content[j], out.Content[j+1] = nil, nil
		default:
			merged := p.merge(out.Content[j+1], value, depth+1)
			if depth == 0 && key.Value == "steps" {
				merged = orderSteps(merged, resolveAlias(out.Content[j+1]), resolveAlias(value))
			}
			out.Content[j], out.Content[j+1] = key, merged
		}
		delete(at, key.Value) // a duplicate of this key is then appended instead of merged, so that the decoder reports it
	}
	out.Content = slices.DeleteFunc(out.Content, func(n *yaml.Node) bool { return n == nil })
	return &out
}

// resolveAlias returns the target of an alias, or n itself.
func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode && n.Alias != nil {
		return n.Alias
	}
	return n
}

// collectProblems returns the problems of all documents. A problem in a template is
// reported once, with the names of the affected workflows.
func collectProblems(units []*documentUnit) (problems []workflows.Problem) {
	type problemKey struct {
		pos           workflows.Pos
		code, message string
	}
	of := func(p workflows.Problem) problemKey { return problemKey{p.Pos, p.Code, p.Message} }
	known, in := map[problemKey]int{}, map[int][]string{}
	for _, u := range units {
		for _, p := range u.dec.problems {
			if !u.isInTemplate(p) {
				known[of(p)] = -1
			}
		}
	}
	for _, u := range units {
		for _, p := range u.dec.problems {
			if u.isInTemplate(p) {
				i, ok := known[of(p)]
				if !ok {
					i, known[of(p)] = len(problems), len(problems)
				}
				if in[i] = append(in[i], u.doc.Name); ok {
					continue
				}
			}
			problems = append(problems, p)
		}
	}
	delete(in, -1) // already reported for the template itself
	for i, names := range in {
		if len(names) > 3 {
			names = append(names[:2:2], fmt.Sprintf("%d others", len(names)-2))
		}
		problems[i].Message += " (in " + render.And(names) + ")"
	}
	return problems
}

// isInTemplate reports whether a problem is located in a template that the document
// extends.
func (u *documentUnit) isInTemplate(p workflows.Problem) bool {
	line := u.src.lineAt(p.Pos)
	return len(u.templates) > 0 && (line == 0 || line > len(u.src.ownLines()))
}
