package console

import (
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// profileBody is the data for the signed-in user's profile page.
type profileBody struct {
	events.Me
	Admin         bool   // the user signed in with an administrator credential
	HasProvider   bool   // the server has an OpenID provider
	GroupsWarning string // why the groups are unknown
}

// profilePage requires no permission, so that a user without a role can see their groups
// and sign out.
func profilePage(v *userRequest) page {
	me := queryRequired[events.Me](v, events.VerbMe, struct{}{})
	me.Roles = slices.DeleteFunc(me.Roles, func(role string) bool { return role == workflows.AdministratorR })
	b := profileBody{Me: me, Admin: v.user.Kind == bus.KindAdmin, HasProvider: v.console.provider != nil, GroupsWarning: toSentence(render.GroupsProblem(me.GroupsProblem))}
	return page{Name: "me", Title: v.user.Name, NoRole: v.hasNoRole(), Command: "penstock access " + v.user.Name, Body: b}
}
