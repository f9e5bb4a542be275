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
	reasonUpdateInterval = 30 * time.Second
	// deniedBackoff is how long a feature is skipped for a repository after a 403 or 404
	// response.
	deniedBackoff = time.Hour
)

// Mirror publishes runs to a Git provider as commit statuses, deployments and a
// comment on the merge request that introduced the commit.
type Mirror struct {
	opts           Options
	connectionName string
	noComments     bool   // do not write comments
	markerKey      []byte // HMAC key for comment markers
	client         *Client
	provider       provider
	latestRuns     latestRunTracker
	commentLocks   [64]sync.Mutex // striped by merge request, because several runs write to one comment

	mu          sync.Mutex
	deniedUntil map[string]time.Time // by feature and repository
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
		key, _ := c.Secret(connect.SecretWebhook) // without a secret, the key is empty and comment markers are the same on every server
		all[c.Name] = &Mirror{opts: o, connectionName: c.Name, noComments: c.NoComments, markerKey: []byte(key), client: client, provider: newProvider(client), deniedUntil: map[string]time.Time{}}
	}
	return all
}

// Shows reports whether an event can change the published status.
func (m *Mirror) Shows(e *events.Event) bool { return slices.Contains(statusEventTypes, e.Type) }

// publishedState is what a Mirror stores about a run between updates.
type publishedState struct {
	At     *commitRef     `json:"at,omitempty"`
	Below  bool           `json:"below,omitempty"` // the parent run reports on the same commit
	Places deploymentList `json:"places,omitempty"`
	Phase  phase          `json:"phase,omitempty"` // phase reported in the last commit status
	Reason string         `json:"reason,omitempty"`
	Sent   int            `json:"sent,omitempty"` // number of commit statuses sent
	SentAt time.Time      `json:"sentAt,omitzero"`
	Note   int64          `json:"note,omitempty"` // GitLab pipeline ID; see runReport
	Said   commentState   `json:"said,omitzero"`
}

// Update publishes the current state of a run.
func (m *Mirror) Update(ctx context.Context, c connect.Change) (connect.Shown, error) {
	var s publishedState
	if c.Before != nil && json.Unmarshal(c.Before, &s) != nil {
		s = publishedState{} // discard state written by a newer version; existing deployments and comments are looked up again
	}
	s.Places.applyEvents(c.Run, c.News)
	if s.At == nil {
		s.At = m.resolveCommit(c.Run.Source)
		if err := m.checkParentCommit(ctx, &s, c.Run.Parent); err != nil {
			return connect.Shown{}, err
		}
	}
	if elsewhere := c.Run.Source != nil && c.Run.Source.Repository != ""; s.At == nil && (elsewhere || len(s.Places) == 0) {
		return connect.Shown{}, nil
	}
	var nextUpdate time.Time
	var err error
	if s.At != nil {
		nextUpdate, err = m.publishRun(ctx, &s, c.Run)
	}
	p, marshalErr := json.Marshal(s)
	return connect.Shown{Memory: p, Again: nextUpdate}, errors.Join(err, marshalErr)
}

// resolveCommit returns a run's commit, or nil if this connection is not responsible
// for its repository.
func (m *Mirror) resolveCommit(s *events.RunSource) *commitRef {
	if s == nil {
		return nil
	}
	name, path := selectConnection(m.opts.Connections, s.Repository)
	if name != m.connectionName {
		return nil
	}
	return &commitRef{path, s.Commit, s.Branch, s.Tag}
}

// checkParentCommit sets s.Below if the parent run reports on the same commit.
func (m *Mirror) checkParentCommit(ctx context.Context, s *publishedState, parent string) error {
	if s.At == nil || parent == "" {
		return nil
	}
	var r events.RunView
	err := m.opts.Ask(ctx, events.VerbGet, events.GetRun{Run: parent}, &r)
	if refusal, ok := errors.AsType[*bus.Refusal](err); ok && refusal.Code == events.CodeNotFound {
		return nil
	}
	at := m.resolveCommit(r.Source)
	s.Below = at != nil && at.Path == s.At.Path && at.SHA == s.At.SHA
	return err
}

