package forge

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/fnv"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// commentState is the stored state of a run's merge request comment.
type commentState struct {
	Request int64  `json:"request,omitempty"` // merge request number
	Looked  phase  `json:"looked,omitempty"`  // the run's phase when a merge request lookup last found nothing
	Comment int64  `json:"comment,omitempty"`
	Text    string `json:"text,omitempty"` // hash of this run's section
	Gone    bool   `json:"gone,omitempty"` // a user deleted the comment
}

// publishComment reports on the commit's merge request where the commit is deployed,
// who has to approve it and what has failed. All workflows share a single note.
func (m *Mirror) publishComment(ctx context.Context, s *publishedState, r *runReport, view *events.RunView) error {
	text := m.formatSection(s, r, view)
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:16]
	if m.noComments || s.Said.Gone || s.Said.Text == digest || s.Said.Comment == 0 && !deservesComment(s, r) {
		return nil
	}
	if s.Said.Request == 0 {
		if s.Said.Looked != "" && (s.Said.Looked.isFinal() || !r.phase.isFinal()) {
			return nil // look for the merge request only twice: when the run first needs a comment, and when it ends
		}
		var err error
		if s.Said.Request, err = m.provider.findMergeRequest(ctx, *s.At); err != nil {
			return m.handleLookupError(s, r, err)
		}
		if s.Said.Request == 0 {
			s.Said.Looked = r.phase
			return nil
		}
	}
	lock := m.commentLock(s)
	lock.Lock()
	defer lock.Unlock()
	err := m.writeSection(ctx, s, r, text)
	if _, refused := errors.AsType[*connect.Refused](err); err == nil || refused {
		s.Said.Text = digest
	}
	return err
}

// handleLookupError records a rejected merge request lookup so that it is not
// repeated. It returns nil if the provider does not know the commit.
func (m *Mirror) handleLookupError(s *publishedState, r *runReport, err error) error {
	if _, refused := errors.AsType[*connect.Refused](err); refused {
		s.Said.Looked = r.phase
	}
	if status := forgeapi.StatusOf(err); status == http.StatusNotFound || status == http.StatusUnprocessableEntity {
		return nil
	}
	return err
}

func (m *Mirror) commentLock(s *publishedState) *sync.Mutex {
	h := fnv.New32a()
	fmt.Fprint(h, s.At.Path, s.Said.Request)
	return &m.commentLocks[h.Sum32()%uint32(len(m.commentLocks))]
}

// deservesComment reports whether a run is waiting, has failed or has finished a
// deployment. Other runs get no merge request comment.
func deservesComment(s *publishedState, r *runReport) bool {
	return r.phase == phaseWaiting || r.phase == phaseFailed || slices.ContainsFunc(s.Places, func(p *deploymentState) bool { return p.Phase == phaseSucceeded || p.Phase == phaseFailed })
}

// writeSection creates or updates this run's section of the comment.
func (m *Mirror) writeSection(ctx context.Context, s *publishedState, r *runReport, text string) error {
	mark := m.commentMarker(s)
	c, err := m.findOwnComment(ctx, s, mark)
	if err != nil {
		return err
	}
	if c.id == 0 && s.Said.Comment != 0 {
		s.Said.Gone = true
		return nil
	}
	name := r.statusName
	if s.Below { // a parent can start many runs of one workflow, so distinguish them by title
		name += fmt.Sprintf("/%x", sha256.Sum256([]byte(r.title)))[:9]
	}
	if c.text = mergeSection(c.text, mark, commentSection{name, r.runID, r.started.Unix(), text}); c.text == "" {
		s.Said.Comment = c.id
		return nil // a newer run of the workflow owns the section
	}
	id, err := m.client.saveComment(ctx, *s.At, m.provider.commentAPI(), s.Said.Request, c)
	if c.id != 0 && forgeapi.StatusOf(err) == http.StatusNotFound {
		s.Said.Gone = true
		return nil
	}
	if err == nil {
		s.Said.Comment = id
	}
	return err
}

// findOwnComment returns Penstock's comment on the merge request. Its ID is 0 if
// there is none.
func (m *Mirror) findOwnComment(ctx context.Context, s *publishedState, mark string) (found requestComment, err error) {
	if s.Said.Comment != 0 {
		found, err = m.client.getComment(ctx, *s.At, m.provider.commentAPI(), s.Said.Request, s.Said.Comment)
		if forgeapi.StatusOf(err) == http.StatusNotFound {
			return requestComment{}, nil
		}
		return found, err
	}
	err = m.client.listComments(ctx, *s.At, m.provider.commentAPI(), s.Said.Request, func(c requestComment) bool {
		if strings.HasPrefix(c.text, mark) && (found.id == 0 || c.id < found.id) { // use the oldest comment with the marker; later ones are copies
			found = c
		}
		return true
	})
	return found, err
}

// commentMarker returns the invisible first line that identifies Penstock's comment.
// It is an HMAC, so other users cannot forge it before the comment exists.
func (m *Mirror) commentMarker(s *publishedState) string {
	sum := hmac.New(sha256.New, m.markerKey)
	fmt.Fprintf(sum, "%s %d", s.At.Path, s.Said.Request)
	return fmt.Sprintf("[//]: # (penstock %x)", sum.Sum(nil)[:8])
}
