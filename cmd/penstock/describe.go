package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// describeEvent returns a one-line description of a Penstock event, without its
// time, run and state.
func describeEvent(e *events.Event, h *events.Happening) string {
	switch e.Type {
	case events.RunStarted:
		return joinWords(h.Redeploy, "started by", h.RequestedBy, formatCause(h.Cause), quoteIfSet(h.Reason))
	case events.RunFinished:
		return joinWords("run", h.Outcome, formatElapsed(h), formatTaskError(h.Error))
	case events.RunHeld:
		return joinWords("held:", h.Reason)
	case events.RunAuthors:
		return joinWords("authors:", strings.Join(h.Authors, ", "))
	case events.RunPaused:
		return joinWords("paused by", h.By, quoteIfSet(h.Reason))
	case events.RunResumed:
		return joinWords("resumed by", h.By, quoteIfSet(h.Reason))
	case events.RunRetried:
		return joinWords("restarted", formatNextState(h.To), "by", h.By, quoteIfSet(h.Reason))
	case events.RunPaged:
		return joinWords("notifies", strings.Join(h.Roles, ", "))
	case events.RunEmitted:
		return joinWords("sent an event", formatCause(h.Cause))
	case events.RunHeard:
		return joinWords("received an event", formatCause(h.Cause), formatNextState(h.To), prefixIfSet("– ", h.Reason))
	case events.StateEntered:
		visit := ""
		if h.Visit > 1 {
			visit = ", visit " + strconv.Itoa(h.Visit)
		}
		if h.Kind != "" {
			return joinWords("entered"+visit+":", h.Kind, "task queued")
		}
		return "entered" + visit
	case events.StateLeft:
		return joinWords(h.Outcome, formatNextState(h.To), formatTaskError(h.Error))
	case events.TaskQueued:
		return joinWords(h.Kind, "task queued", formatRetryAttempt(h))
	case events.TaskStarted:
		return joinWords(h.Kind, "task started", formatRetryAttempt(h), prefixIfSet("by ", h.Worker))
	case events.TaskFinished:
		return joinWords(h.Kind, "task", h.Outcome, formatRetryAttempt(h), formatElapsed(h), formatKeyValues(h.Outputs), formatTaskError(h.Error))
	case events.TaskRetrying:
		return joinWords(h.Kind, "task will be retried, attempt", strconv.Itoa(h.Attempt), formatTaskError(h.Error))
	case events.TaskRefused:
		return joinWords("refused a worker's report:", h.Reason)
	case events.GateEvaluated:
		return joinWords("gate", h.Outcome, parenthesizeList("", h.Reasons), parenthesizeList("warning: ", h.Warnings))
	}
	return describeNonTaskEvent(e, h)
}

