package render

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Event describes an event that Penstock emitted, as a sentence without a final
// period. For a type that it does not know, it returns the short type and the reason.
func Event(eventType string, h *events.Happening, c Clock) string {
	for _, describe := range []func(string, *events.Happening, Clock) string{runEvent, taskEvent, approvalEvent, environmentEvent, deploymentEvent, serverEvent} {
		if text := describe(eventType, h, c); text != "" {
			return text
		}
	}
	return events.ShortType(eventType) + detail(h.Reason)
}

func runEvent(eventType string, h *events.Happening, _ Clock) string {
	switch eventType {
	case events.RunStarted:
		what := "Run"
		if h.Redeploy != "" {
			what = Capitalize(h.Redeploy) + optional(" of ", h.Environment, "")
		}
		if h.Cause != nil {
			return what + " started by " + cause(h.Cause) + detail(h.Reason)
		}
		return what + " started" + optional(" by ", h.RequestedBy, "") + detail(h.Reason)
	case events.RunFinished:
		return "Run " + Outcome(h.Outcome) + elapsed(h) + detail(cmp.Or(h.Text, errorMessage(h)))
	case events.RunHeld:
		return "Run is stuck in " + h.State + detail(h.Reason)
	case events.RunAuthors:
		if len(h.Authors) == 0 {
			return "The change has no known authors" + optional(" (", h.Reason, ")")
		}
		return "Change authored by " + And(h.Authors) + optional(" (", h.Reason, ")")
	case events.RunPaused:
		return h.By + " paused the run" + detail(h.Reason)
	case events.RunResumed:
		return h.By + " resumed the run" + detail(h.Reason)
	case events.RunRetried:
		return h.By + " retried the run" + optional(" from ", h.To, "") + detail(h.Reason)
	case events.RunPaged:
		return "Paged " + And(h.Roles)
	case events.RunHeard:
		if h.Reason != "" {
			return "Ignored " + cause(h.Cause) + detail(h.Reason)
		}
		return "Received " + cause(h.Cause) + optional(", moving to ", h.To, "")
	case events.RunEmitted:
		return "Published " + cause(h.Cause)
	case events.ChildStarted:
		return "Started child run " + h.Child
	case events.MemberLeft:
		return "Skipped " + h.State + detail(h.Reason)
	case events.KeyQueued:
		return "Waiting for concurrency key " + h.Key
	case events.KeyGranted:
		return "Acquired concurrency key " + h.Key
	case events.KeyReleased:
		return "Released concurrency key " + h.Key
	case events.StateEntered:
		return "Entered " + visit(h) + optional(" and queued its ", h.Kind, " task")
	case events.StateLeft:
		return visit(h) + " " + Outcome(h.Outcome) + optional(", moving to ", h.To, "") + detail(errorMessage(h))
	case events.CommandRefused:
		return "Rejected a request from " + h.By + detail(h.Reason)
	}
	return ""
}

func taskEvent(eventType string, h *events.Happening, c Clock) string {
	task := "the " + h.Kind + " task" + attempt(h.Attempt)
	switch eventType {
	case events.TaskQueued:
		return "Queued " + task
	case events.TaskStarted:
		return "Started " + task + optional(" on ", h.Worker, "")
	case events.TaskFinished:
		if h.Outcome == events.Cancelled && h.Attempt == 1 && h.Worker == "" && h.DurationMs == 0 {
			return Capitalize(task) + " was canceled before it started" + detail(errorMessage(h))
		}
		return Capitalize(task) + " " + Outcome(h.Outcome) + elapsed(h) + detail(errorMessage(h))
	case events.TaskRetrying:
		if h.Kind == "run" && h.Reason != "" { // a status check, which never starts the application
			return "Reconnecting to " + task + " without starting it again" + detail(cmp.Or(errorMessage(h), h.Reason))
		}
		return "Retrying " + task + c.phrase(" at ", h.At) + detail(cmp.Or(errorMessage(h), h.Reason))
	case events.TaskRefused:
		return "Ignored a report from " + cmp.Or(h.Worker, "a worker") + detail(h.Reason)
	case events.GateEvaluated:
		return "Gate " + verdict(h.Outcome) + detail(joinClauses(h.Reasons)) + warnings(h)
	}
	return ""
}

