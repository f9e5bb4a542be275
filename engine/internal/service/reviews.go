package service

import (
	"context"

	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// reviewOverride records a user's review of an emergency override.
func (s *Service) reviewOverride(ctx context.Context, who Principal, req events.ReviewRun) (events.Answer, error) {
	return s.sendRunCommand(ctx, who, req.ID, &req.Run, record.Input{Kind: record.InReview, Review: &req})
}

// listPendingReviews returns the emergency overrides that await review, for the runs
// that the principal may read and the environments for which it may approve.
func (s *Service) listPendingReviews(ctx context.Context, who Principal, req events.ListReviews) (*events.Reviews, error) {
	page := s.o.Index.Reviews(req)
	runs, err := parallelMap(page.Lines, func(line index.Line) (*run.State, error) { return s.loadRunState(ctx, line.ID) })
	if err != nil {
		return nil, err
	}
	out, reads := events.Reviews{Reviews: []events.ReviewView{}, Next: page.Next}, s.runReadFilter(who)
	for _, st := range runs {
		if st == nil {
			continue
		}
		for _, g := range st.GlassViews() {
			if g.ReviewedBy == "" && (reads(st.Workflow) || s.mayApproveFor(who, st.Workflow, g.Environment)) {
				g.Environment = s.displayName(g.Environment)
				out.Reviews = append(out.Reviews, events.ReviewView{Run: st.ID, Title: st.Title, Workflow: st.Workflow, GlassView: g})
			}
		}
	}
	return &out, nil
}

// mayApproveFor reports whether a principal may approve runs of a workflow for an
// environment.
func (s *Service) mayApproveFor(who Principal, workflow, environment string) bool {
	w := s.o.Definitions.Current().Workflows[workflow]
	return w != nil && s.hasPermission(who, workflows.ActRunApprove, workflows.ApprovalOf(w, []string{environment}))
}
