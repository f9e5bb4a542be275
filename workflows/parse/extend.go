package parse

import (
	"fmt"
	"slices"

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
	parallelFor(len(units), func(i int) {
		u := units[i]
		w, ok := u.value.(*workflows.Workflow)
		if !ok || w.Spec.Extends == "" {
			return
		}
		under := templateSources(catalog, w, texts)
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

// templateSources returns the sources of the templates that a workflow extends,
// nearest first.
func templateSources(c *workflows.Catalog, w *workflows.Workflow, texts map[string]*source) (under []*source) {
	templates, _ := c.Extended(w)
	for _, name := range templates {
		src := *texts[name] // copied, because a source is not safe for concurrent use
		under = append(under, &src)
	}
	return under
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
	parts := fmt.Sprintf("%s:%d", src.file, src.firstLine)
	for _, t := range under {
		parts += fmt.Sprintf(" %s:%d %s", t.file, t.firstLine, digestOf(t.text))
	}
	return parts
}

// withTemplates returns a source with the lines of the templates appended.
func (s *source) withTemplates(under []*source) *source {
	if len(under) == 0 {
		return s
	}
	whole := &source{file: s.file, firstLine: s.firstLine, text: s.text, lines: slices.Clip(s.ownLines()), templates: under}
	for _, t := range under {
		whole.lines = append(whole.lines, t.ownLines()...)
	}
	return whole
}

// ownLines returns the lines of the document without those of its templates.
func (s *source) ownLines() []string {
	n := len(s.lines)
	for _, t := range s.templates {
		n -= len(t.ownLines())
	}
	return s.lines[:n]
}

// filePos converts a line and byte column of the source to a file position.
func (s *source) filePos(line, column int) workflows.Pos {
	at := s
	if n := len(s.ownLines()); line > n {
		line -= n
		for _, t := range s.templates {
			if at = t; line <= len(t.ownLines()) {
				break
			}
			line -= len(t.ownLines())
		}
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
	before, trees := len(s.ownLines()), []*yaml.Node{root}
	for _, t := range s.templates {
		tree, problem := parseYAML(t)
		if problem != nil {
			break // the syntax error is reported for the template itself
		}
		shiftLines(tree, before)
		before += len(t.ownLines())
		trees = append(trees, tree)
	}
	p := patcher{nodesLeft: maxNodes}
	for i := len(trees) - 1; i > 0; i-- {
		under, over := valueSlot(trees[i], "spec"), valueSlot(trees[i-1], "spec")
		if under == nil || over == nil {
			continue
		}
		*over = p.merge(*under, *over, 0)
	}
	if p.nodesLeft < 0 {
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
			out.Content[j], out.Content[j+1] = key, p.merge(out.Content[j+1], value, depth+1)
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
