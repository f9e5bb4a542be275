package service

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// setSinkConnection creates or updates a connection that sends CDEvents to a URL.
func (s *Service) setSinkConnection(ctx context.Context, who Principal, req *events.SetConnection) (*events.ConnectionSet, error) {
	c, err := s.o.Connections.Get(cmp.Or(req.Name, req.Kind))
	if err == nil && c.Kind != req.Kind {
		return nil, requestErrorf(events.CodeConflict, "connection %s already exists with kind %s; choose another name", c.Name, c.Kind)
	}
	secrets := maps.Clone(req.Secrets)
	if len(secrets) == 0 && (req.URL == "" || req.URL == c.URL) { // do not send the stored secret to another URL
		if problem := c.LostProblem(); problem != "" {
			return nil, requestErrorf(events.CodeConflict, "%s. To send unsigned events, remove the connection and create it again", problem)
		}
		secrets = c.Secrets
	}
	c = connect.Connection{Name: cmp.Or(req.Name, req.Kind), Kind: req.Kind, URL: cmp.Or(req.URL, c.URL), By: who.Name, At: s.Now(), Secrets: secrets}
	if c.URL == "" {
		return nil, requestErrorf(events.CodeInvalid, "a CDEvents connection requires a URL; use penstock connect cdevents --url URL")
	}
	if to, err := url.Parse(c.URL); err != nil || to.Host == "" || to.Scheme != "https" && to.Scheme != "http" {
		return nil, requestErrorf(events.CodeInvalid, "the CDEvents URL must start with https:// or http://, not %q", c.URL)
	}
	if err := cmp.Or(validateConnectionSecrets(&c), (&connect.Sink{Connection: c}).Check()); err != nil {
		return nil, requestErrorf(events.CodeInvalid, "%v", err)
	}
	if err := s.putConnection(ctx, c); err != nil {
		return nil, err
	}
	s.auditAction(ctx, who, events.VerbConnectionSet, map[string]any{"name": c.Name, "kind": c.Kind, "url": c.URL, "secrets": slices.Sorted(maps.Keys(req.Secrets))})
	return &events.ConnectionSet{Connection: s.connectionView(ctx, c)}, nil
}
