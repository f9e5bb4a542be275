package service

import (
	"bytes"
	"context"
	"errors"
	"regexp"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// readArtifact returns one part of a stored artifact.
func (s *Service) readArtifact(ctx context.Context, who Principal, req events.ReadArtifact) (*events.ArtifactPart, error) {
	if req.Run == "" || !s.hasReport(ctx, who, req.Run, req.Digest) {
		if err := s.checkMayReadArtifact(ctx, who, req.Digest); err != nil {
			return nil, err
		}
	}
	part, err := s.artifacts.Part(ctx, req.Digest, req.After)
	if errors.Is(err, bus.ErrNoArtifact) {
		return nil, notFoundErrorf(events.MissingArtifact, "%v", err)
	}
	if err != nil {
		return nil, requestErrorf(events.CodeInvalid, "%v", err)
	}
	return part, nil
}

var fullDigestPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// errFound stops a scan at the first match.
var errFound = errors.New("found")

// checkMayReadArtifact returns an error unless the artifact belongs to a run that
// the principal may read. Artifacts are identified only by digest, so it searches
// the runs.
func (s *Service) checkMayReadArtifact(ctx context.Context, who Principal, digest string) error {
	r := s.readAccess(who)
	if r.Everything() || !fullDigestPattern.MatchString(digest) { // an invalid digest names no artifact
		return nil
	}
	if s.o.Definitions.Owner() == "" {
		if r.Run("") {
			return nil
		}
		return requestErrorf(events.CodeDenied, "%s is not allowed to read artifacts: that requires a permission on at least one workflow", who.Name)
	}
	if workflow, ok := s.workflowByArtifact.Load(digest); ok && r.Run(workflow.(string)) {
		return nil
	}
	err := s.o.Journal.LastPerSubject(ctx, []string{"penstock.log.*." + record.Run + ".>"}, func(e journal.Entry) error {
		if !bytes.Contains(e.Data, []byte(digest)) {
			return nil
		}
		h, err := record.DecodeHead(e.Data)
		if err == nil && r.Run(h.Workflow) {
			s.workflowByArtifact.Store(digest, h.Workflow)
			err = errFound
		}
		return err
	})
	switch {
	case errors.Is(err, errFound):
		return nil
	case err != nil:
		return err
	}
	return requestErrorf(events.CodeDenied, "%s is not allowed to read artifact %s: it belongs to no run that %s may read; %s",
		who.Name, digest, who.Name, s.denialReason(who, workflows.ActRunRead, workflows.Resource{}))
}
