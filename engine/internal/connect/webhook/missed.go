package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// delivery is a request that a forge has sent, or tried to.
type delivery struct {
	ID     int64     `json:"id"`
	GUID   string    `json:"guid"` // the same for repetitions
	At     time.Time `json:"delivered_at"`
	Event  string    `json:"event"`
	Status string    `json:"status"`
	Code   int       `json:"status_code"`
}

func (d *delivery) failed() bool { return d.Code < 200 || d.Code > 299 }

// pauses are how long after the first failure, and after each further one, a
// delivery is sent again. After the last one it is given up.
var pauses = []time.Duration{0, 10 * time.Minute, time.Hour, 6 * time.Hour}

// kept is how old a delivery can be that GitHub sends again.
const kept = 3 * 24 * time.Hour

// maxGitLabRedeliveries is how many redeliveries one Look requests from GitLab, which
// allows five a minute. GitHub has only its general rate limit.
const maxGitLabRedeliveries = 4

// Missed has what one webhook could not deliver sent again. It remembers what it
// has seen, so that a look costs no more than what is new.
type Missed struct {
	site *Site
	hook string // its path
	seen int64  // the newest delivery that was looked at
	open map[string]*failure
}

// failure is an event that was not delivered.
type failure struct {
	first delivery // orders the events: retries get new IDs and times
	last  delivery
	tries int
}

// NewMissed looks after a webhook of a repository; nil where the forge keeps no list.
func (s *Site) NewMissed(repository string, h Hook) *Missed {
	if s.kind != connect.GitHub && s.kind != connect.GitLab {
		return nil
	}
	return &Missed{site: s, hook: s.hooks(repository) + "/" + h.ID, open: map[string]*failure{}}
}

// Of reports whether this is the webhook that m looks after.
func (m *Missed) Of(h Hook) bool { return strings.HasSuffix(m.hook, "/"+h.ID) }

// Look requests the redeliveries that are due, oldest event first. It returns how many
// it requested, and how many events it gave up. After an error, such as a rate limit,
// the next Look continues with the same event.
func (m *Missed) Look(ctx context.Context, now time.Time) (sent, lost int, err error) {
	news, err := m.news(ctx, now)
	if err != nil {
		return 0, 0, err
	}
	for i := len(news) - 1; i >= 0; i-- { // the oldest first
		m.take(news[i])
	}
	oldestFirst := func(a, b *failure) int {
		return cmp.Or(a.first.At.Compare(b.first.At), cmp.Compare(a.first.ID, b.first.ID))
	}
	for _, f := range slices.SortedFunc(maps.Values(m.open), oldestFirst) {
		if f.tries > len(pauses) || now.Sub(f.last.At) > kept {
			delete(m.open, f.first.GUID)
			lost++
			continue
		}
		if now.Sub(f.last.At) < pauses[f.tries-1] || m.site.kind == connect.GitLab && sent == maxGitLabRedeliveries {
			continue
		}
		if err := m.again(ctx, f.last.ID); err != nil {
			return sent, lost, err
		}
		sent++
		f.last.At = now // until the list has the new attempt
	}
	return sent, lost, nil
}

func (m *Missed) take(d delivery) {
	m.seen = max(m.seen, d.ID)
	switch f := m.open[d.GUID]; {
	case d.Event == "ping":
	case !d.failed():
		delete(m.open, d.GUID)
	case f == nil:
		m.open[d.GUID] = &failure{first: d, last: d, tries: 1}
	default:
		f.last, f.tries = d, f.tries+1
	}
}

// mostNews is how many deliveries are looked at in one go. GitLab gives each with its
// whole body.
var mostNews = map[string]int{connect.GitHub: 2000, connect.GitLab: 200}

// news gives the deliveries that were not seen yet, newest first.
func (m *Missed) news(ctx context.Context, now time.Time) (news []delivery, err error) {
	path, read := m.hook+"/deliveries", readDelivery
	if m.site.kind == connect.GitLab {
		path, read = m.hook+"/events", readLabDelivery
	}
	err = m.site.api.Pages(ctx, path, func(item json.RawMessage) (bool, error) {
		d, err := read(item, now)
		if err != nil || d.ID <= m.seen || now.Sub(d.At) > kept || len(news) == mostNews[m.site.kind] {
			return false, err
		}
		news = append(news, d)
		return true, nil
	})
	return news, err
}

func readDelivery(item json.RawMessage, _ time.Time) (d delivery, err error) {
	return d, json.Unmarshal(item, &d)
}

// readLabDelivery reads one of GitLab, which says no time, and as the status a number
// or "internal error".
func readLabDelivery(item json.RawMessage, now time.Time) (delivery, error) {
	var l forgeapi.Payload
	err := json.Unmarshal(item, &l)
	d := delivery{ID: l.Int("id"), At: now, Status: l.Text("response_status")}
	for name, value := range l.In("request_headers") {
		if strings.EqualFold(name, "Idempotency-Key") {
			d.GUID, _ = value.(string)
		}
	}
	d.GUID = cmp.Or(d.GUID, fmt.Sprint(d.ID))
	d.Code, _ = strconv.Atoi(d.Status) // 0 is a failure
	return d, err
}

func (m *Missed) again(ctx context.Context, id int64) error {
	path := fmt.Sprintf("%s/deliveries/%d/attempts", m.hook, id)
	if m.site.kind == connect.GitLab {
		path = fmt.Sprintf("%s/events/%d/resend", m.hook, id)
	}
	err := m.site.api.Do(ctx, http.MethodPost, path, nil, nil)
	if _, refused := errors.AsType[*connect.Refused](err); refused {
		return nil // it is too old, for example, and counts as one more failure
	}
	return err
}
