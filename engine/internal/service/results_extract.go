package service

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// runEvidence is what one version of a run says about its artifacts. It is cached, and
// must not be modified.
type runEvidence struct {
	id, workflow string
	version      int64
	startedAt    int64
	parent       string   // ID of the parent run
	parentPath   string   // path of the parent's task that started the run
	starter      string   // ID of the run whose event started this one
	built        []string // digests
	tasks        []taskEvidence
	failures     []stateFailure
}

// taskEvidence is the result of a test, scan or build.
type taskEvidence struct {
	run, path string
	workflow  string
	slot      string // path from the topmost related run; it pairs a scan with that of the live version
	redoneAt  int64  // when the task's state was entered, if it is part of a retry or loop
	outdated  bool   // the run built again after the task
	test      *events.TestResult
	scan      *scanEvidence
	reports   []events.ReportFile
}

type scanEvidence struct {
	events.ScanResult
	coverage   map[string]any // the outputs that render.UncheckedScans reads
	incomplete bool           // the scan should have checked for vulnerabilities, but may not have
	keys       map[findingKey]int
}

// stateFailure is a state, branch or member that did not succeed.
type stateFailure struct{ path, outcome string }

// maxCachedEvidence limits the cache, counting each run, task and finding as one.
const maxCachedEvidence = 100_000

// loadEvidence returns the evidence of a run, or nil if the run is no longer stored.
func (s *Service) loadEvidence(ctx context.Context, id string) (*runEvidence, error) {
	line, indexed := s.o.Index.Run(id)
	if e, _ := s.evidenceCache.get(id); e != nil && (!indexed || e.version == line.Records && line.Status == run.StatusDone) {
		return e, nil
	}
	state, version, err := s.o.Owner.State(ctx, record.Run, id)
	st, _ := state.(*run.State)
	if st == nil && err == nil {
		st, version, err = s.loadArchivedRun(ctx, id)
	}
	if st == nil || err != nil {
		return nil, err
	}
	// The active workflow is close enough, and compiling old definitions is slow.
	return s.evidenceOf(ctx, s.o.Definitions.Current().Workflows[st.Workflow], st, version)
}

// evidenceOf returns the evidence of a run that is already loaded.
func (s *Service) evidenceOf(ctx context.Context, w *workflows.Workflow, st *run.State, version int64) (*runEvidence, error) {
	if e, _ := s.evidenceCache.get(st.ID); e != nil && e.version == version {
		return e, nil
	}
	st, err := s.withFullResults(ctx, st)
	if err != nil {
		return nil, err
	}
	e := &runEvidence{id: st.ID, workflow: st.Workflow, version: version, startedAt: st.StartedAt, starter: startingRun(st), failures: failedStates(w, st)}
	if p := st.Parent; p != nil {
		e.parent, e.parentPath = p.Run, p.Path
	}
	rebuilt := -1 // position in the path of the last repeated build
	for i, p := range st.Path {
		visitOutputs(p.State, st.Values[p.State], func(_ string, o map[string]any) {
			if p.Visit > 1 && isBuildResult(o) {
				rebuilt = i
			}
		})
	}
	size := 1
	for _, state := range statesInOrder(st) {
		at := slices.IndexFunc(st.Path, func(p run.Visited) bool { return p.State == state && p.Visit == st.Visits[state] })
		visitOutputs(state, st.Values[state], func(path string, o map[string]any) {
			if isBuildResult(o) && st.Redeploy == nil {
				e.built = append(e.built, outputString(o, "digest"))
			}
			t := newTaskEvidence(st.ID, path, o)
			if t.test == nil && t.scan == nil && len(t.reports) == 0 {
				return
			}
			if at >= 0 && (st.Retried || st.Path[at].Visit > 1) {
				t.redoneAt = st.Path[at].In
			}
			t.outdated = at < rebuilt && !isBuildResult(o) && slices.ContainsFunc(st.Path[:max(at, 0)], func(p run.Visited) bool { return p.State == st.Path[rebuilt].State })
			if e.tasks, size = append(e.tasks, t), size+1; t.scan != nil {
				size += len(t.scan.Findings)
			}
		})
	}
	s.evidenceCache.put(st.ID, e, size, maxCachedEvidence)
	return e, nil
}

// statesInOrder returns the states that have outputs, in the order of their first visit.
func statesInOrder(st *run.State) []string {
	position := func(state string) int {
		return slices.IndexFunc(st.Path, func(p run.Visited) bool { return p.State == state })
	}
	states := slices.Sorted(maps.Keys(st.Values))
	slices.SortStableFunc(states, func(a, b string) int { return position(a) - position(b) })
	return states
}

