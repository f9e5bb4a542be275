package broker

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// session is a person's sign-in. It is stored with the principal, so that it ends
// with the credential. Its secret grants the same access as the credential's.
type session struct {
	events.Session
	Secret string `json:"secretSha256"`
}

// SignedIn is a new session with the only copy of its secret. The secret is valid as an
// HTTP token.
type SignedIn struct {
	events.Session
	Secret string
}

// Session limits.
const (
	sessionLifetime    = 12 * time.Hour // a working day
	sessionIdleTimeout = time.Hour      // ends the session of a browser that has no console page open
	linkLifetime       = time.Minute

	maxSessions = 50 // sessions per person; the oldest is evicted
)

// ByCredential is the authentication method of a session that did not use an OpenID
// provider.
const ByCredential = "credential"

const sessionUsePrefix = "session:" // prefix of session IDs in usageTracker

// isActive reports whether a session is still valid.
func (s *principals) isActive(sess *session, now time.Time) bool {
	used := sess.LastUsedAt
	if last := s.uses.last(sessionUsePrefix + sess.ID); last.After(used) {
		used = last
	}
	return now.Before(sess.EndsAt) && (sess.For != events.SessionBrowser || now.Sub(used) < sessionIdleTimeout)
}

// activeSessions returns a principal's valid sessions.
func (s *principals) activeSessions(p *principal, now time.Time) (list []session) {
	if p == nil || p.Revoked || p.expired(now) {
		return nil
	}
	for _, sess := range p.Sessions {
		if s.isActive(&sess, now) {
			list = append(list, sess)
		}
	}
	return list
}

// bySession returns the principal and session ID for a session secret. It ignores
// single-use links.
func (s *principals) bySession(hash string) (found *principal, id string) {
	now := s.now()
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.known {
		i := slices.IndexFunc(p.Sessions, func(sess session) bool { return sess.Secret == hash })
		if i >= 0 && p.Sessions[i].For != events.SessionLink && !p.Revoked && !p.expired(now) && s.isActive(&p.Sessions[i], now) {
			return p, p.Sessions[i].ID
		}
	}
	return nil, ""
}

// BeginSession signs a person in. begun provides the session's purpose, authentication
// method and groups.
func (b *Broker) BeginSession(kind, name string, begun events.Session) (out SignedIn, err error) {
	s := b.principals
	err = s.update(b.lost, username(kind, name), func(before *principal) (*principal, error) {
		p, err := b.principalForSignIn(before, kind, name)
		if err == nil {
			out = s.addSession(p, begun)
		}
		return p, err
	})
	return out, err
}

// principalForSignIn returns a copy of a principal that may sign in. An external NATS
// server may have authenticated a person who is not registered here.
func (b *Broker) principalForSignIn(before *principal, kind, name string) (*principal, error) {
	now := b.principals.now()
	switch {
	case before == nil && b.External() && isPerson(kind):
		return &principal{Principal: events.Principal{Kind: kind, Name: name, CreatedAt: now.Truncate(time.Second)}}, nil
	case before == nil || before.Revoked || before.Kind != kind:
		return nil, fmt.Errorf("the credential of %s %s was revoked", kind, name)
	case before.expired(now):
		return nil, before.expiredError(before.ExpiresAt)
	}
	return new(*before), nil
}

// addSession adds a session to p, which must not be shared yet.
func (s *principals) addSession(p *principal, begun events.Session) SignedIn {
	now, secret := s.now().Truncate(time.Second), newSecret(p.Kind)
	lifetime := sessionLifetime
	if begun.For == events.SessionLink {
		lifetime = linkLifetime
	}
	begun.ID, begun.Kind, begun.Name = events.SessionID(secret), p.Kind, p.Name
	begun.BeganAt, begun.LastUsedAt, begun.EndsAt = now, now, now.Add(lifetime)
	if !p.ExpiresAt.IsZero() && p.ExpiresAt.Before(begun.EndsAt) {
		begun.EndsAt = p.ExpiresAt
	}
	list := s.activeSessions(p, now)
	if p.Secret == "" && begun.By == ByCredential { // the credential came from the latest CLI login, so the new session must not outlive that login
		for _, sess := range slices.Backward(list) {
			if sess.For == events.SessionCommand && sess.EndsAt.Before(begun.EndsAt) {
				begun.EndsAt = sess.EndsAt
				break
			}
		}
	}
	p.Sessions = append(list[max(0, len(list)+1-maxSessions):], session{begun, hashSecret(secret)})
	return SignedIn{Session: begun, Secret: secret}
}

