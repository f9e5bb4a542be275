package main

import (
	"context"
	"encoding/json"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine"
)

// checkBenchReport checks everything in a report except the measured speed.
func checkBenchReport(t *testing.T, r *engine.BenchReport, want ...string) {
	t.Helper()
	var got []string
	for _, x := range r.Results {
		got = append(got, x.ID+" "+x.What)
		if x.Value <= 0 || x.Floor <= 0 || math.Abs(x.Ratio-x.Value/x.Floor) > 1e-9 || x.Unit == "" || x.Target == "" {
			t.Errorf("%+v", x)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("results (-want +got):\n%s", diff)
	}
	// A run stores one record when it starts and one when each task finishes. Tasks
	// start immediately, so their starts need no records. The benchmark itself checks
	// that the engine and the baseline store the same number of messages.
	if r.PerRun.Records != 6 || r.PerRun.Tasks != 5 || r.PerRun.Events < 11 || r.Bytes == 0 || r.Cores == 0 {
		t.Errorf("report %+v", r)
	}
}

func TestBench_MeasuresBaselineAndCleansUp(t *testing.T) {
	dir := t.TempDir()
	profile := filepath.Join(t.TempDir(), "cpu.pprof")
	got := runCLI(t, "bench", "--only", "b1", "--inflight", "3,8", "--seconds", "0.1", "--rounds", "1", "--dir", dir, "--profile", profile, "-o", "json")
	if got.code != 0 {
		t.Fatalf("exit %d: %s", got.code, got.stderr)
	}
	var report engine.BenchReport
	if err := json.Unmarshal([]byte(got.out), &report); err != nil {
		t.Fatal(err)
	}
	checkBenchReport(t, &report, "B1 durable task round trips, 3 runs in flight", "B1 durable task round trips, 8 runs in flight")
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	if info, err := os.Stat(profile); err != nil || info.Size() == 0 {
		t.Errorf("profile: %v, %v", info, err)
	}
}

func TestBench_LazySyncAndLatency(t *testing.T) {
	a := newApp(strings.NewReader(""), io.Discard, io.Discard)
	var lines []string
	report, err := engine.Bench(t.Context(), engine.BenchOptions{Dir: t.TempDir(), Work: a.runBenchWorker, Only: []string{"B3", "B2"},
		InFlight: []int{4}, Span: 50 * time.Millisecond, Rounds: 1, Trips: 10, Progress: func(l string) { lines = append(lines, l) }})
	if err != nil {
		t.Fatal(err)
	}
	checkBenchReport(t, report, "B2 task round trips with lazy sync, 4 runs in flight",
		"B3 latency of one task round trip, idle, durable, p50", "B3 latency of one task round trip, idle, durable, p99")
	if len(lines) == 0 {
		t.Error("nothing was told of the progress")
	}
}

// TestBench_WaitingRuns starts the same subprocesses as penstock bench, with fewer
// runs.
func TestBench_WaitingRuns(t *testing.T) {
	skipUnlessLong(t)
	program, err := exec.LookPath("penstock")
	if err != nil {
		t.Fatal(err)
	}
	report, err := engine.Bench(t.Context(), engine.BenchOptions{Dir: t.TempDir(), Work: newApp(strings.NewReader(""), io.Discard, io.Discard).runBenchWorker,
		Only: []string{"B4"}, Runs: 200, Process: func(ctx context.Context, args ...string) *exec.Cmd { return exec.CommandContext(ctx, program, args...) }})
	if err != nil {
		t.Fatal(err)
	}
	if r := report.Results; len(r) != 3 || r[0].Unit != "B" || r[1].Unit != "s" || r[1].Value <= 0 || r[1].Floor <= 0 || r[1].FloorIs == "" || r[0].Note == "" ||
		r[2].Unit != "ms" || r[2].Value <= 0 || r[2].Floor <= 0 {
		t.Errorf("%+v", r)
	}
}

// TestBench_EngineFailover kills an engine with a few runs and checks that no
// acknowledged data is lost.
func TestBench_EngineFailover(t *testing.T) {
	if os.Getenv("PENSTOCK_BENCH") == "" {
		t.Skip("starts a server and three engines, and waits for as long as they take; PENSTOCK_BENCH=1 runs it")
	}
	program, err := exec.LookPath("penstock")
	if err != nil {
		t.Fatal(err)
	}
	report, err := engine.Bench(t.Context(), engine.BenchOptions{Dir: t.TempDir(), Work: newApp(strings.NewReader(""), io.Discard, io.Discard).runBenchWorker,
		Only: []string{"B5"}, Runs: 100, Process: func(ctx context.Context, args ...string) *exec.Cmd { return exec.CommandContext(ctx, program, args...) }})
	if err != nil {
		t.Fatal(err)
	}
	if r := report.Results; len(r) != 2 || r[0].Unit != "s" || r[0].Value <= 0 || r[1].Value != 0 || !r[1].Met || r[1].Note == "" {
		t.Errorf("%+v", r)
	}
}

func TestBench_RejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"--only", "B99"}, {"--seconds", "0"}, {"--seconds", "61"}, {"--inflight", "0"}, {"--inflight", "20000"}, {"--rounds", "0"}, {"--runs", "-1"}} {
		if got := runCLI(t, append([]string{"bench", "--dir", t.TempDir()}, args...)...); got.code == 0 {
			t.Errorf("bench %v: exit 0: %s", args, got.out)
		}
	}
}

// TestBenchComparesSizes checks that the benchmark of a small and a large
// installation (B11) gets correct responses. It does not check their speed.
func TestBenchComparesSizes(t *testing.T) {
	if os.Getenv("PENSTOCK_BENCH") == "" {
		t.Skip("completes 11,000 runs; PENSTOCK_BENCH=1 runs it")
	}
	got := runCLI(t, "bench", "--only", "B11", "--dir", t.TempDir(), "-o", "json")
	var report engine.BenchReport
	if err := json.Unmarshal([]byte(got.out), &report); err != nil || len(report.Results) != 10 {
		t.Fatalf("%v: %s%s", err, got.out, got.stderr)
	}
}
