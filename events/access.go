package events

import "time"

// VerbAccess queries permissions: AskAccess → Access. Querying anyone other than the
// caller requires unrestricted run.read.
const VerbAccess = "access.read"

// AskAccess lists permissions or, if an action is given, checks whether it is
// allowed.
type AskAccess struct {
	Who    string `json:"who,omitempty" validate:"max=2000"`   // a user or a definition source. Defaults to the caller if an action is given, and otherwise to everyone
	Action string `json:"action,omitempty" validate:"max=100"` // the action to check, as written in Roles
	Thing  string `json:"thing,omitempty" validate:"max=500"`  // the resource: a workflow, an environment, or KIND/NAME of a definition; * means all
	// At is the time to evaluate, using the definitions and credentials that were active
	// then.
	At time.Time `json:"at,omitzero"`
	// Actions are several actions to check together; Cannot lists those that are denied.
	// This is faster, because it does not look up in the audit log when each permission
	// was granted.
	Actions []string `json:"actions,omitempty" validate:"max=20,dive,max=100"`
	// Wide requests a list of the permissions that grant more than they state because
	// the installation has no owner, instead of the usual result.
	Wide bool `json:"wide,omitempty"`
}

// Access is the result of a permission query.
type Access struct {
	Definitions string  `json:"definitions"`       // digest of the definitions that were evaluated
	Allowed     *bool   `json:"allowed,omitempty"` // whether the requested action is allowed
	Why         string  `json:"why,omitempty"`     // the deciding or closest permission, and who is allowed
	Grants      []Grant `json:"grants,omitempty"`  // the matching permissions; for an action, the one that allows it
	Wide        []Wide  `json:"wide,omitempty"`    // overly broad permissions; set only for penstock access --wide
	// Cannot maps each denied action of the request to the reason.
	Cannot map[string]string `json:"cannot,omitempty"`
}

// VerbMe identifies the caller: nothing → Me.
const VerbMe = "access.me"

// Me is the caller's identity and permissions.
type Me struct {
	Name       string     `json:"name"`                // the user's name in roles and runs
	Credential string     `json:"credential"`          // name of the credential used
	Kind       string     `json:"kind"`                // "user" or "admin"
	Roles      []string   `json:"roles"`               // the user's roles
	Groups     []string   `json:"groups,omitempty"`    // the user's groups, as verified at sign-in
	Grants     []Grant    `json:"grants,omitempty"`    // the user's permissions
	ExpiresAt  *time.Time `json:"expiresAt,omitempty"` // when the credential expires; omitted if it does not

	ReportedGroups []string `json:"reportedGroups,omitempty"` // all groups from the latest sign-in, including those without a role
	GroupsProblem  string   `json:"groupsProblem,omitempty"`  // why the groups are unknown: "overage" or "unavailable"

	ReadsEverything bool `json:"readsEverything,omitempty"` // whether the user may read all runs and the audit log
}

// Wide is a permission that grants more than it states.
type Wide struct {
	What string   `json:"what"`           // the permission and what it effectively grants
	Used []string `json:"used,omitempty"` // uses in the last 90 days that went beyond what the permission states
	Keep string   `json:"keep,omitempty"` // a permission that would grant those uses explicitly
}

// Kinds of permission holders. A permission that is built into a credential has the
// kind of that credential.
const (
	GrantPerson = "person"
	GrantGroup  = "group"  // a login group
	GrantSource = "source" // a definition source
	GrantPool   = "pool"   // a worker pool
)

// Grant is one permission and its holder.
type Grant struct {
	Who    string     `json:"who"`              // the holder
	Kind   string     `json:"kind"`             // kind of holder: person, group (a login group), source (a definition source), pool (a worker pool), or the kind of the credential that grants it
	May    []string   `json:"may"`              // allowed actions, as written in Roles; * means all
	For    string     `json:"for,omitempty"`    // description of the resources that it is limited to; omitted if it is unrestricted
	Roles  []string   `json:"roles,omitempty"`  // the roles through which a user holds it
	File   string     `json:"file,omitempty"`   // the file that defines it
	Line   int        `json:"line,omitempty"`   // line number in that file
	Source string     `json:"source,omitempty"` // the definition source of that file
	Since  *time.Time `json:"since,omitempty"`  // when it was granted, if known
}
