package workflows

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Roles defines users, their roles and the permissions of those roles.
type Roles struct {
	Metadata Metadata  `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     RolesSpec `yaml:"spec" json:"spec"`
	Origin   Origin    `yaml:"-" json:"origin"`
}

// RolesSpec is the body of a Roles document.
type RolesSpec struct {
	Users       map[string]*User `yaml:"users" json:"users,omitempty" validate:"dive"`
	Roles       map[string]*Role `yaml:"roles" json:"roles,omitempty" validate:"dive"`
	Permissions []*Permission    `yaml:"permissions" json:"permissions,omitempty" validate:"dive"`
}

// User is a person or a bot. Its key is its name.
type User struct {
	Identities []string  `yaml:"identities" json:"identities,omitempty"` // "git:<e-mail>", "github:<account ID>", "penstock:<another credential, or a former name>", "slack:…", "oidc:…"
	CI         []*CIJobs `yaml:"ci" json:"ci,omitempty" validate:"dive"` // CI jobs that may sign in as this user
}

// Role is a set of users and groups.
type Role struct {
	Users  []string `yaml:"users" json:"users,omitempty"`   // users who have the role
	Groups []string `yaml:"groups" json:"groups,omitempty"` // identity provider groups that have the role, such as "oidc:release-managers"
}

// RolesOf returns the sorted roles that a user has under any of their names. groups
// are the user's verified login groups, such as "oidc:release-managers".
func (c *Catalog) RolesOf(user string, groups ...string) []string {
	held, names := map[string]bool{}, c.NamesOf(user)
	for _, doc := range c.Roles {
		for name, role := range doc.Spec.Roles {
			if slices.ContainsFunc(role.Users, func(u string) bool { return slices.Contains(names, u) }) ||
				slices.ContainsFunc(groups, func(g string) bool { return slices.Contains(role.Groups, g) }) {
				held[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(held))
}

// Holders returns the sorted users who are listed in a role. It does not include
// group members.
func (c *Catalog) Holders(role string) []string {
	var users []string
	for _, doc := range c.Roles {
		if r := doc.Spec.Roles[role]; r != nil {
			for _, name := range r.Users {
				users = append(users, c.Person(name))
			}
		}
	}
	slices.Sort(users)
	return slices.Compact(users)
}

// HeldByGroups reports whether a role is assigned to any identity provider group.
func (c *Catalog) HeldByGroups(role string) bool {
	return slices.ContainsFunc(c.Roles, func(doc *Roles) bool {
		r := doc.Spec.Roles[role]
		return r != nil && len(r.Groups) > 0
	})
}

// credentialKind is the prefix of an identity that names a credential: an additional
// one, or one issued under the user's former name.
const credentialKind = "penstock:"

// Identity returns the canonical form of an identity. The kind before the colon is
// case-insensitive. So is a Git address, which may also be written as "Ana
// <ana@acme.example>".
func Identity(id string) string {
	kind, name, ok := strings.Cut(id, ":")
	if !ok {
		return strings.TrimSpace(id)
	}
	kind, name = strings.ToLower(strings.TrimSpace(kind)), strings.TrimSpace(name)
	if kind == "git" {
		if _, address, ok := strings.Cut(name, "<"); ok {
			name, _, _ = strings.Cut(address, ">")
		}
		name = strings.ToLower(strings.TrimSpace(name))
	}
	if kind, host, account, ok := splitAccount(kind + ":" + name); ok {
		return Account(kind, host, account)
	}
	if strings.HasPrefix(id, kind+":") && id[len(kind)+1:] == name {
		return id
	}
	return kind + ":" + name
}

// identityIndex maps canonical identities to user names.
type identityIndex struct {
	builtFrom      []*Roles
	userByIdentity map[string]string

	userByPrivateAddress map[string]string // by the account in a private commit address that a user lists
}

// IndexPeople builds the index that UserByIdentity uses. The index is valid as long
// as c.Roles does not change.
func (c *Catalog) IndexPeople() {
	p := identityIndex{slices.Clone(c.Roles), map[string]string{}, map[string]string{}}
	for _, doc := range c.Roles {
		for _, name := range slices.Sorted(maps.Keys(doc.Spec.Users)) {
			u := doc.Spec.Users[name]
			if u == nil {
				continue
			}
			for _, id := range u.Identities {
				if id = Identity(id); p.userByIdentity[id] == "" { // if two users share an identity, the first wins
					p.userByIdentity[id] = name
				}
				if account := AuthorIdentity(id); account != id && p.userByPrivateAddress[account] == "" {
					p.userByPrivateAddress[account] = name
				}
			}
		}
	}
	c.identities = p
}

// UserByIdentity returns the name of the user with an identity such as
// "git:ana@acme.example", or "" if there is none. Identities are compared as in
// Identity.
func (c *Catalog) UserByIdentity(identity string) string {
	return c.identityIndex().userByIdentity[Identity(identity)]
}

// identityIndex returns the index of the current Roles.
func (c *Catalog) identityIndex() identityIndex {
	if !slices.Equal(c.identities.builtFrom, c.Roles) {
		other := Catalog{Roles: c.Roles}
		other.IndexPeople()
		return other.identities
	}
	return c.identities
}

// IdentitiesOf returns the canonical identities of a user.
func (c *Catalog) IdentitiesOf(user string) []string {
	var ids []string
	for _, doc := range c.Roles {
		if u := doc.Spec.Users[user]; u != nil {
			for _, id := range u.Identities {
				ids = append(ids, Identity(id))
			}
		}
	}
	return ids
}

// Person returns the user that a credential name belongs to: the user with that
// name, or else the one with the identity "penstock:NAME". Otherwise it returns
// name.
func (c *Catalog) Person(name string) string {
	if strings.Contains(name, ":") { // "event:git" is not a credential
		return name
	}
	for _, doc := range c.Roles {
		if _, ok := doc.Spec.Users[name]; ok {
			return name
		}
	}
	return cmp.Or(c.UserByIdentity(credentialKind+name), name)
}

// NamesOf returns all names of a user, with the current name first.
func (c *Catalog) NamesOf(name string) []string {
	names := []string{c.Person(name)}
	for _, id := range c.IdentitiesOf(names[0]) {
		if other, ok := strings.CutPrefix(id, credentialKind); ok {
			names = append(names, other)
		}
	}
	return names
}

// roleNames returns the sorted names of all roles.
func (c *Catalog) roleNames() []string {
	all := map[string]bool{AdministratorR: true}
	for _, doc := range c.Roles {
		for name := range doc.Spec.Roles {
			all[name] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// checkRoles checks the users, roles and permissions of a Roles document.
func (k *docChecker) checkRoles(doc *Roles) {
	type owner struct{ name, as string } // as is the identity as written
	owners := map[string]owner{}
	for _, other := range k.catalog.Roles {
		if other == doc {
			continue
		}
		for name, u := range other.Spec.Users {
			for _, id := range u.Identities {
				owners[Identity(id)] = owner{name, id}
			}
		}
	}
	for _, name := range sortedKeys(doc.Spec.Users) {
		for i, jobs := range doc.Spec.Users[name].CI {
			k.checkCIJobs(indexPath(Join("spec.users", name)+".ci", i), jobs)
		}
		for i, id := range doc.Spec.Users[name].Identities {
			at := indexPath(Join("spec.users", name)+".identities", i)
			same := Identity(id)
			if !strings.Contains(strings.Trim(id, ":"), ":") {
				k.errorAtValue(at, "bad-identity", `use KIND:NAME, such as "git:ana@acme.example"`, "invalid identity %q", id)
			} else if address, ok := strings.CutPrefix(same, "git:"); ok && (!strings.Contains(address, "@") || strings.ContainsAny(address, " \t")) {
				k.warnAtKey(at, "identity-without-address", `use the address that git log shows: "git:ana@acme.example"`,
					"%q has no email address, so no commits are attributed to %s, who could then approve their own change", id, name)
			} else if _, _, _, account := splitAccount(same); account && !IsAccount(same) {
				k.warnAtKey(at, "identity-without-id", `use the account's ID, as in the userId of its events: "github:4711", or "gitlab:git.acme.example/12" if self-hosted`,
					"%q is not an account ID, so it matches no one", id)
			}
			if o, taken := owners[same]; taken && o.name != name {
				// If two users spell the same identity differently, only warn, because older
				// releases compared identities exactly and accepted that.
				k.errorAtValue(at, "identity-of-two", "an identity can belong to only one user", "%s is also an identity of %s", id, o.name).Warning = o.as != id
			} else if other, ok := strings.CutPrefix(same, credentialKind); ok && other != name && k.catalog.Person(other) == other {
				k.errorAtValue(at, "identity-of-two", "an identity can belong to only one user", "%q is already a separate user", other)
			}
			owners[same] = owner{name, id}
		}
	}
	if doc.Spec.Roles[AdministratorR] != nil {
		k.errorAtKey(Join("spec.roles", AdministratorR), "reserved-name", "choose another name, and give the role what it needs under permissions",
			"role %q is reserved for administrator credentials", AdministratorR)
	}
	for i, p := range doc.Spec.Permissions {
		k.checkPermission(indexPath("spec.permissions", i), p)
	}
}

