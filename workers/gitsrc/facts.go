package gitsrc

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Facts returns what a task reports to the engine about its source, as
// described in docs/protocol.md.
func (c *Checkout) Facts() map[string]any {
	facts := map[string]any{"subject": c.Subject, "commit": c.Commit}
	if !c.Committed.IsZero() {
		facts["committedAt"] = c.Committed.UTC().Format(time.RFC3339)
	}
	if c.Located {
		facts["branch"], facts["tag"] = c.Branch, c.Tag
	}
	if c.Authors != nil { // unknown authors must not look like an empty list
		facts["authors"], facts["commits"] = c.Authors, c.Commits
	}
	if reason := cmp.Or(c.Unknown, c.Whole); reason != "" {
		facts["authorsReason"] = reason
	}
	// Add the facts in priority order, because each one gets only the space that the
	// earlier ones leave.
	if c.Ancestry != nil {
		addAncestry(facts, *c.Ancestry)
	}
	if len(c.newCommits) > 0 {
		addFact(facts, events.FactNewCommits, abbreviateCommits(c.newCommits))
	}
	if c.Times != nil {
		addFact(facts, events.FactCommitTimes, c.Times)
	}
	if c.History != nil {
		addHistory(facts, *c.History)
	}
	return facts
}

// maxFactsSize limits the facts, including the history, in bytes of JSON. A
// result with more than 16 KiB of facts is rejected.
const maxFactsSize = 15 << 10

// addHistory adds as much of the commit history to facts as fits within
// maxFactsSize.
func addHistory(facts map[string]any, h events.CommitHistory) {
	for ; len(h.Commits) > 0; h.Commits, h.More = h.Commits[:len(h.Commits)-1], true {
		for i := range h.Commits {
			for k, p := range h.Commits[i].Parents {
				if p >= len(h.Commits) {
					h.Commits[i].Parents[k] = -1
				}
			}
		}
		if addFact(facts, events.FactHistory, h) {
			return
		}
	}
}

// addAncestry adds the ancestry to facts, with as many ancestors as fit within
// maxFactsSize.
func addAncestry(facts map[string]any, a events.CommitAncestry) {
	for !addFact(facts, events.FactAncestry, a) && a.Ancestors != "" {
		a.Ancestors = a.Ancestors[:len(a.Ancestors)/events.AncestorDigits/2*events.AncestorDigits]
	}
}

// addFact adds a value to facts as plain JSON and reports whether it fits within
// maxFactsSize.
func addFact(facts map[string]any, name string, value any) bool {
	var plain any
	p, err := json.Marshal(value)
	if err != nil || json.Unmarshal(p, &plain) != nil {
		return false
	}
	facts[name] = plain
	if all, err := json.Marshal(facts); err == nil && len(all) <= maxFactsSize {
		return true
	}
	delete(facts, name)
	return false
}

// abbreviateCommits returns the value of the fact events.FactNewCommits.
func abbreviateCommits(commits []string) (list []string) {
	for _, commit := range commits {
		if prefix := events.NewCommitPrefix(commit); len(list) < events.MaxNewCommits && !slices.Contains(list, prefix) {
			list = append(list, prefix)
		}
	}
	return list
}
