package record

// Account is an account at a Git provider.
type Account struct {
	ID    string `json:"id"`              // its identity, such as "github:4711"
	Login string `json:"login,omitempty"` // its login at the time of the event
}

// Sender is the account that caused an incoming event, as a connected Git provider
// reported it.
type Sender struct {
	Account string `json:"account"`
	Revoked bool   `json:"revoked,omitempty"` // the credential of the account's user was revoked
}

// Identification states who an author is whom no Roles document lists. It applies to
// all runs.
type Identification struct {
	Author string `json:"author"`        // a commit address or an account; see workflows.AuthorIdentity
	As     string `json:"as"`            // events.AuthorUser, events.AuthorExternal or events.AuthorBot
	User   Person `json:"user,omitzero"` // set for events.AuthorUser
	Reason string `json:"why,omitempty"` // By's comment
	By     Person `json:"by"`            // counts as an author of this author's changes, unless ConfirmedBy is set
	V      int64  `json:"v,omitempty"`   // version of the record that stored it

	ConfirmedBy string `json:"confirmedBy,omitempty"` // another user who made the same statement
}

// Person is a user's name with the identities that the user had at the time, by which
// the user is recognized after a rename.
type Person struct {
	Name       string   `json:"name"`
	Identities []string `json:"identities,omitempty"`
}
