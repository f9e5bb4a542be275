package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (s *Service) markArtifact(ctx context.Context, who Principal, req events.MarkArtifact) (events.Answer, error) {
	if strings.TrimSpace(req.Reason) == "" {
		return events.Answer{}, requestErrorf(events.CodeInvalid, "a mark needs a reason, which is shown to everyone who tries to deploy the artifact")
	}
	return s.changeMarks(ctx, who, record.InMark, req.ID, req.Artifact, req.Reason)
}

func (s *Service) unmarkArtifact(ctx context.Context, who Principal, req events.UnmarkArtifact) (events.Answer, error) {
	return s.changeMarks(ctx, who, record.InUnmark, req.ID, req.Artifact, req.Reason)
}

// changeMarks marks an artifact as bad, or clears the mark, in the environments on
// which the caller may place holds.
func (s *Service) changeMarks(ctx context.Context, who Principal, kind, id, artifact, reason string) (events.Answer, error) {
	cat := s.o.Definitions.Current()
	mark := record.Mark{By: cat.Person(who.Name), Reason: reason}
	if !cat.Permits(s.principalRoles(who, cat), workflows.ActEnvHold, workflows.Resource{}) {
		mark.Environments = slices.DeleteFunc(s.o.Index.Environments(cat), func(name string) bool {
			return !s.hasPermission(who, workflows.ActEnvHold, workflows.EnvironmentOf(name))
		})
		if len(mark.Environments) == 0 {
			return events.Answer{}, requestErrorf(events.CodeDenied, "%s is not allowed to mark artifacts as bad or clear marks: that needs the permission %s for at least one environment", who.Name, workflows.ActEnvHold)
		}
	}
	digest, err := s.resolveDigest(artifact)
	if err != nil {
		return events.Answer{}, err
	}
	return s.sendCommand(ctx, who, record.Marks, digest, record.Input{ID: who.Name + ":" + id, Kind: kind, Mark: &mark}), nil
}

var digestPrefixPattern = regexp.MustCompile(`^[0-9a-f]{12,64}$`)

// resolveDigest returns the full digest of an artifact. A prefix must match exactly
// one digest that is marked or was deployed.
func (s *Service) resolveDigest(artifact string) (string, error) {
	artifact = strings.TrimSpace(artifact)
	hex := strings.TrimPrefix(strings.ToLower(artifact[strings.LastIndex(artifact, "@")+1:]), "sha256:")
	if !digestPrefixPattern.MatchString(hex) {
		return "", requestErrorf(events.CodeInvalid, "%q is not a digest; use sha256: and at least 12 hex digits, as penstock history shows it", artifact)
	}
	prefix := "sha256:" + hex
	if fullDigestPattern.MatchString(prefix) {
		return prefix, nil
	}
	matches := map[string]bool{}
	consider := func(ref string) {
		if digest := events.ArtifactDigest(ref); strings.HasPrefix(digest, prefix) {
			matches[digest] = true
		}
	}
	for _, m := range s.o.Index.Marks() {
		consider(m.Digest)
	}
	for _, name := range s.o.Index.Environments(s.o.Definitions.Current()) {
		e := s.o.Index.Environment(name)
		if e == nil {
			continue
		}
		for _, success := range e.Succeeded {
			consider(success.Artifact)
		}
		for _, d := range e.Versions(nil).Recent {
			for _, a := range d.Artifacts {
				consider(a.Ref)
			}
		}
	}
	switch digests := slices.Collect(maps.Keys(matches)); len(digests) {
	case 0:
		return "", notFoundErrorf(events.MissingArtifact, "no recently deployed or marked artifact starts with %s; use the full digest", prefix)
	case 1:
		return digests[0], nil
	}
	return "", requestErrorf(events.CodeInvalid, "several artifacts start with %s; use the full digest", prefix)
}

func (s *Service) listMarks(context.Context, Principal, emptyRequest) (*events.ArtifactMarks, error) {
	marks := s.o.Index.Marks()
	slices.SortFunc(marks, func(a, b record.Mark) int { return cmp.Or(cmp.Compare(b.At, a.At), cmp.Compare(a.Digest, b.Digest)) })
	return &events.ArtifactMarks{Marks: append([]events.MarkView{}, s.markViews(marks)...)}, nil
}

// blockingMarks returns the bad-artifact marks that prevent an artifact from being
// deployed to an environment.
func (s *Service) blockingMarks(environment, artifact string) []record.Mark {
	return slices.DeleteFunc(slices.Clone(s.o.Index.MarksOn(events.ArtifactDigest(artifact))), func(m record.Mark) bool { return !m.Covers(environment) })
}

func (s *Service) markViews(marks []record.Mark) (views []events.MarkView) {
	for _, m := range marks {
		v := events.MarkView{Artifact: m.Digest, By: m.By, Reason: m.Reason, At: *optionalTimeFromMillis(m.At)}
		for _, name := range m.Environments {
			v.Environments = append(v.Environments, s.displayName(name))
		}
		views = append(views, v)
	}
	return views
}

// addMarkWarnings warns approvers if what they would approve is marked as bad.
func (s *Service) addMarkWarnings(d run.Definitions, st *run.State, w *events.WaitReason) {
	if !s.o.Index.HasMarks() || st.Open == nil || st.Redeploy != nil && st.Redeploy.Kind == events.KindRestart {
		return
	}
	environments := st.Open.About()
	if len(environments) == 0 {
		environments = run.Enters(d.Workflow, d.Now)
	}
	for _, name := range environments {
		for _, artifact := range run.GoesTo(d, st, name, s.o.Owner.Now()) {
			if marks := s.blockingMarks(name, artifact); len(marks) > 0 {
				warning := fmt.Sprintf("%s cannot enter %s because %s marked it as bad (%s)", events.ShortArtifact(artifact), s.displayName(name), marks[0].By, marks[0].Reason)
				w.Warnings = append(w.Warnings, warning+".")
			}
		}
	}
}