func approvalEvent(eventType string, h *events.Happening, c Clock) string {
	request := optional(" for ", targets(h.Environments), "") + optional(" (expires ", c.phrase("", h.Deadline), ")") + detail(joinClauses(h.Missing))
	switch eventType {
	case events.ApprovalRequested:
		return "Approval requested" + request
	case events.ApprovalReminded:
		return "Reminder: approval requested" + request
	case events.ApprovalDecided:
		return decided(h, c) + optional(" (inputs: ", Inputs(h.Inputs), ")")
	case events.ApprovalRefused:
		return "Did not count " + h.By + "'s " + decisionNoun(h.Decision) + detail(h.Reason)
	case events.ApprovalStale:
		return h.By + "'s " + decisionNoun(h.Decision) + " no longer counts" + detail(joinClauses(h.Reasons))
	case events.ApprovalEscalated:
		return "Approval escalated to " + And(h.Roles) + optional(" by ", h.By, "")
	case events.ApprovalClosed:
		if h.Outcome == events.Succeeded {
			return "Approval complete" + detail(h.Reason)
		}
		return "Approval request " + Outcome(h.Outcome) + detail(h.Reason)
	case events.GlassBroken:
		return h.By + " used an emergency override for " + Target(h.Environment) + detail(h.Reason)
	case events.GlassReviewed:
		return h.By + " reviewed the emergency override for " + Target(h.Environment) + detail(h.Comment)
	case events.GlassReminded:
		return "The emergency override for " + Target(h.Environment) + " still needs a review"
	}
	return ""
}

func decided(h *events.Happening, c Clock) string {
	text := h.By + " " + Decision(h.Decision)
	switch h.Decision {
	case events.Delegate:
		text += optional(" to ", h.To, "")
	case events.Defer:
		text += c.phrase(", effective ", h.At)
	case events.NameAuthors:
		text += optional(" (", And(h.Authors), ")")
	}
	taken, needed := countSeats(h.Seats)
	counted := h.Decision == events.Approve && needed > 1
	if counted {
		text += fmt.Sprintf(" (%d of %d)", taken, needed)
	}
	text += detail(h.Comment)
	if len(h.Missing) == 0 || h.Decision == events.Reject || h.Decision == events.RequestChanges || counted && len(h.Missing) == 1 && taken < needed {
		return text
	}
	return Sentence(text) + " Not approved yet" + detail(joinClauses(h.Missing))
}

var decisionPhrases = map[string]struct{ verb, noun string }{
	events.Approve:        {"approved", "approval"},
	events.Reject:         {"rejected", "rejection"},
	events.RequestChanges: {"requested changes", "request for changes"},
	events.Delegate:       {"delegated the decision", "delegation"},
	events.Defer:          {"approved", "deferred approval"},
	events.Escalate:       {"escalated the approval", "escalation"},
	events.NameAuthors:    {"named the authors", "list of authors"},
	events.Withdraw:       {"withdrew their decision", "withdrawal"},
}

// Decision returns a decision on an approval as a predicate, such as "approved" or
// "requested changes".
func Decision(decision string) string { return cmp.Or(decisionPhrases[decision].verb, decision) }

func decisionNoun(decision string) string { return cmp.Or(decisionPhrases[decision].noun, "decision") }

func environmentEvent(eventType string, h *events.Happening, c Clock) string {
	target := Target(h.Environment)
	_, _, isFlag := splitFlag(h.Environment)
	switch eventType {
	case events.EnvironmentQueued:
		return "Waiting for the lock on " + target + detail(h.Reason)
	case events.EnvironmentGranted:
		return "Locked " + target
	case events.EnvironmentReleased:
		if h.By != "" {
			return h.By + " unlocked " + target
		}
		return "Unlocked " + target
	case events.EnvironmentClosed:
		reason := h.Reason
		if h.Closure != nil {
			reason = Closure(*h.Closure)
		}
		if isFlag {
			return "The " + rollout(h.Environment) + " is on hold" + c.phrase(" until ", h.Deadline) + detail(reason)
		}
		return "Waiting for " + target + " to open" + c.when(h.Deadline) + detail(reason)
	case events.EnvironmentOpened:
		if isFlag {
			return "The " + rollout(h.Environment) + " can continue"
		}
		return target + " is open"
	case events.EnvironmentHeld:
		return h.By + " put " + target + " on hold" + c.phrase(" until ", h.Deadline) + detail(h.Reason)
	case events.EnvironmentUnheld:
		if h.By == "" {
			return "A hold on " + target + " expired"
		}
		return h.By + " removed a hold on " + target + detail(h.Reason)
	}
	return ""
}

