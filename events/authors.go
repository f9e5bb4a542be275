package events

// VerbIdentifyAuthor takes an IdentifyAuthor and returns nothing.
const VerbIdentifyAuthor = "author.identify"

// Values of IdentifyAuthor.As.
const (
	AuthorUser     = "user"     // a user in Roles
	AuthorExternal = "external" // a person who is not a user
	AuthorBot      = "bot"
)

// IdentifyAuthor states, for all runs, who an author is whom no Roles document lists.
type IdentifyAuthor struct {
	ID     string `json:"id" validate:"required,max=100"`
	Author string `json:"author" validate:"required,max=400"`             // git: followed by an email address, or an account such as github:4711
	As     string `json:"as" validate:"required,oneof=user external bot"` // user, external or bot
	User   string `json:"user,omitempty" validate:"max=100"`              // the user's name, if as is user
	Reason string `json:"reason,omitempty" validate:"max=500"`            // how you know
}
