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

// ended completes the mark of a merged request, or says that it was closed.
func (p *proposal) ended(ctx context.Context, r *forgeapi.MergeRequest) error {
	if err := p.clear(ctx); err != nil {
		p.change.to.Note(fmt.Sprintf("the branch %s is left: %v", p.from, err))
	}
	if r.State == forgeapi.Closed {
		return &deploy.Failure{Code: "not_merged", Message: r.URL + " was closed without being merged"}
	}
	p.change.to.Progress(r.URL + " is merged")
	if err := p.branch.Fetch(ctx); err == nil {
		if m, done, err := p.begun(ctx, p.mark); err == nil && done {
			p.mark = m
			return nil
		}
	}
	if was := parseMark("", r.Text); len(p.mark.Now) == 0 { // the merge has left no commit of ours
		p.mark.Was, p.mark.Now = was.Was, was.Now
	}
	p.mark.Commit = cmp.Or(r.Commit, p.branch.Tip)
	return nil
}

// clear deletes the branch of the request.
func (p *proposal) clear(ctx context.Context) error {
	if p.pushed != "" && p.branch.Put(ctx, p.from, p.pushed, "") == nil {
		return nil
	}
	head, err := p.head(ctx)
	if err == nil && head != nil {
		err = p.branch.Put(ctx, p.from, head.Tip, "")
	}
	return err
}

// end closes the request for a reason, unless it was merged meanwhile. One that
// another worker looks after, or that takes a deployment back, stays.
func (p *proposal) end(ctx context.Context, why error) (mark, error) {
	if cause := context.Cause(ctx); errors.Is(cause, workers.ErrStale) || errors.Is(cause, workers.ErrStopping) {
		return p.mark, &leftError{why}
	}
	if why == errNeedless {
		p.mark.Commit, why = "", nil
	}
	if p.number == 0 && p.looked == "" { // there is none of this attempt
		return p.mark, why
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deploy.UndoTime)
	defer cancel()
	r, err := p.get(ctx)
	if err == nil && r != nil && r.State == forgeapi.Open {
		if p.mark.Reverts != "" && why != nil {
			return p.mark, fmt.Errorf("%s takes it back once somebody merges it (%w)", r.URL, why)
		}
		closing := p.requests.Close(ctx, r)
		if r, err = p.get(ctx); err == nil && r.State == forgeapi.Open {
			err = cmp.Or(closing, errors.New("it is still open"))
		}
	}
	if err == nil && r != nil && r.State == forgeapi.Merged {
		return p.mark, p.ended(ctx, r)
	}
	if err == nil {
		err = p.clear(ctx)
	}
	if err != nil {
		return p.mark, &lostError{fmt.Errorf("%w; the merge request from the branch %s could not be closed, so close it by hand: %w", cmp.Or(why, errNeedless), p.from, err)}
	}
	return p.mark, why
}

// replace closes what older deployments to the environment have left, and refuses
// one that is older itself.
func (p *proposal) replace(ctx context.Context) error {
	all, err := p.branch.Beside(ctx, p.folder())
	if err != nil {
		return err
	}
	for _, b := range all {
		m, err := p.markOf(ctx, b)
		switch {
		case err != nil:
			return err
		case b.Name == p.from || m.Installation != p.mark.Installation:
			continue
		case p.mark.Fence.Before(m.Fence):
			return driver.Stale(p.request)
		}
		old := &proposal{change: p.change, requests: p.requests, mark: m, from: b.Name, looked: b.Tip, since: p.since.AddDate(0, -1, 0)}
		old.mark.Reverts = ""
		if _, err := old.end(ctx, errNeedless); err != nil {
			return err
		}
		p.change.to.Note("closed what an earlier deployment had left in the branch " + b.Name)
	}
	p.beside, p.fresh = all, true
	return nil
}

// resume goes on with the request of an attempt whose worker was lost. If there is
// none, an empty commit in its branch keeps that worker from opening one later.
func (x *change) resume(ctx context.Context) (mark, error) {
	m := x.mark()
	unknown := func(err error) (mark, error) {
		return m, &lostError{fmt.Errorf("the worker was lost, and what it did is unknown: %w", err)}
	}
	before, done, err := x.begun(ctx, m)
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
	p, err := x.proposal(ctx, m, to)
	if err != nil {
		return m, err
	}
	over := m
	over.Artifact, over.Version, over.Reverts = "", nil, nothing
	for range pushes {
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
		commit, err := p.branch.Commit(ctx, p.author, p.message(over), "", nil)
		if err == nil {
			err = p.branch.Put(ctx, p.from, "", commit)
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
