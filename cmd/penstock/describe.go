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

// describe says in one line what an event of Penstock tells, without its
// time, run and state.
func describe(e *events.Event, h *events.Happening) string {
	switch e.Type {
	case events.RunStarted:
		return join(h.Redeploy, "started by", h.RequestedBy, causeText(h.Cause), quoted(h.Reason))
	case events.RunFinished:
		return join("run", h.Outcome, took(h), errorText(h.Error))
	case events.RunHeld:
		return join("held:", h.Reason)
	case events.RunAuthors:
		return join("authors:", strings.Join(h.Authors, ", "))
	case events.RunPaused:
		return join("paused by", h.By, quoted(h.Reason))
	case events.RunResumed:
		return join("resumed by", h.By, quoted(h.Reason))
	case events.RunRetried:
		return join("restarted", arrow(h.To), "by", h.By, quoted(h.Reason))
	case events.RunPaged:
		return join("notifies", strings.Join(h.Roles, ", "))
	case events.RunEmitted:
		return join("sent an event", causeText(h.Cause))
	case events.RunHeard:
		return join("received an event", causeText(h.Cause), arrow(h.To), prefixed("– ", h.Reason))
	case events.StateEntered:
		visit := ""
		if h.Visit > 1 {
			visit = ", visit " + strconv.Itoa(h.Visit)
		}
		if h.Kind != "" {
			return join("entered"+visit+":", h.Kind, "task queued")
		}
		return "entered" + visit
	case events.StateLeft:
		return join(h.Outcome, arrow(h.To), errorText(h.Error))
	case events.TaskQueued:
		return join(h.Kind, "task queued", attempt(h))
	case events.TaskStarted:
		return join(h.Kind, "task started", attempt(h), prefixed("by ", h.Worker))
	case events.TaskFinished:
		return join(h.Kind, "task", h.Outcome, attempt(h), took(h), values(h.Outputs), errorText(h.Error))
	case events.TaskRetrying:
		return join(h.Kind, "task will be retried, attempt", strconv.Itoa(h.Attempt), errorText(h.Error))
	case events.TaskRefused:
		return join("refused a worker's report:", h.Reason)
	case events.GateEvaluated:
		return join("gate", h.Outcome, list("", h.Reasons), list("warning: ", h.Warnings))
	}
	return describeDecision(e, h)
}

