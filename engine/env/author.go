package env

import (
	"encoding/json"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Author is the state of an aggregate that holds the identification of one commit
// address or account, or the opener of one merged pull request. The service checks permissions.
type Author struct {
	Now            int64                 `json:"t"`
	Identification record.Identification `json:"identification"`
	Seen           []string              `json:"seen,omitempty"` // IDs of the latest commands, to detect retries
	Merge          record.Merge          `json:"merge,omitzero"`
}

// maxAuthorCommands is how many command IDs an Author keeps.
const maxAuthorCommands = 20

// AuthorID returns the ID of the aggregate for an author's canonical identity.
func AuthorID(author string) string { return record.Derive("author", author) }

// Summary returns the parts of the state that are stored in the record header.
func (a *Author) Summary() record.Summary { return record.Summary{} }

func loadAuthor(state []byte) (*Author, error) {
	var a Author
	return &a, json.Unmarshal(state, &a)
}

// stepAuthor stores an identification. The same statement by a second user confirms the
// first, and a different statement replaces it.
func stepAuthor(cat *workflows.Catalog, prev *Author, v int64, in record.Input, now int64) Transition {
	if in.Kind == record.InMerged && in.Complete() {
		return storeMerge(prev, in.Merges[0], now)
	}
	if in.Kind != record.InIdentify || !in.Complete() {
		return Transition{Answer: invalidInput("an author", in), State: prev}
	}
	var old Author
	if prev != nil {
		old = *prev
	}
	was, next := old.Identification, in.Identified[0]
	same := was.As == next.As && (next.As != events.AuthorUser || slices.Contains(run.CurrentNames(cat, was.User), next.User.Name))
	if slices.Contains(old.Seen, in.ID) || same && (was.ConfirmedBy != "" || slices.Contains(run.CurrentNames(cat, was.By), next.By.Name)) {
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	if same {
		was.ConfirmedBy = next.By.Name
		next = was
	}
	next.V = v
	seen := append(slices.Clone(old.Seen[max(0, len(old.Seen)+1-maxAuthorCommands):]), in.ID)
	return Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: &Author{Now: max(now, old.Now), Identification: next, Seen: seen}}
}
