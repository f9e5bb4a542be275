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
type said struct {
	Request int64  `json:"request,omitempty"` // merge request number
	Looked  phase  `json:"looked,omitempty"`  // the run's phase at the last lookup that found no merge request
	Comment int64  `json:"comment,omitempty"`
	Text    string `json:"text,omitempty"` // hash of this run's section
	Gone    bool   `json:"gone,omitempty"` // a user deleted the comment
}

// publishComment reports on the commit's merge request where the commit is deployed,
// who has to approve it and what has failed. All workflows share a single note.
func (m *Mirror) comment(ctx context.Context, s *memory, r *report, view *events.RunView) error {
	text := m.about(s, r, view)
	digest := fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:16]
	if m.quiet || s.Said.Gone || s.Said.Text == digest || s.Said.Comment == 0 && !worthTelling(s, r) {
		return nil
	}
	if s.Said.Request == 0 {
		if s.Said.Looked != "" && (s.Said.Looked.final() || !r.phase.final()) {
			return nil // look up only twice: when the run first deserves a comment, and when it ends
		}
		var err error
		if s.Said.Request, err = m.forge.request(ctx, *s.At); err != nil {
			return m.noRequest(s, r, err)
		}
		if s.Said.Request == 0 {
			s.Said.Looked = r.phase
			return nil
		}
	}
	turn := m.turn(s)
	turn.Lock()
	defer turn.Unlock()
	err := m.say(ctx, s, r, text)
	if _, refused := errors.AsType[*connect.Refused](err); err == nil || refused {
		s.Said.Text = digest
	}
	return err
}

// handleLookupError records a rejected merge request lookup so that it is not
// repeated. It returns nil if the provider does not know the commit.
func (m *Mirror) noRequest(s *memory, r *report, err error) error {
	if _, refused := errors.AsType[*connect.Refused](err); refused {
		s.Said.Looked = r.phase
	}
	if status := forgeapi.StatusOf(err); status == http.StatusNotFound || status == http.StatusUnprocessableEntity {
		return nil
	}
	return err
}

func (m *Mirror) turn(s *memory) *sync.Mutex {
	h := fnv.New32a()
	fmt.Fprint(h, s.At.Path, s.Said.Request)
	return &m.turns[h.Sum32()%uint32(len(m.turns))]
}

// deservesComment reports whether a run is waiting, has failed or has finished a
// deployment. Other runs get no comment.
func worthTelling(s *memory, r *report) bool {
	return r.phase == waiting || r.phase == failed || slices.ContainsFunc(s.Places, func(p *place) bool { return p.Phase == succeeded || p.Phase == failed })
}

// writeSection creates or updates this run's section of the comment.
func (m *Mirror) say(ctx context.Context, s *memory, r *report, text string) error {
	mark := m.mark(s)
	c, err := m.ours(ctx, s, mark)
	if err != nil {
		return err
	}
	if c.id == 0 && s.Said.Comment != 0 {
		s.Said.Gone = true
		return nil
	}
	name := r.name
	if s.Below { // a parent can start many runs of one workflow, so distinguish them by title
		name += fmt.Sprintf("/%x", sha256.Sum256([]byte(r.title)))[:9]
	}
	if c.text = merge(c.text, mark, part{name, r.run, r.started.Unix(), text}); c.text == "" {
		s.Said.Comment = c.id
		return nil // a newer run of the workflow owns the section
	}
	id, err := m.client.write(ctx, *s.At, m.forge.thread(), s.Said.Request, c)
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
func (m *Mirror) ours(ctx context.Context, s *memory, mark string) (found comment, err error) {
	if s.Said.Comment != 0 {
		found, err = m.client.read(ctx, *s.At, m.forge.thread(), s.Said.Request, s.Said.Comment)
		if forgeapi.StatusOf(err) == http.StatusNotFound {
			return comment{}, nil
		}
		return found, err
	}
	err = m.client.comments(ctx, *s.At, m.forge.thread(), s.Said.Request, func(c comment) bool {
		if strings.HasPrefix(c.text, mark) && (found.id == 0 || c.id < found.id) { // later ones are copies
			found = c
		}
		return true
	})
	return found, err
}

// commentMarker returns the invisible first line that identifies Penstock's comment.
// It is an HMAC, so other users cannot forge it before the comment exists.
func (m *Mirror) mark(s *memory) string {
	sum := hmac.New(sha256.New, m.key)
	fmt.Fprintf(sum, "%s %d", s.At.Path, s.Said.Request)
	return fmt.Sprintf("[//]: # (penstock %x)", sum.Sum(nil)[:8])
}