func describeNonTaskEvent(e *events.Event, h *events.Happening) string {
	switch e.Type {
	case events.ApprovalRequested:
		return joinWords("waits for approval:", strings.Join(h.Missing, "; "), formatUntil(h.Deadline))
	case events.ApprovalDecided:
		return joinWords(h.Decision, "by", h.By, quoteIfSet(h.Comment), parenthesizeList("still missing: ", h.Missing))
	case events.ApprovalRefused:
		return joinWords("decision", quoteIfSet(h.Decision), "of", h.By, "refused:", h.Reason)
	case events.ApprovalClosed:
		return joinWords("approval", h.Outcome, prefixIfSet("– ", h.Reason))
	case events.CommandRefused:
		return joinWords("command of", h.By, "refused:", h.Reason)
	case events.ApprovalStale:
		return joinWords("what", h.By, h.Decision, "has changed:", strings.Join(h.Reasons, "; "))
	case events.ApprovalReminded:
		return joinWords("still waits for approval:", strings.Join(h.Missing, "; "), formatUntil(h.Deadline))
	case events.ApprovalEscalated:
		return joinWords("approval is escalated to", strings.Join(h.Roles, ", "), prefixIfSet("by ", h.By))
	case events.EnvironmentClosed:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return joinWords("release of", flag, "in", in, "waits:", h.Reason, formatUntil(h.Deadline))
		}
		return joinWords("environment", h.Environment, "is closed:", h.Reason, formatUntil(h.Deadline))
	case events.EnvironmentOpened:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return joinWords("release of", flag, "in", in, "goes on")
		}
		return joinWords("environment", h.Environment, "is open")
	case events.EnvironmentHeld:
		return joinWords("environment", h.Environment, "is held by", h.By, quoteIfSet(h.Reason), formatUntil(h.Deadline))
	case events.EnvironmentUnheld:
		return joinWords("a hold of environment", h.Environment, "has ended", prefixIfSet("by ", h.By), prefixIfSet("– ", h.Reason))
	case events.GlassBroken:
		return joinWords(h.By, "used break-glass access to environment", h.Environment, quoteIfSet(h.Reason))
	case events.GlassReviewed:
		return joinWords(h.By, "reviewed the break-glass access to environment", h.Environment, quoteIfSet(h.Comment))
	case events.GlassReminded:
		return joinWords("break-glass access to environment", h.Environment, "still needs a review")
	case events.DeploymentStep:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return joinWords("release of", flag, "in", in+":", h.Reason)
		}
		return joinWords("deployment to", h.Environment+":", h.Reason)
	case events.DeploymentJudged:
		return joinWords("analysis", h.Outcome, prefixIfSet("– ", h.Reason), parenthesizeList("", h.Reasons))
	case events.DeploymentSkipped:
		return joinWords("deployment skipped:", h.Reason)
	case events.DeploymentWarning:
		return joinWords("warning:", h.Reason)
	case events.ArtifactMarked:
		return joinWords(h.By, "marked", shortDigest(h.Artifact), "as bad", prefixIfSet("in ", strings.Join(h.Environments, ", ")), quoteIfSet(h.Reason))
	case events.ArtifactUnmarked:
		return joinWords(h.By, "cleared the mark on", shortDigest(h.Artifact), prefixIfSet("in ", strings.Join(h.Environments, ", ")), quoteIfSet(h.Reason))
	case events.FlagChanged:
		return joinWords("flag", h.Flag, "in", h.Environment, "is given to", formatFlagShare(h.Share), prefixIfSet("by ", h.By), quoteIfSet(h.Reason))
	case events.EffectUndone:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return joinWords("users in", in, "have again what they had of", flag)
		}
		return joinWords("undone", prefixIfSet("in environment ", h.Environment), prefixIfSet("– now ", shortDigest(h.Artifact)))
	case events.EnvironmentGranted:
		return joinWords("has the lock of", workflows.PlaceInWords(h.Environment))
	case events.EnvironmentQueued:
		return joinWords("waits for", workflows.PlaceInWords(h.Environment), prefixIfSet("– ", h.Reason))
	case events.EnvironmentDeployed:
		return joinWords("deployed", shortDigest(h.Artifact), "to", h.Environment, h.URL)
	case events.EnvironmentReleased:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok { // only the lock is returned; users keep the flag
			return joinWords("returned the lock of flag", flag, "in", in)
		}
		return joinWords("released environment", h.Environment)
	case events.ChildStarted:
		return joinWords("waits for run", h.Child)
	case events.MemberLeft:
		return joinWords("was skipped:", h.Reason)
	case events.KeyQueued:
		return joinWords("waits for the concurrency key", h.Key)
	case events.KeyGranted:
		return joinWords("has the concurrency key", h.Key)
	case events.KeyReleased:
		return joinWords("released the concurrency key", h.Key)
	case events.EventMatched:
		return joinWords("event started", strings.Join(h.Runs, ", "), formatCause(h.Cause))
	case events.EventIgnored:
		return joinWords("event started nothing:", strings.Join(h.Reasons, "; "), formatCause(h.Cause))
	case events.EventRefused:
		return joinWords("event refused:", strings.Join(h.Reasons, "; "), formatCause(h.Cause))
	case events.DefinitionApplied:
		return joinWords("in force"+formatCommitSuffix(h)+":", strings.Join(shortDigests(h.Definitions), ", "), parenthesizeList("weaker: ", h.Warnings))
	case events.DefinitionRemoved:
		return joinWords("no longer in force"+formatCommitSuffix(h)+":", strings.Join(shortDigests(h.Definitions), ", "), parenthesizeList("weaker: ", h.Warnings))
	case events.DefinitionRefused:
		return joinWords("refused"+formatCommitSuffix(h)+":", strings.Join(h.Reasons, "; "))
	case events.DefinitionRecovered:
		return joinWords("valid again"+formatCommitSuffix(h)+":", h.By)
	case events.DefinitionUnreachable:
		return joinWords("cannot be read:", h.By+":", h.Reason)
	case events.StoreFrozen:
		return joinWords("the store accepts no writes:", h.Reason)
	case events.StoreRecovered:
		return joinWords("the store accepts writes again:", h.By)
	case events.PartitionStopped:
		return joinWords("a partition is stopped:", h.Reason)
	case events.PartitionResumed:
		return joinWords(h.By, "resumed a partition:", h.Reason)
	case events.ClockStepped:
		return joinWords("timers are held:", h.Reason)
	case events.Notification:
		return joinWords("notified", h.Channel+":", h.Text)
	case events.NotificationCollected:
		return joinWords("kept for the next digest of", h.Channel)
	case events.NotificationFailed:
		return joinWords("could not notify", h.Channel+":", formatTaskError(h.Error))
	}
	return joinWords(e.Source, e.Subject)
}

