package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// statusBanner is the message at the top of a run's page. It explains the run's
// status and who can unblock it.
type statusBanner struct {
	Tone, Icon string
	Strong     string
	More       []string
	Expires    *time.Time // when the approval request expires
}

func newStatusBanner(b *runBody) statusBanner {
	if b.Run.Status == "done" {
		return finishedRunBanner(b)
	}
	reasons := b.Why.Waiting // unlike b.Run.Waiting, these reasons include task progress
	if i := slices.IndexFunc(reasons, func(w events.WaitReason) bool { return w.What == events.WaitApproval }); i > 0 {
		reasons = append([]events.WaitReason{reasons[i]}, slices.Delete(slices.Clone(reasons), i, i+1)...)
	}
	if len(reasons) == 0 {
		return statusBanner{Tone: "work", Icon: "work", Strong: "Running " + b.Run.State + "."}
	}
	first := reasons[0]
	sentences := render.Wait(&first, serverClock())
	s := statusBanner{Tone: "still", Icon: "clock", Strong: render.Sentence(sentences[0])}
	switch first.What {
	case events.WaitApproval:
		s.Tone, s.Icon, s.Expires = "people", "person", first.Until
		if first.Code != events.WaitCodeBlocked {
			s.Strong += " " + describeApprovers(&b.Run, first.Can)
		}
	case events.WaitTask:
		s.Tone, s.Icon = "work", "work"
	case events.WaitLock, events.WaitKey:
		s.Icon = "queue"
	case events.WaitPaused:
		s.Icon = "pause"
	case events.WaitHeld, events.WaitPool:
		if s.Tone, s.Icon = "bad", "warn"; first.What == events.WaitHeld && first.Environment != "" { // a closed deployment window or a disabled flag is not an error
			s.Tone, s.Icon = "still", "pause"
		}
	}
	for _, sentence := range sentences[1:] {
		s.More = append(s.More, render.Sentence(sentence))
	}
	for _, other := range reasons[1:] {
		s.More = append(s.More, other.State+": "+render.Sentence(render.Paragraph(render.Wait(&other, serverClock()))))
	}
	return s
}

// serverClock formats the times within sentences. They are in UTC, because the
// server does not know the browser's time zone.
func serverClock() render.Clock { return render.Clock{Now: time.Now()} }

// describeApprovers returns a sentence that says who can approve. If the current
// user can, it says only that.
func describeApprovers(r *events.RunView, approvers []string) string {
	switch {
	case r.Allows(events.ActionApprove):
		return "You can approve."
	case len(approvers) == 0:
		return "No eligible approvers are available."
	}
	return "Eligible approvers: " + render.And(render.Limit(approvers, 5)) + "."
}

func finishedRunBanner(b *runBody) statusBanner {
	s := statusBanner{Tone: "bad", Icon: "x", Strong: render.Sentence(cmp.Or(b.Run.Short, render.OutcomeLabel(b.Run.Outcome)))}
	if b.Run.End != nil {
		s.Strong = render.Sentence(render.End(b.Run.Outcome, *b.Run.End))
	}
	switch b.Run.Outcome {
	case events.Succeeded:
		s.Tone, s.Icon = "good", "check"
	case events.Cancelled, events.Superseded, events.Expired:
		s.Tone, s.Icon = "still", "slash"
	}
	if b.Run.EndedAt != nil {
		s.More = []string{"Finished in " + render.Duration(b.Run.EndedAt.Sub(b.Run.StartedAt)) + "."}
	}
	for _, lock := range b.Why.Locks {
		s.More = append(s.More, render.Sentence(render.KeptLock(lock)))
	}
	return s
}
