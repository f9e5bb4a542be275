package service

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// definitionReplay tracks the active definitions while the audit log is replayed.
type definitionReplay struct {
	s      *Service
	active map[string]string // digests by "Workflow/release"
}

// walkDefinitionChanges calls fn for every change of definitions, oldest first. p
// holds the definitions that were active before the change. An error from fn stops
// the walk and is returned, unless it is audit.ErrEnough.
func (s *Service) walkDefinitionChanges(ctx context.Context, fn func(p *definitionReplay, c events.DefinitionChange, catalog string) error) error {
	p := &definitionReplay{s: s, active: map[string]string{}}
	return audit.Diary(ctx, s.o.Audit, audit.Query{}, func(m *audit.Message) error {
		for _, n := range m.Notes {
			if n.Verb != events.VerbApply || n.Status != events.StatusApplied {
				continue
			}
			b, ok := DecodeApplyNote(n.What)
			if !ok {
				continue
			}
			c := events.DefinitionChange{Time: time.UnixMilli(n.At).UTC(), By: n.By, Source: b.Source, Commit: b.Commit, Author: b.Author}
			var err error
			if c.Definitions, err = p.changedDocuments(ctx, b); err != nil {
				return err
			}
			if err := fn(p, c, b.Catalog); err != nil {
				return err
			}
			p.applyChange(c)
		}
		return nil
	})
}

// changedDocuments returns the documents that a note changed.
func (p *definitionReplay) changedDocuments(ctx context.Context, b ApplyNote) (list []events.ChangedDefinition, err error) {
	if b.Omitted > 0 && b.Catalog != "" {
		return p.diffCatalog(ctx, b.Catalog)
	}
	for _, d := range b.Documents {
		if d.Removed {
			d.Digest = ""
		}
		list = append(list, p.documentChange(d.Path(), d.Digest))
	}
	return list, nil
}

// diffCatalog compares a catalog with the previously active definitions.
func (p *definitionReplay) diffCatalog(ctx context.Context, catalog string) (list []events.ChangedDefinition, err error) {
	docs, err := p.s.o.Definitions.Listed(ctx, catalog)
	present := map[string]bool{}
	for _, d := range docs {
		name := d.Kind + "/" + d.Name
		if present[name] = true; p.active[name] != d.Digest {
			list = append(list, p.documentChange(name, d.Digest))
		}
	}
	for name := range p.active {
		if !present[name] {
			list = append(list, p.documentChange(name, ""))
		}
	}
	return list, err
}

// documentChange describes a document that now has the given digest, or was removed
// if digest is empty.
func (p *definitionReplay) documentChange(name, digest string) events.ChangedDefinition {
	c := events.ChangedDefinition{Digest: digest, Before: p.active[name], Change: "changed"}
	c.Kind, c.Name, _ = strings.Cut(name, "/")
	switch {
	case digest == "":
		c.Change = "removed"
	case c.Before == "":
		c.Change = "created"
	}
	return c
}

func (p *definitionReplay) applyChange(c events.DefinitionChange) {
	for _, d := range c.Definitions {
		if name := d.Kind + "/" + d.Name; d.Digest == "" {
			delete(p.active, name)
		} else {
			p.active[name] = d.Digest
		}
	}
}

// describeEffects explains the effects of a change. Unchanged roles, environments
// and policies are included on both sides, because they determine what a rule
// allows.
func (p *definitionReplay) describeEffects(ctx context.Context, c events.DefinitionChange) ([]events.Meaning, error) {
	var before, after []events.Definition
	touched := map[string]bool{}
	for _, d := range c.Definitions {
		touched[d.Kind+"/"+d.Name] = true
		if d.Before != "" {
			before = append(before, events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Before})
		}
		if d.Digest != "" {
			after = append(after, events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest})
		}
	}
	same := []string{workflows.KindRoles, workflows.KindEnvironment, workflows.KindPolicy, workflows.KindWorkflowTemplate}
	if slices.ContainsFunc(c.Definitions, func(d events.ChangedDefinition) bool { return d.Kind == workflows.KindWorkflowTemplate }) {
		same = append(same, workflows.KindWorkflow) // a template change affects the workflows that extend it
	}
	for name, digest := range p.active {
		kind, of, _ := strings.Cut(name, "/")
		if !touched[name] && slices.Contains(same, kind) {
			d := events.Definition{Kind: kind, Name: of, Digest: digest}
			before, after = append(before, d), append(after, d)
		}
	}
	return p.s.o.Definitions.Meaning(ctx, before, after)
}