// eventStatus returns the status word that determines an event's color.
func eventStatus(e *events.Event, h *events.Happening) string {
	switch e.Type {
	case events.RunHeld, events.RunPaused, events.ApprovalRequested, events.TaskRetrying, events.EnvironmentQueued, events.EnvironmentClosed, events.KeyQueued, events.ClockStepped,
		events.DeploymentSkipped, events.DeploymentWarning:
		return "waiting"
	case events.TaskRefused, events.ApprovalRefused, events.CommandRefused, events.EventRefused,
		events.DefinitionRefused, events.DefinitionUnreachable, events.StoreFrozen, events.PartitionStopped, events.NotificationFailed:
		return "refused"
	case events.ApprovalDecided:
		return h.Decision
	}
	return h.Outcome
}

// formatEventLine formats an event as its time, run (if withRun is set), state and
// description, followed by any error output.
func (a *app) formatEventLine(e *events.Event, withRun bool) string {
	h, err := events.DecodeHappening(e)
	if err != nil || !strings.HasPrefix(e.Type, events.TypePrefix) {
		return fmt.Sprintf("%s  %s  %s", formatTime(e.Time), oneLine(e.Type), oneLine(joinWords(e.Source, e.Subject, e.ID)))
	}
	below := a.splitEventError(h)
	var b strings.Builder
	b.WriteString(formatTime(e.Time) + "  ")
	if withRun {
		fmt.Fprintf(&b, "%-16s  ", oneLine(cmp.Or(h.Run, "-")))
	}
	fmt.Fprintf(&b, "%-14s  ", oneLine(cmp.Or(h.State, "-")))
	b.WriteString(colorize(a.stdout, eventStatus(e, h), oneLine(describeEvent(e, h))))
	for _, line := range below {
		b.WriteString("\n    | " + stripControlChars(line))
	}
	return b.String()
}

// maxErrorOutputLines is the number of output lines shown for a failed command.
const maxErrorOutputLines = 10

// splitEventError shortens h's error message to its first line and returns the last
// lines of the rest. If the previous error had the same message, only the error code
// is kept.
func (a *app) splitEventError(h *events.Happening) (below []string) {
	if h.Error == nil || h.Error.Message == "" {
		return nil
	}
	shortened := *h.Error
	if a.lastEventError == h.Error.Message {
		shortened.Message = ""
	} else {
		a.lastEventError = h.Error.Message
		lines := strings.Split(strings.TrimSpace(h.Error.Message), "\n")
		shortened.Message, below = lines[0], lines[max(1, len(lines)-maxErrorOutputLines):]
	}
	h.Error = &shortened
	return below
}

// formatCommitSuffix returns a suffix such as " at 1f2e3d4c5b6a by ana@acme.example"
// for a definition event, or "" if it has no commit.
func formatCommitSuffix(h *events.Happening) string {
	if h.Commit == "" {
		return ""
	}
	return joinWords(" at "+shortCommit(h.Commit), prefixIfSet("by ", h.Author))
}

// shortDigests shortens the digest in entries of the form "Workflow/release
// sha256:…".
func shortDigests(definitions []string) []string {
	var out []string
	for _, d := range definitions {
		if at := strings.LastIndexByte(d, ' '); at > 0 {
			d = d[:at+1] + shortDigest(d[at+1:])
		}
		out = append(out, d)
	}
	return out
}

// joinWords joins the non-empty parts with spaces.
func joinWords(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
}

func formatFlagShare(share *int) string {
	if share == nil || *share == 0 {
		return "nobody"
	}
	return fmt.Sprintf("%d %% of the users", *share)
}

func prefixIfSet(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

func quoteIfSet(s string) string {
	if s == "" {
		return ""
	}
	return strconv.Quote(stripControlChars(s))
}

func parenthesizeList(prefix string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return "(" + prefix + strings.Join(items, "; ") + ")"
}

func formatNextState(to string) string { return prefixIfSet("→ ", to) }

func formatRetryAttempt(h *events.Happening) string {
	if h.Attempt < 2 {
		return ""
	}
	return "(attempt " + strconv.Itoa(h.Attempt) + ")"
}

func formatElapsed(h *events.Happening) string {
	if h.DurationMs <= 0 {
		return ""
	}
	return "in " + formatDuration(time.Duration(h.DurationMs)*time.Millisecond)
}

func formatUntil(t *time.Time) string {
	if t == nil {
		return ""
	}
	return "until " + formatTime(*t)
}

func formatTaskError(e *events.TaskError) string {
	if e == nil {
		return ""
	}
	return strings.TrimSpace("[" + e.Code + "] " + e.Message)
}

func formatCause(c *events.Cause) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("(%s %s from %s)", c.Type, c.ID, c.Source)
}