func (m *Mirror) publishRun(ctx context.Context, s *publishedState, r *events.RunView) (nextUpdate time.Time, err error) {
	current := &runReport{runID: r.ID, started: r.StartedAt, statusName: "penstock/" + r.Workflow, title: r.Title, phase: runPhase(r), reason: r.Short, link: m.opts.Link(r.ID), previousPipelineID: s.Note}
	var errs []error
	for _, part := range []struct {
		name string
		show func() error
	}{
		{"statuses", func() (err error) { nextUpdate, err = m.publishStatus(ctx, s, current); return err }},
		{"deployments", func() error { return m.publishDeployments(ctx, s, current) }},
		{"comments", func() error { return m.publishComment(ctx, s, current, r) }},
	} {
		err := m.publishUnlessDenied(part.name, s.At.Path, part.show)
		if _, busy := errors.AsType[*connect.Busy](err); busy {
			return nextUpdate, err
		}
		errs = append(errs, err)
	}
	return nextUpdate, firstRetryableOrJoin(errs)
}

// firstRetryableOrJoin returns the first retryable error in errs, or else all of
// them joined.
func firstRetryableOrJoin(errs []error) error {
	for _, err := range errs {
		if _, refused := errors.AsType[*connect.Refused](err); err != nil && !refused {
			return err
		}
	}
	return errors.Join(errs...)
}

// publishUnlessDenied calls publish unless the repository recently denied that
// feature. Tokens often lack the permission for one feature only.
func (m *Mirror) publishUnlessDenied(feature, repository string, publish func() error) error {
	key := feature + " " + repository
	m.mu.Lock()
	off := time.Now().Before(m.deniedUntil[key])
	m.mu.Unlock()
	if off {
		return nil
	}
	err := publish()
	if err == nil {
		return nil
	}
	if status := forgeapi.StatusOf(err); (status == 403 || status == 404) && !strings.Contains(err.Error(), "locked") {
		m.mu.Lock()
		m.deniedUntil[key] = time.Now().Add(deniedBackoff)
		m.mu.Unlock()
	}
	return fmt.Errorf("cannot update %s of %s: %w", feature, repository, err)
}

// publishStatus updates the run's check on its commit. If the update is throttled,
// it returns the time to try again.
func (m *Mirror) publishStatus(ctx context.Context, s *publishedState, r *runReport) (retryAt time.Time, err error) {
	reason := forgeapi.Line(r.reason, maxGitHubDescription)
	same := s.Phase == r.phase
	switch due := s.SentAt.Add(reasonUpdateInterval); {
	case s.Below: // the parent's status covers this run
		return retryAt, nil
	case same && s.Reason == reason, !m.latestRuns.recordIfLatest(s.At, r):
		return retryAt, nil
	case !r.phase.isFinal() && s.Sent >= maxStatuses:
		return retryAt, nil
	case same && !r.phase.isFinal() && time.Now().Before(due):
		return due, nil
	}
	err = sendWithTextFallback(r, func(r *runReport) error { return m.provider.setCommitStatus(ctx, *s.At, r) })
	if _, refused := errors.AsType[*connect.Refused](err); err != nil && !refused {
		return retryAt, err
	}
	s.Phase, s.Reason, s.Sent, s.SentAt, s.Note = r.phase, reason, s.Sent+1, time.Now().UTC().Truncate(time.Second), r.pipelineID
	return retryAt, err
}

// publishDeployments publishes each deployment whose phase has changed.
func (m *Mirror) publishDeployments(ctx context.Context, s *publishedState, r *runReport) error {
	var errs []error
	for _, p := range s.Places {
		if p.Phase == p.Told || p.Told == "" && (p.Phase == phaseCanceled || p.Phase == phaseRolledBack) {
			continue
		}
		err := sendWithTextFallback(r, func(r *runReport) error { return m.provider.updateDeployment(ctx, *s.At, r, p) })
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
type latestRunTracker struct {
	mu   sync.Mutex
	runs map[string]*runReport
}

// maxTrackedRuns is the number of entries at which a latestRunTracker is cleared.
const maxTrackedRuns = 10_000

func (l *latestRunTracker) recordIfLatest(at *commitRef, r *runReport) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.runs) >= maxTrackedRuns || l.runs == nil {
		l.runs = map[string]*runReport{}
	}
	key := at.Path + " " + at.SHA + " " + r.statusName
	if last := l.runs[key]; last != nil && last.runID != r.runID && last.started.After(r.started) {
		return false
	}
	l.runs[key] = &runReport{runID: r.runID, started: r.started}
	return true
}
