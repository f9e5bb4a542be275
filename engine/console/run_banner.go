package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// statusBanner is the message at the top of a run's page. It explains the run's
// status and who can unblock it.
type statusBanner struct {
	Tone, Icon string
	Strong     string
	More       []string
	Expires    *time.Time // when the approval request expires
	Rollbacks  []laterRollback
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
	if b.Approval != nil && b.Approval.Open && b.Approval.State == first.State { // the page has panels for these
		first.Warnings = nil
		first.Notes = slices.DeleteFunc(slices.Clone(first.Notes), func(note string) bool {
			return slices.ContainsFunc(b.Run.Signatures, func(s events.SignatureView) bool { return strings.HasSuffix(note, s.Summary) })
		})
	}
	sentences := describeWait(first)
	s := statusBanner{Tone: "still", Icon: "clock", Strong: sentences[0]}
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
	s.More = sentences[1:]
	if b.Run.Redeploy == events.KindRollback && first.What != events.WaitTask {
		s.Strong, s.More = "Not rolled back yet.", slices.Insert(s.More, 0, s.Strong)
	}
	others := reasons[1:min(len(reasons), maxBannerReasons)]
	for _, other := range others {
		s.More = append(s.More, other.State+": "+render.Paragraph(describeWait(other)))
	}
	if more := len(reasons) - 1 - len(others); more > 0 {
		s.More = append(s.More, countWithVerb(more, "more task is", "more tasks are")+" running or waiting.")
	}
	return s
}

// maxBannerReasons limits the wait reasons in the banner, because a forEach can have many.
const maxBannerReasons = 10

// describeWait returns the sentences that describe a wait reason. Unlike render.Wait, it
// keeps the headline short by giving each unmet requirement a sentence of its own.
func describeWait(w events.WaitReason) (sentences []string) {
	var requirements []string
	if slices.Contains([]string{events.WaitApproval, events.WaitRule, events.WaitPeople}, w.What) && !needsOnlyQuorum(&w) {
		requirements = unmetRequirements(&w)
		w.Missing, w.Seats, w.Reason = nil, nil, ""
	}
	all := render.Wait(&w, serverClock())
	for _, s := range slices.Concat(all[:1], render.Limit(requirements, maxBannerReasons), all[1:]) {
		sentences = append(sentences, render.Sentence(s))
	}
	return sentences
}

// needsOnlyQuorum reports whether unfilled seats are all that an approval lacks.
func needsOnlyQuorum(w *events.WaitReason) bool {
	unfilled := 0
	for _, s := range w.Seats {
		unfilled += boolRank(s.Taken < s.Count)
	}
	return unfilled > 0 && unfilled == len(w.Missing) && w.Code != events.WaitCodeBlocked
}

// unmetRequirements describes what a run still needs. A rule that has no message is
// referred to by its name instead of its expression.
func unmetRequirements(w *events.WaitReason) (all []string) {
	for _, text := range w.Missing {
		for _, r := range w.Rules {
			if r.Seat == nil && r.Missing == "" && r.Error == "" && r.Value != true && r.Source != "" && strings.Contains(text, r.Source) {
				text = describeUnmetRule(r)
				break
			}
		}
		if slices.ContainsFunc(w.Seats, func(s events.SeatView) bool {
			return strings.HasPrefix(text, render.MissingApprovals(s)) && s.Taken < s.Count
		}) {
			text = render.Capitalize(text)
		}
		all = append(all, text)
	}
	return all
}

func describeUnmetRule(r events.RuleReason) string {
	kind, owner, _ := strings.Cut(r.Of, "/")
	if kind == workflows.KindWorkflow {
		return "The approval rule of " + owner + " is not met"
	}
	return fmt.Sprintf("Rule %q of %s is not met", r.Name, owner)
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

// failedChecks returns the end of a headline that counts failed tests and severe findings.
func failedChecks(results *resultsPanel) string {
	var clauses []string
	passed, failed, critical, high := 0, 0, 0, 0
	for _, t := range results.Tests {
		passed, failed = passed+t.Passed, failed+t.Failed
	}
	for _, s := range results.Scans {
		critical, high = critical+s.Critical, high+s.High
	}
	if failed > 0 {
		clauses = append(clauses, render.Tests(passed, failed))
	}
	if critical > 0 {
		clauses = append(clauses, render.Count(critical, "critical finding"))
	}
	if high > 0 {
		clauses = append(clauses, render.Count(high, "high finding"))
	}
	if len(clauses) == 0 {
		return "."
	}
	return ": " + strings.Join(clauses, ", ") + "."
}

func finishedRunBanner(b *runBody) statusBanner {
	s := statusBanner{Tone: "bad", Icon: "x", Strong: render.Sentence(cmp.Or(b.Run.Short, render.OutcomeLabel(b.Run.Outcome)))}
	if b.Run.End != nil {
		end := *b.Run.End
		s.Strong = render.Sentence(render.End(b.Run.Outcome, end))
		if end.Cause == events.EndedByState && isGateError(end.Code) { // the message may quote expressions
			s.Strong = render.OutcomeLabel(b.Run.Outcome) + " in " + end.State + failedChecks(b.Results)
			s.More = []string{toSentence(end.Message)}
			if caveats := render.Caveats(end); caveats != "" {
				s.More = append(s.More, "Also, "+render.Sentence(caveats))
			}
		}
	}
	switch b.Run.Outcome {
	case events.Succeeded:
		s.Tone, s.Icon = "good", "check"
	case events.Cancelled, events.Superseded, events.Expired:
		s.Tone, s.Icon = "still", "slash"
	}
	if b.Run.EndedAt != nil {
		s.More = append(s.More, "Finished in "+render.Duration(b.Run.EndedAt.Sub(b.Run.StartedAt))+".")
	}
	for _, lock := range b.Why.Locks {
		s.More = append(s.More, render.Sentence(render.KeptLock(lock)))
	}
	return s
}
