package service

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// accessSubject returns the principal that an access query is about. Groups are known
// only for the present.
func (s *Service) accessSubject(m *accessSnapshot, caller Principal, req events.AskAccess) Principal {
	about := findPrincipal(m.credentials, req.Who)
	switch {
	case !req.At.IsZero():
	case req.Who == caller.Name:
		about.Groups = caller.Groups
	default:
		about = s.withGroups(about)
	}
	return about
}

// groupGrants returns the grants that a principal has through groups.
func groupGrants(cat *workflows.Catalog, who Principal) []events.Grant {
	if len(who.Groups) == 0 {
		return nil
	}
	return slices.DeleteFunc(cat.Grants(), func(g events.Grant) bool { return g.Kind != events.GrantGroup || !slices.Contains(who.Groups, g.Who) })
}

// addGroupDetails completes the answer to q with the group's grant that allows it, or
// with the reason why the user's groups could not be considered.
func (s *Service) addGroupDetails(out *events.Access, cat *workflows.Catalog, about Principal, q workflows.Question, past bool) {
	if *out.Allowed {
		for _, group := range about.Groups {
			if len(out.Grants) == 0 {
				q.Who = group
				out.Grants = cat.Answer(q).Grants
			}
		}
		return
	}
	if about.Kind != bus.KindUser || s.o.Broker.AccountOf(about.Name).ID == "" || !slices.ContainsFunc(cat.Grants(), func(g events.Grant) bool { return g.Kind == events.GrantGroup }) {
		return
	}
	switch login := s.o.Broker.LatestLogin(about.Name); {
	case past:
		out.Why += "; roles from groups are not included for a past time"
	case login.ID == "":
		out.Why += "; roles from groups are not included, because " + about.Name + " is not signed in"
	case login.GroupsProblem != "":
		out.Why += "; " + render.GroupsProblem(login.GroupsProblem)
	}
}
