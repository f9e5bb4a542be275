package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
)

// handleClosed handles a merge request that is no longer open. It fills in the
// commit record if the request was merged, and returns a failure otherwise.
func (p *proposal) handleClosed(ctx context.Context, r *forgeapi.MergeRequest) error {
	if err := p.deleteBranch(ctx); err != nil {
		p.change.to.Note(fmt.Sprintf("cannot delete branch %s: %v", p.sourceBranch, err))
	}
	if r.State == forgeapi.Closed {
		return &deploy.Failure{Code: "not_merged", Message: r.URL + " was closed without being merged"}
	}
	p.change.to.Progress(r.URL + " was merged")
	if err := p.branch.Fetch(ctx); err == nil {
		if m, done, err := p.findAttemptCommit(ctx, p.record); err == nil && done {
			p.record = m
			return nil
		}
	}
	if was := parseRecord("", r.Text); len(p.record.Now) == 0 { // the merge dropped our commit, so recover the values from the request's description
		p.record.Was, p.record.Now = was.Was, was.Now
	}
	p.record.Commit = cmp.Or(r.Commit, p.branch.Tip)
	return nil
}

// deleteBranch deletes the source branch of the merge request.
func (p *proposal) deleteBranch(ctx context.Context) error {
	if p.pushed != "" && p.branch.Put(ctx, p.sourceBranch, p.pushed, "") == nil {
		return nil
	}
	head, err := p.head(ctx)
	if err == nil && head != nil {
		err = p.branch.Put(ctx, p.sourceBranch, head.Tip, "")
	}
	return err
}

// abort closes the merge request after the error why, unless it has already been
// merged. A merge request stays open if another worker will take it over or if it
// reverts a deployment.
func (p *proposal) abort(ctx context.Context, why error) (commitRecord, error) {
	if cause := context.Cause(ctx); errors.Is(cause, workers.ErrStale) || errors.Is(cause, workers.ErrStopping) {
		return p.record, &handoffError{why}
	}
	if why == errAlreadyApplied {
		p.record.Commit, why = "", nil
	}
	if p.number == 0 && p.checkedTip == "" { // this attempt has no merge request to close
		return p.record, why
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deploy.UndoTime)
	defer cancel()
	r, err := p.get(ctx)
	if err == nil && r != nil && r.State == forgeapi.Open {
		if p.record.Reverts != "" && why != nil {
			return p.record, fmt.Errorf("merge %s to complete the rollback (%w)", r.URL, why)
		}
		closing := p.requests.Close(ctx, r)
		if r, err = p.get(ctx); err == nil && r.State == forgeapi.Open {
			err = cmp.Or(closing, errors.New("the merge request is still open"))
		}
	}
	if err == nil && r != nil && r.State == forgeapi.Merged {
		return p.record, p.handleClosed(ctx, r)
	}
	if err == nil {
		err = p.deleteBranch(ctx)
	}
	if err != nil {
		return p.record, &unknownOutcomeError{fmt.Errorf("%w; cannot close the merge request from branch %s, so close it manually: %w", cmp.Or(why, errAlreadyApplied), p.sourceBranch, err)}
	}
	return p.record, why
}

// closeSuperseded closes the merge requests that older deployments to the
// environment left open. It rejects this deployment if a newer one exists.
func (p *proposal) closeSuperseded(ctx context.Context) error {
	all, err := p.branch.Beside(ctx, p.branchPrefix())
	if err != nil {
		return err
	}
	for _, b := range all {
		m, err := p.tipRecord(ctx, b)
		switch {
		case err != nil:
			return err
		case b.Name == p.sourceBranch || m.Installation != p.record.Installation:
			continue
		case p.record.Fence.Before(m.Fence):
			return driver.Stale(p.request)
		}
		old := &proposal{change: p.change, requests: p.requests, record: m, sourceBranch: b.Name, checkedTip: b.Tip, since: p.since.AddDate(0, -1, 0)}
		old.record.Reverts = ""
		if _, err := old.abort(ctx, errAlreadyApplied); err != nil {
			return err
		}
		p.change.to.Note("cleaned up after an earlier deployment on branch " + b.Name)
	}
	p.requestBranches, p.fresh = all, true
	return nil
}

// resume continues the merge request of an attempt whose worker was lost. If there
// is no merge request, resume pushes an empty commit to the source branch, which
// keeps the lost worker from opening one later.
func (x *change) resume(ctx context.Context) (commitRecord, error) {
	m := x.newRecord()
	unknown := func(err error) (commitRecord, error) {
		return m, &unknownOutcomeError{fmt.Errorf("the worker was lost, and the deployment's state is unknown: %w", err)}
	}
	before, done, err := x.findAttemptCommit(ctx, m)
	if _, old := errors.AsType[*deploy.Failure](err); err == nil && done || old {
		return before, err
	}
	if err != nil {
		return unknown(err)
	}
	to, err := x.plan(ctx)
	if err != nil {
		return m, err
	}
	p, err := x.newProposal(ctx, m, to)
	if err != nil {
		return m, err
	}
	over := m
	over.Artifact, over.Version, over.Reverts = "", nil, revertsNothing
	for range maxPushAttempts {
		r, err := p.get(ctx)
		if err != nil {
			return unknown(err)
		}
		head, err := p.head(ctx)
		if err != nil {
			return unknown(err)
		}
		if r != nil || head != nil {
			return p.run(ctx)
		}
		commit, err := p.branch.Commit(ctx, p.author, p.commitMessage(over), "", nil)
		if err == nil {
			err = p.branch.Put(ctx, p.sourceBranch, "", commit)
		}
		if e, ok := errors.AsType[*events.TaskError](err); err != nil && !(ok && e.Code == gitsrc.CodeOvertaken) {
			return unknown(err)
		}
		if err == nil {
			break
		}
	}
	return over, nil
}
