package definitions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// Change is the input to Apply.
type Change struct {
	Source   string // where the files come from, as in workflows.Origin
	Files    []parse.File
	Problems []workflows.Problem // problems with files that could not be read at all
	// Prune means that Files is the full contents of the source, so documents that
	// came from it earlier and are now missing are removed.
	Prune  bool
	DryRun bool
	// Person is the user who applies the files, or nil if they come from a source that
	// the server watches.
	Person *Person
	// NoWeaker rejects the whole change if any part of it weakens a safeguard.
	NoWeaker bool
	// Warn, if set, returns warnings for each new or changed workflow.
	Warn func(*workflows.Catalog, *workflows.Workflow) []workflows.Problem
}

// Hold sets the watched sources. Only a watched source itself can replace or
// remove the documents that came from it.
func (s *Store) Hold(sources ...string) {
	s.apply.Lock()
	defer s.apply.Unlock()
	held := map[string]bool{}
	for _, name := range sources {
		held[name] = true
	}
	s.set(func(n *activeState) { n.watched = held })
}

// Holds reports whether a source is watched.
func (s *Store) Holds(source string) bool { return s.active().watched[source] }

// key identifies a document.
type key struct{ kind, name string }

func keyFor(d parse.Document) key { return key{d.Kind, d.Name} }

// index maps names to documents. A former name is included unless another document
// now uses it.
type index map[key]*parse.Document

func indexOf(docs []parse.Document) index {
	m := make(index, len(docs))
	for i := range docs {
		if k := keyFor(docs[i]); m[k] == nil {
			m[k] = &docs[i]
		}
	}
	for i, d := range docs {
		for _, name := range d.Formerly {
			if k := (key{d.Kind, name}); m[k] == nil {
				m[k] = &docs[i]
			}
		}
	}
	return m
}

// Apply merges files into the active definitions. The result lists the changes and
// all problems. If Apply returns no error, the valid documents are active. A
// replacement or removal that would invalidate another active document is skipped
// and reported as a problem.
func (s *Store) Apply(ctx context.Context, c Change) (*events.Applied, error) {
	return retryOnConflict(ctx, s, func() (*events.Applied, error) { return s.applyOnce(ctx, c) })
}

// maxApplyAttempts limits how often a change is attempted when it conflicts with
// concurrent changes by other engines.
const maxApplyAttempts = 10

// retryOnConflict refreshes the store and calls change, and retries if another
// engine wrote first.
func retryOnConflict[T any](ctx context.Context, s *Store, change func() (*T, error)) (*T, error) {
	s.apply.Lock()
	defer s.apply.Unlock()
	for tries := 1; ; tries++ {
		if _, err := s.refresh(ctx); err != nil {
			return nil, err
		}
		out, err := change()
		if !errors.Is(err, errChanged) || tries == maxApplyAttempts {
			return out, err
		}
	}
}

// applyOnce makes one attempt to apply c to the active definitions.
func (s *Store) applyOnce(ctx context.Context, c Change) (*events.Applied, error) {
	now := s.active()
	standing, before, by := now.docs, now.catalog(), applier{c.Person, c.Source, now.owner.Source}
	if c.Person == nil {
		by.owner = now.ownerFor(c.Source)
	}
	files := slices.Clone(c.Files)
	for i := range files {
		files[i].Source = c.Source
	}
	read, problems := s.cache.Lay(standing, files, func(d parse.Document, f parse.File) bool {
		return d.Origin.Source != f.Source && s.keeps(d)
	})
	p := &plan{cache: &s.cache, active: standing, before: before, read: read, problems: problems, good: keepOrigins(standing, read.Documents), removed: map[key]bool{}, keptByOrigin: map[key]bool{}}
	problems = slices.Concat(c.Problems, problems, p.prune(c), p.rejectUnauthorized(by), p.rejectIdentityChanges())
	set, more := p.resolve(c.Source)
	problems = s.newProblems(standing, files, append(problems, more...), c.Source)
	if c.Warn != nil {
		for _, name := range slices.Sorted(maps.Keys(set.Catalog().Workflows)) {
			w := set.Catalog().Workflows[name]
			if old := before.Workflows[name]; old == nil || old.Origin.Digest != w.Origin.Digest {
				problems = append(problems, c.Warn(set.Catalog(), w)...)
			}
		}
	}
	out := &events.Applied{Definitions: p.changes(set.Documents), Text: parse.Text(problems), Meaning: s.meaning(before, set.Catalog())}
	if c.NoWeaker {
		problems = append(problems, refuseWeaker(out)...)
		out.Text = parse.Text(problems)
	}
	for _, problem := range problems {
		raw, err := json.Marshal(problem)
		if err != nil {
			return nil, err
		}
		out.Problems = append(out.Problems, raw)
	}
	if c.DryRun || c.NoWeaker && weakens(out) {
		return out, nil
	}
	if set.Catalog().Digest != before.Digest {
		s.logInvalidTargets(problems)
	}
	return out, s.activate(ctx, set)
}