// visitOutputs calls visit for the outputs of a state and for every map within them,
// such as those of its branches or members.
func visitOutputs(path string, value any, visit func(path string, outputs map[string]any)) {
	outputs, ok := value.(map[string]any)
	if !ok {
		return
	}
	visit(path, outputs)
	for _, name := range slices.Sorted(maps.Keys(outputs)) {
		visitOutputs(path+"."+name, outputs[name], visit)
	}
}

// Results are recognized by their outputs, so that custom task kinds that report the
// same outputs are included.

func isBuildResult(o map[string]any) bool {
	return outputString(o, "digest") != "" && o["sbom"] != nil
}

func newTaskEvidence(id, path string, o map[string]any) taskEvidence {
	t := taskEvidence{run: id, path: path}
	addReport := func(kind, output string) {
		if digest := outputString(o, output); fullDigestPattern.MatchString(digest) {
			t.reports = append(t.reports, events.ReportFile{Run: id, State: path, Kind: kind, Digest: digest})
		}
	}
	if passed, ok := outputCount(o, "passed"); ok {
		t.test = &events.TestResult{Run: id, State: path, Passed: passed, Failures: outputStrings(o, "failures")}
		t.test.Failed, _ = outputCount(o, "failed")
		t.test.Skipped, _ = outputCount(o, "skipped")
		addReport(events.ReportTest, "report")
	}
	if _, ok := outputCount(o, "critical"); ok {
		t.scan = newScanEvidence(id, path, o)
		addReport(events.ReportScan, "report")
	}
	addReport(events.ReportSBOM, "sbom")
	addReport(events.ReportProvenance, "provenance")
	return t
}

func newScanEvidence(id, path string, o map[string]any) *scanEvidence {
	scan := &scanEvidence{ScanResult: events.ScanResult{Run: id, State: path, Tools: outputStrings(o, "tools")}, keys: map[findingKey]int{},
		coverage: map[string]any{"critical": o["critical"], "checked": o["checked"], "unchecked": o["unchecked"], "tools": o["tools"], "report": o["report"]}}
	slices.Sort(scan.Tools)
	scan.Checked, _ = o["checked"].(bool)
	scan.incomplete = o["checked"] == nil && len(render.UncheckedScans(map[string]any{path: o})) > 0 || outputString(o, "unchecked") != ""
	list, _ := o["findings"].([]any)
	listed := map[string]int{}
	for _, item := range list {
		f, _ := item.(map[string]any)
		text := func(name string) string { return render.Truncate(outputString(f, name), maxFindingText) }
		finding := events.Finding{Rule: text("rule"), Severity: strings.ToLower(text("severity")), Title: text("title"), Tool: text("tool"), Location: text("location"),
			Package: text("package"), Version: text("version"), Fixed: text("fixed"), Fingerprint: text("fingerprint")}
		if finding.Rule == "" && finding.Fingerprint == "" {
			continue // it has no identity, so the list counts as truncated
		}
		scan.Findings = append(scan.Findings, finding)
		scan.keys[keyOfFinding(finding)]++
		listed[finding.Severity]++
	}
	atLeastListed := func(severity string) int { n, _ := outputCount(o, severity); return max(n, listed[severity]) }
	scan.Critical, scan.High = atLeastListed("critical"), atLeastListed("high")
	total, _ := outputCount(o, "total")
	unlisted := scan.Critical - listed["critical"] + scan.High - listed["high"]
	scan.Total = max(total, len(list), len(scan.Findings)+unlisted)
	return scan
}

// maxFindingText is the length to which the built-in scanner limits a finding's fields.
const maxFindingText = 300

// failedStates returns the work that did not succeed in the last visit to each state. w
// may be nil.
func failedStates(w *workflows.Workflow, st *run.State) (failures []stateFailure) {
	for _, p := range st.Path {
		if p.Visit != st.Visits[p.State] || p.Outcome == events.Rejected {
			continue
		}
		if w != nil && w.Spec.States[p.State] != nil && slices.Contains([]string{"approval", "wait", "final"}, w.Spec.States[p.State].Kind()) {
			continue
		}
		if p.Outcome != "" && p.Outcome != events.Succeeded {
			failures = append(failures, stateFailure{p.State, p.Outcome})
		}
		for _, t := range p.Tolerated {
			failures = append(failures, stateFailure{t.Task, t.Outcome})
		}
	}
	return failures
}

func outputString(o map[string]any, name string) string {
	s, _ := o[name].(string)
	return s
}

func outputStrings(o map[string]any, name string) (all []string) {
	list, _ := o[name].([]any)
	for _, item := range list {
		if s, ok := item.(string); ok {
			all = append(all, s)
		}
	}
	return all
}

func outputCount(o map[string]any, name string) (n int, ok bool) {
	switch v := o[name].(type) {
	case int64:
		return int(v), true
	case float64:
		return int(v), true
	}
	return 0, false
}
