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

// access says who may do what, and by which line.
func (s *Service) access(ctx context.Context, who Principal, req events.AskAccess) (*events.Access, error) {
	asks := req.Action != "" || len(req.Actions) > 0
	if !asks && req.Thing != "" {
		return nil, refuse(events.CodeInvalid, "name the action that you ask about for %s", req.Thing)
	}
	if asks && req.Who == "" {
		req.Who = who.Name
	}
	if req.Who != who.Name {
		if err := s.may(who, workflows.ActRunRead, workflows.Resource{}); err != nil {
			return nil, err
		}
	}
	if req.Wide {
		return s.wide(ctx)
	}
	m := s.current()
	if len(req.Actions) == 0 || !req.At.IsZero() {
		var err error
		if m, err = s.standing(ctx, req.At); err != nil {
			return nil, err
		}
	}
	cat := m.cat
	credential := slices.ContainsFunc(m.credentials, func(p events.Principal) bool { return p.Name == req.Who })
	if known, hint := cat.Knows(req.Who); req.Who != "" && !known && !credential && !workflows.IsSource(req.Who) {
		return nil, refuse(events.CodeNotFound, "neither a credential nor a role names %s; %s", req.Who, hint)
	}
	if !asks {
		return &events.Access{Definitions: cat.Digest, Grants: append(m.byCredentials(req.Who), m.dated(cat.GrantsOf(req.Who))...)}, nil
	}
	if len(req.Actions) == 0 {
		return s.allowed(m, who, req)
	}
	out := &events.Access{Definitions: cat.Digest, Cannot: map[string]string{}}
	for _, req.Action = range req.Actions {
		a, err := s.allowed(m, who, req)
		if err != nil {
			return nil, err
		}
		if !*a.Allowed {
			out.Cannot[req.Action] = a.Why
		}
	}
	return out, nil
}

// allowed says whether somebody may do an action, and by which line.
func (s *Service) allowed(m *standing, who Principal, req events.AskAccess) (*events.Access, error) {
	cat := m.cat
	thing, err := cat.Thing(req.Action, req.Thing)
	if err != nil {
		return nil, refuse(events.CodeInvalid, "%v", err)
	}
	about := personIn(m.credentials, req.Who)
	if req.Who == who.Name {
		about.Groups = who.Groups
	}
	q := workflows.Question{Who: req.Who, Roles: s.roles(about, cat), Action: req.Action, On: thing, Source: workflows.IsSource(req.Who), Widely: m.owner == ""}
	if q.Source && req.Who == m.owner {
		return &events.Access{Definitions: cat.Digest, Allowed: new(true), Why: req.Who + " owns this installation, and may bring everything"}, nil
	}
	out := cat.Answer(q)
	out.Grants = m.dated(out.Grants)
	for _, g := range m.byCredentials(req.Who) {
		if !*out.Allowed && slices.Contains(g.May, req.Action) {
			*out.Allowed, out.Why, out.Grants = true, fmt.Sprintf("the credential of %s gives %s for %s", g.Who, req.Action, g.For), []events.Grant{g}
		}
	}
	return out, nil
}