// maxDefinitionChanges is the number of changes of definitions in one page.
const maxDefinitionChanges = 100

// definitionChangeKey identifies a change in the audit log. Its effects are cached,
// because finding them parses every environment.
type definitionChangeKey struct {
	position int
	at       int64
	catalog  string
}

const maxCachedEffects = 50_000

// listDefinitionChanges returns which definitions changed, when, by whom and from
// which source.
func (s *Service) listDefinitionChanges(ctx context.Context, who Principal, req events.ReadDefinitionLog) (*events.DefinitionLog, error) {
	out, n, until := events.DefinitionLog{Changes: []events.DefinitionChange{}}, 0, time.Now().Add(pageTimeBudget)
	err := s.walkDefinitionChanges(ctx, func(p *definitionReplay, c events.DefinitionChange, catalog string) (err error) {
		if n++; n <= req.After {
			return nil
		}
		if len(out.Changes) == maxDefinitionChanges || time.Now().After(until) {
			out.Next = n - 1
			return audit.ErrEnough
		}
		about := slices.ContainsFunc(c.Definitions, func(d events.ChangedDefinition) bool {
			return (req.Kind == "" || strings.EqualFold(d.Kind, req.Kind)) && (req.Name == "" || d.Name == req.Name)
		})
		if !about || req.By != "" && c.By != req.By && c.Author != req.By || c.Time.Before(req.From) || !req.To.IsZero() && !c.Time.Before(req.To) {
			return nil
		}
		key, cached := definitionChangeKey{n, c.Time.UnixMilli(), catalog}, false
		if c.Meaning, cached = s.definitionEffectCache.get(key); !cached {
			if c.Meaning, err = p.describeEffects(ctx, c); err != nil {
				return err
			}
			s.definitionEffectCache.put(key, c.Meaning, 1+len(c.Meaning), maxCachedEffects)
		}
		if !req.Weaker || slices.ContainsFunc(c.Meaning, func(m events.Meaning) bool { return m.Weaker }) {
			out.Changes = append(out.Changes, c)
		}
		return nil
	})
	return &out, err
}

// pageTimeBudget is how long one page of a paginated response may take. Clients wait
// slightly longer than that.
const pageTimeBudget = 3 * time.Second

