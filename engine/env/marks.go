package env

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// maxMarks is the maximum number of marks that can flag one artifact as bad.
const maxMarks = 20

// Marks is the state of an aggregate that holds the marks that flag one artifact as
// bad. It does not check permissions. The service does, because only the service
// knows which environments a user's permissions cover.
type Marks struct {
	Now   int64         `json:"t"`
	Marks []record.Mark `json:"marks,omitempty"`
	Seen  []string      `json:"seen,omitempty"` // IDs of the latest commands, to detect retries
}

// Summary returns the parts of the state that are stored in the record header.
func (m *Marks) Summary() record.Summary { return record.Summary{} }

func loadMarks(state []byte) (*Marks, error) {
	var m Marks
	return &m, json.Unmarshal(state, &m)
}

func stepMarks(digest string, prev *Marks, v int64, in record.Input, now int64) Transition {
	if in.Kind != record.InMark && in.Kind != record.InUnmark || !in.Complete() {
		return Transition{Answer: invalidInput("an artifact", in), State: prev}
	}
	m := &Marks{Now: now}
	if prev != nil {
		m = &Marks{Now: max(now, prev.Now), Marks: slices.Clone(prev.Marks), Seen: slices.Clone(prev.Seen)}
	}
	if slices.Contains(m.Seen, in.ID) {
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	apply, eventType := m.add, events.ArtifactMarked
	if in.Kind == record.InUnmark {
		apply, eventType = m.clear, events.ArtifactUnmarked
	}
	mark := *in.Mark
	mark.Digest, mark.At = digest, m.Now
	if code, reason := apply(mark); reason != "" {
		return Transition{Answer: record.Answer{Status: events.StatusError, Code: code, Reason: reason}, State: prev}
	}
	m.Seen = append(m.Seen[max(0, len(m.Seen)-2*maxMarks):], in.ID)
	event := record.Emitted{Type: eventType, Data: events.Happening{Artifact: digest, Environments: mark.Environments, By: mark.By, Reason: mark.Reason, Record: v}}
	return Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, Events: []record.Emitted{event}, State: m}
}

// add adds a mark. It replaces an earlier mark by the same user for the same
// environments.
func (m *Marks) add(mark record.Mark) (code, reason string) {
	m.Marks = slices.DeleteFunc(m.Marks, func(o record.Mark) bool { return o.By == mark.By && slices.Equal(o.Environments, mark.Environments) })
	if len(m.Marks) >= maxMarks {
		return events.CodeConflict, fmt.Sprintf("%s already has %d marks; clear them first", events.ShortArtifact(mark.Digest), maxMarks)
	}
	m.Marks = append(m.Marks, mark)
	return "", ""
}

// clear removes the marks whose environments are all covered by the request.
func (m *Marks) clear(request record.Mark) (code, reason string) {
	artifact, before := events.ShortArtifact(request.Digest), len(m.Marks)
	if before == 0 {
		return events.CodeNotFound, artifact + " is not marked as bad"
	}
	m.Marks = slices.DeleteFunc(m.Marks, func(o record.Mark) bool {
		return len(request.Environments) == 0 ||
			len(o.Environments) > 0 && !slices.ContainsFunc(o.Environments, func(name string) bool { return !request.Covers(name) })
	})
	if len(m.Marks) == before {
		return events.CodeDenied, fmt.Sprintf("%s marked %s for environments that %s may not hold; ask someone with environment.hold for all of them", m.Marks[0].By, artifact, request.By)
	}
	return "", ""
}
