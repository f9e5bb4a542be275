package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// queryAccess lists permissions, or reports whether a user may do an action and
// which permission decides it.
func (s *Service) queryAccess(ctx context.Context, who Principal, req events.AskAccess) (*events.Access, error) {
	hasAction := req.Action != "" || len(req.Actions) > 0
	if !hasAction && req.Thing != "" {
		return nil, requestErrorf(events.CodeInvalid, "specify the action to check for %s", req.Thing)
	}
	if hasAction && req.Who == "" {
		req.Who = who.Name
	}
	if req.Who != who.Name {
		if err := s.requirePermission(who, workflows.ActRunRead, workflows.Resource{}); err != nil {
			return nil, err
		}
	}
	if req.Wide {
		return s.listBroadPermissions(ctx)
	}
	m := s.currentAccess()
	if len(req.Actions) == 0 || !req.At.IsZero() {
		var err error
		if m, err = s.accessAt(ctx, req.At); err != nil {
			return nil, err
		}
	}
	cat := m.cat
	credential := slices.ContainsFunc(m.credentials, func(p events.Principal) bool { return p.Name == req.Who })
	if known, hint := cat.Knows(req.Who); req.Who != "" && !known && !credential && !workflows.IsSource(req.Who) {
		return nil, notFoundErrorf(events.MissingUser, "%s not found in any credential or role; %s", req.Who, hint)
	}
	if !hasAction {
		grants := append(cat.GrantsOf(req.Who), groupGrants(cat, s.accessSubject(m, who, req))...)
		return &events.Access{Definitions: cat.Digest, Grants: append(m.credentialGrants(req.Who), m.withGrantTimes(grants)...)}, nil
	}
	if len(req.Actions) == 0 {
		return s.checkAction(m, who, req)
	}
	out := &events.Access{Definitions: cat.Digest, Cannot: map[string]string{}}
	explained := req.Action // if it is also in the list, its result is returned as for a single action
	for _, req.Action = range req.Actions {
		a, err := s.checkAction(m, who, req)
		if err != nil {
			return nil, err
		}
		if req.Action == explained {
			out.Allowed, out.Why = a.Allowed, a.Why
		}
		if !*a.Allowed {
			out.Cannot[req.Action] = a.Why
		}
	}
	return out, nil
}

// checkAction reports whether a user may do an action, and which permission decides
// it.
func (s *Service) checkAction(m *accessSnapshot, who Principal, req events.AskAccess) (*events.Access, error) {
	cat := m.cat
	thing, err := cat.Thing(req.Action, req.Thing)
	if err != nil {
		return nil, requestErrorf(events.CodeInvalid, "%v", err)
	}
	about := s.accessSubject(m, who, req)
	q := workflows.Question{Who: req.Who, Roles: s.principalRoles(about, cat), Action: req.Action, On: thing, Source: workflows.IsSource(req.Who), Widely: m.owner == ""}
	if q.Source && req.Who == m.owner {
		return &events.Access{Definitions: cat.Digest, Allowed: new(true), Why: req.Who + " owns this installation and may apply any definition"}, nil
	}
	if q.Source && req.At.IsZero() && slices.Contains(s.o.Definitions.CoOwners(), req.Who) {
		return &events.Access{Definitions: cat.Digest, Allowed: new(true), Why: req.Who + " shares the owner's access and may apply any definition"}, nil
	}
	out := cat.Answer(q)
	s.addGroupDetails(out, cat, about, q, !req.At.IsZero())
	out.Grants = m.withGrantTimes(out.Grants)
	for _, g := range m.credentialGrants(req.Who) {
		if !*out.Allowed && slices.Contains(g.May, req.Action) {
			*out.Allowed, out.Why, out.Grants = true, fmt.Sprintf("the credential of %s grants %s for %s", g.Who, req.Action, g.For), []events.Grant{g}
		}
	}
	return out, nil
}

