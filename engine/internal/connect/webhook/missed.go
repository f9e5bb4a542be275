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

// delivery is one attempt by a provider to deliver a webhook.
type delivery struct {
	ID     int64     `json:"id"`
	GUID   string    `json:"guid"` // identifies the event; redeliveries keep the same GUID
	At     time.Time `json:"delivered_at"`
	Event  string    `json:"event"`
	Status string    `json:"status"`
	Code   int       `json:"status_code"`
}

func (d *delivery) failed() bool { return d.Code < 200 || d.Code > 299 }

// retryDelays lists the delay before redelivery after each failure. After the last
// one, the event is abandoned.
var retryDelays = []time.Duration{0, 10 * time.Minute, time.Hour, 6 * time.Hour}

// maxDeliveryAge is the age limit for redelivery on GitHub.
const maxDeliveryAge = 3 * 24 * time.Hour

// maxGitLabRedeliveries is how many redeliveries one Look requests from GitLab, which
// allows five a minute. GitHub has only its general rate limit.
const maxGitLabRedeliveries = 4

// Missed requests redelivery of a webhook's failed deliveries. It remembers which
// deliveries it has seen, so each call to Look reads only new ones.
type Missed struct {
	site *Site
	hook string // the webhook's API path
	seen int64  // ID of the newest delivery seen
	open map[string]*failure
}

// failure is an event that was not delivered.
type failure struct {
	first delivery // the first failed attempt; events are ordered by it because retries get new IDs and times
	last  delivery
	tries int
}

// NewMissed returns a Missed for a repository's webhook, or nil if the provider
// does not list deliveries.
func (s *Site) NewMissed(repository string, h Hook) *Missed {
	if s.kind != connect.GitHub && s.kind != connect.GitLab {
		return nil
	}
	return &Missed{site: s, hook: s.hooks(repository) + "/" + h.ID, open: map[string]*failure{}}
}

// Of reports whether m tracks the webhook h.
func (m *Missed) Of(h Hook) bool { return strings.HasSuffix(m.hook, "/"+h.ID) }

// Look requests the redeliveries that are due, oldest event first. It returns how many
// it requested, and how many events it gave up. After an error, such as a rate limit,
// the next Look continues with the same event.
func (m *Missed) Look(ctx context.Context, now time.Time) (sent, lost int, err error) {
	news, err := m.newDeliveries(ctx, now)
	if err != nil {
		return 0, 0, err
	}
	for i := len(news) - 1; i >= 0; i-- { // process the deliveries from oldest to newest
		m.recordDelivery(news[i])
	}
	oldestFirst := func(a, b *failure) int {
		return cmp.Or(a.first.At.Compare(b.first.At), cmp.Compare(a.first.ID, b.first.ID))
	}
	for _, f := range slices.SortedFunc(maps.Values(m.open), oldestFirst) {
		if f.tries > len(retryDelays) || now.Sub(f.last.At) > maxDeliveryAge {
			delete(m.open, f.first.GUID)
			lost++
			continue
		}
		if now.Sub(f.last.At) < retryDelays[f.tries-1] || m.site.kind == connect.GitLab && sent == maxGitLabRedeliveries {
			continue
		}
		if err := m.redeliver(ctx, f.last.ID); err != nil {
			return sent, lost, err
		}
		sent++
		f.last.At = now // use the request time until the provider lists the new attempt
	}
	return sent, lost, nil
}

func (m *Missed) recordDelivery(d delivery) {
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

// maxDeliveries is how many deliveries one Look reads. GitLab returns each with
// its full body.
var maxDeliveries = map[string]int{connect.GitHub: 2000, connect.GitLab: 200}

// newDeliveries returns the deliveries not seen yet, newest first.
func (m *Missed) newDeliveries(ctx context.Context, now time.Time) (news []delivery, err error) {
	path, read := m.hook+"/deliveries", readDelivery
	if m.site.kind == connect.GitLab {
		path, read = m.hook+"/events", readLabDelivery
	}
	err = m.site.api.Pages(ctx, path, func(item json.RawMessage) (bool, error) {
		d, err := read(item, now)
		if err != nil || d.ID <= m.seen || now.Sub(d.At) > maxDeliveryAge || len(news) == maxDeliveries[m.site.kind] {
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

// readLabDelivery parses a GitLab delivery, which has no timestamp and whose
// status is a number or "internal error".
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
	d.Code, _ = strconv.Atoi(d.Status) // a non-numeric status gives code 0, which counts as a failure
	return d, err
}

func (m *Missed) redeliver(ctx context.Context, id int64) error {
	path := fmt.Sprintf("%s/deliveries/%d/attempts", m.hook, id)
	if m.site.kind == connect.GitLab {
		path = fmt.Sprintf("%s/events/%d/resend", m.hook, id)
	}
	err := m.site.api.Do(ctx, http.MethodPost, path, nil, nil)
	if _, refused := errors.AsType[*connect.Refused](err); refused {
		return nil // the provider rejected this redelivery, perhaps as too old; continue with the other events
	}
	return err
}
