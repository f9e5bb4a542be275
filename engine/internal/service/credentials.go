package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func (s *Service) addCredential(ctx context.Context, who Principal, req events.AddPrincipal) (*bus.Credential, error) {
	if !req.Force && (req.Kind == bus.KindUser || req.Kind == bus.KindAdmin) {
		if err := s.checkNameReuse(ctx, req.Name); err != nil {
			return nil, err
		}
	}
	if req.Kind == bus.KindPublisher && s.o.Connections != nil {
		if _, err := s.o.Connections.Get(req.Name); err == nil {
			return nil, requestErrorf(events.CodeConflict, "%s is the name of a connection, so their events would be indistinguishable; choose another name for the publisher", req.Name)
		}
	}
	c, err := s.o.Broker.Add(req)
	if err != nil {
		return nil, requestErrorf(events.CodeConflict, "%v", err)
	}
	s.o.CredentialsChanged(ctx, nil)
	return s.withServerDetails(ctx, c), nil
}

// withServerDetails returns a credential with the engine's addresses and task keys
// filled in.
func (s *Service) withServerDetails(ctx context.Context, c bus.Credential) *bus.Credential {
	info := s.o.Info(ctx)
	c.HTTP = info.HTTP
	if c.URL != "" {
		c.URL = info.NATS
	}
	if c.Kind == bus.KindWorker && !s.o.Broker.External() { // do not pin keys with an external NATS server, where each engine has its own key and engines come and go
		c.TaskKeys = info.TaskKeys
	}
	return &c
}

// checkNameReuse rejects a name that belonged to another user, because its new
// holder would be treated as that user, including for past decisions.
func (s *Service) checkNameReuse(ctx context.Context, name string) error {
	const advice = "; choose another name, or use --force if it is for the same person"
	if user := s.o.Definitions.Current().UserByIdentity("penstock:" + name); user != "" && user != name {
		return requestErrorf(events.CodeConflict, "%s is a former name or an alias of %s in the Roles documents, so its holder would act as %s%s", name, user, user, advice)
	}
	revoked := s.o.Broker.Revoked(name)
	if revoked.IsZero() {
		return nil
	}
	id, err := s.findOpenRunWithDecider(ctx, name)
	if err != nil {
		return requestErrorf(events.CodeConflict, "%s was revoked on %s, and it is unknown whether unfinished runs refer to the name (%v)%s", name, revoked.Format(time.DateOnly), err, advice)
	}
	if id != "" {
		return requestErrorf(events.CodeConflict, "%s was revoked on %s and has decided in run %s, which is still running, so a new holder of the name would count as the same person there%s", name, revoked.Format(time.DateOnly), id, advice)
	}
	return nil
}

// openRunScanTimeout limits the search through unfinished runs.
const openRunScanTimeout = 5 * time.Second

// findOpenRunWithDecider returns an unfinished run in which the named user decided
// or was delegated a decision, or "".
func (s *Service) findOpenRunWithDecider(ctx context.Context, name string) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, openRunScanTimeout, errors.New("too many unfinished runs to check"))
	defer cancel()
	for _, status := range []string{run.StatusWaiting, run.StatusRunning} {
		for line := range s.o.Index.All(status) {
			st, err := s.loadRunState(ctx, line.ID)
			if err := cmp.Or(context.Cause(ctx), err); err != nil {
				return "", err
			}
			if st != nil && hasDecisionBy(st, name) {
				return line.ID, nil
			}
		}
	}
	return "", nil
}

func hasDecisionBy(st *run.State, name string) bool {
	involvesUser := func(a *run.Approval) bool {
		return a != nil && slices.ContainsFunc(a.Said, func(d run.Decision) bool { return d.User == name || d.To == name })
	}
	return involvesUser(st.Open) || slices.ContainsFunc(st.Given, involvesUser)
}

func (s *Service) listCredentials(_ context.Context, who Principal, _ emptyRequest) (*events.Principals, error) {
	list, cat := events.Principals{Principals: s.o.Broker.ListPrincipals()}, s.o.Definitions.Current()
	for _, p := range list.Principals {
		if p.Kind != bus.KindUser && p.Kind != bus.KindAdmin {
			continue
		}
		if roles := s.principalRoles(s.withGroups(Principal{Kind: p.Kind, Name: p.Name}), cat); len(roles) > 0 {
			if list.Roles == nil {
				list.Roles = map[string][]string{}
			}
			list.Roles[p.Name] = roles
		}
	}
	return &list, nil
}

func (s *Service) renewCredential(ctx context.Context, who Principal, req events.RenewPrincipal) (*bus.Credential, error) {
	c, err := s.o.Broker.RenewPrincipal(req)
	if err != nil {
		return nil, requestErrorf(events.CodeConflict, "%v", err)
	}
	s.o.CredentialsChanged(ctx, &c)
	return s.withServerDetails(ctx, c), nil
}

func (s *Service) revokeCredential(ctx context.Context, who Principal, req events.RevokePrincipal) (*events.Revoked, error) {
	own := who.Kind == req.Kind && who.Name == req.Name
	if own && !slices.ContainsFunc(s.o.Broker.ListPrincipals(), func(p events.Principal) bool { return p.Kind == who.Kind && p.Name != who.Name }) {
		return nil, requestErrorf(events.CodeConflict, "%s is the only administrator, so nobody could create credentials afterward. Create another one first: penstock auth admin add NAME --out NAME.json. "+
			"Then: penstock auth admin revoke %s --credential NAME.json", who.Name, who.Name)
	}
	if err := s.o.Broker.ForgetPrincipal(req.Kind, req.Name); err != nil {
		return nil, notFoundErrorf(events.MissingCredential, "%v", err)
	}
	disconnect := func() {
		if err := s.o.Broker.Disconnect(req.Kind, req.Name); err != nil {
			s.o.Log.Error("a client with a revoked credential is still connected; restart the server", "kind", req.Kind, "name", req.Name, "error", err)
		}
	}
	if own { // the caller revoked their own credential, so send the response before disconnecting them
		time.AfterFunc(selfRevokeDisconnectDelay, disconnect)
	} else {
		disconnect()
	}
	s.o.CredentialsChanged(ctx, nil)
	return &events.Revoked{Left: s.remainingAccessWarnings(req)}, nil
}

// selfRevokeDisconnectDelay gives the response time to reach a caller who revoked
// their own credential.
const selfRevokeDisconnectDelay = 500 * time.Millisecond

// remainingAccessWarnings returns a warning for each place that still grants access
// to a revoked principal or depends on that principal.
func (s *Service) remainingAccessWarnings(req events.RevokePrincipal) (left []string) {
	if s.o.Broker.External() {
		left = append(left, fmt.Sprintf("the engine rejects %s, but the NATS server still accepts this user; remove the user from its configuration (nats.conf), then run nats-server --signal reload", req.Name))
	}
	if req.Kind != bus.KindUser && req.Kind != bus.KindAdmin {
		return left
	}
	for _, doc := range s.o.Definitions.Current().Roles {
		for role, r := range doc.Spec.Roles {
			if slices.Contains(r.Users, req.Name) {
				left = append(left, fmt.Sprintf("%s still has the role %s in the Roles document %s; remove the name there, and check that enough approvers remain", req.Name, role, doc.Metadata.Name))
			}
		}
	}
	slices.Sort(left)
	return left
}
