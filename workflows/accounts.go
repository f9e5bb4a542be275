package workflows

import (
	"regexp"
	"strings"
)

// publicHosts maps each kind of Git provider to the host of its public service, which
// an account identity omits. Gitea has none.
var publicHosts = map[string]string{"github": "github.com", "gitlab": "gitlab.com", "bitbucket": "bitbucket.org", "gitea": ""}

// Account returns the identity of a Git provider account: "github:4711" on the public
// service, and "gitlab:git.acme.example/12" on a self-hosted one, whose IDs are
// unrelated.
func Account(kind, host, id string) string {
	if host = strings.ToLower(host); host == "" || host == publicHosts[kind] {
		return kind + ":" + id
	}
	return kind + ":" + host + "/" + id
}

// splitAccount splits an account identity. ok is false for other kinds of identities.
func splitAccount(identity string) (kind, host, id string, ok bool) {
	kind, id, _ = strings.Cut(identity, ":")
	host, ok = publicHosts[kind]
	if before, after, found := strings.Cut(id, "/"); found {
		host, id = before, after
	}
	return kind, host, id, ok
}

// accountID matches the stable IDs of accounts: a number or, on Bitbucket Cloud, an
// Atlassian account ID or a UUID.
var accountID = regexp.MustCompile(`^([1-9][0-9]*|[0-9a-f]{24}|[0-9a-z]+:[0-9a-f:-]{36,}|\{[0-9a-f-]{36}\})$`)

// IsAccount reports whether a canonical identity is a Git provider account with a
// stable ID.
func IsAccount(identity string) bool {
	_, _, id, ok := splitAccount(identity)
	return ok && accountID.MatchString(id)
}

// privateAddresses lists the private commit addresses that contain the account's ID.
// The groups are the ID and the provider's host.
var privateAddresses = []struct {
	kind    string
	pattern *regexp.Regexp
}{
	{"github", regexp.MustCompile(`^git:([1-9][0-9]*)\+[^@]+@users\.noreply\.([^@/]+)$`)},
	{"gitlab", regexp.MustCompile(`^git:([1-9][0-9]*)-[^@]+@users\.noreply\.([^@/]+)$`)},
	{"gitea", regexp.MustCompile(`^git:([1-9][0-9]*)\+[^@]+@noreply\.([^@/]+)$`)},
}

// AuthorIdentity returns the canonical identity of an author. For a private commit
// address that contains an account ID, that is the account.
func AuthorIdentity(identity string) string {
	identity = Identity(identity)
	if !strings.Contains(identity, "noreply.") {
		return identity
	}
	for _, a := range privateAddresses {
		// On GitHub, "12-ana" is a login, not an ID.
		if m := a.pattern.FindStringSubmatch(identity); m != nil && (a.kind == "github" || m[2] != publicHosts["github"]) {
			return Account(a.kind, m[2], m[1])
		}
	}
	return identity
}

// LoginAddress returns the identity of the private commit address that contains only
// an account's login, as Forgejo, older versions of Gitea and older GitHub accounts
// use it. It returns "" for other providers.
func LoginAddress(account, login string) string {
	switch kind, host, _, _ := splitAccount(account); {
	case login == "" || host == "":
	case kind == "github":
		return Identity("git:" + login + "@users.noreply." + host)
	case kind == "gitea":
		return Identity("git:" + login + "@noreply." + host)
	}
	return ""
}

// UserByAuthor returns the user that a commit address or an account belongs to, or "".
// A private commit address and its account are interchangeable here. Use
// UserByIdentity to authenticate a user.
func (c *Catalog) UserByAuthor(identity string) string {
	index := c.identityIndex()
	if user := index.userByIdentity[Identity(identity)]; user != "" {
		return user
	}
	account := AuthorIdentity(identity)
	if user := index.userByIdentity[account]; user != "" {
		return user
	}
	return index.userByPrivateAddress[account]
}
