package webhook

import (
	"cmp"
	"net/url"
	"strconv"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workflows"
)

// setAccounts sets the accounts of the user who caused the event and of the user who
// opened its pull request.
func (e *Event) setAccounts(p forgeapi.Payload) {
	var user, opener string
	switch e.Forge {
	case connect.GitLab:
		user = cmp.Or(accountNumber(p, "user_id"), accountNumber(p, "user.id"))
		if opener = accountNumber(p, "merge_request.author_id"); p.Text("object_kind") == "merge_request" {
			opener = accountNumber(p, "object_attributes.author_id")
		}
		if opener != "" && opener == user { // GitLab sends only the ID of the author
			e.OpenedBy = e.User
		}
	case connect.Bitbucket:
		user = cmp.Or(cloudAccountID(p.In("actor")), accountNumber(p, "actor.id"))
		cloud := cloudAccountID(p.In("pullrequest.author"))
		opener, e.OpenedBy = cmp.Or(cloud, accountNumber(p, "pullRequest.author.user.id")), cmp.Or(cloud, p.Text("pullRequest.author.user.name"))
	default:
		change := p.In("pull_request")
		if change == nil && p.At("issue.pull_request") != nil {
			change = p.In("issue")
		}
		user, opener, e.OpenedBy = accountNumber(p, "sender.id"), accountNumber(change, "user.id"), change.Text("user.login")
	}
	e.UserID, e.OpenedByID = e.account(user), e.account(opener)
}

// account returns the identity of an account at the event's provider, or "" if id is
// empty.
func (e *Event) account(id string) string {
	page, err := url.Parse(e.Page)
	if id == "" || err != nil {
		return ""
	}
	return workflows.Account(e.Forge, page.Hostname(), id)
}

// accountNumber returns the ID at a path, or "". Gitea uses negative IDs for deleted and
// system users.
func accountNumber(p forgeapi.Payload, path string) string {
	if id := p.Int(path); id > 0 {
		return strconv.FormatInt(id, 10)
	}
	return ""
}

// cloudAccountID returns the ID of a Bitbucket Cloud account. Its nickname is neither
// unique nor stable.
func cloudAccountID(account forgeapi.Payload) string {
	return cmp.Or(account.Text("account_id"), account.Text("uuid"))
}
