package service

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// deploymentLog reads the deployments of one environment for one request. It loads
// history pages and imports older deployments only as far as they are needed.
type deploymentLog struct {
	s       *Service
	ctx     context.Context
	name    string
	state   *env.Environment // nil if the environment was never used
	history *env.History
	err     error // first error; it stops all iteration

	bySeq    map[int64]record.DeploymentEntry
	nextPage int
	importer *legacyImporter
	runs     map[string]*run.State
}

func (s *Service) newDeploymentLog(ctx context.Context, name string, state *env.Environment) *deploymentLog {
	h := state.Versions(s.o.Definitions.Current().Environment(name))
	l := &deploymentLog{s: s, ctx: ctx, name: name, state: state, history: h, nextPage: h.Pages,
		bySeq: map[int64]record.DeploymentEntry{}, runs: map[string]*run.State{}}
	l.importer = &legacyImporter{log: l, next: replacedDeployment{deployment: h.Imported}, done: h.Imported == nil}
	l.add(h.Recent)
	return l
}

func (l *deploymentLog) add(entries []record.DeploymentEntry) {
	for _, d := range entries {
		l.bySeq[d.Seq] = d
	}
}

// all yields the deployments, newest first.
func (l *deploymentLog) all() iter.Seq[record.DeploymentEntry] {
	return func(yield func(record.DeploymentEntry) bool) {
		for seq := l.history.Count; l.err == nil; {
			d, loaded := l.bySeq[seq]
			switch {
			case loaded:
				if !yield(d) {
					return
				}
				seq--
			case seq > 0:
				l.err = l.loadPage()
			case l.importer.done:
				return
			default:
				l.err = l.importer.importNext()
			}
		}
	}
}

// loadPage loads the newest history page that is not loaded yet.
func (l *deploymentLog) loadPage() error {
	n := l.nextPage
	l.nextPage--
	if page := l.state.PendingPage(n); page != nil {
		l.add(page.Deployments)
		return nil
	}
	state, _, err := l.s.o.Owner.State(l.ctx, record.Page, env.PageID(l.name, n))
	if err != nil {
		return err
	}
	page, _ := state.(*env.Page)
	if page == nil {
		return fmt.Errorf("page %d of the history of %s is missing; run penstock audit verify --all", n, l.s.displayName(l.name))
	}
	l.add(page.Deployments)
	return nil
}

// runState returns the last state of a run, or nil if it is no longer stored.
func (l *deploymentLog) runState(id string) (*run.State, error) {
	if st, cached := l.runs[id]; cached {
		return st, nil
	}
	st, err := l.s.loadRunState(l.ctx, id)
	if err == nil {
		l.runs[id] = st
	}
	return st, err
}

// listDeployments returns the history of an environment, newest first.
func (s *Service) listDeployments(ctx context.Context, who Principal, req events.ReadHistory) (*events.History, error) {
	if err := s.checkEnvironmentExists(req.Environment); err != nil {
		return nil, err
	}
	out := events.History{Environment: s.displayName(req.Environment), Deployments: []events.DeploymentView{}}
	log, reads := s.newDeploymentLog(ctx, req.Environment, s.o.Index.Environment(req.Environment)), s.runReadFilter(who)
	for d := range log.all() {
		if !req.All && (d.LiveAt == 0 || d.Undone) {
			continue
		}
		view, err := log.deploymentView(d, reads)
		if err != nil {
			return nil, err
		}
		if out.Deployments = append(out.Deployments, view); len(out.Deployments) == cmp.Or(req.Limit, 20) {
			break
		}
	}
	return &out, log.err
}

// deploymentView returns a deployment with the details of its run that the caller
// may read.
func (l *deploymentLog) deploymentView(d record.DeploymentEntry, reads func(workflow string) bool) (events.DeploymentView, error) {
	v, err := l.viewWithoutApprovers(d, reads)
	if err == nil && v.Workflow != "" {
		v.ApprovedBy, err = l.approversOf(d, d.Run)
	}
	return v, err
}