// checkPermission checks the subjects, actions and limits of a permission.
func (k *docChecker) checkPermission(at string, p *Permission) {
	switch {
	case p.Roles == nil && p.Sources == nil && p.Pools == nil:
		k.reportMissingKey(at, "roles", "add roles, sources or pools")
	case p.Roles != nil && (p.Sources != nil || p.Pools != nil) || p.Sources != nil && p.Pools != nil:
		k.errorAtKey(at, "too-many-keys", "add a separate permission for each", "a permission can have only one of roles, sources and pools")
	case p.Roles != nil && len(p.Roles) == 0:
		k.errorAtKey(at+".roles", "too-few", "", "roles must not be empty")
	}
	if p.Roles == nil && len(p.Allow) > 0 && (p.Sources != nil || p.Pools != nil) {
		k.errorAtKey(at+".allow", "misplaced-key", "remove allow", "allow is valid only with roles; for sources and pools, the limits define what is allowed")
	}
	if p.Roles != nil && len(p.Allow) == 0 {
		k.reportMissingKey(at, "allow", "add a list of actions, such as allow: [run.start]")
	}
	for i, role := range p.Roles {
		k.requireKnownName(indexPath(at+".roles", i), refRole, role, k.roleNames())
	}
	for i, action := range p.Allow {
		k.requireKnownName(indexPath(at+".allow", i), refAction, action, Actions())
	}
	k.checkPermissionLimits(at, p)
}

