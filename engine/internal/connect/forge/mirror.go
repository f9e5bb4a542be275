package forge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

const (
	// maxStatuses is the number of commit statuses after which a run publishes only its
	// final status. GitHub allows 1,000 per commit and context, and all runs of a
	// workflow share that limit.
	maxStatuses = 300
	// reasonUpdateInterval is the minimum time between statuses that differ only in
	// their reason.
	textEvery = 30 * time.Second
	// deniedBackoff is how long a feature is skipped for a repository after a 403 or 404
	// response.
	offFor = time.Hour
)

// Mirror publishes runs to a Git provider as commit statuses, deployments and a
// comment on the merge request that introduced the commit.
type Mirror struct {
	o      Options
	name   string // of the connection
	quiet  bool   // do not write comments
	key    []byte // HMAC key for comment markers
	client *Client
	forge  forge
	latest latest
	turns  [64]sync.Mutex // striped by merge request, because several runs write to one comment

	mu  sync.Mutex
	off map[string]time.Time // by feature and repository
}

// Options configure the mirrors for all Git providers.
type Options struct {
	Connections []connect.Connection
	Link        func(run string) string // returns a run's URL, or "" if it is unknown
	Ask         connect.Ask
	Log         *slog.Logger
}

// Mirrors returns a mirror for each Git provider connection that has a token, by
// connection name.
func Mirrors(o Options) map[string]connect.Mirror {
	o.Connections = slices.DeleteFunc(slices.Clone(o.Connections), func(c connect.Connection) bool {
		return !forgeapi.IsForge(c.Kind) || c.Secrets[connect.SecretToken] == ""
	})
	all := map[string]connect.Mirror{}
	for _, c := range o.Connections {
		client, err := New(c)
		if err != nil {
			o.Log.Warn("cannot publish runs to Git provider", "error", err)
			continue
		}
		key, _ := c.Secret(connect.SecretWebhook) // without a secret, the markers are the same on every server
		all[c.Name] = &Mirror{o: o, name: c.Name, quiet: c.NoComments, key: []byte(key), client: client, forge: forgeOf(client), off: map[string]time.Time{}}
	}
	return all
}

// Shows reports whether an event can change the published status.
func (m *Mirror) Shows(e *events.Event) bool { return slices.Contains(shows, e.Type) }

// publishedState is what a Mirror stores about a run between updates.
type memory struct {
	At     *commit   `json:"at,omitempty"`
	Below  bool      `json:"below,omitempty"` // the parent run reports on the same commit
	Places places    `json:"places,omitempty"`
	Phase  phase     `json:"phase,omitempty"` // of the last commit status
	Reason string    `json:"reason,omitempty"`
	Sent   int       `json:"sent,omitempty"` // number of commit statuses sent
	SentAt time.Time `json:"sentAt,omitzero"`
	Note   int64     `json:"note,omitempty"` // GitLab pipeline ID; see runReport
	Said   said      `json:"said,omitzero"`
}

// Update publishes the current state of a run.
func (m *Mirror) Update(ctx context.Context, c connect.Change) (connect.Shown, error) {
	var s memory
	if c.Before != nil && json.Unmarshal(c.Before, &s) != nil {
		s = memory{} // written by a newer version; existing deployments and comments are found again
	}
	s.Places.follow(c.Run, c.News)
	if s.At == nil {
		s.At = m.locate(c.Run.Source)
		if err := m.look(ctx, &s, c.Run.Parent); err != nil {
			return connect.Shown{}, err
		}
	}
	if elsewhere := c.Run.Source != nil && c.Run.Source.Repository != ""; s.At == nil && (elsewhere || len(s.Places) == 0) {
		return connect.Shown{}, nil
	}
	var again time.Time
	var err error
	if s.At != nil {
		again, err = m.show(ctx, &s, c.Run)
	}
	p, wrong := json.Marshal(s)
	return connect.Shown{Memory: p, Again: again}, errors.Join(err, wrong)
}

// resolveCommit returns a run's commit, or nil if this connection is not responsible
// for its repository.
func (m *Mirror) locate(s *events.RunSource) *commit {
	if s == nil {
		return nil
	}
	name, path := chosen(m.o.Connections, s.Repository)
	if name != m.name {
		return nil
	}
	return &commit{path, s.Commit, s.Branch, s.Tag}
}

