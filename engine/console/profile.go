package console

import (
	"net/http"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// profileBody is the data for the signed-in user's profile page.
type meBody struct {
	Admin  bool // the user signed in with an administrator credential
	Roles  []string
	Groups []string // groups reported by the identity provider
	Grants []events.Grant
}

func me(v *visit) page {
	access := need[events.Access](v, events.VerbAccess, events.AskAccess{Who: v.who.Name})
	if statusOf(v.refused) == http.StatusNotFound { // a new user has no role yet
		v.refused = nil
	}
	b := meBody{Admin: v.who.Kind == bus.KindAdmin, Groups: v.who.Groups, Grants: access.Grants}
	for _, g := range access.Grants {
		b.Roles = append(b.Roles, g.Roles...)
	}
	slices.Sort(b.Roles)
	b.Roles = slices.Compact(b.Roles)
	return page{Name: "me", Title: v.who.Name, Command: "penstock access " + v.who.Name, Body: b}
}
