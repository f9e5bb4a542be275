package env

import (
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Whoever opened a pull request is an author of every run that deploys its merge commit.
// That run may start much later, so the opener is stored in an Author aggregate, which
// outlives the event.

const mergedEventPrefix = "dev.cdevents.change.merged."

// sendMerge stores the opener of a merged pull request, whether or not a trigger matches.
func (m *triggerMatcher) sendMerge(ev *events.Event, scope map[string]any) {
	opener, commit := openerOf(scope), strings.ToLower(providerField(scope, "commit"))
	if opener == nil || !strings.HasPrefix(ev.Type, mergedEventPrefix) || commit == "" {
		return
	}
	merge := record.Merge{Commit: events.NewCommitPrefix(commit), Opener: opener.ID}
	id := record.Derive("merge", merge.Commit, merge.Opener)
	m.event.Outbox = append(m.event.Outbox, record.Send{To: record.Author, ID: id, Input: record.Input{
		ID: record.Derive("send", "event", m.publisher, ev.Source, ev.ID, id), Kind: record.InMerged, By: m.publisher, Merges: []record.Merge{merge}}})
}

func storeMerge(prev *Author, merge record.Merge, now int64) Transition {
	if prev != nil {
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	return Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: &Author{Now: now, Merge: merge}}
}