// checkParentCommit sets s.Below if the parent run reports on the same commit.
func (m *Mirror) look(ctx context.Context, s *memory, parent string) error {
	if s.At == nil || parent == "" {
		return nil
	}
	var r events.RunView
	err := m.o.Ask(ctx, events.VerbGet, events.GetRun{Run: parent}, &r)
	if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Code == events.CodeNotFound {
		return nil
	}
	at := m.locate(r.Source)
	s.Below = at != nil && at.Path == s.At.Path && at.SHA == s.At.SHA
	return err
}

func (m *Mirror) show(ctx context.Context, s *memory, r *events.RunView) (again time.Time, err error) {
	now := &report{run: r.ID, started: r.StartedAt, name: "penstock/" + r.Workflow, title: r.Title, phase: phaseOf(r), reason: r.Short, link: m.o.Link(r.ID), earlier: s.Note}
	var errs []error
	for _, part := range []struct {
		name string
		show func() error
	}{
		{"statuses", func() (err error) { again, err = m.status(ctx, s, now); return err }},
		{"deployments", func() error { return m.deployments(ctx, s, now) }},
		{"comments", func() error { return m.comment(ctx, s, now, r) }},
	} {
		err := m.try(part.name, s.At.Path, part.show)
		if _, busy := errors.AsType[*connect.Busy](err); busy {
			return again, err
		}
		errs = append(errs, err)
	}
	return again, together(errs)
}

// firstRetryableOrJoin returns the first retryable error in errs, or else all of
// them joined.
func together(errs []error) error {
	for _, err := range errs {
		if _, refused := errors.AsType[*connect.Refused](err); err != nil && !refused {
			return err
		}
	}
	return errors.Join(errs...)
}

// publishUnlessDenied calls publish unless the repository recently denied that
// feature. Tokens often lack the permission for one feature only.
func (m *Mirror) try(what, repository string, show func() error) error {
	key := what + " " + repository
	m.mu.Lock()
	off := time.Now().Before(m.off[key])
	m.mu.Unlock()
	if off {
		return nil
	}
	err := show()
	if err == nil {
		return nil
	}
	if status := forgeapi.StatusOf(err); (status == 403 || status == 404) && !strings.Contains(err.Error(), "locked") {
		m.mu.Lock()
		m.off[key] = time.Now().Add(offFor)
		m.mu.Unlock()
	}
	return fmt.Errorf("cannot update %s of %s: %w", what, repository, err)
}

// publishStatus updates the run's check on its commit. If the update is throttled,
// it returns the time to try again.
func (m *Mirror) status(ctx context.Context, s *memory, r *report) (again time.Time, err error) {
	reason := cut(r.reason, gitHubText)
	same := s.Phase == r.phase
	switch due := s.SentAt.Add(textEvery); {
	case s.Below: // the parent's status covers this run
		return again, nil
	case same && s.Reason == reason, !m.latest.is(s.At, r):
		return again, nil
	case !r.phase.final() && s.Sent >= maxStatuses:
		return again, nil
	case same && !r.phase.final() && time.Now().Before(due):
		return due, nil
	}
	err = m.forge.status(ctx, *s.At, r)
	if _, refused := errors.AsType[*connect.Refused](err); err != nil && !refused {
		return again, err
	}
	s.Phase, s.Reason, s.Sent, s.SentAt, s.Note = r.phase, reason, s.Sent+1, time.Now().UTC().Truncate(time.Second), r.note
	return again, err
}

// publishDeployments publishes each deployment whose phase has changed.
func (m *Mirror) deployments(ctx context.Context, s *memory, r *report) error {
	var errs []error
	for _, p := range s.Places {
		if p.Phase == p.Told || p.Told == "" && (p.Phase == cancelled || p.Phase == undone) {
			continue
		}
		err := m.forge.deployment(ctx, *s.At, r, p)
		if _, refused := errors.AsType[*connect.Refused](err); err != nil && !refused {
			return err
		}
		p.Told = p.Phase
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// latestRunTracker remembers the newest run of each workflow for each commit, so
// that an older run cannot overwrite its status.
type latest struct {
	mu   sync.Mutex
	runs map[string]*report
}

// maxTrackedRuns is the number of entries at which a latestRunTracker is cleared.
const maxLatest = 10_000

func (l *latest) is(at *commit, r *report) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.runs) >= maxLatest || l.runs == nil {
		l.runs = map[string]*report{}
	}
	key := at.Path + " " + at.SHA + " " + r.name
	if last := l.runs[key]; last != nil && last.run != r.run && last.started.After(r.started) {
		return false
	}
	l.runs[key] = &report{run: r.run, started: r.started}
	return true
}
