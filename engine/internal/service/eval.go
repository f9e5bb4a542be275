package service

import (
	"context"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// evalExpression evaluates an expression on a run that the principal may read.
func (s *Service) evalExpression(ctx context.Context, who Principal, req events.EvalRun) (*events.Evaluation, error) {
	st, _, d, err := s.loadReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	if req.Environment != "" && d.Now.Environment(req.Environment) == nil {
		return nil, s.environmentNotFound(req.Environment)
	}
	if req.Environment != "" && s.o.Definitions.Owner() != "" && !s.readAccess(who).Document(workflows.KindEnvironment, req.Environment) {
		return nil, s.readDeniedError(who, workflows.KindEnvironment, req.Environment, "the configuration of "+req.Environment)
	}
	types := *d.Now
	types.Kinds = d.Kinds
	p, problems := parse.Expression(&types, d.Workflow, req.Expression)
	if p == nil {
		out := events.Evaluation{}
		for _, problem := range problems {
			out.Problems = append(out.Problems, parse.Caret(problem))
		}
		return &out, nil
	}
	if st, err = s.withFullResults(ctx, st); err != nil {
		return nil, err
	}
	st = run.WithLiveVersions(st, p, func(name string) record.Values { return s.o.Index.Environment(d.Now.Known(name)).Scope() })
	return new(run.Evaluation(run.Inspect(d, st, p, req.Environment, s.o.Owner.Now()))), nil
}
