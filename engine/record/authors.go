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

// Merge states who opened the pull request that a commit merged.
type Merge struct {
	Commit string `json:"commit"` // abbreviated by events.NewCommitPrefix
	Opener string `json:"opener"` // an account's identity, such as "github:4711"
}

// CommitRange describes the commits for which a build determined the authors.
type CommitRange struct {
	Repository string            `json:"repository,omitempty"`
	Commit     string            `json:"commit"`          // the commit that was built
	Since      map[string]string `json:"since,omitempty"` // by environment: the live commit that it was compared with
	New        []string          `json:"new,omitempty"`   // see events.FactNewCommits
}

// Regression states that an environment's live commit is not known to contain the commit
// that a build was compared with, typically after a rollback.
type Regression struct {
	Environment string `json:"env"`
	Was         string `json:"was"`
	Live        string `json:"live"`
}
