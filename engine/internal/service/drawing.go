package service

import (
	"context"
	"net/url"
	"regexp"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/graph"
)

// sameSiteLinkPattern matches relative links that cannot leave the current site.
// Links are restricted because a drawing may be displayed on that site, and its URL
// may come from an untrusted source.
var sameSiteLinkPattern = regexp.MustCompile(`^(#|/$|/[^/\\])`)

// renderDrawing renders a workflow, or a run on top of its workflow, as SVG.
func (s *Service) renderDrawing(ctx context.Context, who Principal, req events.Draw) (*events.Drawing, error) {
	if (req.Workflow == "") == (req.Run == "") {
		return nil, requestErrorf(events.CodeInvalid, "specify either a workflow or a run to draw")
	}
	frame := graph.Frame{Embedded: req.Embedded}
	if req.Links != "" {
		if !sameSiteLinkPattern.MatchString(req.Links) {
			return nil, requestErrorf(events.CodeInvalid, "links must start with # or a single /, not %q", req.Links)
		}
		frame.Link = func(state string) string { return req.Links + url.PathEscape(state) }
	}
	w, trace, err := s.resolveDrawing(ctx, who, req)
	if err != nil {
		return nil, err
	}
	return &events.Drawing{Workflow: w.Metadata.Name, Run: trace.Run, SVG: graph.SVGIn(w, trace, frame)}, nil
}

// resolveDrawing returns the workflow to draw and, if the request names a run, that
// run's path.
func (s *Service) resolveDrawing(ctx context.Context, who Principal, req events.Draw) (w *workflows.Workflow, t graph.Trace, err error) {
	if req.Run == "" {
		w, err = s.lookupReadableWorkflow(who, req.Workflow)
		return w, t, err
	}
	st, v, d, err := s.loadReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, t, err
	}
	now := s.o.Owner.Now()
	return d.Workflow, graph.TraceOf(run.Details(d, st, v, now), time.UnixMilli(now)), nil
}
