package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// statusBanner is the message at the top of a run's page. It explains the run's
// status and who can unblock it.
type statusBanner struct {
	Tone, Icon string
	Strong     string
	More       []string
	Until      *time.Time
}

func newStatusBanner(b *runBody) statusBanner {
	if b.Run.Status == "done" {
		return finishedRunBanner(b)
	}
	reasons := b.Run.Waiting
	if i := slices.IndexFunc(reasons, func(w events.WaitReason) bool { return w.What == "approval" }); i > 0 {
		reasons = append([]events.WaitReason{reasons[i]}, slices.Delete(slices.Clone(reasons), i, i+1)...)
	}
	if len(reasons) == 0 {
		return statusBanner{Tone: "work", Icon: "work", Strong: "State " + b.Run.State + " is still running."}
	}
	first := reasons[0]
	s := statusBanner{Tone: "still", Icon: "clock", Strong: describeWait(first), Until: first.Until}
	switch first.What {
	case "approval":
		s.Tone, s.Icon = "people", "person"
		if missing := describeMissingApprovers(first.Seats); missing != "" {
			s.Strong = "Needs " + missing + "."
			if first.Environment == "" { // otherwise the summary follows, which includes them
				for _, warning := range first.Warnings {
					s.More = append(s.More, toSentence(warning))
				}
			}
		}
		s.Strong += " " + describeApprovers(first.Can, b.Why.You)
		if first.Environment != "" { // for a canary step, add the step, its metrics and what comes next
			s.More = append(s.More, describeWait(first))
		}
	case "task":
		s.Tone, s.Icon = "work", "work"
		for _, t := range b.Run.Tasks {
			if t.State == first.State && t.Progress != "" {
				s.More = append(s.More, t.Progress)
			}
		}
	case "lock", "key":
		s.Icon = "queue"
	case "paused":
		s.Icon = "pause"
	case "held", "pool":
		if s.Tone, s.Icon = "bad", "warn"; first.What == "held" && first.Environment != "" { // held by a window or by a flag that is off
			s.Tone, s.Icon = "still", "pause"
		}
	}
	for _, other := range reasons[1:] {
		s.More = append(s.More, describeWait(other))
	}
	return s
}

// describeWait returns a sentence that says what a state is waiting for.
func describeWait(w events.WaitReason) string {
	if first, _, _ := strings.Cut(w.Summary, " "); slices.Contains([]string{"waits", "will", "has", "starts", "is"}, first) {
		return toSentence("state " + w.State + " " + w.Summary)
	}
	return toSentence("state " + w.State + ": " + w.Summary)
}

// describeApprovers returns a sentence that says who can approve. If the current
// user can, it says only that.
func describeApprovers(approvers []string, currentUser string) string {
	others := slices.DeleteFunc(slices.Clone(approvers), func(who string) bool { return who == currentUser })
	switch {
	case len(others) < len(approvers):
		return "You can approve."
	case len(others) == 0:
		return "No eligible approvers are available."
	}
	return toSentence("eligible approvers: " + joinList(truncateList(others, 4), "and"))
}

func finishedRunBanner(b *runBody) statusBanner {
	s := statusBanner{Tone: "good", Icon: "check", Strong: "Succeeded."}
	if b.Run.EndedAt != nil {
		s.More = []string{"Finished in " + formatDuration(b.Run.EndedAt.Sub(b.Run.StartedAt)) + "."}
	}
	for _, line := range b.Why.Ended {
		if strings.Contains(line, run.StaysLocked) {
			s.More = append(s.More, toSentence(line))
		}
	}
	if b.Run.Outcome == events.Succeeded {
		return s
	}
	s.Tone, s.Icon = "bad", "x"
	if slices.Contains([]string{"cancelled", "superseded", "expired"}, b.Run.Outcome) {
		s.Tone, s.Icon = "still", "slash"
	}
	_, cause, _ := strings.Cut(b.Why.Short, ": ")
	if name, _, _ := strings.Cut(cause, " "); slices.ContainsFunc(b.Run.Path, func(p events.Step) bool { return p.State == name }) {
		cause = "state " + cause // keeps the state name from being capitalized
	}
	if s.Strong = toSentence(cause); s.Strong == "" {
		s.Strong = toSentence(b.Run.Outcome)
	} else if b.Run.Outcome == events.Superseded {
		s.Strong = "Superseded: " + cause
	}
	return s
}

// joinList joins words into a list such as "a, b and c".
func joinList(words []string, conjunction string) string {
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " " + conjunction + " " + words[n-1]
	}
	return strings.Join(words, "")
}

// truncateList returns the first limit words followed by "N more". It never replaces
// just one word.
func truncateList(words []string, limit int) []string {
	if len(words) <= limit+1 {
		return words
	}
	return append(slices.Clone(words[:limit]), fmt.Sprint(len(words)-limit, " more"))
}