func weakens(a *events.Applied) bool {
	return slices.ContainsFunc(a.Meaning, func(m events.Meaning) bool { return m.Weaker })
}

// refuseWeaker marks the whole change as refused if it weakens a safeguard, and
// returns a problem for each weakened safeguard.
func refuseWeaker(a *events.Applied) (problems []workflows.Problem) {
	if !weakens(a) {
		return nil
	}
	for _, m := range a.Meaning {
		if m.Weaker {
			problems = append(problems, workflows.Problem{Code: "weaker", Message: "this change weakens a safeguard: " + m.Text,
				Hint: "nothing was changed; an authorized user can apply it without --no-weaker"})
		}
	}
	a.Definitions = slices.DeleteFunc(a.Definitions, func(d events.Definition) bool { return d.Change == "removed" })
	for i, d := range a.Definitions {
		if d.Change != "unchanged" {
			a.Definitions[i].Change = "refused"
		}
	}
	return problems
}

// newProblems drops problems that already existed and are not in files, because
// they are unrelated to the change. A watched source keeps reporting the errors
// that it caused elsewhere.
func (s *Store) newProblems(standing []parse.Document, files []parse.File, problems []workflows.Problem, source string) []workflows.Problem {
	given := map[string]bool{}
	for _, f := range files {
		given[f.Name] = true
	}
	watched := s.Holds(source)
	others := func(p workflows.Problem) bool {
		return (p.Warning || !watched) && p.Pos.Line > 0 && !given[p.Pos.File]
	}
	if !slices.ContainsFunc(problems, others) {
		return problems
	}
	_, old := s.cache.Load(standing, standing)
	return slices.DeleteFunc(problems, func(p workflows.Problem) bool { return others(p) && containsProblem(old, p) })
}

func containsProblem(old []workflows.Problem, p workflows.Problem) bool {
	return slices.ContainsFunc(old, func(o workflows.Problem) bool { return o.Pos == p.Pos && o.Code == p.Code && o.Message == p.Message })
}

// meaning describes the effects of a change. A panic while describing it does not
// prevent the change.
func (s *Store) meaning(before, after *workflows.Catalog) (out []events.Meaning) {
	if before.Digest == after.Digest {
		return nil
	}
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("could not describe a change of definitions", "panic", p, "stack", string(debug.Stack()))
			out = nil
		}
	}()
	for _, c := range compare.Catalogs(before, after) {
		out = append(out, events.Meaning{Text: c.String(), Weaker: c.Weaker, Kind: c.Kind, Name: c.Name})
	}
	return out
}

// activate stores set and makes it active, unless it already is.
func (s *Store) activate(ctx context.Context, set *parse.Set) error {
	cat := set.Catalog()
	switch now := s.active(); {
	case cat.Digest != now.catalog().Digest:
		if err := s.put(ctx, set.Documents, cat.Digest); err != nil {
			return err
		}
	case sameOrigins(now.docs, set.Documents):
		return nil
	default:
		if err := s.putOrigins(ctx, set.Documents); err != nil {
			return err
		}
	}
	s.replace(set, set.Documents)
	return nil
}

