package git

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
)

// maxPushAttempts limits how often a push is tried when other commits keep reaching
// the branch first.
const maxPushAttempts = 10

// pushTimeout limits a push. Cancellation does not interrupt a push, because its
// outcome would then be unknown.
const pushTimeout = 2 * time.Minute

// unknownOutcomeError means that it is unknown whether a commit reached the branch.
type unknownOutcomeError struct{ why error }

func (e *unknownOutcomeError) Error() string { return e.why.Error() }

// commitAndPush pushes a commit that sets the values and stores m in its trailers.
// It returns the record of the attempt's newest commit, even if that commit was
// pushed earlier. The record's Commit is "" if the values were already set. With a
// nil setter, the commit is empty.
func (x *change) commitAndPush(ctx context.Context, m commitRecord, to setter) (commitRecord, error) {
	var last error // the error of the previous push
	for try := 0; ; try++ {
		before, done, err := x.findAttemptCommit(ctx, m)
		if _, old := errors.AsType[*deploy.Failure](err); err != nil && !old && last != nil {
			return m, &unknownOutcomeError{fmt.Errorf("%w; cannot determine whether the push succeeded: %w", last, err)}
		}
		if err != nil || done {
			return before, err
		}
		if try == maxPushAttempts {
			return m, last
		}
		commit, err := x.commit(ctx, &m, to)
		if err == nil {
			err = ctx.Err() // last chance to cancel, because a push is never interrupted
		}
		if err != nil || commit == "" {
			return m, err
		}
		last = x.push(ctx, commit)
		if last == nil {
			m.Commit = commit
			x.to.Progress(fmt.Sprintf("pushed %.12s to %s", commit, x.branch.Name))
			return m, nil
		}
		if e, ok := errors.AsType[*events.TaskError](last); !ok || !e.Retryable {
			return m, last
		}
		x.to.Note(last.Error())
	}
}

// findAttemptCommit looks for an earlier commit of the attempt. It rejects an attempt
// that is older than the latest deployment.
func (x *change) findAttemptCommit(ctx context.Context, m commitRecord) (commitRecord, bool, error) {
	all, err := x.readRecords(ctx, x.historyStart())
	if err != nil {
		return m, false, err
	}
	i := slices.IndexFunc(all, func(o commitRecord) bool { return o.Task == m.Task })
	if i >= 0 && all[i].Commit != m.Reverts {
		return all[i], true, nil
	}
	if slices.ContainsFunc(all, func(o commitRecord) bool { return m.Fence.Before(o.Fence) }) {
		return m, false, driver.Stale(x.request)
	}
	return m, false, nil
}

// historyStart returns a time before the attempt's earliest possible commit, and before
// any commit with a higher fence.
func (x *change) historyStart() time.Time {
	issued := x.request.Job.Issued
	if x.request.Job.Mode == events.ModeStatus { // the lost attempt was issued before this status query, so look back further
		return issued.AddDate(0, -1, 0)
	}
	return issued.Add(-time.Hour) // allow for clock skew
}

// commit creates a commit on the tip of the branch and fills in m to describe it.
func (x *change) commit(ctx context.Context, m *commitRecord, to setter) (string, error) {
	if to == nil {
		return x.branch.Commit(ctx, x.author, x.commitMessage(*m), "", nil)
	}
	changed, err := x.editFiles(ctx, m, to)
	if err != nil || changed == nil {
		return "", err
	}
	return x.commitFiles(ctx, *m, changed)
}

// commitFiles creates a commit with the given files and the trailers of m, and logs
// the values that it changes.
func (x *change) commitFiles(ctx context.Context, m commitRecord, files map[string][]byte) (string, error) {
	for _, p := range x.editedLocations() {
		if was, now := m.Was[p.key()], m.Now[p.key()]; was != now {
			x.to.Note(fmt.Sprintf("%s: changing %s to %s", p.File, was, now))
		}
	}
	return x.branch.CommitFiles(ctx, x.author, x.commitMessage(m), files)
}

// editFiles returns the new content of the files that change, and stores the old and
// new values in m. It returns nil if all values are already set.
func (x *change) editFiles(ctx context.Context, m *commitRecord, to setter) (changed map[string][]byte, err error) {
	m.Was, m.Now = map[string]string{}, map[string]string{}
	if x.Render != nil {
		return x.replaceFile(ctx, m, to)
	}
	files, locations := map[string][]byte{}, x.editedLocations()
	for _, p := range locations {
		file, ok := files[p.File]
		if !ok {
			if file, err = x.branch.File(ctx, p.File); err != nil {
				return nil, err
			}
		}
		if file, m.Was[p.key()], m.Now[p.key()], err = x.setValue(file, p, to); err != nil {
			return nil, err
		}
		if m.Was[p.key()] != m.Now[p.key()] {
			files[p.File], changed = file, files
		}
	}
	for _, p := range locations {
		if file, ok := files[p.File]; ok && len(locations) > 1 {
			if _, is, _, err := x.setValue(file, p, keepValue); err == nil && is != m.Now[p.key()] {
				return nil, p.noValueError("another artifact sets the same value, or an entry of also does")
			}
		}
	}
	return changed, x.checkKept(ctx, changed)
}

// push pushes a commit. After a retryable failure, it fetches the branch.
func (x *change) push(ctx context.Context, commit string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pushTimeout)
	defer cancel()
	err := x.branch.Push(ctx, commit)
	e, ok := errors.AsType[*events.TaskError](err)
	if err == nil || ok && !e.Retryable {
		return err
	}
	if e != nil && e.Code == gitsrc.CodeOvertaken { // add jitter so that competing workers do not retry at the same time
		time.Sleep(rand.N(100 * time.Millisecond))
	}
	if lost := x.branch.Fetch(ctx); lost != nil {
		return &unknownOutcomeError{fmt.Errorf("%v; cannot determine whether the push succeeded: %w", err, lost)}
	}
	return err
}
