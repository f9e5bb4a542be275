package console

import (
	"net/http"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// profileBody is the data for the signed-in user's profile page.
type profileBody struct {
	Admin  bool // the user signed in with an administrator credential
	Roles  []string
	Groups []string // groups reported by the identity provider
	Grants []events.Grant
}

func profilePage(v *userRequest) page {
	access := queryRequired[events.Access](v, events.VerbAccess, events.AskAccess{Who: v.user.Name})
	if httpStatusOf(v.pageErr) == http.StatusNotFound { // a new user has no role yet
		v.pageErr = nil
	}
	b := profileBody{Admin: v.user.Kind == bus.KindAdmin, Groups: v.user.Groups, Grants: access.Grants}
	for _, g := range access.Grants {
		b.Roles = append(b.Roles, g.Roles...)
	}
	slices.Sort(b.Roles)
	b.Roles = slices.Compact(b.Roles)
	return page{Name: "me", Title: v.user.Name, Command: "penstock access " + v.user.Name, Body: b}
}