func sameOrigins(a, b []parse.Document) bool {
	before := indexOf(a)
	for _, d := range b {
		if old := before[keyFor(d)]; old == nil || !sameOrigin(old.Origin, d.Origin) {
			return false
		}
	}
	return true
}

func sameOrigin(a, b workflows.Origin) bool {
	return a.Digest == b.Digest && a.Pos == b.Pos && a.Source == b.Source && a.Commit == b.Commit && a.Author == b.Author
}

// keepOrigins preserves the commit and author of unchanged documents, so that they
// identify the last change to each document.
func keepOrigins(standing, docs []parse.Document) []parse.Document {
	docs, before := slices.Clone(docs), indexOf(standing)
	for i, d := range docs {
		old := before[keyFor(d)]
		if old != nil && old.Digest == d.Digest && old.Origin.Source == d.Origin.Source && old.Origin.Pos.File == d.Origin.Pos.File {
			docs[i].Origin.Commit, docs[i].Origin.Author = old.Origin.Commit, old.Origin.Author
		}
	}
	return docs
}

// plan holds the state used to compute the next active definitions from a change.
type plan struct {
	cache        *parse.Cache
	active       []parse.Document
	before       *workflows.Catalog
	read         *parse.Set // the files merged into the active documents
	problems     []workflows.Problem
	good         []parse.Document // the valid documents of read, with their origins
	removed      map[key]bool     // documents to remove
	keptByOrigin map[key]bool     // documents submitted unchanged by a user or source without permission; they keep their origin
	excused      []parse.Document // documents that are invalid regardless of the rest of the change
}

// prune marks for removal the documents that came from the source and are no
// longer in it. If the source is empty or partly unreadable, nothing is removed,
// because the documents may still be in the unreadable part.
func (p *plan) prune(c Change) []workflows.Problem {
	if !c.Prune {
		return nil
	}
	given := map[key]bool{}
	whole := len(c.Files) > 0 && len(c.Problems) == 0
	for _, d := range p.read.Given {
		given[keyFor(d)] = true
		for _, name := range d.Formerly {
			given[key{d.Kind, name}] = true
		}
		whole = whole && d.Kind != "" && d.Name != ""
	}
	for _, d := range p.active {
		if d.Origin.Source == c.Source && !given[keyFor(d)] {
			p.removed[keyFor(d)] = true
		}
	}
	if whole || len(p.removed) == 0 {
		return nil
	}
	left := len(p.removed)
	clear(p.removed)
	if len(c.Files) == 0 && len(c.Problems) == 0 {
		return []workflows.Problem{{Code: "source-empty", Message: fmt.Sprintf("%s no longer contains any definitions; the %d previously applied from it will stay active", c.Source, left),
			Hint: "an empty source removes nothing: keep at least one document in it, or remove the source from the server"}}
	}
	return []workflows.Problem{{Code: "not-removed", Warning: true, Message: fmt.Sprintf(
		"%d of the definitions from %s were not found, but they stay active until the whole source can be read", left, c.Source)}}
}

// candidates returns the documents that would be active: the valid ones and the
// previous versions of invalid ones, minus those marked for removal.
func (p *plan) candidates() []parse.Document {
	docs, good := slices.Clone(p.good), indexOf(p.good)
	for _, old := range p.active {
		if good[keyFor(old)] == nil {
			docs = append(docs, old)
		}
	}
	return slices.DeleteFunc(docs, func(d parse.Document) bool { return p.removed[keyFor(d)] })
}

// resolve returns the set to activate. It reverts any change that would invalidate
// another document, so no valid document is lost. Changes to Roles are never
// reverted: a revocation takes effect immediately, even if it leaves an approval
// with too few approvers.
func (p *plan) resolve(source string) (*parse.Set, []workflows.Problem) {
	var told []workflows.Problem
	for {
		docs := p.candidates()
		set, problems := p.read, p.problems
		if !sameDocuments(docs, p.read.Documents) {
			set, problems = p.cache.Load(docs, p.active)
		}
		lost := p.lost(docs, set)
		if len(lost) == 0 {
			return set, told
		}
		back := p.needed(lost)
		if len(back) == 0 {
			back = p.culprits(lost)
		}
		if len(back) == 0 {
			return set, told // reverting cannot help, because this version of Penstock rejects an already active document
		}
		for _, d := range back {
			told = append(told, p.problem(d, source, lost, problems))
			p.revert(d)
		}
	}
}

