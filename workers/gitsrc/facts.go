package gitsrc

import (
	"cmp"
	"encoding/json"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Facts are what a task tells the engine of its source: docs/protocol.md names them.
func (c *Checkout) Facts() map[string]any {
	facts := map[string]any{"subject": c.Subject, "commit": c.Commit}
	if !c.Committed.IsZero() {
		facts["committedAt"] = c.Committed.UTC().Format(time.RFC3339)
	}
	if c.Located {
		facts["branch"], facts["tag"] = c.Branch, c.Tag
	}
	if c.Authors != nil { // unknown must not look like nobody
		facts["authors"], facts["commits"] = c.Authors, c.Commits
	}
	if reason := cmp.Or(c.Unknown, c.Whole); reason != "" {
		facts["authorsReason"] = reason
	}
	// In order of priority: each gets the room that the earlier ones leave.
	if c.Ancestry != nil {
		addAncestry(facts, *c.Ancestry)
	}
	if c.Times != nil {
		addFact(facts, events.FactCommitTimes, c.Times)
	}
	if c.History != nil {
		addHistory(facts, *c.History)
	}
	return facts
}

// factsRoom is how many bytes of JSON the facts may have with the history in
// them: a result with more than 16 KiB would be refused.
const factsRoom = 15 << 10

// addHistory adds as much of the history as there is room for.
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

// addAncestry adds the ancestry, with as many ancestors as there is room for.
func addAncestry(facts map[string]any, a events.CommitAncestry) {
	for !addFact(facts, events.FactAncestry, a) && a.Ancestors != "" {
		a.Ancestors = a.Ancestors[:len(a.Ancestors)/events.AncestorDigits/2*events.AncestorDigits]
	}
}

// addFact adds a value as plain JSON and reports whether it fits.
func addFact(facts map[string]any, name string, value any) bool {
	var plain any
	p, err := json.Marshal(value)
	if err != nil || json.Unmarshal(p, &plain) != nil {
		return false
	}
	facts[name] = plain
	if all, err := json.Marshal(facts); err == nil && len(all) <= factsRoom {
		return true
	}
	delete(facts, name)
	return false
}
