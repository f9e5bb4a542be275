package broker

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// FlagTicket returns a ticket that a client can use to subscribe to flag changes where
// it cannot send its token. The ticket is valid on every engine for as long as the
// secret it was derived from, and does not reveal that secret.
func (b *Broker) FlagTicket(client string) string {
	p := b.principals.find(username(bus.KindClient, client))
	if p == nil {
		return ""
	}
	return ticketOf(p)
}

func ticketOf(p *principal) string {
	h := hmac.New(sha256.New, []byte(p.Secret))
	h.Write([]byte("changes of flags"))
	return hex.EncodeToString(h.Sum(nil)[:16]) + "." + p.Name
}

// ByFlagTicket returns the client that a ticket belongs to, if its credential is valid.
func (b *Broker) ByFlagTicket(ticket string) (events.Principal, bool) {
	_, name, _ := strings.Cut(ticket, ".")
	p := b.principals.find(username(bus.KindClient, name))
	if p == nil || p.expired(b.principals.now()) || !hmac.Equal([]byte(ticketOf(p)), []byte(ticket)) {
		return events.Principal{}, false
	}
	return p.Principal, true
}