// maxCulprits is how many changes are reverted one at a time to find the one that
// invalidates other documents.
const maxCulprits = 30

// culprits returns the changes to revert when declared dependencies do not explain
// why the lost documents became invalid. It returns a single change if reverting it
// saves any of them, and otherwise all changes.
func (p *plan) culprits(lost []parse.Document) []parse.Document {
	all := p.revertible()
	for _, d := range all[:min(len(all), maxCulprits)] {
		try := &plan{cache: p.cache, active: p.active, before: p.before, read: p.read, good: slices.Clone(p.good), removed: maps.Clone(p.removed)}
		try.revert(d)
		docs := try.candidates()
		set, _ := p.cache.Load(docs, p.active)
		if len(try.lost(docs, set)) < len(lost) {
			return []parse.Document{d}
		}
	}
	return all
}

// revert cancels the change to d, or its removal.
func (p *plan) revert(d parse.Document) {
	k := keyFor(d)
	if p.removed[k] {
		delete(p.removed, k)
		return
	}
	p.exclude(d)
}

// exclude drops the new version of d from the plan.
func (p *plan) exclude(d parse.Document) {
	p.good = slices.DeleteFunc(p.good, func(g parse.Document) bool { return keyFor(g) == keyFor(d) })
}

func sameDocuments(a, b []parse.Document) bool {
	return slices.EqualFunc(entries(a), entries(b), sameEntry)
}

// lost returns the documents that were valid on their own but are missing from set
// or broken in it.
func (p *plan) lost(docs []parse.Document, set *parse.Set) []parse.Document {
	there, good := indexOf(set.Documents), indexOf(p.good)
	lost := slices.DeleteFunc(slices.Clone(docs), func(d parse.Document) bool {
		return there[keyFor(d)] != nil || good[keyFor(d)] == nil && definition(p.before, keyFor(d)) == nil
	})
	if len(set.Broken) == 0 {
		return lost
	}
	excused := indexOf(p.broken())
	for _, d := range set.Broken {
		if excused[keyFor(d)] == nil {
			lost = append(lost, d)
		}
	}
	return lost
}

// broken returns the active documents that are already invalid, or become invalid
// only because of the new Roles.
func (p *plan) broken() []parse.Document {
	if p.excused == nil {
		docs := slices.DeleteFunc(slices.Clone(p.active), func(d parse.Document) bool {
			return d.Kind == workflows.KindRoles && p.removed[keyFor(d)]
		})
		good := indexOf(p.good)
		for i, d := range docs {
			if other := good[keyFor(d)]; d.Kind == workflows.KindRoles && other != nil {
				docs[i] = *other
			}
		}
		before, _ := p.cache.Load(p.active, p.active)
		set, _ := p.cache.Load(docs, p.active)
		p.excused = slices.Concat([]parse.Document{}, before.Broken, set.Broken)
	}
	return p.excused
}

// needed returns the changed or removed documents that lost documents depend on.
func (p *plan) needed(lost []parse.Document) (back []parse.Document) {
	good, other := indexOf(p.good), indexOf(p.revertible())
	for _, d := range lost {
		cat := p.before
		if good[keyFor(d)] != nil {
			cat = p.read.Catalog()
		}
		for _, need := range workflows.Needs(cat, definition(cat, keyFor(d))) {
			k := key{need.Kind, need.Name}
			if b := other[k]; b != nil {
				back = append(back, *b)
				delete(other, k)
			}
		}
	}
	return back
}

// revertible returns the new, changed and removed documents, except for Roles.
func (p *plan) revertible() (docs []parse.Document) {
	before := indexOf(p.active)
	for _, d := range p.good {
		if old := before[keyFor(d)]; d.Kind != workflows.KindRoles && (old == nil || old.Digest != d.Digest) {
			docs = append(docs, d)
		}
	}
	for _, d := range p.active {
		if p.removed[keyFor(d)] && d.Kind != workflows.KindRoles {
			docs = append(docs, d)
		}
	}
	return docs
}

