package main

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

func TestFlags_ListSwitchAndEval(t *testing.T) {
	f := newFakeEngine(t)
	f.stubResults(events.VerbFlags, events.Flags{Flags: []events.FlagView{
		{Name: "banner", Debt: "on for all users in every environment since 2026-01-05", Environments: []events.FlagPlaceView{{Environment: "production", Share: 100, Run: "k3f9", Since: ptr(now.Add(-56 * 24 * time.Hour))}}},
		{Name: "new-checkout", Environments: []events.FlagPlaceView{
			{Environment: "production", Share: 25, Holder: "p2d4", Off: &events.FlagOff{By: "ana", Reason: "payments are failing", At: now.Add(-time.Hour)}}, {Environment: "staging", Share: 50, Holder: "p2d4"},
			{Environment: "test", Share: 10, Holder: "z0a1", Unfinished: true}}}}})
	checkGolden(t, "flags", []string{"flags"}, runCLI(t, "flags"))

	f.stubResults(events.VerbFlagOff, nil)
	got := runCLI(t, "flags", "off", "new-checkout", "--environment", "production", "--reason", "payments are failing")
	ask := lastRequest[events.SwitchFlag](f, events.VerbFlagOff)
	if ask.ID == "" || ask.Flag != "new-checkout" || ask.Environment != "production" || ask.Reason != "payments are failing" || got.out != "new-checkout in production is turned off (record 14)\n" {
		t.Errorf("asked %+v, says %+v", ask, got)
	}
	if want := "run p2d4 is releasing the flag and waits until it is turned on; to abandon the release, use penstock cancel\n"; got.stderr != want {
		t.Errorf("says %q, want %q", got.stderr, want)
	}
	f.stubResults(events.VerbFlagOn, nil)
	if got := runCLI(t, "flags", "on", "banner", "--environment", "production"); got.stderr != "the flag is on for 100% of users\n" {
		t.Errorf("says %q", got.stderr)
	}
	f.stubResults(events.VerbFlagEval, events.FlagEvaluation{Variant: "on", Value: true, Why: "a rule holds"})
	got = runCLI(t, "flags", "eval", "new-checkout", "-e", "production", "-c", "targetingKey=42", "-c", "age=42", "-c", "plan=beta")
	if d := cmp.Diff(map[string]any{"targetingKey": "42", "age": 42.0, "plan": "beta"}, lastRequest[events.EvalFlag](f, events.VerbFlagEval).Context); d != "" || got.out != "on (true): a rule holds\n" {
		t.Errorf("says %+v\n%s", got, d)
	}
	if got := runCLI(t, "flags", "off", "new-checkout"); got.code != exitUsage {
		t.Errorf("without an environment: %+v", got)
	}
}
