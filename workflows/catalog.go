package workflows

import (
	"reflect"
	"slices"
	"strings"
)

// Catalog is a set of definitions: the active ones, or those that a run was started
// with. Digest identifies it and is the digest of the list of its documents'
// digests.
type Catalog struct {
	Digest       string
	Workflows    map[string]*Workflow
	Environments map[string]*Environment // by current name and by each former name
	Roles        []*Roles                // all Roles documents are merged
	Channels     map[string]*Channel
	Flags        map[string]*Flag
	Policies     map[string]*Policy
	Kinds        map[string]*TaskKind // built-in kinds and those from TaskKind documents
	Scenarios    []*Scenario
	Templates    map[string]*WorkflowTemplate

	identities identityIndex
}

// Extended returns the templates that a workflow extends, nearest first. whole is
// false if a template is missing or the chain has a cycle.
func (c *Catalog) Extended(w *Workflow) (templates []string, whole bool) {
	seen := map[string]bool{}
	for name := w.Spec.Extends; name != ""; name = c.Templates[name].Spec.Extends {
		if c.Templates[name] == nil || seen[name] {
			return templates, false
		}
		templates, seen[name] = append(templates, name), true
	}
	return templates, true
}

// Match reports whether name matches a pattern in which each * matches any string.
func Match(pattern, name string) bool {
	p, n, star, from := 0, 0, -1, 0 // star is the index of the last *, from is where its match ends in name
	for n < len(name) {
		switch {
		case p < len(pattern) && pattern[p] == '*':
			star, from = p, n
			p++
		case p < len(pattern) && pattern[p] == name[n]:
			p, n = p+1, n+1
		case star >= 0:
			from++
			p, n = star+1, from
		default:
			return false
		}
	}
	return strings.Trim(pattern[p:], "*") == ""
}

// documentConstructors maps each kind to a function that returns an empty document.
var documentConstructors = map[string]func() any{
	KindWorkflow:    func() any { return new(Workflow) },
	KindEnvironment: func() any { return new(Environment) },
	KindRoles:       func() any { return new(Roles) },
	KindChannel:     func() any { return new(Channel) },
	KindTaskKind:    func() any { return new(TaskKind) },
	KindPolicy:      func() any { return new(Policy) },
	KindFlag:        func() any { return new(Flag) },
	KindScenario:    func() any { return new(Scenario) },

	KindWorkflowTemplate: func() any { return new(WorkflowTemplate) },
}

// New returns an empty document, such as a *Workflow, or nil for an unknown kind.
func New(kind string) any {
	if make := documentConstructors[kind]; make != nil {
		return make()
	}
	return nil
}

// Head returns the kind of a document and pointers to its metadata and origin.
func Head(doc any) (kind string, m *Metadata, o *Origin) {
	v := reflect.ValueOf(doc).Elem()
	return v.Type().Name(), v.FieldByName("Metadata").Addr().Interface().(*Metadata), v.FieldByName("Origin").Addr().Interface().(*Origin)
}

// allDocuments returns the documents of a catalog, except the built-in task kinds.
func allDocuments(c *Catalog) []any {
	docs := documentsSortedByName(c.Workflows)
	for _, name := range sortedKeys(c.Environments) {
		if e := c.Environments[name]; e.Metadata.Name == name {
			docs = append(docs, e)
		}
	}
	for _, doc := range c.Roles {
		docs = append(docs, doc)
	}
	docs = slices.Concat(docs, documentsSortedByName(c.Channels), documentsSortedByName(c.Policies), documentsSortedByName(c.Flags))
	for _, name := range sortedKeys(c.Kinds) {
		if doc := c.Kinds[name]; builtinKinds[name] == nil || doc.Origin.Digest != "" {
			docs = append(docs, doc)
		}
	}
	for _, doc := range c.Scenarios {
		docs = append(docs, doc)
	}
	return append(docs, documentsSortedByName(c.Templates)...)
}

func documentsSortedByName[T any](m map[string]*T) (docs []any) {
	for _, name := range sortedKeys(m) {
		docs = append(docs, m[name])
	}
	return docs
}

// findDocument returns the document with the given kind and name, or nil. Roles
// documents are merged, so they cannot be looked up by name.
func (c *Catalog) findDocument(kind, name string) any {
	switch kind {
	case KindWorkflow:
		return documentOrNil(c.Workflows, name)
	case KindEnvironment:
		return documentOrNil(c.Environments, name)
	case KindChannel:
		return documentOrNil(c.Channels, name)
	case KindPolicy:
		return documentOrNil(c.Policies, name)
	case KindFlag:
		return documentOrNil(c.Flags, name)
	case KindTaskKind:
		return documentOrNil(c.Kinds, name)
	case KindWorkflowTemplate:
		return documentOrNil(c.Templates, name)
	case KindScenario:
		if i := slices.IndexFunc(c.Scenarios, func(s *Scenario) bool { return s.Metadata.Name == name }); i >= 0 {
			return c.Scenarios[i]
		}
	}
	return nil
}

func documentOrNil[T any](m map[string]*T, name string) any {
	if doc := m[name]; doc != nil {
		return doc
	}
	return nil
}