// problem explains why the change to d was reverted.
func (p *plan) problem(d parse.Document, source string, lost []parse.Document, problems []workflows.Problem) workflows.Problem {
	by, why := lost[0], ""
	for _, other := range problems {
		if !other.Warning && other.Pos.File == by.Origin.Pos.File {
			why = ": " + other.Message
			break
		}
	}
	out := workflows.Problem{Pos: d.Origin.Pos, Path: "metadata.name"}
	other := fmt.Sprintf("%s %s (%s)", by.Kind, by.Name, by.Origin.Pos)
	switch {
	case p.removed[keyFor(d)]:
		out.Code, out.Hint = "still-needed", "restore it, or also remove the definitions that depend on it"
		out.Message = fmt.Sprintf("%s %s was removed from %s but stays active because %s depends on it%s", d.Kind, d.Name, source, other, why)
	case keyFor(d) == keyFor(by):
		out.Code, out.Hint = "breaks-others", "change both together"
		out.Message = fmt.Sprintf("%s %s was not applied because it conflicts with the active definitions%s", d.Kind, d.Name, why)
	default:
		out.Code, out.Hint = "breaks-others", "change both together"
		out.Message = fmt.Sprintf("%s %s was not applied because it would break %s%s", d.Kind, d.Name, other, why)
	}
	return out
}

// changes returns the outcome for each document. A refused document is listed
// instead of the version that stays active.
func (p *plan) changes(after []parse.Document) []events.Definition {
	before, there, refused := indexOf(p.active), indexOf(after), map[key]parse.Document{}
	for _, d := range p.read.Given {
		if now := there[keyFor(d)]; d.Kind != "" && d.Name != "" && !p.keptByOrigin[keyFor(d)] && (now == nil || now.Digest != d.Digest || now.Origin.Source != d.Origin.Source) {
			refused[keyFor(d)] = d
		}
	}
	var out []events.Definition
	for _, d := range after {
		if _, ok := refused[keyFor(d)]; ok {
			continue
		}
		change := "created"
		if old := before[keyFor(d)]; old != nil && old.Digest == d.Digest {
			change = "unchanged"
		} else if old != nil || slices.ContainsFunc(d.Formerly, func(name string) bool { return before[key{d.Kind, name}] != nil }) {
			change = "changed"
		}
		out = append(out, view(d, change))
	}
	for _, d := range p.active {
		first := keyFor(d) // an environment may have been renamed back to its original name
		if d.Kind == workflows.KindEnvironment {
			first.name = p.before.Known(d.Name)
		}
		if there[keyFor(d)] == nil && there[first] == nil && p.removed[keyFor(d)] {
			out = append(out, view(d, "removed"))
		}
	}
	for _, d := range p.read.Given {
		if r, ok := refused[keyFor(d)]; ok && r.Origin.Pos == d.Origin.Pos {
			out = append(out, view(d, "refused"))
		}
	}
	return out
}

// definition returns the definition for k in c, or nil if there is none.
func definition(c *workflows.Catalog, k key) any {
	switch k.kind {
	case workflows.KindWorkflow:
		return orNil(c.Workflows[k.name])
	case workflows.KindEnvironment:
		return orNil(c.Environments[k.name])
	case workflows.KindChannel:
		return orNil(c.Channels[k.name])
	case workflows.KindPolicy:
		return orNil(c.Policies[k.name])
	case workflows.KindFlag:
		return orNil(c.Flags[k.name])
	case workflows.KindTaskKind:
		return orNil(c.Kinds[k.name])
	case workflows.KindWorkflowTemplate:
		return orNil(c.Templates[k.name])
	}
	for _, r := range c.Roles {
		if k.kind == workflows.KindRoles && r.Metadata.Name == k.name {
			return r
		}
	}
	for _, sc := range c.Scenarios {
		if k.kind == workflows.KindScenario && sc.Metadata.Name == k.name {
			return sc
		}
	}
	return nil
}

func orNil[T any](p *T) any {
	if p == nil {
		return nil
	}
	return p
}
