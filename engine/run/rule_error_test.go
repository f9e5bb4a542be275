package run

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestHeld_DecodesTheFailedRuleOfOldRecords(t *testing.T) {
	for reason, want := range map[string]*FailedRule{
		`workflow.yaml:8:25: "timestamp(inputs.when)": invalid timestamp "tomorrow"`: {At: "workflow.yaml:8:25",
			Source: "timestamp(inputs.when)", Error: `invalid timestamp "tomorrow"`},
		`the invariant "a[\"b\"]" cannot be evaluated: w.yaml:3:4: "a[\"b\"]": no such key: b`: {At: "w.yaml:3:4", Source: `a["b"]`, Error: "no such key: b"},
		"something else": nil,
	} {
		if d := cmp.Diff(want, (&Held{Reason: reason}).failedRule()); d != "" {
			t.Errorf("%s (-want +got):\n%s", reason, d)
		}
	}
}
