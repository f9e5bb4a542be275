package service

import (
	"context"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// setOwner sets the source that owns the installation or, in a dry run, reports what
// that would change.
func (s *Service) setOwner(ctx context.Context, who Principal, req events.NameOwner) (*events.OwnerNamed, error) {
	source, before := "", s.o.Definitions.Owner()
	if !req.None {
		var err error
		if source, err = s.resolveSource(ctx, req.Source); err != nil {
			return nil, err
		}
	}
	named, err := s.o.Definitions.NameOwner(ctx, definitions.Naming{Source: source, DryRun: req.DryRun, Roles: func(c *workflows.Catalog, name string) []string {
		if name == who.Name {
			return s.principalRoles(who, c)
		}
		return s.principalRoles(s.principalByName(name), c)
	}})
	if err != nil {
		return nil, s.wrapStoreFull("the owner was not changed", err)
	}
	out := events.OwnerNamed{Owner: source, Before: before, Changes: named.Changes, DryRun: req.DryRun}
	if !req.DryRun {
		s.auditOwnerChange(ctx, who, out)
		s.afterApply(ctx, Delivery{By: who.Name}, named.Applied)
		if err := s.o.Changed(ctx); err != nil { // notify the other engines even if only the owner changed, and no definition did
			s.o.Log.Warn("some engines have not seen the new owner yet", "error", err)
		}
	}
	return &out, nil
}

// principalByName returns the user or administrator with the given name.
func (s *Service) principalByName(name string) Principal {
	return findPrincipal(s.o.Broker.ListPrincipals(), name)
}

func findPrincipal(credentials []events.Principal, name string) Principal {
	admin := slices.ContainsFunc(credentials, func(p events.Principal) bool { return p.Kind == bus.KindAdmin && p.Name == name })
	if admin {
		return Principal{Kind: bus.KindAdmin, Name: name}
	}
	return Principal{Kind: bus.KindUser, Name: name}
}

// resolveSource finds a source of definitions by its name or directory path.
func (s *Service) resolveSource(ctx context.Context, name string) (string, error) {
	known := []string{definitions.ByHand}
	for _, src := range s.o.Info(ctx).Sources {
		known = append(known, src.Source)
	}
	for _, d := range s.o.Definitions.List().Definitions {
		if strings.HasPrefix(d.Source, "folder:") || strings.HasPrefix(d.Source, "git+") {
			known = append(known, d.Source)
		}
	}
	for _, source := range known {
		if name == source || "folder:"+strings.TrimSuffix(name, "/") == source {
			return source, nil
		}
	}
	slices.Sort(known)
	return "", notFoundErrorf(events.MissingSource, "source %q not found; the owner must be one of: %s", name, strings.Join(slices.Compact(known), ", "))
}

// TakeOver makes a watched source of definitions the owner of the installation, and
// gives folders the same access. It calls may after loading the current owner, and
// changes nothing if may returns false.
func (s *Service) TakeOver(ctx context.Context, source string, folders []string, may func() bool) error {
	before, err := s.o.Definitions.SetOwner(ctx, source, folders, may)
	if err != nil || before == nil {
		return err
	}
	s.o.Log.Info("a source of definitions now owns the installation", "owner", source, "before", *before)
	named := events.OwnerNamed{Owner: source, Before: *before}
	for _, folder := range folders {
		named.Changes = append(named.Changes, folder+" may apply any definition until a permission names it")
	}
	s.auditOwnerChange(ctx, Principal{Name: source}, named)
	return nil
}

// auditOwnerChange writes a change of owner to the audit log.
func (s *Service) auditOwnerChange(ctx context.Context, by Principal, named events.OwnerNamed) {
	named.Changes = truncateForEvent(named.Changes)
	s.auditAction(ctx, by, events.VerbOwner, named)
}

// checkMayApply returns an error if a principal may not apply any definition.
func (s *Service) checkMayApply(who Principal) error {
	cat := s.o.Definitions.Current()
	if who.Kind == bus.KindAdmin || len(cat.Lines(s.principalRoles(who, cat), workflows.ActApply)) > 0 {
		return nil
	}
	return s.requirePermission(who, workflows.ActApply, workflows.Resource{})
}
