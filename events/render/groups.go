package render

import "github.com/penstock-cd/penstock/events"

// GroupsProblem explains why a user's groups are unknown. It returns "" if they are known.
func GroupsProblem(code string) string {
	switch code {
	case "":
		return ""
	case events.GroupsOverage:
		return "the identity provider sent no groups because the account has too many; an administrator can configure it to send only the groups assigned to Penstock"
	}
	return "the identity provider did not return the groups at the last sign-in; sign in again, or see the server's log"
}
