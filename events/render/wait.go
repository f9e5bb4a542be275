package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Wait describes a wait reason as sentences without final periods. The first one
// is the headline. Notes and warnings come last.
func Wait(w *events.WaitReason, c Clock) []string {
	sentences := describeWait(w, c)
	sentences = append(sentences, w.Notes...)
	if r := w.Rollout; r != nil && r.Next != nil && w.What != events.WaitTask && w.What != events.WaitWorker && w.Code != events.WaitCodeStepDelayed {
		sentences = append(sentences, "Next step: "+StepAction(*r.Next))
	}
	if w.RecheckAt != nil {
		sentences = append(sentences, "Rules that depend on the time will be checked again at "+c.Time(*w.RecheckAt))
	}
	for _, warning := range w.Warnings {
		sentences = append(sentences, strings.TrimSuffix(warning, "."))
	}
	return sentences
}

// Summarize sets the Summary of each wait reason from its other fields.
func Summarize(waiting []events.WaitReason, c Clock) {
	for i := range waiting {
		waiting[i].Summary = Paragraph(Wait(&waiting[i], c))
	}
}

// Waiting returns the summaries of a run's wait reasons on one line. If there are
// several, each starts with its state.
func Waiting(waiting []events.WaitReason) string {
	switch len(waiting) {
	case 0:
		return "Running"
	case 1:
		return waiting[0].Summary
	}
	sentences := make([]string, len(waiting))
	for i, w := range waiting {
		sentences[i] = "[" + w.State + "] " + w.Summary
	}
	return Paragraph(sentences)
}

func describeWait(w *events.WaitReason, c Clock) []string {
	target := Target(w.Environment)
	var headline string
	switch w.What {
	case events.WaitApproval:
		headline = approvalHeadline(w)
	case events.WaitHeld:
		headline = heldHeadline(w)
	case events.WaitTask:
		headline = taskHeadline(w)
	case events.WaitTimer:
		headline = timerHeadline(w, c)
	case events.WaitWorker:
		return describeWorkerWait(w)
	case events.WaitKey:
		return append([]string{"Waiting for concurrency key " + w.Key}, describeQueue(w, c)...)
	case events.WaitLock:
		return append([]string{"Waiting for the lock on " + target}, describeQueue(w, c)...)
	case events.WaitWindow:
		headline = "Waiting for " + target + " to open" + c.when(w.Until)
		if w.Closure == nil {
			return []string{headline}
		}
		return append([]string{headline + detail(Closure(*w.Closure))}, describeQueue(w, c)...)
	case events.WaitAnalysis:
		if w.Code == events.WaitCodeStepDelayed {
			headline = "Waiting for metrics before " + stepOrEnd(w.Rollout) + detail(w.Reason)
		} else if w.Reason != "" {
			headline = "Analysis is on hold" + inStep(w.Rollout) + detail(w.Reason)
		} else {
			headline = "Analyzing metrics" + inStep(w.Rollout) + c.phrase(" until ", w.Until)
		}
	case events.WaitChild:
		headline = "Waiting for run " + w.Run + optional(" of ", w.Workflow, "")
		headline += map[string]string{events.WaitCodeStarting: " to start", events.WaitCodeStopping: " to stop"}[w.Code]
	case events.WaitClaim:
		headline = fmt.Sprintf("Keeping %s locked until the %s finishes", target, rolloutNoun(w.Environment)) + detail(w.Reason)
	case events.WaitEnvironment:
		if w.Code == events.WaitCodeUndefined {
			return []string{fmt.Sprintf("The definition of %s was removed, so %s will fail", target, w.State), "Define it again, or cancel the run"}
		}
		headline = "Checking whether " + target + " is open"
	case events.WaitEvent:
		headline = "Waiting for an event of type " + w.Event + optional(" where ", w.Rule, "") + optional(" (times out at ", c.phrase("", w.Until), ")")
	case events.WaitPaused:
		headline = "Paused by " + w.By + c.phrase(" at ", w.Since) + detail(w.Reason)
	case events.WaitPeople:
		headline = "Waiting for " + target + " to open before requesting approval" + detail(joinClauses(w.Missing))
	case events.WaitPool:
		if headline = "Blocked" + detail(w.Reason); w.Code == events.WaitCodeCleared {
			headline = "Pool " + w.Pool + " now accepts the task"
		}
	case events.WaitPromotion:
		switch w.Code {
		case events.WaitCodeCleared:
			headline = "Promotion is no longer required for " + target
		case events.WaitCodeRechecking:
			headline = "Rechecking whether the artifact can be promoted to " + target
		default:
			headline = "Waiting for promotion to " + target + detail(w.Reason)
		}
	case events.WaitRule:
		if headline = "Blocked by the rules of " + target + detail(joinClauses(w.Missing)); w.Code == events.WaitCodeCleared {
			headline = "The rules of " + target + " now pass"
		}
	case events.WaitUndo:
		headline = "Rolling back " + target + detail(w.Reason)
	default: // a kind of wait that only a newer server knows
		headline = w.Summary
	}
	return []string{headline}
}

