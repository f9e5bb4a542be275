package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// SetClock sets the clock used for credential expiry. The default is the system clock.
func (b *Broker) SetClock(now func() time.Time) {
	b.principals.mu.Lock()
	defer b.principals.mu.Unlock()
	b.principals.clock.Store(&now)
	b.principals.notifyChange()
}

// ErrExists means that an unrevoked principal with this name already exists.
var ErrExists = errors.New("already exists")

// AddPrincipal creates a principal whose credential never expires. See Add.
func (b *Broker) AddPrincipal(kind, name, pool string, kinds ...string) (bus.Credential, error) {
	return b.Add(events.AddPrincipal{Kind: kind, Name: name, Pool: pool}, kinds...)
}

// Add creates a principal and returns its credential, which holds the only copy of the
// secret. For a worker, an empty pool means the default pool, and kinds restricts the
// tasks that it may take; no kinds means all of its pool's. The caller adds the HTTP
// API's base URL and the task keys. With an external server the credential has no bus
// password, because that is set in the server's configuration.
func (b *Broker) Add(req events.AddPrincipal, kinds ...string) (c bus.Credential, err error) {
	if req.Kind == bus.KindWorker {
		req.Pool = cmp.Or(req.Pool, events.DefaultPool)
	} else if len(kinds) > 0 {
		return c, fmt.Errorf("%s %q: only workers can have task kinds", req.Kind, req.Name)
	}
	if err := checkPrincipal(req.Kind, req.Name, req.Pool); err != nil {
		return c, err
	}
	if req.Kind != bus.KindClient && len(req.Environments) > 0 {
		return c, fmt.Errorf("%s %q: only clients can be limited to environments; use Roles to limit users", req.Kind, req.Name)
	}
	s, secret := b.principals, newSecret(req.Kind)
	err = s.update(context.Background(), username(req.Kind, req.Name), func(before *principal) (*principal, error) {
		if before != nil && !before.Revoked {
			return nil, fmt.Errorf("%s %q %w (created on %s%s); renew it, revoke it first, or choose another name",
				before.Kind, req.Name, ErrExists, before.CreatedAt.Format(time.DateOnly), before.expiredSuffix(s.now()))
		}
		p := &principal{Principal: events.Principal{Kind: req.Kind, Name: req.Name, Pool: req.Pool, Environments: req.Environments, CreatedAt: s.now().Truncate(time.Second)},
			Kinds: kinds, Secret: hashSecret(secret)}
		err := s.setExpiry(p, req.Lifetime)
		c = b.credential(p, secret)
		return p, err
	})
	return c, err
}

func newSecret(kind string) string {
	var random [32]byte
	rand.Read(random[:])
	secret := hex.EncodeToString(random[:])
	if kind == bus.KindClient {
		return clientTokenPrefix + secret
	}
	return secret
}

// credential builds the credential for a principal and its secret.
func (b *Broker) credential(p *principal, secret string) bus.Credential {
	c := bus.Credential{Description: "Penstock " + p.Kind + " " + p.Name, URL: b.url, User: p.username(), Password: secret, InboxPrefix: bus.InboxPrefix(p.Name),
		Kind: p.Kind, Name: p.Name, Pool: p.Pool, Token: secret, Expires: p.ExpiresAt, CACerts: b.opts.CA}
	if b.External() {
		c.User, c.Password = p.Name, ""
	}
	if p.Kind == bus.KindClient { // clients do not use the bus
		c.URL, c.User, c.Password, c.InboxPrefix = "", "", "", ""
	}
	return c
}

