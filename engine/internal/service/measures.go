package service

import (
	"cmp"
	"context"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/index/measures"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

const (
	// defaultMeasuresPeriod is used if a request specifies no period.
	defaultMeasuresPeriod = 90 * 24 * time.Hour
	// maxMeasuresAge is how far back DORA metrics are available.
	maxMeasuresAge = broker.MeasuresAge
)

// getMeasures returns DORA metrics and a breakdown of lead time.
func (s *Service) getMeasures(ctx context.Context, who Principal, req events.ReadMeasures) (*events.Measures, error) {
	q, err := s.newMeasuresQuery(req)
	if err != nil {
		return nil, err
	}
	q.Reads = s.runReadFilter(who)
	history, pending, err := s.loadMeasuredRuns(ctx, time.Now().Add(pageTimeBudget))
	if err != nil {
		return nil, err
	}
	out := history.Count(q)
	out.Pending = pending
	return &out, nil
}

func (s *Service) newMeasuresQuery(req events.ReadMeasures) (q measures.Query, err error) {
	now, cat := s.Now(), s.o.Definitions.Current()
	q = measures.Query{From: req.From, To: req.To, ByWeek: req.By != "", OnlyTotalByWeek: req.OnlyTotalByWeek,
		Environment: req.Environment, Service: req.Service, Places: map[string]measures.Place{}}
	if q.Zone, err = workflows.Zone(req.Zone); err != nil || req.Zone == "Local" {
		return q, requestErrorf(events.CodeInvalid, "unknown time zone %q; use a name such as Europe/Stockholm", req.Zone)
	}
	if q.To.IsZero() || q.To.After(now) {
		q.To = now
	}
	if q.From.IsZero() {
		q.From = q.To.Add(-defaultMeasuresPeriod)
	}
	if oldest := now.Add(-maxMeasuresAge); q.From.Before(oldest) {
		q.From = oldest
	}
	if !q.From.Before(q.To) {
		return q, requestErrorf(events.CodeInvalid, "the period ends before it starts, or more than %d days ago", maxMeasuresAge/(24*time.Hour))
	}
	service := req.Service == ""
	for _, id := range s.o.Index.Environments(cat) {
		var labels map[string]string
		if e := cat.Environments[id]; e != nil {
			labels = e.Metadata.Labels
		}
		p := measures.PlaceOf(cat.Called(id), labels)
		q.Places[id], service = p, service || p.Service == req.Service
	}
	if _, known := q.Places[req.Environment]; req.Environment != "" && !known {
		return q, s.environmentNotFound(req.Environment)
	}
	if !service {
		return q, notFoundErrorf(events.MissingService, "no environment has the label service: %s", cmp.Or(req.Service, `""`))
	}
	return q, nil
}