func approvalHeadline(w *events.WaitReason) string {
	if w.Code == events.WaitCodeBlocked {
		return "Approval cannot be requested until the rules pass" + detail(w.Reason)
	}
	subject := targets(w.Environments)
	if w.Rollout != nil {
		subject = fmt.Sprintf("step %d of %d of the %s", w.Rollout.Step, w.Rollout.Steps, rollout(w.Environment))
	}
	var roles, unfilled []string
	for _, s := range w.Seats {
		if s.Taken < s.Count {
			roles, unfilled = append(roles, s.Role), append(unfilled, MissingApprovals(s))
		}
	}
	if len(roles) == 0 || !slices.Equal(unfilled, w.Missing) { // the approval needs something other than approvers, so list what is missing
		return "Waiting for approval" + optional(" of ", subject, "") + detail(joinClauses(w.Missing))
	}
	headline := "Waiting for " + And(roles) + " to approve" + optional(" ", subject, "")
	if taken, needed := countSeats(w.Seats); needed > 1 {
		headline += fmt.Sprintf(" (%d of %d approvals)", taken, needed)
	}
	return headline
}

func countSeats(seats []events.SeatView) (taken, needed int) {
	for _, s := range seats {
		taken, needed = taken+s.Taken, needed+s.Count
	}
	return taken, needed
}

func heldHeadline(w *events.WaitReason) string {
	ended := w.State + " " + Outcome(w.Outcome)
	switch w.Code {
	case events.WaitCodeCannotStart:
		return "Cannot start " + w.State + detail(w.Reason)
	case events.WaitCodeEventError:
		return "Cannot evaluate the condition on an event that " + w.State + " received" + detail(w.Reason)
	case events.WaitCodeInvariant:
		return "Cannot continue after " + ended + detail(w.Reason)
	case events.WaitCodeFlagOff:
		return "Waiting for " + Target(w.Environment) + " to be turned back on" + detail(w.Reason)
	case events.WaitCodeStepDelayed:
		return "On hold before " + stepOrEnd(w.Rollout) + detail(w.Reason)
	}
	return "Cannot evaluate a transition's condition after " + ended + detail(w.Reason)
}

func taskHeadline(w *events.WaitReason) string {
	switch w.Code {
	case events.WaitCodeStopping:
		return fmt.Sprintf("Waiting for %s to stop the %s task", w.Worker, w.Kind) + detail(w.Reason)
	case events.WaitCodeRecovering:
		return "Checking the result of a lost attempt on " + w.Worker
	case events.WaitCodeFlagUpdate:
		return "Updating " + Target(w.Environment) + optional(" for ", step(w.Rollout), "")
	case events.WaitCodeFlagRestore:
		return "Restoring " + Target(w.Environment) + " to its previous setting"
	}
	return fmt.Sprintf("Running the %s task on %s", w.Kind, w.Worker) + attempt(w.Attempt) + optional(" for ", step(w.Rollout), "") + detail(w.Progress)
}

func timerHeadline(w *events.WaitReason, c Clock) string {
	switch {
	case w.Code == events.WaitCodeStarting:
		return "Starting after the other tasks in this state"
	case w.Code == events.WaitCodeRetry:
		return "Retrying" + c.phrase(" at ", w.Until) + attempt(w.Attempt) + optional(" after this error: ", w.Reason, "")
	case w.Code == events.WaitCodeWave:
		return fmt.Sprintf("Wave %d is complete, and the next one starts", w.Wave) + c.phrase(" at ", w.Until)
	case w.Rollout != nil:
		return "Waiting" + inStep(w.Rollout) + c.phrase(" until ", w.Until)
	}
	return "Waiting" + c.phrase(" until ", w.Until)
}