func describeDecision(e *events.Event, h *events.Happening) string {
	switch e.Type {
	case events.ApprovalRequested:
		return join("waits for approval:", strings.Join(h.Missing, "; "), until(h.Deadline))
	case events.ApprovalDecided:
		return join(h.Decision, "by", h.By, quoted(h.Comment), list("still missing: ", h.Missing))
	case events.ApprovalRefused:
		return join("decision", quoted(h.Decision), "of", h.By, "refused:", h.Reason)
	case events.ApprovalClosed:
		return join("approval", h.Outcome, prefixed("– ", h.Reason))
	case events.CommandRefused:
		return join("command of", h.By, "refused:", h.Reason)
	case events.ApprovalStale:
		return join("what", h.By, h.Decision, "has changed:", strings.Join(h.Reasons, "; "))
	case events.ApprovalReminded:
		return join("still waits for approval:", strings.Join(h.Missing, "; "), until(h.Deadline))
	case events.ApprovalEscalated:
		return join("approval is escalated to", strings.Join(h.Roles, ", "), prefixed("by ", h.By))
	case events.EnvironmentClosed:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return join("release of", flag, "in", in, "waits:", h.Reason, until(h.Deadline))
		}
		return join("environment", h.Environment, "is closed:", h.Reason, until(h.Deadline))
	case events.EnvironmentOpened:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return join("release of", flag, "in", in, "goes on")
		}
		return join("environment", h.Environment, "is open")
	case events.EnvironmentHeld:
		return join("environment", h.Environment, "is held by", h.By, quoted(h.Reason), until(h.Deadline))
	case events.EnvironmentUnheld:
		return join("a hold of environment", h.Environment, "has ended", prefixed("by ", h.By), prefixed("– ", h.Reason))
	case events.GlassBroken:
		return join(h.By, "used break-glass access to environment", h.Environment, quoted(h.Reason))
	case events.GlassReviewed:
		return join(h.By, "reviewed the break-glass access to environment", h.Environment, quoted(h.Comment))
	case events.GlassReminded:
		return join("break-glass access to environment", h.Environment, "still needs a review")
	case events.DeploymentStep:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return join("release of", flag, "in", in+":", h.Reason)
		}
		return join("deployment to", h.Environment+":", h.Reason)
	case events.DeploymentJudged:
		return join("analysis", h.Outcome, prefixed("– ", h.Reason), list("", h.Reasons))
	case events.DeploymentSkipped:
		return join("deployment skipped:", h.Reason)
	case events.DeploymentWarning:
		return join("warning:", h.Reason)
	case events.ArtifactMarked:
		return join(h.By, "marked", digest(h.Artifact), "as bad", prefixed("in ", strings.Join(h.Environments, ", ")), quoted(h.Reason))
	case events.ArtifactUnmarked:
		return join(h.By, "cleared the mark on", digest(h.Artifact), prefixed("in ", strings.Join(h.Environments, ", ")), quoted(h.Reason))
	case events.FlagChanged:
		return join("flag", h.Flag, "in", h.Environment, "is given to", shareText(h.Share), prefixed("by ", h.By), quoted(h.Reason))
	case events.EffectUndone:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			return join("users in", in, "have again what they had of", flag)
		}
		return join("undone", prefixed("in environment ", h.Environment), prefixed("– now ", digest(h.Artifact)))
	case events.EnvironmentGranted:
		return join("has the lock of", workflows.PlaceInWords(h.Environment))
	case events.EnvironmentQueued:
		return join("waits for", workflows.PlaceInWords(h.Environment), prefixed("– ", h.Reason))
	case events.EnvironmentDeployed:
		return join("deployed", digest(h.Artifact), "to", h.Environment, h.URL)
	case events.EnvironmentReleased:
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok { // users keep it
			return join("returned the lock of flag", flag, "in", in)
		}
		return join("released environment", h.Environment)
	case events.ChildStarted:
		return join("waits for run", h.Child)
	case events.MemberLeft:
		return join("was skipped:", h.Reason)
	case events.KeyQueued:
		return join("waits for the concurrency key", h.Key)
	case events.KeyGranted:
		return join("has the concurrency key", h.Key)
	case events.KeyReleased:
		return join("released the concurrency key", h.Key)
	case events.EventMatched:
		return join("event started", strings.Join(h.Runs, ", "), causeText(h.Cause))
	case events.EventIgnored:
		return join("event started nothing:", strings.Join(h.Reasons, "; "), causeText(h.Cause))
	case events.EventRefused:
		return join("event refused:", strings.Join(h.Reasons, "; "), causeText(h.Cause))
	case events.DefinitionApplied:
		return join("in force"+atCommit(h)+":", strings.Join(shortDigests(h.Definitions), ", "), list("weaker: ", h.Warnings))
	case events.DefinitionRemoved:
		return join("no longer in force"+atCommit(h)+":", strings.Join(shortDigests(h.Definitions), ", "), list("weaker: ", h.Warnings))
	case events.DefinitionRefused:
		return join("refused"+atCommit(h)+":", strings.Join(h.Reasons, "; "))
	case events.DefinitionRecovered:
		return join("valid again"+atCommit(h)+":", h.By)
	case events.DefinitionUnreachable:
		return join("cannot be read:", h.By+":", h.Reason)
	case events.StoreFrozen:
		return join("the store accepts no writes:", h.Reason)
	case events.StoreRecovered:
		return join("the store accepts writes again:", h.By)
	case events.PartitionStopped:
		return join("a partition is stopped:", h.Reason)
	case events.PartitionResumed:
		return join(h.By, "resumed a partition:", h.Reason)
	case events.ClockStepped:
		return join("timers are held:", h.Reason)
	case events.Notification:
		return join("notified", h.Channel+":", h.Text)
	case events.NotificationCollected:
		return join("kept for the next digest of", h.Channel)
	case events.NotificationFailed:
		return join("could not notify", h.Channel+":", errorText(h.Error))
	}
	return join(e.Source, e.Subject)
}

