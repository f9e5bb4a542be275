package broker

import (
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// ciSessionLifetime limits how long a credential that leaks from a CI job is useful.
const ciSessionLifetime = time.Hour

// BeginCISession signs in a CI job as a user, who needs no credential. job describes the
// job in the list of sessions.
func (b *Broker) BeginCISession(name, issuer, job string) (out SignedIn, err error) {
	if err := checkPrincipal(bus.KindUser, name, ""); err != nil {
		return out, err
	}
	s := b.principals
	err = s.update(b.lost, name, func(before *principal) (*principal, error) {
		if before == nil {
			before = &principal{Principal: events.Principal{Kind: bus.KindUser, Name: name, CreatedAt: s.now().Truncate(time.Second)}}
		}
		if before.Kind != bus.KindUser {
			return nil, fmt.Errorf("%s is an administrator, so a CI job cannot sign in with that name; use another user", name)
		}
		p, err := b.principalForSignIn(before, bus.KindUser, name)
		if err != nil {
			return nil, err
		}
		out = s.addSession(p, events.Session{For: events.SessionCommand, By: issuer, Agent: job})
		if end := out.BeganAt.Add(ciSessionLifetime); end.Before(out.EndsAt) {
			out.EndsAt, p.Sessions[len(p.Sessions)-1].EndsAt = end, end
		}
		return p, nil
	})
	return out, err
}
