package service

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// accessSnapshot holds everything that determines permissions at a point in time.
type accessSnapshot struct {
	at          time.Time
	cat         *workflows.Catalog
	owner       string
	credentials []events.Principal
	grantedAt   map[grantKey]time.Time
}

// grantKey identifies one action that a permission grants to one subject.
type grantKey struct{ kind, who, action, limits string }

func grantKeys(g events.Grant) (all []grantKey) {
	for _, action := range g.May {
		all = append(all, grantKey{g.Kind, g.Who, action, g.For})
	}
	return all
}

// currentAccess returns a snapshot of the current permissions.
func (s *Service) currentAccess() *accessSnapshot {
	return &accessSnapshot{at: s.Now(), cat: s.o.Definitions.Current(), owner: s.o.Definitions.Owner(), credentials: s.o.Broker.ListPrincipals()}
}

// accessAt returns the permissions at a time, and when each was granted. The zero
// time means now.
func (s *Service) accessAt(ctx context.Context, at time.Time) (*accessSnapshot, error) {
	m := s.currentAccess()
	m.at = cmp.Or(at, m.at)
	digest, active := "", map[string]string{}
	err := s.walkDefinitionChanges(ctx, func(p *definitionReplay, c events.DefinitionChange, catalog string) (err error) {
		if !at.IsZero() && c.Time.After(at) {
			return audit.ErrEnough
		}
		p.applyChange(c)
		digest, active = catalog, p.active
		if slices.ContainsFunc(c.Definitions, func(d events.ChangedDefinition) bool { return kindGrantsAccess(d.Kind) }) {
			err = m.updateGrantTimes(ctx, p, c.Time)
		}
		return err
	})
	if err != nil || at.IsZero() {
		return m, err
	}
	if err := s.rewindOwnerAndCredentials(ctx, m, at); err != nil {
		return nil, err
	}
	if m.cat, err = s.o.Definitions.ByDigest(digest); err != nil { // the catalog predates the audit log
		if m.cat, err = s.o.Definitions.Once(ctx, filterDefinitions(active, func(string) bool { return true })); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// kindGrantsAccess reports whether documents of a kind can grant permissions.
func kindGrantsAccess(kind string) bool {
	return kind == workflows.KindRoles || kind == workflows.KindEnvironment
}

func filterDefinitions(active map[string]string, wanted func(kind string) bool) (list []events.Definition) {
	for name, digest := range active {
		if kind, of, _ := strings.Cut(name, "/"); wanted(kind) {
			list = append(list, events.Definition{Kind: kind, Name: of, Digest: digest})
		}
	}
	return list
}

// updateGrantTimes records at as the grant time of every permission that is new in
// p.
func (m *accessSnapshot) updateGrantTimes(ctx context.Context, p *definitionReplay, at time.Time) error {
	cat, err := p.s.o.Definitions.Once(ctx, filterDefinitions(p.active, kindGrantsAccess))
	if err != nil {
		return err
	}
	since := map[grantKey]time.Time{}
	for _, g := range cat.Grants() {
		for _, r := range grantKeys(g) {
			since[r] = cmp.Or(m.grantedAt[r], at)
		}
	}
	m.grantedAt = since
	return nil
}

// withGrantTimes sets each grant's Since to the time from which all of its actions
// were granted.
func (m *accessSnapshot) withGrantTimes(grants []events.Grant) []events.Grant {
	for i, g := range grants {
		for _, r := range grantKeys(g) {
			if at, ok := m.grantedAt[r]; ok && (grants[i].Since == nil || at.After(*grants[i].Since)) {
				grants[i].Since = &at
			}
		}
	}
	return grants
}

// rewindOwnerAndCredentials sets the owner and the credentials of m to those at a
// past time.
func (s *Service) rewindOwnerAndCredentials(ctx context.Context, m *accessSnapshot, at time.Time) error {
	known, named := map[[2]string]events.Principal{}, false
	err := audit.Diary(ctx, s.o.Audit, audit.Query{}, func(msg *audit.Message) error {
		for _, n := range msg.Notes {
			when, later := time.UnixMilli(n.At).UTC(), n.At > at.UnixMilli()
			var o events.OwnerNamed
			var c events.AddPrincipal // revocations have the same fields
			switch {
			case n.Status != events.StatusApplied:
			case n.Verb == events.VerbOwner && json.Unmarshal([]byte(n.What), &o) == nil:
				if !later {
					m.owner, named = o.Owner, true
				} else if !named {
					m.owner, named = o.Before, true
				}
			case later || json.Unmarshal([]byte(n.What), &c) != nil:
			case n.Verb == events.VerbAuthAdd:
				known[[2]string{c.Kind, c.Name}] = events.Principal{Kind: c.Kind, Name: c.Name, Pool: c.Pool, CreatedAt: when}
			case n.Verb == events.VerbAuthRevoke:
				delete(known, [2]string{c.Kind, c.Name})
			}
		}
		return nil
	})
	for _, p := range m.credentials { // the initial credentials have no audit note, and current entries have more detail than notes
		if !p.CreatedAt.After(at) {
			known[[2]string{p.Kind, p.Name}] = p
		}
	}
	m.credentials = nil
	for _, p := range known {
		if p.Kind == bus.KindWorker {
			p.Pool = cmp.Or(p.Pool, events.DefaultPool)
		}
		m.credentials = append(m.credentials, p)
	}
	slices.SortFunc(m.credentials, func(a, b events.Principal) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return err
}
