package demo

import (
	"fmt"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// describeEvent returns the narration for an event and a command that shows more
// detail. ok is false if the event is not narrated.
func describeEvent(h decodedEvent) (what, command string, ok bool) {
	label, result := h.State, ""
	switch h.event.Type {
	case events.EventMatched:
		label, command = "event", "penstock watch "+strings.Join(h.Runs, " ")
	case events.TaskFinished:
		result, command = describeTaskResult(h), "penstock logs "+h.Run+" "+h.State
		if h.Outcome == events.Superseded {
			command = "penstock why " + h.Run
		}
		if (h.Kind == "notify" || h.Kind == "sample") && h.Error == nil {
			return "", "", false
		}
	case events.GateEvaluated, events.ApprovalDecided, events.DeploymentJudged:
		command = "penstock audit show " + h.Run
	case events.ApprovalRequested, events.ApprovalRefused:
		command = "penstock why " + h.Run
	case events.RunFinished:
		command = "penstock get " + h.Run
	default:
		return "", "", false
	}
	text := firstLine(render.Event(h.event.Type, &h.Happening, render.Clock{Now: time.Now(), Location: time.Local}))
	if result != "" {
		text += ": " + result
	}
	return fmt.Sprintf("%-15s %s", label, text), command, true
}

// describeTaskResult summarizes the outputs of a task that finished without an error.
func describeTaskResult(h decodedEvent) string {
	if h.Error != nil {
		return ""
	}
	out := h.Outputs
	switch h.Kind {
	case "build":
		return fmt.Sprintf("%s, %.1f MB, from a fresh clone", shortDigest(out["digest"]), asFloat(out["size"])/1e6)
	case "test":
		return fmt.Sprintf("%v passed, %v failed", out["passed"], out["failed"])
	case "scan":
		if out["checked"] != true {
			return "vulnerabilities not checked"
		}
		return fmt.Sprintf("%v critical, %v high", out["critical"], out["high"])
	case "deploy":
		return fmt.Sprintf("%s is healthy at %v", shortDigest(out["artifact"]), out["url"])
	}
	return ""
}

func asFloat(v any) float64 {
	n, _ := v.(float64)
	return n
}

// shortDigest abbreviates a SHA-256 digest to 12 hex digits.
func shortDigest(v any) string {
	s, _ := v.(string)
	return events.ShortArtifact(s)
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}
