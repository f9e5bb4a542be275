package integration_test

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
)

// Clients continuously send requests, upload, stream events, and hold sockets open
// while the application is upgraded and rolled back with every strategy.
func TestDeploy_NoFailedRequests(t *testing.T) {
	skipUnlessLong(t)
	cmd := exec.CommandContext(t.Context(), binaryPath(t), "bench", "--only", "B9", "--requests", "5000", "--dir", t.TempDir(), "-o", "json")
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var report engine.BenchReport
	if err := json.Unmarshal(out, &report); err != nil {
		t.Fatal(err)
	}
	for _, r := range report.Results {
		if r.ID != "B9" || r.Value != 0 || !r.Met || !strings.Contains(r.Note, "version changes") {
			t.Errorf("%+v", r)
		}
	}
	if len(report.Results) == 0 {
		t.Error("nothing was measured")
	}
}

// TestBenchMeasuresRollbacks checks that each rollback moves all traffic. It does
// not check the speed.
func TestBenchMeasuresRollbacks(t *testing.T) {
	skipUnlessLong(t)
	out, err := exec.CommandContext(t.Context(), binaryPath(t), "bench", "--only", "B10", "--rounds", "1", "--dir", t.TempDir(), "-o", "json").Output()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var report engine.BenchReport
	if err := json.Unmarshal(out, &report); err != nil || len(report.Results) < 4 {
		t.Fatalf("%v: %s", err, out)
	}
	for _, r := range report.Results {
		if r.ID != "B10" || r.Value <= 0 || r.Floor <= 0 {
			t.Errorf("%+v", r)
		}
	}
}
