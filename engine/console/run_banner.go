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
type say struct {
	Tone, Icon string
	Strong     string
	More       []string
	Until      *time.Time
}

func sayOf(b *runBody) say {
	if b.Run.Status == "done" {
		return sayEnded(b)
	}
	reasons := b.Run.Waiting
	if i := slices.IndexFunc(reasons, func(w events.WaitReason) bool { return w.What == "approval" }); i > 0 {
		reasons = append([]events.WaitReason{reasons[i]}, slices.Delete(slices.Clone(reasons), i, i+1)...)
	}
	if len(reasons) == 0 {
		return say{Tone: "work", Icon: "work", Strong: "State " + b.Run.State + " is still running."}
	}
	first := reasons[0]
	s := say{Tone: "still", Icon: "clock", Strong: waits(first), Until: first.Until}
	switch first.What {
	case "approval":
		s.Tone, s.Icon = "people", "person"
		if missing := seatsMissing(first.Seats); missing != "" {
			s.Strong = "Needs " + missing + "."
			if first.Environment == "" { // otherwise the summary follows, which includes them
				for _, warning := range first.Warnings {
					s.More = append(s.More, sentence(warning))
				}
			}
		}
		s.Strong += " " + whoCan(first.Can, b.Why.You)
		if first.Environment != "" { // for a canary step, add the step, its metrics and what comes next
			s.More = append(s.More, waits(first))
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
		s.More = append(s.More, waits(other))
	}
	return s
}

// describeWait returns a sentence that says what a state is waiting for.
func waits(w events.WaitReason) string {
	if first, _, _ := strings.Cut(w.Summary, " "); slices.Contains([]string{"waits", "will", "has", "starts", "is"}, first) {
		return sentence("state " + w.State + " " + w.Summary)
	}
	return sentence("state " + w.State + ": " + w.Summary)
}

// describeApprovers returns a sentence that says who can approve. If the current
// user can, it says only that.
func whoCan(can []string, you string) string {
	others := slices.DeleteFunc(slices.Clone(can), func(who string) bool { return who == you })
	switch {
	case len(others) < len(can):
		return "You can approve."
	case len(others) == 0:
		return "No eligible approvers are available."
	}
	return sentence("eligible approvers: " + anded(fewer(others, 4), "and"))
}

func sayEnded(b *runBody) say {
	s := say{Tone: "good", Icon: "check", Strong: "Succeeded."}
	if b.Run.EndedAt != nil {
		s.More = []string{"Finished in " + took(b.Run.EndedAt.Sub(b.Run.StartedAt)) + "."}
	}
	for _, line := range b.Why.Ended {
		if strings.Contains(line, run.StaysLocked) {
			s.More = append(s.More, sentence(line))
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
	if s.Strong = sentence(cause); s.Strong == "" {
		s.Strong = sentence(b.Run.Outcome)
	} else if b.Run.Outcome == events.Superseded {
		s.Strong = "Superseded: " + cause
	}
	return s
}

// joinList joins words into a list such as "a, b and c".
func anded(words []string, and string) string {
	if n := len(words); n > 1 {
		return strings.Join(words[:n-1], ", ") + " " + and + " " + words[n-1]
	}
	return strings.Join(words, "")
}

// truncateList returns the first limit words followed by "N more". It never replaces
// just one word.
func fewer(words []string, most int) []string {
	if len(words) <= most+1 {
		return words
	}
	return append(slices.Clone(words[:most]), fmt.Sprint(len(words)-most, " more"))
}