// setExpiry sets and validates a credential's expiry.
func (s *principals) setExpiry(p *principal, l events.Lifetime) error {
	now, previous := s.now(), p.lifetime()
	switch {
	case l.Endless:
		p.ExpiresAt = time.Time{}
	case !l.ExpiresAt.IsZero():
		p.ExpiresAt = l.ExpiresAt.UTC()
	case l.Lasts > 0:
		p.ExpiresAt = now.Add(time.Duration(l.Lasts) * time.Millisecond)
	case previous > 0:
		p.ExpiresAt = now.Add(previous)
	}
	if p.ExpiresAt.IsZero() {
		return nil
	}
	if p.Kind == bus.KindAdmin {
		return fmt.Errorf("administrator credentials cannot expire, so that someone can always renew the others; revoke %s when it is no longer needed", p.Name)
	}
	if p.expired(now) {
		return fmt.Errorf("the credential of %s %q would already be expired: %s is not after the engine's current time, %s; choose a later expiration", p.Kind, p.Name, formatTime(p.ExpiresAt), formatTime(now))
	}
	return nil
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05Z") }

// lifetime returns the duration that the credential was issued for, or 0 if it never
// expires.
func (p *principal) lifetime() time.Duration {
	if p.ExpiresAt.IsZero() {
		return 0
	}
	from := p.CreatedAt
	if p.RenewedAt.After(from) {
		from = p.RenewedAt
	}
	return max(0, p.ExpiresAt.Sub(from).Truncate(time.Second))
}

// expiresSoon reports whether to warn that the credential will expire: in the last
// quarter of its lifetime, and at most a week ahead.
func (p *principal) expiresSoon(now time.Time) bool {
	return !p.ExpiresAt.IsZero() && !p.expired(now) && p.ExpiresAt.Sub(now) < min(p.lifetime()/4, 7*24*time.Hour)
}

func (p *principal) expiredSuffix(now time.Time) string {
	if !p.expired(now) {
		return ""
	}
	return ", expired on " + formatTime(p.ExpiresAt)
}

// maxOldSecrets is the number of replaced secrets that are kept.
const maxOldSecrets = 10

// RenewPrincipal rotates a credential's secret or changes its expiry. If the secret is
// unchanged, the returned credential does not include it.
func (b *Broker) RenewPrincipal(req events.RenewPrincipal) (c bus.Credential, err error) {
	s, secret := b.principals, newSecret(req.Kind)
	err = s.update(context.Background(), username(req.Kind, req.Name), func(before *principal) (*principal, error) {
		if before == nil || before.Revoked || before.Kind != req.Kind {
			return nil, fmt.Errorf("%s %q not found; list all principals with penstock auth list", req.Kind, req.Name)
		}
		p, now := new(*before), s.now()
		if req.EndOld {
			c = b.credential(p, "")
			return p, b.expireOldSecrets(p, now)
		}
		if !req.SameSecret {
			p.Old = append(p.Old[max(0, len(p.Old)+1-maxOldSecrets):len(p.Old):len(p.Old)], oldSecret{p.Secret, now.Add(events.SecretOverlap)})
			if last := &p.Old[len(p.Old)-1]; !p.ExpiresAt.IsZero() && p.ExpiresAt.Before(last.Until) {
				last.Until = p.ExpiresAt
			}
			p.Secret = hashSecret(secret)
		}
		err := s.setExpiry(p, req.Lifetime)
		p.RenewedAt = now.Truncate(time.Second)
		c = b.credential(p, secret)
		return p, err
	})
	if req.SameSecret || req.EndOld {
		c.Password, c.Token = "", ""
	}
	return c, err
}

// expireOldSecrets expires the secrets that a renewal replaced. For an
// administrator, it fails until the new secret has been used, so that losing the new
// secret cannot lock the administrator out.
func (b *Broker) expireOldSecrets(p *principal, now time.Time) error {
	if p.Kind == bus.KindAdmin && len(p.Old) > 0 && !b.External() && !b.principals.uses.isProven(p.Secret) {
		return fmt.Errorf("the new credential of administrator %s has not been used yet, so expiring the old one could lock you out; run this command with the new credential", p.Name)
	}
	p.Old = append([]oldSecret(nil), p.Old...)
	for i := range p.Old {
		if now.Before(p.Old[i].Until) {
			p.Old[i].Until = now
		}
	}
	p.Sessions = nil // end all sessions, because they may have been started with an old secret
	return nil
}

// WorkerKinds returns the task kinds that a worker is restricted to. An empty result
// means no restriction.
func (b *Broker) WorkerKinds(name string) []string {
	if p := b.principals.find(username(bus.KindWorker, name)); p != nil {
		return p.Kinds
	}
	return nil
}

// ListPrincipals lists all principals, by kind and name.
func (b *Broker) ListPrincipals() []events.Principal { return b.principals.all() }

// Ending lists the credentials that are about to expire.
func (b *Broker) Ending() (list []events.EndingCredential) {
	now := b.principals.now()
	for _, p := range b.principals.all() {
		if (&principal{Principal: p}).expiresSoon(now) {
			list = append(list, events.EndingCredential{Kind: p.Kind, Name: p.Name, ExpiresAt: p.ExpiresAt})
		}
	}
	return list
}

// RevokePrincipal invalidates a credential and disconnects its users. An external
// server still lets the principal connect; see Admit.
func (b *Broker) RevokePrincipal(kind, name string) error {
	return errors.Join(b.ForgetPrincipal(kind, name), b.Disconnect(kind, name))
}

// ForgetPrincipal invalidates a credential without closing existing connections.
func (b *Broker) ForgetPrincipal(kind, name string) error {
	return b.principals.update(context.Background(), username(kind, name), func(before *principal) (*principal, error) {
		if !b.External() && (before == nil || before.Revoked || before.Kind != kind) { // on an external server, an unknown principal may still have a user
			return nil, fmt.Errorf("%s %q not found; list all principals with penstock auth list", kind, name)
		}
		if !b.External() && !isPerson(kind) {
			return nil, nil
		}
		return &principal{Principal: events.Principal{Kind: kind, Name: name, CreatedAt: b.principals.now().Truncate(time.Second)}, Revoked: true}, nil
	})
}

// Disconnect closes a principal's connections to the embedded server.
func (b *Broker) Disconnect(kind, name string) error {
	if b.auth == nil {
		return nil
	}
	return b.auth.disconnect(func(c client) bool { return c.user == username(kind, name) })
}

// External reports whether the bus users are defined in an external server's
// configuration.
func (b *Broker) External() bool { return b.opts.External != nil }

// Revoked returns when a person's name was revoked. It returns the zero time if the
// name is in use or never was.
func (b *Broker) Revoked(name string) time.Time {
	if p := b.principals.find(name); p != nil && p.Revoked {
		return p.CreatedAt
	}
	return time.Time{}
}

// Admit returns an error if a principal is revoked or expired. The check is needed
// because an external server authenticates principals using only its own
// configuration. If the credential expires soon, ends is its expiry time.
func (b *Broker) Admit(kind, name string) (ends time.Time, err error) {
	p := b.principals.find(username(kind, name))
	switch {
	case p == nil && b.External():
		return ends, nil
	case p == nil || p.Revoked:
		return ends, fmt.Errorf("the credential of %s %s was revoked; an administrator can create a new one: penstock auth %s add %s", kind, name, kind, name)
	}
	b.principals.uses.record(p.username())
	if p.ExpiresAt.IsZero() {
		return ends, nil
	}
	now := b.principals.now()
	if p.expired(now) {
		return ends, p.expiredError(p.ExpiresAt)
	}
	if p.expiresSoon(now) {
		ends = p.ExpiresAt
	}
	return ends, nil
}

// AdmitEvent is like Admit for the publisher of an event that was stored at the given
// time. The embedded server already checks expiry before it stores an event.
func (b *Broker) AdmitEvent(publisher string, at time.Time) error {
	p := b.principals.find(username(bus.KindPublisher, publisher))
	switch {
	case p == nil:
		return nil
	case p.Revoked:
		return fmt.Errorf("the credential of publisher %s was revoked", publisher)
	}
	b.principals.uses.record(p.username())
	if b.External() && p.expired(at) {
		return p.expiredError(p.ExpiresAt)
	}
	return nil
}

// expiredError returns an error that says when the credential expired and how to renew
// it.
func (p *principal) expiredError(end time.Time) error {
	return fmt.Errorf("the credential of %s %s expired on %s; an administrator can renew it: penstock auth %s renew %s", p.Kind, p.Name, formatTime(end), p.Kind, p.Name)
}

// HasLogin reports whether a person or bot can make requests, as far as is known. An
// external server may have users that are not registered here.
func (b *Broker) HasLogin(name string) bool {
	p := b.principals.find(name)
	if p == nil {
		return b.External()
	}
	return !p.Revoked && !p.expired(b.principals.now())
}

// Works reports whether a secret is valid. The check does not count as a use.
func (b *Broker) Works(secret string) bool {
	hash := hashSecret(secret)
	p := b.principals.bySecret(hash)
	return p != nil && p.acceptsSecret(hash, b.principals.now())
}

// AuthenticateToken returns the principal for an HTTP token, which belongs to either a
// credential or a session.
func (b *Broker) AuthenticateToken(token string) (events.Principal, bool) {
	hash := hashSecret(token)
	p := b.principals.bySecret(hash)
	if p == nil {
		return b.authenticateSession(hash)
	}
	if !p.acceptsSecret(hash, b.principals.now()) {
		return events.Principal{}, false
	}
	b.principals.recordUse(p, hash)
	return p.Principal, true
}

// WhyNot returns an error that explains why a known HTTP token is no longer valid, or
// nil if the token is unknown.
func (b *Broker) WhyNot(token string) error {
	hash := hashSecret(token)
	p := b.principals.bySecret(hash)
	if p == nil {
		return nil
	}
	now := b.principals.now()
	if p.expired(now) || p.Secret == hash {
		return p.expiredError(p.ExpiresAt)
	}
	end, _ := p.secretExpiry(hash)
	if slices.ContainsFunc(p.Sessions, func(sess session) bool { return sess.Secret == hash }) {
		return fmt.Errorf("the login of %s expired on %s; sign in again: penstock login", p.Name, formatTime(end))
	}
	return fmt.Errorf("this token of %s %s was replaced and expired on %s; use the new token, or ask an administrator for one: penstock auth %s renew %s", p.Kind, p.Name, formatTime(end), p.Kind, p.Name)
}