// word is the word of an event that says how it went, for its colour.
func word(e *events.Event, h *events.Happening) string {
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

// eventLine is an event on one line: time, run where wanted, state, what.
func (a *app) eventLine(e *events.Event, withRun bool) string {
	h, err := events.DecodeHappening(e)
	if err != nil || !strings.HasPrefix(e.Type, events.TypePrefix) {
		return fmt.Sprintf("%s  %s  %s", stamp(e.Time), oneLine(e.Type), oneLine(join(e.Source, e.Subject, e.ID)))
	}
	below := a.errorOnce(h)
	var b strings.Builder
	b.WriteString(stamp(e.Time) + "  ")
	if withRun {
		fmt.Fprintf(&b, "%-16s  ", oneLine(cmp.Or(h.Run, "-")))
	}
	fmt.Fprintf(&b, "%-14s  ", oneLine(cmp.Or(h.State, "-")))
	b.WriteString(paint(a.stdout, word(e, h), oneLine(describe(e, h))))
	for _, line := range below {
		b.WriteString("\n    | " + clean(line))
	}
	return b.String()
}

// shownLines is how many lines of what a failed command printed are shown.
const shownLines = 10

// errorOnce leaves in a happening the first line of its error, and gives the
// lines that stand below it. What the events before have told already, of the
// task and the state, is left out but for the code.
func (a *app) errorOnce(h *events.Happening) (below []string) {
	if h.Error == nil || h.Error.Message == "" {
		return nil
	}
	told := *h.Error
	if a.toldError == h.Error.Message {
		told.Message = ""
	} else {
		a.toldError = h.Error.Message
		lines := strings.Split(strings.TrimSpace(h.Error.Message), "\n")
		told.Message, below = lines[0], lines[max(1, len(lines)-shownLines):]
	}
	h.Error = &told
	return below
}

// atCommit is " at 1f2e3d4c5b6a by ana@acme.example" of a source of definitions.
func atCommit(h *events.Happening) string {
	if h.Commit == "" {
		return ""
	}
	return join(" at "+commit(h.Commit), prefixed("by ", h.Author))
}

// shortDigests shortens the digests behind names: "Workflow/release sha256:…".
func shortDigests(definitions []string) []string {
	var out []string
	for _, d := range definitions {
		if at := strings.LastIndexByte(d, ' '); at > 0 {
			d = d[:at+1] + digest(d[at+1:])
		}
		out = append(out, d)
	}
	return out
}

// join joins the parts that are not empty with spaces.
func join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
}

func shareText(share *int) string {
	if share == nil || *share == 0 {
		return "nobody"
	}
	return fmt.Sprintf("%d %% of the users", *share)
}

func prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

func quoted(s string) string {
	if s == "" {
		return ""
	}
	return strconv.Quote(clean(s))
}

func list(head string, items []string) string {
	if len(items) == 0 {
		return ""
	}
	return "(" + head + strings.Join(items, "; ") + ")"
}

func arrow(to string) string { return prefixed("→ ", to) }

func attempt(h *events.Happening) string {
	if h.Attempt < 2 {
		return ""
	}
	return "(attempt " + strconv.Itoa(h.Attempt) + ")"
}

func took(h *events.Happening) string {
	if h.DurationMs <= 0 {
		return ""
	}
	return "in " + short(time.Duration(h.DurationMs)*time.Millisecond)
}

func until(t *time.Time) string {
	if t == nil {
		return ""
	}
	return "until " + stamp(*t)
}

func errorText(e *events.TaskError) string {
	if e == nil {
		return ""
	}
	return strings.TrimSpace("[" + e.Code + "] " + e.Message)
}

func causeText(c *events.Cause) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("(%s %s from %s)", c.Type, c.ID, c.Source)
}