// credentialGrants returns the grants that come from credentials instead of roles.
func (m *accessSnapshot) credentialGrants(who string) (list []events.Grant) {
	for _, p := range m.credentials {
		if !p.ExpiresAt.IsZero() && !p.ExpiresAt.After(m.at) {
			continue
		}
		g := events.Grant{Who: p.Name, Kind: p.Kind, Since: &p.CreatedAt}
		switch p.Kind {
		case bus.KindAdmin:
			g.May = []string{workflows.ActEverything}
		case bus.KindPublisher:
			g.May, g.For = []string{workflows.ActEventSend}, "its own events"
		case bus.KindClient:
			g.May, g.For = []string{"flags"}, cmp.Or(strings.Join(p.Environments, ", "), "all environments")
		case bus.KindWorker:
			g.May, g.For = []string{"tasks"}, "pool "+p.Pool
		}
		if g.May != nil && (who == "" || who == p.Name) {
			list = append(list, g)
		}
	}
	return list
}

// newPermissionQuery returns the query for whether a principal may do an action on a
// resource.
func (s *Service) newPermissionQuery(who Principal, cat *workflows.Catalog, action string, r workflows.Resource) workflows.Question {
	return workflows.Question{Who: who.Name, Roles: s.principalRoles(who, cat), Action: action, On: r, Widely: s.o.Definitions.Owner() == ""}
}

// denialReason explains why a principal may not do an action on a resource, and who
// may. A user without any permission does not learn about other users.
func (s *Service) denialReason(who Principal, action string, r workflows.Resource) string {
	cat := s.o.Definitions.Current()
	a := cat.Explain(s.newPermissionQuery(who, cat, action, r))
	if !s.hasGrants(cat, who) {
		return a.Why
	}
	return a.String()
}

// cachedGrants returns the grants of a catalog. Callers must not modify them.
func (s *Service) cachedGrants(cat *workflows.Catalog) []events.Grant {
	grants, known := s.grantCache.get(cat)
	if !known { // listing them visits every environment
		grants = cat.Grants()
		s.grantCache.put(cat, grants, 1, 1)
	}
	return grants
}

// hasGrants reports whether the definitions grant anything to a principal or its groups.
func (s *Service) hasGrants(cat *workflows.Catalog, who Principal) bool {
	return slices.ContainsFunc(s.cachedGrants(cat), func(g events.Grant) bool {
		return g.Who == who.Name || g.Kind == events.GrantGroup && slices.Contains(who.Groups, g.Who)
	})
}

// actionByInputKind maps each kind of command to the action that it requires.
var actionByInputKind = map[string]string{record.InStart: workflows.ActRunStart, record.InDecide: workflows.ActRunApprove, record.InCancel: workflows.ActRunCancel,
	record.InPause: workflows.ActRunPause, record.InResume: workflows.ActRunPause, record.InRetry: workflows.ActRunRetry,
	record.InEnvHold: workflows.ActEnvHold, record.InEnvUnhold: workflows.ActEnvHold, record.InEnvFree: workflows.ActEnvFree,
	record.InFlagOff: workflows.ActEnvHold, record.InFlagOn: workflows.ActEnvHold}

// explainDenial returns the reason for a denied command, including the deciding
// permission and who may do it. The record omits these details, because they change
// with the definitions.
func (s *Service) explainDenial(ctx context.Context, who Principal, id string, in record.Input, reason string) string {
	action, r := actionByInputKind[in.Kind], workflows.EnvironmentOf(id)
	if in.Decide != nil && in.Decide.Decision == events.NameAuthors {
		action = workflows.ActRunAuthors
	}
	if in.Start != nil && in.Start.Redeploy != nil {
		action = workflows.ActRunRetry
	}
	cat := s.o.Definitions.Current()
	object := cat.Called(id)
	if strings.HasPrefix(action, "run.") {
		w := cat.Workflows[s.commandWorkflow(ctx, id, in)]
		if w == nil {
			return reason
		}
		r, object = workflows.RunOf(w), w.Metadata.Name
	}
	if action == "" || cat.Explain(s.newPermissionQuery(who, cat, action, r)).Allowed { // denied for another reason
		return reason
	}
	return fmt.Sprintf("%s is not allowed to %s %s: %s", cat.Person(who.Name), commandPhrase(in), object, s.denialReason(who, action, r))
}

