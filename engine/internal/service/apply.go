package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func (s *Service) applyDefinitions(ctx context.Context, who Principal, req events.Apply) (*events.Applied, error) {
	if err := s.checkMayApply(who); err != nil {
		return nil, err
	}
	if strings.ContainsFunc(req.Source, unicode.IsControl) {
		return nil, requestErrorf(events.CodeInvalid, "a source name must not contain control characters")
	}
	source := appliedSourceName(req.Source)
	if s.o.Definitions.Holds(source) {
		return nil, requestErrorf(events.CodeInvalid, "the server watches %s, so it cannot be applied manually; change the files there instead", source)
	}
	files := make([]parse.File, len(req.Files))
	for i, f := range req.Files {
		files[i] = parse.File{Name: f.Name, Content: []byte(f.Content), Author: who.Name}
	}
	return s.applyCalls.do(ctx, who.Name, req, func(ctx context.Context) (*events.Applied, error) {
		person := &definitions.Person{Name: who.Name, Roles: func(c *workflows.Catalog) []string { return s.principalRoles(who, c) }}
		applied, err := s.Apply(ctx, Delivery{By: who.Name, Change: definitions.Change{Source: source, Files: files, Person: person,
			Prune: req.Prune, DryRun: req.DryRun, NoWeaker: req.NoWeaker, Warn: s.unservedTaskWarnings}})
		if err == nil {
			applied.Wide = s.o.Definitions.Wide()
		}
		return applied, err
	})
}

// appliedSourceName returns the source under which manually applied definitions are
// stored. A full source name is kept as is, so that users can remove definitions
// from a source that the server no longer watches.
func appliedSourceName(name string) string {
	switch {
	case name == "":
		return "apply"
	case strings.HasPrefix(name, "folder:") || strings.HasPrefix(name, "git+") || strings.HasPrefix(name, "apply:"):
		return name
	}
	return "apply:" + name
}

// Delivery is a change of definitions together with its origin.
type Delivery struct {
	By             string // a user, or the source that the engine watches
	Commit, Author string // of the newest commit of a Git repository
	// Tell reports whether to publish an event for these problems. If it is nil, they
	// are always published.
	Tell func(problems []string) bool
	definitions.Change
}

// Apply activates definitions and publishes the corresponding events.
func (s *Service) Apply(ctx context.Context, d Delivery) (*events.Applied, error) {
	known := s.o.Definitions.Current().Known // resolve the names of removed definitions with the catalog from before the change
	applied, err := s.o.Definitions.Apply(ctx, d.Change)
	if err == nil {
		err = s.warnOrphanedDeployments(applied, known)
		for _, text := range append(s.removedEnvironmentWarnings(applied.Definitions, known), s.flagChangeWarnings(applied.Definitions)...) {
			applied.Meaning = append(applied.Meaning, events.Meaning{Text: text})
		}
	}
	if err != nil || d.DryRun {
		return applied, s.wrapStoreFull("the active definitions were not changed", err)
	}
	s.afterApply(ctx, d, applied)
	return applied, nil
}

// afterApply propagates an applied change, writes it to the audit log and publishes
// its events.
func (s *Service) afterApply(ctx context.Context, d Delivery, applied *events.Applied) {
	var changedDocuments, removedDocuments []NotedDocument
	for _, def := range applied.Definitions {
		switch def.Change {
		case "created", "changed":
			changedDocuments = append(changedDocuments, NotedDocument{Kind: def.Kind, Name: def.Name, Digest: def.Digest})
		case "removed":
			removedDocuments = append(removedDocuments, NotedDocument{Kind: def.Kind, Name: def.Name, Digest: def.Digest, Removed: true})
		}
	}
	changed, removed := truncateForEvent(describeDocuments(changedDocuments)), truncateForEvent(describeDocuments(removedDocuments))
	if len(changed)+len(removed) > 0 {
		if err := s.o.Changed(ctx); err != nil {
			s.o.Log.Error("could not update the consumers of task kinds or the schedules", "error", err)
		}
		note := ApplyNote{Source: d.Source, Commit: d.Commit, Author: d.Author, Weaker: weakenedControls(applied), Catalog: s.o.Definitions.Current().Digest}
		note.Changed = note.addDocuments(changedDocuments)
		note.Removed = note.addDocuments(removedDocuments)
		s.auditAction(ctx, Principal{Name: d.By}, events.VerbApply, note)
	}
	h := events.Happening{By: d.By, Commit: d.Commit, Author: d.Author}
	if len(changed) > 0 {
		h.Definitions, h.Warnings = changed, weakenedControls(applied)
		s.Emit(events.DefinitionApplied, h)
	}
	if len(removed) > 0 {
		h.Definitions = removed
		if len(changed) > 0 {
			h.Warnings = nil // the event for the changed definitions already included the warnings
		} else {
			h.Warnings = weakenedControls(applied)
		}
		s.Emit(events.DefinitionRemoved, h)
	}
	if problems := Serious(applied); len(problems) > 0 && (d.Tell == nil || d.Tell(problems)) {
		h.Definitions, h.Warnings, h.Reasons = nil, nil, truncateForEvent(problems)
		s.Emit(events.DefinitionRefused, h)
	}
}