// viewWithoutApprovers is the part of deploymentView that rarely needs to load the run.
func (l *deploymentLog) viewWithoutApprovers(d record.DeploymentEntry, reads func(workflow string) bool) (events.DeploymentView, error) {
	at := cmp.Or(d.LiveAt, d.StartedAt, d.EndedAt)
	v := events.DeploymentView{ID: d.ID, Kind: d.Kind, Status: d.Status, Run: d.Run, URL: d.URL, StartedAt: optionalTimeFromMillis(d.StartedAt), EndedAt: optionalTimeFromMillis(d.EndedAt),
		EndedBy: d.EndedBy, Served: d.ServedAt > 0}
	if d.Kind == events.KindDeploy && d.Order != record.OrderNewer {
		v.Order = d.Order
	}
	if at > 0 {
		v.At = *optionalTimeFromMillis(at)
	}
	if d.Restores != nil {
		v.Restores = d.Restores.ID
	}
	for _, a := range d.Artifacts {
		v.Artifacts = append(v.Artifacts, artifactView(a))
		v.Marks = append(v.Marks, l.s.markViews(l.s.blockingMarks(l.name, a.Ref))...)
	}
	if len(d.Artifacts) > 0 {
		first := v.Artifacts[0]
		v.Artifact, v.Commit, v.Repository = first.Artifact, first.Commit, first.Repository
	}
	state, _, _ := strings.Cut(d.Path, ".")
	if c := d.Change; c != nil {
		if reads(d.Workflow) {
			v.Workflow, v.State, v.Title, v.StartedBy, v.Authors = d.Workflow, state, c.Title, c.StartedBy, c.Authors
		}
		return v, nil
	}
	st, err := l.runState(d.Run)
	if err != nil || st == nil || !reads(st.Workflow) {
		return v, err
	}
	v.Workflow, v.Title, v.StartedBy, v.Authors = st.Workflow, st.Title, st.RequestedBy, st.NamedAuthors()
	if st.Visits[state] > 0 {
		v.State = state
	}
	if v.Glass = st.GlassOf(l.name, at); v.Glass != nil {
		v.Glass.Environment = l.s.displayName(l.name)
	}
	return v, err
}

// deployedView returns the deployment that was live when the lock was last released.
func (l *deploymentLog) deployedView(reads func(workflow string) bool) *events.DeploymentView {
	deployed := l.state.Deployed
	if deployed == nil {
		return nil
	}
	entry := importedEntry(deployed)
	for d := range l.all() {
		if d.LiveAt > 0 && d.Run == deployed.Run && d.Grant == deployed.Grant {
			entry = d
			break
		}
		if d.Seq <= 0 || d.Seq <= l.history.Count-int64(len(l.history.Recent)) { // search only recent entries, so that listing environments never loads history pages
			break
		}
	}
	describe := l.deploymentView
	if c := entry.Change; c != nil && len(c.ApprovedBy) == 0 { // avoid loading a run for every environment in a list
		describe = l.viewWithoutApprovers
	}
	view, _ := describe(entry, reads) // ignore the error: the view is useful even without the run's details
	return &view
}

func artifactView(a record.Artifact) events.ArtifactView {
	return events.ArtifactView{Name: a.Name, Artifact: a.Ref, Repository: a.Source.Repository, Commit: cmp.Or(a.Source.Commit, a.LabelCommit), Branch: a.Source.Branch}
}

// loadRunState returns the latest state of a run, or nil if the store no longer has
// it.
func (s *Service) loadRunState(ctx context.Context, id string) (*run.State, error) {
	state, _, err := s.o.Owner.State(ctx, record.Run, id)
	if err != nil {
		return nil, err
	}
	st, _ := state.(*run.State)
	return st, nil
}

// approvalsAt returns the approvals that a run had at a time. A retried run drops
// the approvals that no longer count, so those are read from its records.
func (s *Service) approvalsAt(ctx context.Context, st *run.State, at int64) ([]*run.Approval, error) {
	if st.Ends == 0 || st.Ends == 1 && st.Done() {
		return st.Given, nil
	}
	list, err := s.loadRunRecords(ctx, st.ID)
	if err != nil {
		return nil, err
	}
	for _, e := range slices.Backward(list) {
		head, err := record.DecodeHead(e.Data)
		if err != nil {
			return nil, err
		}
		if head.T > at {
			continue
		}
		_, then, err := decodeRunRecord(e.Data)
		if err != nil {
			return nil, err
		}
		return then.Given, nil
	}
	return st.Given, nil
}

// decodeRunRecord decodes a record of a run, and the run's state after it.
func decodeRunRecord(data []byte) (*record.Record, *run.State, error) {
	r, err := record.Decode(data)
	if err != nil {
		return nil, nil, err
	}
	st, err := run.Load(r.State)
	return r, st, err
}
