package main

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// describeEvent returns a one-line description of a Penstock event, followed by its
// error code and a finished task's outputs.
func describeEvent(eventType string, h *events.Happening, clock render.Clock) string {
	text := render.Event(eventType, h, clock)
	if h.Error != nil && h.Error.Code != "" {
		text += " [" + h.Error.Code + "]"
	}
	if eventType == events.TaskFinished {
		return joinWords(text, parenthesizeList("", sliceIfSet(formatKeyValues(h.Outputs))))
	}
	return text
}

// eventStatus returns the status word that determines an event's color.
func eventStatus(eventType string, h *events.Happening) string {
	switch eventType {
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
		return fmt.Sprintf("%s  %s  %s", a.formatTimeColumn(e.Time), oneLine(e.Type), oneLine(joinWords(e.Source, e.Subject, e.ID)))
	}
	below := a.splitEventError(h)
	var b strings.Builder
	b.WriteString(a.formatTimeColumn(e.Time) + "  ")
	if withRun {
		fmt.Fprintf(&b, "%-16s  ", oneLine(cmp.Or(h.Run, "-")))
	}
	fmt.Fprintf(&b, "%-14s  ", oneLine(cmp.Or(h.State, "-")))
	b.WriteString(colorize(a.stdout, eventStatus(e.Type, h), oneLine(describeEvent(e.Type, h, a.clock()))))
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

// joinWords joins the non-empty parts with spaces.
func joinWords(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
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

func (a *app) formatUntil(t *time.Time) string {
	if t == nil {
		return ""
	}
	return "until " + a.formatTime(*t)
}

func formatTaskError(e *events.TaskError) string {
	if e == nil {
		return ""
	}
	return strings.ReplaceAll(strings.TrimSpace("["+e.Code+"] "+e.Message), "\n", " | ") // the message may end with a command's output
}

func formatCause(c *events.Cause) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("(%s %s from %s)", c.Type, c.ID, c.Source)
}
