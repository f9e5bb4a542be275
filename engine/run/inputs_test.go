package run_test

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/workflows"
)

func TestReadInputs_AcceptsCommonTimeFormats(t *testing.T) {
	wf := &workflows.Workflow{}
	wf.Spec.Inputs = map[string]*workflows.Input{"at": {Type: "timestamp"}}
	for written, want := range map[string]any{
		"2026-12-18T15:30:00.500+00:00": "2026-12-18T15:30:00.500+00:00",
		"2026-12-18 15:30:00Z":          "2026-12-18T15:30:00Z",
		"2026-12-18t15:30:00+0530":      "2026-12-18T15:30:00+05:30",
		"2026-12-18 15:30:00":           nil, // no time zone
		"01/02/2026":                    nil,
	} {
		for _, text := range []bool{true, false} {
			if got, err := run.ReadInputs(wf, record.Values{"at": written}, text); got["at"] != want || (err != nil) != (want == nil) {
				t.Errorf("%q: %v, %v; want %v", written, got, err, want)
			}
		}
	}
}
