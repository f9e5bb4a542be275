package demo

import (
	"fmt"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// describeEvent returns the narration for an event and a command that shows more
// detail. ok is false if the event is not narrated.
func describeEvent(h decodedEvent) (what, command string, ok bool) {
	label := h.State
	switch h.event.Type {
	case events.EventMatched:
		return fmt.Sprintf("event       %s from %s starts run %s", h.Cause.Type, h.Cause.Source, strings.Join(h.Runs, ", ")), "penstock watch " + strings.Join(h.Runs, " "), true
	case events.TaskFinished:
		what, command = describeFinishedTask(h)
	case events.GateEvaluated:
		what, command = "the gate passed", "penstock audit show "+h.Run
		if h.Outcome != events.Succeeded {
			what = "the gate failed: " + strings.Join(h.Reasons, "; ")
		}
	case events.ApprovalRequested:
		what, command = "waiting for approval: "+strings.Join(h.Missing, "; "), "penstock why "+h.Run
	case events.ApprovalDecided:
		what, command = h.By+" decided: "+h.Decision, "penstock audit show "+h.Run
		if len(h.Missing) > 0 {
			what += "; missing: " + strings.Join(h.Missing, "; ")
		}
	case events.ApprovalRefused:
		what, command = h.By+" cannot decide: "+h.Reason, "penstock why "+h.Run
	case events.RunFinished:
		label, what, command = "run", fmt.Sprintf("%s in %s after %s", h.Outcome, h.State, formatSeconds(h.DurationMs)), "penstock get "+h.Run
	}
	return fmt.Sprintf("%-11s %s", label, what), command, what != ""
}

func describeFinishedTask(h decodedEvent) (what, command string) {
	command = "penstock logs " + h.Run + " " + h.State
	if h.Error != nil && h.Outcome == events.Superseded {
		return "skipped: " + firstLine(h.Error.Message), "penstock why " + h.Run
	}
	if h.Error != nil {
		return fmt.Sprintf("%s %s after %s: %s", h.Kind, h.Outcome, formatSeconds(h.DurationMs), firstLine(h.Error.Message)), command
	}
	out := h.Outputs
	switch h.Kind {
	case "build":
		what = fmt.Sprintf("go build from a fresh clone: %.1f MB, %s", asFloat(out["size"])/1e6, shortDigest(out["digest"]))
	case "test":
		what = fmt.Sprintf("go test: %v passed, %v failed", out["passed"], out["failed"])
	case "scan":
		what = fmt.Sprintf("scan: %v critical, %v high", out["critical"], out["high"])
	case "deploy":
		what, command = fmt.Sprintf("%s is running at %v, healthy", shortDigest(out["artifact"]), out["url"]), "penstock logs "+h.Run+" "+h.State
	case "sample":
		what = fmt.Sprintf("p95 response time is %.3fs", asFloat(out["value"]))
	case "notify":
		return "", ""
	}
	return what + ", in " + formatSeconds(h.DurationMs), command
}

func asFloat(v any) float64 {
	n, _ := v.(float64)
	return n
}

// shortDigest abbreviates a SHA-256 digest to 12 hex digits.
func shortDigest(v any) string {
	s, _ := v.(string)
	return s[:min(len(s), len("sha256:")+12)]
}

func formatSeconds(ms int64) string {
	return fmt.Sprintf("%.1fs", (time.Duration(ms) * time.Millisecond).Seconds())
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(s, "\n")
	return line
}