// byCredentials lists what credentials give by themselves.
func (m *standing) byCredentials(who string) (list []events.Grant) {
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

// question asks whether a principal may do an action on a resource.
func (s *Service) question(who Principal, cat *workflows.Catalog, action string, r workflows.Resource) workflows.Question {
	return workflows.Question{Who: who.Name, Roles: s.roles(who, cat), Action: action, On: r, Widely: s.o.Definitions.Owner() == ""}
}

// whyNot says why a principal may not do an action on a resource, and who may.
// Somebody without any permission is not told of others.
func (s *Service) whyNot(who Principal, action string, r workflows.Resource) string {
	cat := s.o.Definitions.Current()
	a := cat.Explain(s.question(who, cat, action, r))
	if len(cat.GrantsOf(who.Name)) == 0 {
		return a.Why
	}
	return a.String()
}

// commanded are the actions that commands take, by the kind of their input.
var commanded = map[string]string{record.InStart: workflows.ActRunStart, record.InDecide: workflows.ActRunApprove, record.InCancel: workflows.ActRunCancel,
	record.InPause: workflows.ActRunPause, record.InResume: workflows.ActRunPause, record.InRetry: workflows.ActRunRetry,
	record.InEnvHold: workflows.ActEnvHold, record.InEnvUnhold: workflows.ActEnvHold, record.InEnvFree: workflows.ActEnvFree,
	record.InFlagOff: workflows.ActEnvHold, record.InFlagOn: workflows.ActEnvHold}

// explained adds to the refusal of a command which line decides and who may. The
// record does not have that: lines move, and it must stay true.
func (s *Service) explained(ctx context.Context, who Principal, id string, in record.Input, reason string) string {
	action, r := commanded[in.Kind], workflows.EnvironmentOf(id)
	if in.Decide != nil && in.Decide.Decision == events.NameAuthors {
		action = workflows.ActRunAuthors
	}
	if in.Start != nil && in.Start.Redeploy != nil {
		action = workflows.ActRunRetry
	}
	if strings.HasPrefix(action, "run.") {
		w := s.o.Definitions.Current().Workflows[s.workflowOf(ctx, id, in)]
		if w == nil {
			return reason
		}
		r = workflows.RunOf(w)
	}
	cat := s.o.Definitions.Current()
	if action == "" || cat.Explain(s.question(who, cat, action, r)).Allowed { // there is another reason
		return reason
	}
	what, _, _ := strings.Cut(reason, ": ")
	return what + ": " + s.whyNot(who, action, r)
}

func (s *Service) workflowOf(ctx context.Context, id string, in record.Input) string {
	if in.Start != nil {
		return in.Start.Workflow
	}
	line, err := s.run(ctx, id)
	if err != nil {
		return ""
	}
	return line.Workflow
}

// permits reports whether a principal may do an action on a resource. Where the
// installation has no owner, lines reach as far as they did before there were any.
func (s *Service) permits(who Principal, action string, r workflows.Resource) bool {
	cat := s.o.Definitions.Current()
	if s.o.Definitions.Owner() == "" {
		return cat.PermitsWidely(s.roles(who, cat), action, r)
	}
	return cat.Permits(s.roles(who, cat), action, r)
}

// may refuses unless the principal may do an action on a resource.
func (s *Service) may(who Principal, action string, r workflows.Resource) error {
	if s.permits(who, action, r) {
		return nil
	}
	return refuse(events.CodeDenied, "%s may not do this: %s", who.Name, s.whyNot(who, action, r))
}

// roles are those that a principal holds.
func (s *Service) roles(who Principal, cat *workflows.Catalog) []string {
	roles := cat.RolesOf(who.Name, who.Groups...)
	if who.Kind == "admin" {
		roles = append(roles, workflows.AdministratorR)
	}
	return roles
}

// me says who asks, as the server knows them. Everybody may know that, also who
// may do nothing.
func (s *Service) me(_ context.Context, who Principal, _ none) (*events.Me, error) {
	cat := s.o.Definitions.Current()
	now := standing{at: s.Now(), credentials: s.o.Broker.ListPrincipals()}
	now.credentials = slices.DeleteFunc(now.credentials, func(p events.Principal) bool { return p.Kind != who.Kind || p.Name != who.Name })
	out := events.Me{Name: cat.Person(who.Name), Credential: who.Name, Kind: who.Kind, Groups: who.Groups, Grants: now.byCredentials(who.Name)}
	out.Roles = append([]string{}, s.roles(who, cat)...)
	for _, g := range cat.Grants() {
		if g.Kind == events.GrantPerson && g.Who == out.Name || g.Kind == events.GrantGroup && slices.Contains(who.Groups, g.Who) {
			out.Grants = append(out.Grants, g)
		}
	}
	for _, p := range now.credentials {
		out.ExpiresAt = moment(p.ExpiresAt)
	}
	return &out, nil
}