// showDefinition returns the source text of a current or past version of a
// definition.
func (s *Service) showDefinition(ctx context.Context, who Principal, req events.ShowDefinition) (*events.ShownDefinition, error) {
	if err := s.checkMayShowDefinition(who, &req); err != nil {
		return nil, err
	}
	out := events.ShownDefinition{Versions: []events.DefinitionVersion{}}
	catalogs := map[int]string{} // by index in out.Versions
	err := s.walkDefinitionChanges(ctx, func(_ *definitionReplay, c events.DefinitionChange, catalog string) error {
		for _, d := range c.Definitions {
			if d.Kind != req.Kind || d.Name != req.Name {
				continue
			}
			if n := len(out.Versions); n > 0 && out.Versions[n-1].Until == nil {
				out.Versions[n-1].Until = &c.Time
			}
			if d.Digest != "" {
				catalogs[len(out.Versions)] = catalog
				out.Versions = append(out.Versions, events.DefinitionVersion{Digest: d.Digest, Since: &c.Time, By: c.By, Source: c.Source, Commit: c.Commit, Author: c.Author})
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.addActiveVersion(&out, &req)
	i, err := selectDefinitionVersion(out.Versions, &req)
	if err != nil {
		return nil, err
	}
	v := out.Versions[i]
	out.Since, out.Until = v.Since, v.Until
	page, err := s.o.Definitions.Read(ctx, events.ReadDefinitions{Digest: v.Digest}, 0)
	if err != nil {
		return nil, err
	}
	out.DefinitionText = page.Documents[0]
	if out.Kind == "" { // the document is no longer active, so fill in its metadata from the audit log
		out.Definition = events.Definition{Kind: req.Kind, Name: req.Name, Digest: v.Digest, Source: v.Source, Commit: v.Commit, Author: v.Author}
		err = s.addFileFromCatalog(ctx, &out, catalogs[i])
	}
	if seen := filterReadableDocuments(s.readAccess(who), []events.DefinitionText{out.DefinitionText}); len(seen) > 0 {
		out.DefinitionText = seen[0]
		return &out, err
	}
	return nil, s.readDeniedError(who, req.Kind, req.Name, req.Kind+"/"+req.Name)
}

// addActiveVersion adds the active version if the audit log lacks it, which can
// happen if the engine was killed before it wrote the note.
func (s *Service) addActiveVersion(out *events.ShownDefinition, req *events.ShowDefinition) {
	for _, d := range s.o.Definitions.List().Definitions {
		n := len(out.Versions)
		if d.Kind == req.Kind && d.Name == req.Name && (n == 0 || out.Versions[n-1].Digest != d.Digest || out.Versions[n-1].Until != nil) {
			out.Versions = append(out.Versions, events.DefinitionVersion{Digest: d.Digest, Source: d.Source, Commit: d.Commit, Author: d.Author})
		}
	}
}

// selectDefinitionVersion returns the index of the version that a request refers to.
func selectDefinitionVersion(versions []events.DefinitionVersion, req *events.ShowDefinition) (int, error) {
	found, digests := -1, map[string]bool{}
	for i, v := range versions {
		then := req.At.IsZero() || (v.Since == nil || !v.Since.After(req.At)) && (v.Until == nil || v.Until.After(req.At))
		if then && strings.HasPrefix(v.Digest, "sha256:"+strings.TrimPrefix(req.Digest, "sha256:")) {
			found, digests[v.Digest] = i, true
		}
	}
	switch {
	case found < 0:
		return 0, notFoundErrorf(events.MissingDefinition, "no version of %s %s found%s%s", req.Kind, req.Name, prefixIfSet(" with the digest ", req.Digest), formatAtTime(req.At))
	case req.Digest != "" && len(digests) > 1:
		return 0, requestErrorf(events.CodeInvalid, "%d versions of %s %s start with %s; use more characters of the digest", len(digests), req.Kind, req.Name, req.Digest)
	}
	return found, nil
}

func formatAtTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return " at " + t.UTC().Format(time.RFC3339)
}

// addFileFromCatalog adds the file that contained a document that is no longer
// active.
func (s *Service) addFileFromCatalog(ctx context.Context, out *events.ShownDefinition, catalog string) error {
	if catalog == "" {
		return nil
	}
	list, err := s.o.Definitions.Listed(ctx, catalog)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil
	}
	for _, d := range list {
		if d.Kind == out.Kind && d.Name == out.Name && d.Digest == out.Digest {
			d.Text = out.Text
			out.DefinitionText = d
		}
	}
	return err
}

// checkMayShowDefinition normalizes req.Kind and returns an error if the principal
// may not read any part of the definition.
func (s *Service) checkMayShowDefinition(who Principal, req *events.ShowDefinition) error {
	i := slices.IndexFunc(workflows.Kinds(), func(k string) bool { return strings.EqualFold(k, req.Kind) })
	if i < 0 {
		return requestErrorf(events.CodeInvalid, "unknown kind %q; the kinds are %s", req.Kind, strings.Join(workflows.Kinds(), ", "))
	}
	if req.Kind = workflows.Kinds()[i]; req.Kind == workflows.KindEnvironment {
		return nil
	}
	if s.readAccess(who).Document(req.Kind, req.Name) {
		return nil
	}
	return s.readDeniedError(who, req.Kind, req.Name, req.Kind+"/"+req.Name)
}
