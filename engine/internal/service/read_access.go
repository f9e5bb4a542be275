package service

import (
	"context"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// readAccess returns what a principal may read under the active definitions.
func (s *Service) readAccess(who Principal) *workflows.Reader {
	cat := s.o.Definitions.Current()
	return cat.Reader(s.principalRoles(who, cat), s.o.Definitions.Owner() == "")
}

// runReadFilter returns a function that reports whether a principal may read the
// runs of a workflow.
func (s *Service) runReadFilter(who Principal) func(workflow string) bool {
	return s.readAccess(who).Run
}

// resolveReadableRun finds a run by ID prefix and checks that the principal may read
// it.
func (s *Service) resolveReadableRun(ctx context.Context, who Principal, prefix string) (index.Line, error) {
	line, err := s.resolveRun(ctx, prefix)
	if err == nil && !s.runReadFilter(who)(line.Workflow) {
		err = s.readDeniedError(who, workflows.KindWorkflow, line.Workflow, "runs of "+line.Workflow)
	}
	return line, err
}

// readDeniedError returns the error for a denied read of a definition or its data,
// naming the permission that would allow it.
func (s *Service) readDeniedError(who Principal, kind, name, what string) error {
	return requestErrorf(events.CodeDenied, "%s is not allowed to read %s: %s", who.Name, what, s.denialReason(who, workflows.ActRunRead, s.o.Definitions.Current().ToRead(kind, name)))
}

// filterReadableDocuments returns the documents that r may read. Everyone may read
// environments, but without their configuration.
func filterReadableDocuments(r *workflows.Reader, docs []events.DefinitionText) []events.DefinitionText {
	out := []events.DefinitionText{}
	for _, d := range docs {
		kind, name := documentKindAndName(d)
		if !r.Document(kind, name) {
			if kind != workflows.KindEnvironment || !redactConfiguration(&d) {
				continue
			}
			d.Redacted = true
		}
		out = append(out, d)
	}
	return out
}

// documentKindAndName returns the kind and name of a document. For an inactive
// document, it parses them from the text.
func documentKindAndName(d events.DefinitionText) (kind, name string) {
	if d.Kind != "" {
		return d.Kind, d.Name
	}
	set, _ := parse.LookAt([]parse.Document{{Source: []byte(d.Text)}})
	if len(set.Documents) != 1 {
		return "", ""
	}
	return set.Documents[0].Kind, set.Documents[0].Name
}

// redactConfiguration removes the target, config and secrets from an environment's
// text, and reports whether it succeeded.
func redactConfiguration(d *events.DefinitionText) bool {
	text, err := parse.Annotate(parse.Document{Kind: workflows.KindEnvironment, Name: d.Name, Source: []byte(d.Text)},
		[]workflows.Edit{{Path: "spec", Drop: []string{"target", "config", "secrets", "secretEnv"},
			Above: []string{"target, config and secrets are visible only to users who may read runs that deploy here"}}})
	if err != nil {
		return false
	}
	set, _ := parse.LookAt([]parse.Document{{Source: text}})
	for _, e := range set.Catalog().Environments {
		if d.Text = string(text); len(e.Spec.Target)+len(e.Spec.Config)+len(e.Spec.Secrets) == 0 {
			return true
		}
	}
	return false
}

// eventSubjectFilter returns a function that reports whether a principal may read
// the event with a subject. It picks up changes of definitions, because a reader may
// wait a long time.
func (s *Service) eventSubjectFilter(who Principal) func(subject string) bool {
	cat, r := s.o.Definitions.Current(), s.readAccess(who)
	return func(subject string) bool {
		if now := s.o.Definitions.Current(); now != cat {
			cat, r = now, s.readAccess(who)
		}
		tokens := strings.Split(subject, ".") // penstock.out.<tenant>.<environment>.<workflow>.<event>
		environment, err := events.Untoken(tokens[3])
		workflow, more := events.Untoken(tokens[4])
		return err == nil && more == nil && r.Event(environment, workflow)
	}
}