// commandPhrases describes each kind of command in a denial. The name of the
// workflow, environment or flag follows.
var commandPhrases = map[string]string{
	record.InStart:     "start",
	record.InDecide:    "approve runs of",
	record.InCancel:    "cancel runs of",
	record.InPause:     "pause runs of",
	record.InResume:    "resume runs of",
	record.InRetry:     "retry runs of",
	record.InEnvHold:   "hold environment",
	record.InEnvUnhold: "remove holds from environment",
	record.InEnvFree:   "unlock environment",
	record.InFlagOff:   "turn off flag",
	record.InFlagOn:    "turn on flag",
}

// commandPhrase returns the description of a command for a denial.
func commandPhrase(in record.Input) string {
	switch {
	case in.Start != nil && in.Start.Redeploy != nil:
		return "roll back or restart deployments of"
	case in.Decide != nil && in.Decide.Decision == events.NameAuthors:
		return "name the authors of a change in"
	case in.Decide != nil && in.Decide.Decision == events.Escalate:
		return "escalate approvals of"
	}
	return commandPhrases[in.Kind]
}

func (s *Service) commandWorkflow(ctx context.Context, id string, in record.Input) string {
	if in.Start != nil {
		return in.Start.Workflow
	}
	line, err := s.resolveRun(ctx, id)
	if err != nil {
		return ""
	}
	return line.Workflow
}

// hasPermission reports whether a principal may do an action on a resource. In an
// installation without an owner, permissions keep their broad legacy scope.
func (s *Service) hasPermission(who Principal, action string, r workflows.Resource) bool {
	cat := s.o.Definitions.Current()
	if s.o.Definitions.Owner() == "" {
		return cat.PermitsWidely(s.principalRoles(who, cat), action, r)
	}
	return cat.Permits(s.principalRoles(who, cat), action, r)
}

// requirePermission returns an error unless the principal may do an action on a
// resource.
func (s *Service) requirePermission(who Principal, action string, r workflows.Resource) error {
	if s.hasPermission(who, action, r) {
		return nil
	}
	return requestErrorf(events.CodeDenied, "permission denied for %s: %s", who.Name, s.denialReason(who, action, r))
}

// principalRoles returns the roles that a principal holds.
func (s *Service) principalRoles(who Principal, cat *workflows.Catalog) []string {
	roles := cat.RolesOf(who.Name, who.Groups...)
	if who.Kind == "admin" {
		roles = append(roles, workflows.AdministratorR)
	}
	return roles
}

// getCurrentUser describes the caller. It requires no permission.
func (s *Service) getCurrentUser(_ context.Context, who Principal, _ emptyRequest) (*events.Me, error) {
	cat := s.o.Definitions.Current()
	now := accessSnapshot{at: s.Now(), credentials: s.o.Broker.ListPrincipals()}
	now.credentials = slices.DeleteFunc(now.credentials, func(p events.Principal) bool { return p.Kind != who.Kind || p.Name != who.Name })
	out := events.Me{Name: cat.Person(who.Name), Credential: who.Name, Kind: who.Kind, Groups: who.Groups, Grants: now.credentialGrants(who.Name)}
	login := s.o.Broker.LatestLogin(who.Name)
	out.ReportedGroups, out.GroupsProblem = login.Groups, login.GroupsProblem
	out.ReadsEverything = s.hasPermission(who, workflows.ActRunRead, workflows.Resource{})
	out.Roles = append([]string{}, s.principalRoles(who, cat)...)
	for _, g := range s.cachedGrants(cat) {
		if g.Kind == events.GrantPerson && g.Who == out.Name || g.Kind == events.GrantGroup && slices.Contains(who.Groups, g.Who) {
			out.Grants = append(out.Grants, g)
		}
	}
	for _, p := range now.credentials {
		out.ExpiresAt = optionalTime(p.ExpiresAt)
	}
	return &out, nil
}
