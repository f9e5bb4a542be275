package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// verbSessionBegin is the verb of a sign-in in the audit log.
const verbSessionBegin = "session.begin"

// SignIn starts a browser session from a token or the secret of a sign-in link, and
// returns the session's secret. Errors are meant for the user.
func (s *Service) SignIn(ctx context.Context, token, agent string) (secret string, err error) {
	in, err := s.o.Broker.SignIn(token, agent)
	if err != nil {
		s.auditFailedSignIn("", err)
		return "", err
	}
	s.afterSignIn(ctx, "console", in.Session)
	return in.Secret, nil
}

// afterSignIn writes a new session to the audit log and propagates it to all
// engines.
func (s *Service) afterSignIn(ctx context.Context, via string, session events.Session) {
	s.auditAction(ctx, Principal{Kind: session.Kind, Name: session.Name, Via: via}, verbSessionBegin, session)
	s.o.CredentialsChanged(ctx, nil)
}

// auditFailedSignIn writes a failed sign-in to the audit log, with the claimed name
// if there is one.
func (s *Service) auditFailedSignIn(claimed string, why error) {
	if s.o.Notes != nil {
		s.o.Notes.Refused(audit.Note{At: s.Now().UnixMilli(), By: claimed, Via: "console", Verb: verbSessionBegin, Status: events.StatusError, Code: events.CodeDenied, Reason: why.Error()})
	}
}

// createSignInLink returns a URL that signs the caller in.
func (s *Service) createSignInLink(ctx context.Context, who Principal, _ emptyRequest) (*events.SignInLink, error) {
	at := s.o.Info(ctx).HTTP
	if at == "" {
		return nil, requestErrorf(events.CodeConflict, "this server has no web console because it runs with --http none")
	}
	link, err := s.o.Broker.BeginSession(who.Kind, who.Name, events.Session{For: events.SessionLink, By: broker.ByCredential})
	if err != nil {
		return nil, requestErrorf(events.CodeDenied, "%v", err)
	}
	s.o.CredentialsChanged(ctx, nil)
	// Browsers do not send the fragment to servers, so the secret stays out of logs.
	return &events.SignInLink{URL: strings.TrimSuffix(at, "/") + "/signin#" + link.Secret, EndsAt: link.EndsAt}, nil
}

// listSessions returns the active sessions.
func (s *Service) listSessions(_ context.Context, who Principal, req events.ListSessions) (*events.Sessions, error) {
	if req.Name != "" && req.Name != who.Name && who.Kind != bus.KindAdmin {
		return nil, requestErrorf(events.CodeDenied, "only an administrator may see the sessions of other users, and %s is a %s", who.Name, who.Kind)
	}
	return &events.Sessions{Sessions: s.visibleSessions(who, req.Name)}, nil
}

// visibleSessions returns the sessions that a principal may see, limited to one user
// if name is set.
func (s *Service) visibleSessions(who Principal, name string) []events.Session {
	return slices.DeleteFunc(append([]events.Session{}, s.o.Broker.Sessions()...), func(one events.Session) bool {
		return one.Name != who.Name && who.Kind != bus.KindAdmin || name != "" && one.Name != name
	})
}

// endSession signs a user out.
func (s *Service) endSession(ctx context.Context, who Principal, req events.EndSession) (*events.Sessions, error) {
	out := events.Sessions{Sessions: []events.Session{}}
	for _, one := range s.visibleSessions(who, req.Name) {
		if req.Session != "" && one.ID != req.Session {
			continue
		}
		ended, err := s.o.Broker.EndSession(one.Name, one.ID)
		if err != nil {
			return nil, err
		}
		for _, one := range ended {
			s.auditAction(ctx, who, events.VerbEndSession, one)
		}
		out.Sessions = append(out.Sessions, ended...)
	}
	if len(out.Sessions) == 0 {
		return nil, notFoundErrorf(events.MissingSession, "no active session found that %s may end; list sessions with penstock auth session list", who.Name)
	}
	s.o.CredentialsChanged(ctx, nil)
	return &out, nil
}

// Login is a user whom an OpenID provider has authenticated.
type Login struct {
	Issuer, Subject string
	Name            string   // user name at the provider
	Groups          []string // prefixed group names, such as "oidc:release-managers"
	GroupsProblem   string   // why the groups are unknown, such as events.GroupsOverage
	Unverified      bool     // Name is an email address, and the provider does not say whether it is verified
}

// oidcIdentityPrefix is the prefix of the user identities that an OpenID provider
// authenticates.
const oidcIdentityPrefix = "oidc:"

// Login starts a browser session for a user whom an OpenID provider has
// authenticated, and returns its secret. Errors are meant for the user.
func (s *Service) Login(ctx context.Context, who Login, agent string) (secret string, err error) {
	in, err := s.beginOIDCSession(ctx, who, events.SessionBrowser, agent)
	return in.Secret, err
}

// LoginCommand returns an expiring CLI credential for a user whom an OpenID provider
// has authenticated.
func (s *Service) LoginCommand(ctx context.Context, who Login, agent string) (c bus.Credential, err error) {
	if s.o.Broker.External() {
		return c, requestErrorf(events.CodeConflict, "this installation uses an external NATS server with its own users, so the CLI needs the credential of one of those users")
	}
	in, err := s.beginOIDCSession(ctx, who, events.SessionCommand, agent)
	if err != nil {
		return c, err
	}
	return *s.withServerDetails(ctx, s.o.Broker.LoginCredential(in)), nil
}

func (s *Service) beginOIDCSession(ctx context.Context, who Login, purpose, agent string) (in broker.SignedIn, err error) {
	cat, of := s.o.Definitions.Current(), broker.Subject{Issuer: who.Issuer, ID: who.Subject}
	exactly, named := cat.UserByIdentity(oidcIdentityPrefix+who.Subject), cat.UserByIdentity(oidcIdentityPrefix+who.Name)
	name := cmp.Or(exactly, named, s.o.Broker.OfLogin(of), who.Name)
	if person := cat.Person(name); person != name {
		err = fmt.Errorf("%s is an alias of %s in the Roles documents; ask an administrator to also list '%s%s' there", name, person, oidcIdentityPrefix, who.Name)
		s.auditFailedSignIn(who.Name, err)
		return in, err
	}
	if who.Unverified && exactly == "" && s.o.Broker.AccountOf(name) != of { // an unverified address must not claim a name
		err = fmt.Errorf("the OpenID provider does not say whether the email address %s is verified; an administrator can make it send email_verified (in Microsoft Entra, xms_edov), "+
			"start the server with --oidc-trust-email, or add '%s%s' to your identities in Roles", who.Name, oidcIdentityPrefix, who.Subject)
		s.auditFailedSignIn(who.Name, err)
		return in, err
	}
	in, err = s.o.Broker.BeginLogin(name, of, named != "", exactly != "", events.Session{For: purpose, By: who.Issuer, Agent: agent, Groups: who.Groups, GroupsProblem: who.GroupsProblem})
	if err != nil {
		s.auditFailedSignIn(who.Name, err)
		return in, err
	}
	s.afterSignIn(ctx, "console", in.Session)
	return in, nil
}

// withGroups returns the principal with its Groups set to the user's login groups
// that currently hold roles.
func (s *Service) withGroups(who Principal) Principal {
	if who.Groups != nil || who.Kind != bus.KindUser && who.Kind != bus.KindAdmin {
		return who
	}
	cat := s.o.Definitions.Current()
	for _, g := range s.o.Broker.Groups(who.Name) {
		if len(cat.RolesOf("", g)) > 0 {
			who.Groups = append(who.Groups, g)
		}
	}
	return who
}