// checkPermissionLimits reports limits that are invalid or misleading.
func (k *docChecker) checkPermissionLimits(at string, p *Permission) {
	if p.Workflows != nil && len(p.Workflows) == 0 {
		k.warnAtKey(at+".workflows", "empty-means-all", "remove the key, or list workflows", "an empty list of workflows matches all workflows")
	}
	for i, pattern := range p.Definitions {
		kind, name, ok := strings.Cut(pattern, "/")
		if !ok || name == "" || !slices.ContainsFunc(append(Kinds(), kindEvent), func(known string) bool { return Match(kind, known) }) {
			k.errorAtValue(indexPath(at+".definitions", i), "unknown-kind", cmp.Or(suggestName(kind, Kinds()), ""), "%q matches no definitions; use KIND/NAME, such as Workflow/shop-*", pattern)
		}
	}
	for i, pattern := range p.Environments {
		_, in, flags := CutFlagPlace(pattern) // '*@production' matches the flags in production
		if all := sortedKeys(k.catalog.Environments); len(all) > 0 && !slices.ContainsFunc(all, func(name string) bool { return Match(pattern, name) || flags && Match(in, name) }) {
			k.warnAtKey(indexPath(at+".environments", i), "matches-nothing", suggestName(pattern, all), "no environment matches %q", pattern)
		}
	}
	if beyond := p.Beyond(); len(beyond) > 0 && !slices.Contains(p.Allow, ActEverything) {
		k.warnAtKey(at, "wider-than-it-looks", "also limit it by environments or definitions, or move those actions to a separate permission",
			"this permission is limited to workflows, so it does not allow %s, except on a server without an owner, where it allows that everywhere", strings.Join(beyond, " and "))
	}
}