func deploymentEvent(eventType string, h *events.Happening, _ Clock) string {
	artifact := events.ShortArtifact(h.Artifact)
	switch eventType {
	case events.EnvironmentDeployed:
		if h.Artifact == "" {
			return "Stopped the application in " + h.Environment
		}
		return "Deployed " + artifact + " to " + h.Environment + optional(" at ", h.URL, "")
	case events.DeploymentStep:
		return Capitalize(rollout(h.Environment)) + detail(h.Reason)
	case events.DeploymentJudged:
		return "Analysis " + verdict(h.Outcome) + optional(" (", h.Reason, ")") + detail(joinClauses(h.Reasons))
	case events.DeploymentSkipped:
		return "Skipped the " + rollout(h.Environment) + detail(h.Reason)
	case events.DeploymentWarning:
		return "Warning" + detail(strings.TrimSuffix(h.Reason, "."))
	case events.EffectUndone:
		if _, _, isFlag := splitFlag(h.Environment); isFlag {
			return "Restored " + Target(h.Environment) + " to its previous setting"
		}
		if h.Environment == "" {
			return "Undid " + h.State
		}
		return "Rolled back " + h.Environment + optional(" to ", artifact, "")
	case events.ArtifactMarked:
		return h.By + " marked " + artifact + " as bad" + optional(" in ", And(h.Environments), "") + detail(h.Reason)
	case events.ArtifactUnmarked:
		return h.By + " cleared the mark on " + artifact + optional(" in ", And(h.Environments), "") + detail(h.Reason)
	case events.FlagChanged:
		state := "off for all users"
		if h.Share != nil && *h.Share > 0 {
			state = fmt.Sprintf("on for %d%% of users", *h.Share)
		}
		return "Flag " + h.Flag + " is now " + state + " in " + h.Environment + optional(" (changed by ", h.By, ")") + detail(h.Reason)
	}
	return ""
}

func serverEvent(eventType string, h *events.Happening, _ Clock) string {
	commit := optional(" at commit ", shortCommit(h.Commit), optional(" by ", h.Author, ""))
	switch eventType {
	case events.EventMatched:
		if len(h.Runs) == 0 {
			return "Accepted " + cause(h.Cause) + detail(joinClauses(h.Reasons))
		}
		return "Started " + Count(len(h.Runs), "run") + " for " + cause(h.Cause) + detail(And(h.Runs))
	case events.EventIgnored:
		return "Ignored " + cause(h.Cause) + detail(joinClauses(h.Reasons))
	case events.EventRefused:
		return "Rejected " + cause(h.Cause) + detail(joinClauses(h.Reasons))
	case events.DefinitionApplied:
		return "Applied " + definitions(h.Definitions) + commit + warnings(h)
	case events.DefinitionRemoved:
		return "Removed " + definitions(h.Definitions) + commit + warnings(h)
	case events.DefinitionRefused:
		return "Rejected definitions" + optional(" from ", h.By, "") + commit + detail(joinClauses(h.Reasons))
	case events.DefinitionRecovered:
		return "The definitions from " + h.By + " are valid again" + commit
	case events.DefinitionUnreachable:
		return "Cannot read definitions from " + h.By + detail(h.Reason)
	case events.StoreFrozen:
		return "Stream " + h.By + " is not accepting writes" + detail(h.Reason)
	case events.StoreRecovered:
		return "Stream " + h.By + " is accepting writes again"
	case events.PartitionStopped:
		return "Stopped " + cmp.Or(h.Reason, "a partition")
	case events.PartitionResumed:
		return h.By + " resumed a partition" + detail(h.Reason)
	case events.ClockStepped:
		return "Clock problem" + detail(h.Reason)
	case events.Notification:
		return "Notifying " + h.Channel + detail(h.Text)
	case events.NotificationCollected:
		return "Added to the next digest for " + h.Channel
	case events.NotificationFailed:
		return "Could not notify " + h.Channel + detail(errorMessage(h))
	}
	return ""
}

func verdict(outcome string) string {
	if outcome == events.Succeeded {
		return "passed"
	}
	return Outcome(outcome)
}

func visit(h *events.Happening) string {
	if h.Visit > 1 {
		return fmt.Sprintf("%s (visit %d)", h.State, h.Visit)
	}
	return h.State
}

func elapsed(h *events.Happening) string {
	switch {
	case h.DurationMs <= 0:
		return ""
	case h.Outcome == events.Succeeded:
		return " in " + milliseconds(h.DurationMs)
	}
	return " after " + milliseconds(h.DurationMs)
}

func errorMessage(h *events.Happening) string {
	if h.Error == nil {
		return ""
	}
	return h.Error.Message
}

func warnings(h *events.Happening) string {
	return optional(" (warning: ", joinClauses(h.Warnings), ")")
}

func cause(c *events.Cause) string {
	if c == nil || c.Type == "" {
		return "an event"
	}
	return "event " + c.Type + " (ID " + c.ID + " from " + c.Source + ")"
}

// definitions lists entries of Happening.Definitions, which have the form
// "KIND/NAME DIGEST", with short digests.
func definitions(entries []string) string {
	short := make([]string, len(entries))
	for i, entry := range entries {
		at := strings.LastIndexByte(entry, ' ') + 1
		short[i] = entry[:at] + events.ShortArtifact(entry[at:])
	}
	return And(short)
}
