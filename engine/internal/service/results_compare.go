package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// findingKey identifies a finding across scans. A finding whose severity has changed
// is a different one.
type findingKey struct{ tool, rule, severity, title, pkg, version, place string }

func keyOfFinding(f events.Finding) findingKey {
	return findingKey{f.Tool, f.Rule, f.Severity, f.Title, f.Package, f.Version, cmp.Or(f.Fingerprint, f.Location)} // a fingerprint survives a move to another line
}

// loadBaselines returns the evidence about the live versions that a run would replace
// in the environments. An environment with nothing live has an empty set.
func (s *Service) loadBaselines(ctx context.Context, reads func(string) bool, st *run.State, environments []string) (baselines []*evidenceSet, err error) {
	loaded := map[string]bool{}
	for _, name := range environments {
		live := replacedArtifacts(st, s.o.Index.Environment(name).Versions(s.o.Definitions.Current().Environment(name)).Live)
		if len(live) == 0 {
			baselines = append(baselines, &evidenceSet{})
		}
		for _, l := range live {
			key := l.Run + events.ArtifactDigest(l.Ref)
			if loaded[key] {
				continue
			}
			loaded[key] = true
			original, err := s.findOriginalDeployment(ctx, name, l.Deployment)
			if err != nil {
				return nil, err
			}
			set := s.newEvidenceSet(ctx, reads, []string{l.Ref})
			set.addFamily(set.load(cmp.Or(original.Run, l.Run)), cmp.Or(original.LiveAt, l.Since))
			set.addOrigins(func() []artifactDeployment { return s.findDeployments(set.digests) })
			if set.err != nil {
				return nil, set.err
			}
			baselines = append(baselines, set)
		}
	}
	return baselines, nil
}

// replacedArtifacts returns the live artifacts of the application that a run deploys,
// because an environment can run several.
func replacedArtifacts(st *run.State, live []record.LiveArtifact) []record.LiveArtifact {
	for _, same := range []func(record.LiveArtifact) bool{
		func(l record.LiveArtifact) bool {
			return l.Workflow == st.Workflow && sameKnownRepository(l.Source, st.Source)
		},
		func(l record.LiveArtifact) bool { return sameKnownRepository(l.Source, st.Source) },
		func(l record.LiveArtifact) bool { return l.Workflow == st.Workflow },
	} {
		if some := slices.DeleteFunc(slices.Clone(live), func(l record.LiveArtifact) bool { return !same(l) }); len(some) > 0 {
			return some
		}
	}
	return live
}

func sameKnownRepository(a, b record.Source) bool {
	return a.Repository != "" && run.SameRepository(a.Repository, b.Repository)
}

func (set *evidenceSet) hasScans() bool { return len(set.scans()) > 0 }

func (set *evidenceSet) scans() []taskEvidence {
	return slices.DeleteFunc(slices.Clone(set.tasks), func(t taskEvidence) bool { return t.scan == nil })
}

// counterpart returns the scan of a live version that corresponds to t, which is one of
// total scans, or nil.
func (set *evidenceSet) counterpart(t taskEvidence, total int) *scanEvidence {
	var found *scanEvidence
	var last *taskEvidence
	scans := 0
	for i := range set.tasks {
		switch c := &set.tasks[i]; {
		case c.scan == nil || c.outdated:
		case c.slot == t.slot && c.workflow == t.workflow:
			return c.scan
		case c.slot == t.slot:
			found = c.scan
			fallthrough
		default:
			last, scans = c, scans+1
		}
	}
	if found == nil && scans == 1 && total == 1 && !areSiblings(*last, t) { // the state was renamed, or another workflow deployed it
		return last.scan
	}
	return found
}

// areSiblings reports whether two tasks are members or branches of the same state. Those
// with different names scan different things.
func areSiblings(a, b taskEvidence) bool {
	return a.workflow == b.workflow && topState(a.slot) == topState(b.slot) && a.slot != topState(a.slot) && b.slot != topState(b.slot)
}

// compareScan returns a scan with the status of each finding.
func compareScan(t taskEvidence, total int, baselines []*evidenceSet) events.ScanResult {
	result := t.scan.ScanResult
	result.Findings = slices.Clone(result.Findings)
	for _, set := range baselines {
		live := set.counterpart(t, total)
		unknown, remaining := comparisonGap(t.scan, live, set.denied), map[findingKey]int{}
		if live != nil {
			maps.Copy(remaining, live.keys)
		}
		result.Unknown = cmp.Or(result.Unknown, unknown)
		if unknown == events.ScanOtherScanner { // the only reason that matters without findings
			result.Unknown = unknown
		}
		for i := range result.Findings {
			f := &result.Findings[i]
			switch key := keyOfFinding(*f); {
			case remaining[key] > 0:
				remaining[key]--
				f.Status = cmp.Or(f.Status, events.FindingLive)
			case unknown == "":
				f.Status = events.FindingNew
			case f.Status != events.FindingNew:
				f.Status = events.FindingUnknown
			}
		}
	}
	return result
}

// comparisonGap returns why the absence of a finding from the live version's scan does
// not prove that it is new, or "".
func comparisonGap(scan, live *scanEvidence, denied bool) string {
	switch {
	case live == nil && denied:
		return events.ScanUnreadable
	case live == nil:
		return events.ScanNoBaseline
	case !slices.Equal(scan.Tools, live.Tools), len(missingReportTools(scan, live)) > 0 && len(missingReportTools(live, scan)) > 0:
		return events.ScanOtherScanner
	case live.incomplete:
		return events.ScanBaselineUnchecked
	case len(live.Findings) < live.Total:
		return events.ScanBaselineTruncated
	}
	return ""
}

// sarifTool is the name under which a scan lists a SARIF report from any other tool.
const sarifTool = "sarif"

// missingReportTools returns the tools behind the SARIF report of other that have no
// finding in scan. Only findings name those tools, so each one either found nothing or
// did not run.
func missingReportTools(scan, other *scanEvidence) (tools []string) {
	if !slices.Contains(other.Tools, sarifTool) {
		return nil
	}
	for _, f := range other.Findings {
		fromReport := f.Tool == sarifTool || f.Tool != "" && !slices.Contains(other.Tools, f.Tool)
		if fromReport && !slices.Contains(tools, f.Tool) && !slices.ContainsFunc(scan.Findings, func(g events.Finding) bool { return g.Tool == f.Tool }) {
			tools = append(tools, f.Tool)
		}
	}
	return tools
}

// reportToolWarnings describes the scans whose SARIF report may come from another tool
// than that of a live version.
func reportToolWarnings(scans []taskEvidence, baselines []*evidenceSet) (warnings []string) {
	for _, t := range scans {
		for _, set := range baselines {
			live := set.counterpart(t, len(scans))
			if live == nil || comparisonGap(t.scan, live, false) == events.ScanOtherScanner {
				continue
			}
			if tools := missingReportTools(t.scan, live); len(tools) > 0 {
				warnings = append(warnings, fmt.Sprintf("All findings from %s are gone in %s, so its SARIF report may come from a different tool", render.And(render.Limit(tools, 3)), t.path))
				break
			}
		}
	}
	return warnings
}
