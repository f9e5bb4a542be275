package main

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestEvents_ListAndShow(t *testing.T) {
	f := newFakeEngine(t)
	summary := events.IncomingSummary{ID: "7d1k", ReceivedAt: now, Outcome: "ignored", Cause: events.Cause{Source: "github/acme/shop", Type: "merged"}}
	f.stubResults(events.VerbIncomingList, events.IncomingList{Events: []events.IncomingSummary{summary}, Next: 9})
	if got := runCLI(t, "events", "list"); got.code != 0 || !strings.Contains(got.out, "github/acme/shop") || !strings.Contains(got.stderr, "--before 9") {
		t.Errorf("exit %d:\n%s%s", got.code, got.out, got.stderr)
	}
	f.stubResults(events.VerbIncomingShow, events.IncomingEvent{ID: "7d1k", ReceivedAt: now, Outcome: "ignored",
		Fields: map[string]any{"data": map[string]any{"branch": "next\x1b[2J", "x-y": 1}},
		Triggers: []events.TriggerResult{{Workflow: "release", Trigger: 1, Event: "merged", Result: events.TriggerConditionFalse,
			When: []events.EvaluationPart{{Source: `event.data.branch == "main"`, Value: false}}}}})
	got := runCLI(t, "events", "show")
	for _, want := range []string{"event.data.branch ", `event.data["x-y"]`, "release, trigger 1 (merged): the condition is false", `event.data.branch == "main" → false`} {
		if got.code != 0 || !strings.Contains(got.out, want) || strings.Contains(got.out, "\x1b") {
			t.Errorf("exit %d, want %q in:\n%s%s", got.code, want, got.out, got.stderr)
		}
	}
	if r := lastRequest[events.ShowIncoming](f, events.VerbIncomingShow); r.Event != events.LatestIncoming {
		t.Errorf("requested %+v", r)
	}
}