// warnOrphanedDeployments warns about removed environments that still have a
// deployment, which keeps running.
func (s *Service) warnOrphanedDeployments(a *events.Applied, known func(string) string) error {
	for _, def := range a.Definitions {
		e := s.o.Index.Environment(known(def.Name))
		if def.Kind != "Environment" || def.Change != "removed" || e == nil || e.Deployed == nil || e.Deployed.Artifact == "" {
			continue
		}
		p := workflows.Problem{Pos: workflows.Pos{File: def.File}, Warning: true, Code: "left-behind",
			Message: fmt.Sprintf("the deployment of run %s keeps running in %s after the environment is removed, and earlier runs cannot roll back there", e.Deployed.Run, def.Name),
			Hint:    "run penstock environments remove " + def.Name + " first"}
		raw, err := json.Marshal(p)
		if err != nil {
			return err
		}
		a.Problems, a.Text = append(a.Problems, raw), a.Text+parse.Text([]workflows.Problem{p})
	}
	return nil
}

// weakenedControls describes the controls that a change weakens.
func weakenedControls(a *events.Applied) (lines []string) {
	for _, m := range a.Meaning {
		if m.Weaker {
			lines = append(lines, m.Text)
		}
	}
	return truncateForEvent(lines)
}

// Serious returns the problems that are errors and not warnings, one per line.
func Serious(a *events.Applied) (lines []string) {
	for _, p := range a.Problems {
		var prob workflows.Problem
		if json.Unmarshal(p, &prob) == nil && !prob.Warning {
			lines = append(lines, prob.Error())
		}
	}
	return lines
}

// maxEventListBytes is the size limit for one list in an event.
const maxEventListBytes = 160 << 10

// truncateForEvent returns the lines that fit into an event, followed by the count
// of the omitted ones.
func truncateForEvent(lines []string) []string {
	size := 0
	for i, line := range lines {
		if size += len(line); size > maxEventListBytes {
			return append(slices.Clone(lines[:i]), fmt.Sprintf("and %d more", len(lines)-i))
		}
	}
	return lines
}

// Emit publishes an event that is not part of any record, such as one about
// definitions.
func (s *Service) Emit(typ string, h events.Happening) {
	s.o.Tell("/penstock/definitions", typ, s.Now(), h)
}

// listDefinitions returns the definitions that the principal may read, and all
// environments.
func (s *Service) listDefinitions(_ context.Context, who Principal, req events.ListDefinitions) (*events.Definitions, error) {
	version := ""
	if req.Unless != "" { // determined before the list, so that it is never newer
		version = s.o.Definitions.Version()
		version = record.Derive(version, strings.Join(s.principalRoles(who, s.o.Definitions.Current()), "\n"))
		if version == req.Unless {
			return &events.Definitions{Catalog: s.o.Definitions.Current().Digest, Definitions: []events.Definition{}, Version: version}, nil
		}
	}
	list, r := s.o.Definitions.List(), s.readAccess(who)
	list.Version = version
	if s.o.Definitions.Owner() != "" {
		list.Definitions = slices.DeleteFunc(list.Definitions, func(d events.Definition) bool {
			return d.Kind != workflows.KindEnvironment && !r.Document(d.Kind, d.Name)
		})
	}
	return &list, nil
}

// readDefinitionSources returns the source text of the definitions that the
// principal may read.
func (s *Service) readDefinitionSources(ctx context.Context, who Principal, req events.ReadDefinitions) (*events.DefinitionPage, error) {
	page, err := s.o.Definitions.Read(ctx, req, int(min(1<<20, s.o.Broker.Engine.MaxPayload()/4)))
	if errors.Is(err, jetstream.ErrKeyNotFound) || errors.Is(err, jetstream.ErrInvalidKey) {
		return nil, notFoundErrorf(events.MissingDefinition, "definitions %s not found", cmp.Or(req.Digest, req.Catalog))
	}
	if err != nil || s.o.Definitions.Owner() == "" {
		return &page, err
	}
	all := page.Documents
	if page.Documents = filterReadableDocuments(s.readAccess(who), all); req.Digest != "" && len(page.Documents) == 0 {
		kind, name := documentKindAndName(all[0])
		return nil, s.readDeniedError(who, kind, name, "the definition "+req.Digest)
	}
	return &page, nil
}