// SignIn starts a browser session from a person's credential token or a single-use link
// token. Its errors tell the user what to do.
func (b *Broker) SignIn(secret, agent string) (out SignedIn, err error) {
	hash := hashSecret(secret)
	p := b.principals.bySecret(hash)
	switch {
	case p == nil:
		return b.redeemLink(hash, agent)
	case !isPerson(p.Kind):
		return out, fmt.Errorf("this token belongs to %s %s; only users can sign in", p.Kind, p.Name)
	case !p.acceptsSecret(hash, b.principals.now()):
		return out, b.WhyNot(secret)
	}
	b.principals.recordUse(p, hash)
	return b.BeginSession(p.Kind, p.Name, events.Session{For: events.SessionBrowser, By: ByCredential, Agent: agent})
}

var errUnknownToken = errors.New("this token is unknown or was revoked; a link from penstock ui works only once and expires after a minute")

func (b *Broker) redeemLink(hash, agent string) (out SignedIn, err error) {
	s := b.principals
	isLink := func(sess session) bool { return sess.For == events.SessionLink && sess.Secret == hash }
	s.mu.RLock()
	user := ""
	for name, p := range s.known {
		if slices.ContainsFunc(p.Sessions, isLink) {
			user = name
		}
	}
	s.mu.RUnlock()
	if user == "" {
		return out, errUnknownToken
	}
	err = s.update(b.lost, user, func(before *principal) (*principal, error) {
		list := s.activeSessions(before, s.now())
		i := slices.IndexFunc(list, isLink)
		if i < 0 {
			return nil, errUnknownToken
		}
		p, link := new(*before), list[i]
		p.Sessions = slices.Delete(list, i, i+1)
		out = s.addSession(p, events.Session{For: events.SessionBrowser, By: link.By, Agent: agent})
		return p, nil
	})
	return out, err
}

// EndSession ends a person's session with the given ID, or all of them if id is empty,
// and returns the ended sessions. Connections that use them are closed.
func (b *Broker) EndSession(user, id string) (ended []events.Session, err error) {
	s := b.principals
	err = s.update(b.lost, user, func(before *principal) (*principal, error) {
		if before == nil {
			return nil, fmt.Errorf("user %s not found", user)
		}
		p, left := new(*before), []session(nil)
		ended = nil
		for _, sess := range s.activeSessions(before, s.now()) {
			if id == "" || id == sess.ID {
				ended = append(ended, sess.Session)
			} else {
				left = append(left, sess)
			}
		}
		p.Sessions = left
		return p, nil
	})
	return ended, err
}

// Sessions lists the active sessions, newest first.
func (b *Broker) Sessions() (list []events.Session) {
	s, now := b.principals, b.principals.now()
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.known {
		for _, sess := range s.activeSessions(p, now) {
			if last := s.uses.last(sessionUsePrefix + sess.ID); last.After(sess.LastUsedAt) {
				sess.LastUsedAt = last
			}
			list = append(list, sess.Session)
		}
	}
	slices.SortFunc(list, func(a, b events.Session) int {
		return cmp.Or(b.BeganAt.Compare(a.BeganAt), strings.Compare(a.ID, b.ID))
	})
	return list
}

