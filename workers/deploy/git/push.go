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

// pushes is how often a commit is made when others are faster.
const pushes = 10

// pushTime bounds a push, which a cancel does not cut off: then nobody would know
// whether it has arrived.
const pushTime = 2 * time.Minute

// lostError says that nobody knows whether a commit has arrived.
type lostError struct{ why error }

func (e *lostError) Error() string { return e.why.Error() }

// put brings values to the branch with a commit that has the mark m. It gives the
// mark of the newest commit of the attempt, also when that was made before; without
// a name there is none, because the values are there already. Without a setter the
// commit is empty.
func (x *change) put(ctx context.Context, m mark, to setter) (mark, error) {
	var last error // of the push before
	for try := 0; ; try++ {
		before, done, err := x.begun(ctx, m)
		if _, old := errors.AsType[*deploy.Failure](err); err != nil && !old && last != nil {
			return m, &lostError{fmt.Errorf("%w; whether it has arrived is unknown: %w", last, err)}
		}
		if err != nil || done {
			return before, err
		}
		if try == pushes {
			return m, last
		}
		commit, err := x.commit(ctx, &m, to)
		if err == nil {
			err = ctx.Err() // the last moment at which a cancel still counts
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

// begun looks for an earlier commit of the attempt, and refuses one that is older
// than the latest deployment.
func (x *change) begun(ctx context.Context, m mark) (mark, bool, error) {
	all, err := x.marks(ctx, x.since())
	if err != nil {
		return m, false, err
	}
	i := slices.IndexFunc(all, func(o mark) bool { return o.Task == m.Task })
	if i >= 0 && all[i].Commit != m.Reverts {
		return all[i], true, nil
	}
	if slices.ContainsFunc(all, func(o mark) bool { return m.Fence.Before(o.Fence) }) {
		return m, false, driver.Stale(x.request)
	}
	return m, false, nil
}

// since is before the first commit that the attempt can have made, and before any
// that has a higher fence.
func (x *change) since() time.Time {
	issued := x.request.Job.Issued
	if x.request.Job.Mode == events.ModeStatus { // of an attempt that was issued before
		return issued.AddDate(0, -1, 0)
	}
	return issued.Add(-time.Hour) // clocks differ
}

// commit makes a commit after the newest one, and completes its mark.
func (x *change) commit(ctx context.Context, m *mark, to setter) (string, error) {
	if to == nil {
		return x.branch.Commit(ctx, x.author, x.message(*m), "", nil)
	}
	changed, err := x.edit(ctx, m, to)
	if err != nil || changed == nil {
		return "", err
	}
	return x.commitFiles(ctx, *m, changed)
}

// commitFiles makes the commit of a mark, and logs the values that it changes.
func (x *change) commitFiles(ctx context.Context, m mark, files map[string][]byte) (string, error) {
	for _, p := range x.places {
		if was, now := m.Was[p.name], m.Now[p.name]; was != now {
			x.to.Note(fmt.Sprintf("%s: %s becomes %s", p.File, was, now))
		}
	}
	return x.branch.CommitFiles(ctx, x.author, x.message(m), files)
}

// edit gives the files at the tip that get other values, and puts the values into
// the mark. It gives nil if they are all there.
func (x *change) edit(ctx context.Context, m *mark, to setter) (changed map[string][]byte, err error) {
	m.Was, m.Now = map[string]string{}, map[string]string{}
	files := map[string][]byte{}
	for _, p := range x.places {
		file, ok := files[p.File]
		if !ok {
			if file, err = x.branch.File(ctx, p.File); err != nil {
				return nil, err
			}
		}
		if file, m.Was[p.name], m.Now[p.name], err = x.set(file, p, to); err != nil {
			return nil, err
		}
		if m.Was[p.name] != m.Now[p.name] {
			files[p.File], changed = file, files
		}
	}
	for _, p := range x.places {
		if file, ok := files[p.File]; ok && len(x.places) > 1 {
			if _, is, _, err := x.set(file, p, keep); err == nil && is != m.Now[p.name] {
				return nil, p.misplaced("another artifact sets the same value")
			}
		}
	}
	return changed, x.checkKept(ctx, changed)
}

// push pushes a commit. After a failure that may pass it fetches what is there.
func (x *change) push(ctx context.Context, commit string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pushTime)
	defer cancel()
	err := x.branch.Push(ctx, commit)
	e, ok := errors.AsType[*events.TaskError](err)
	if err == nil || ok && !e.Retryable {
		return err
	}
	if e != nil && e.Code == gitsrc.CodeOvertaken { // all who were refused come back
		time.Sleep(rand.N(100 * time.Millisecond))
	}
	if lost := x.branch.Fetch(ctx); lost != nil {
		return &lostError{fmt.Errorf("%v; whether it has arrived is unknown: %w", err, lost)}
	}
	return err
}
