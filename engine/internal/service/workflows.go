package service

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// listWorkflows returns the workflows that a principal may read, with their inputs
// and whether the principal may start them.
func (s *Service) listWorkflows(_ context.Context, who Principal, req events.ListWorkflows) (*events.Workflows, error) {
	cat, r := s.o.Definitions.Current(), s.readAccess(who)
	if req.Workflow != "" {
		w, err := s.lookupReadableWorkflow(who, req.Workflow)
		if err != nil {
			return nil, err
		}
		v := workflowView(w, s.hasPermission(who, workflows.ActRunStart, workflows.RunOf(w)))
		if !v.Start {
			v.WhyNot = s.denialReason(who, workflows.ActRunStart, workflows.RunOf(w))
		}
		return &events.Workflows{Workflows: []events.WorkflowView{v}}, nil
	}
	list := events.Workflows{Workflows: []events.WorkflowView{}}
	for _, name := range slices.Sorted(maps.Keys(cat.Workflows)) {
		if r.Document(workflows.KindWorkflow, name) {
			w := cat.Workflows[name]
			list.Workflows = append(list.Workflows, workflowView(w, s.hasPermission(who, workflows.ActRunStart, workflows.RunOf(w))))
		}
	}
	return &list, nil
}

// lookupReadableWorkflow returns an active workflow if the principal may read it.
func (s *Service) lookupReadableWorkflow(who Principal, name string) (*workflows.Workflow, error) {
	w := s.o.Definitions.Current().Workflows[name]
	if w == nil {
		return nil, notFoundErrorf(events.MissingWorkflow, "workflow %q not found; list workflows with penstock definitions", name)
	}
	if !s.readAccess(who).Document(workflows.KindWorkflow, name) {
		return nil, s.readDeniedError(who, workflows.KindWorkflow, name, "the workflow "+name)
	}
	return w, nil
}

func workflowView(w *workflows.Workflow, start bool) events.WorkflowView {
	v := events.WorkflowView{Name: w.Metadata.Name, Description: w.Metadata.Description, Digest: w.Origin.Digest, Start: start}
	for name, in := range w.Spec.Inputs {
		v.Inputs = append(v.Inputs, events.InputView{Name: name, Type: in.Type, Pattern: in.Pattern, Enum: in.Enum, Default: in.Default, Secret: in.Secret, Description: in.Description})
	}
	at := func(name string) workflows.Pos { return w.Origin.Place("spec.inputs." + name) }
	slices.SortFunc(v.Inputs, func(a, b events.InputView) int {
		return cmp.Or(cmp.Compare(at(a.Name).Line, at(b.Name).Line), cmp.Compare(at(a.Name).Column, at(b.Name).Column), cmp.Compare(a.Name, b.Name))
	})
	return v
}