// authenticateSession returns the principal for a session secret and records the use.
func (b *Broker) authenticateSession(hash string) (events.Principal, bool) {
	p, id := b.principals.bySession(hash)
	if p == nil {
		return events.Principal{}, false
	}
	b.principals.uses.record(p.username())
	b.principals.uses.recordAt(sessionUsePrefix+id, b.principals.now())
	return p.Principal, true
}

// Subject is an account at an OpenID provider.
type Subject struct {
	Issuer string `json:"issuer"`
	ID     string `json:"subject"`
}

// OfLogin returns the user who previously signed in with an OpenID account, or "".
func (b *Broker) OfLogin(of Subject) string {
	s := b.principals
	s.mu.RLock()
	defer s.mu.RUnlock()
	for user, p := range s.known {
		if p.Login != nil && *p.Login == of {
			return user
		}
	}
	return ""
}

// BeginLogin signs in a person who was authenticated by an OpenID provider and needs no
// credential. A name belongs to the first account that uses it. named means that Roles
// map the provider's user name to this person. sure means that Roles list this exact
// account, which may then replace another one.
func (b *Broker) BeginLogin(name string, of Subject, named, sure bool, begun events.Session) (out SignedIn, err error) {
	if err := checkPrincipal(bus.KindUser, name, ""); err != nil {
		return out, err
	}
	s := b.principals
	err = s.update(b.lost, name, func(before *principal) (*principal, error) {
		now := s.now()
		if before == nil {
			before = &principal{Principal: events.Principal{Kind: bus.KindUser, Name: name, CreatedAt: now.Truncate(time.Second)}, Login: &of}
		}
		switch {
		case before.Revoked:
			return nil, fmt.Errorf("the credential of %s was revoked; an administrator can create a new one: penstock auth user add %s", name, name)
		case before.Kind != bus.KindUser:
			return nil, fmt.Errorf("%s is an administrator and must sign in with the token from their credential", name)
		case before.expired(now):
			return nil, before.expiredError(before.ExpiresAt)
		case sure, before.Login == nil && named, before.Login != nil && *before.Login == of:
		default:
			return nil, fmt.Errorf("the name %s belongs to another user. If this is the same person, an administrator can add 'oidc:%s' to the identities of %s in Roles", name, of.ID, name)
		}
		p := new(*before)
		p.Login = &of
		p.Sessions = slices.Clone(p.Sessions)
		for i := range p.Sessions { // otherwise, signing out would bring back the groups of an older session
			if older := &p.Sessions[i]; older.By != ByCredential {
				older.Groups, older.GroupsProblem = begun.Groups, begun.GroupsProblem
			}
		}
		out = s.addSession(p, begun)
		return p, nil
	})
	return out, err
}

// Groups returns the groups that an OpenID provider reported at a person's latest
// sign-in, for as long as they have an active session from the provider.
func (b *Broker) Groups(name string) []string { return b.LatestLogin(name).Groups }

// LatestLogin returns a person's newest active session from an OpenID provider, or the
// zero value.
func (b *Broker) LatestLogin(name string) events.Session {
	return b.principals.latestLogin(b.principals.find(name))
}

func (s *principals) groups(p *principal) []string { return s.latestLogin(p).Groups }

func (s *principals) latestLogin(p *principal) events.Session {
	for _, sess := range slices.Backward(s.activeSessions(p, s.now())) {
		if sess.By != ByCredential {
			return sess.Session
		}
	}
	return events.Session{}
}

// AccountOf returns the OpenID account that a name belongs to, or the zero value.
func (b *Broker) AccountOf(name string) Subject {
	if p := b.principals.find(name); p != nil && p.Login != nil {
		return *p.Login
	}
	return Subject{}
}

// LoginCredential returns the credential for a CLI that has just signed in.
func (b *Broker) LoginCredential(in SignedIn) bus.Credential {
	c := b.credential(&principal{Principal: events.Principal{Kind: in.Kind, Name: in.Name}}, in.Secret)
	c.Expires = in.EndsAt
	return c
}