func describeWorkerWait(w *events.WaitReason) []string {
	sentences := []string{fmt.Sprintf("Waiting for a worker in pool %s to run the %s task", w.Pool, w.Kind) + optional(" for ", step(w.Rollout), "")}
	switch {
	case w.Code == events.WaitCodeUntrustedKey:
		return append(sentences, "The online workers reject the task because their credentials do not trust the engine's signing key"+optional(" (", w.Reason, ")"),
			"Restore the previous task-key.pem to the server's data directory and restart it, or give the workers new credentials")
	case w.Workers == nil:
		return sentences
	case *w.Workers == 0:
		return append(sentences, "No matching worker is online")
	case *w.Workers == 1:
		return append(sentences, "1 matching worker is online and will take it when free")
	}
	return append(sentences, fmt.Sprintf("%d matching workers are online, and one will take it when free", *w.Workers))
}

func describeQueue(w *events.WaitReason, c Clock) (sentences []string) {
	switch {
	case w.Holder != "" && w.Reason != "":
		sentences = append(sentences, "Run "+w.Holder+" has ended but still holds the lock because "+w.Reason)
	case w.Holder != "":
		held := "the lock"
		if w.What == events.WaitKey {
			held = "the key"
		}
		sentences = append(sentences, "Run "+w.Holder+" has held "+held+c.phrase(" since ", w.HolderSince))
	}
	if w.Place > 0 {
		sentences = append(sentences, fmt.Sprintf("This run is number %d in the queue", w.Place))
	}
	return sentences
}

// Closure describes why an environment is closed, such as "deployments are frozen
// (year end)" or "ana put it on hold (incident)".
func Closure(c events.Closure) string {
	switch c.Kind {
	case events.ClosedByFreeze:
		return "deployments are frozen" + optional(" (", c.Reason, ")")
	case events.ClosedByHold:
		return c.By + " put it on hold" + optional(" (", c.Reason, ")")
	case events.ClosedByWindow:
		return "it is outside its deployment windows (" + c.Reason + ")"
	case events.ClosedByInvalid:
		return "its deployment windows are invalid (" + c.Reason + ")"
	}
	return c.Reason
}

// StepAction describes what a rollout step does, such as "shift 25% of traffic".
func StepAction(s events.RolloutStep) string {
	switch s.Action {
	case events.StepTraffic:
		return fmt.Sprintf("shift %d%% of traffic", s.Percent)
	case events.StepUsers:
		return fmt.Sprintf("enable for %d%% of users", s.Percent)
	case events.StepPause:
		return "pause for " + milliseconds(s.DurationMs)
	case events.StepAnalyze:
		return "analyze for " + milliseconds(s.DurationMs)
	case events.StepApproval:
		return "request approval" + optional(" from ", s.Quorum, "")
	}
	return s.Action
}

// Step describes the current step of a rollout, such as "step 2 of 4 (pause for 5m)".
func Step(r events.RolloutView) string {
	return fmt.Sprintf("step %d of %d (%s)", r.Step, r.Steps, StepAction(r.Current))
}

func step(r *events.RolloutView) string {
	if r == nil {
		return ""
	}
	return Step(*r)
}

func stepOrEnd(r *events.RolloutView) string {
	if r == nil {
		return "finishing"
	}
	return Step(*r)
}

func inStep(r *events.RolloutView) string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf(" at step %d of %d", r.Step, r.Steps)
}

func attempt(n int) string {
	if n < 2 {
		return ""
	}
	return fmt.Sprintf(" (attempt %d)", n)
}

func rolloutNoun(environment string) string {
	if _, _, isFlag := splitFlag(environment); isFlag {
		return "release"
	}
	return "deployment"
}

// rollout returns "deployment to production" or "release of flag x in production".
func rollout(environment string) string {
	if _, _, isFlag := splitFlag(environment); isFlag {
		return "release of " + Target(environment)
	}
	return "deployment to " + environment
}

// MissingApprovals describes the unfilled part of a quorum, such as "needs 1 more
// approval from release-manager". It is empty if the role has all its approvals.
func MissingApprovals(s events.SeatView) string {
	missing, noun := s.Count-s.Taken, "approval"
	if missing <= 0 {
		return ""
	}
	if s.Taken > 0 {
		noun = "more approval"
	}
	return "needs " + Count(missing, noun) + " from " + s.Role
}

// Condition returns a rule's expression, or for a quorum the approvals that it
// requires, such as "2 approvals from release-manager".
func Condition(r events.RuleReason) string {
	if r.Seat == nil {
		return r.Source
	}
	return Count(r.Seat.Count, "approval") + " from " + r.Seat.Role
}
