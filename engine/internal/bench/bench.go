// Package bench measures Penstock against a baseline, called the floor: the fastest
// known bare loop that stores the same messages in the same streams and accounts,
// with the same durability, and dispatches the same tasks, without an engine.
//
// B1 to B3 measure task round trips. In one round trip, a task is published, a
// worker fetches and immediately starts it, and its completion is recorded, which
// creates the next task. Each side runs on its own embedded server in this process.
// The sides alternate, so background load affects both. If they store different
// messages, the benchmark fails.
//
// B4 to B8 measure Penstock at scale, against the minimum work that any
// implementation would have to do. They run the NATS server and the engines in
// separate processes.
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events/bus"
)

// Kind is the task kind that the benchmarks use.
const Kind = "bench"

// Options configures a benchmark run. A zero field selects its default.
type Options struct {
	// Dir is the data directory for both Penstock and the baseline, on the disk under
	// test. It is required, and the caller removes it.
	Dir string
	// Work runs a worker on conn that handles up to slots tasks of Kind concurrently,
	// with a no-op handler, until ctx is canceled. It is required.
	Work func(ctx context.Context, conn *bus.Conn, slots int) error
	// Process returns a command that runs Serve, or another subcommand of this program,
	// in a child process. It is required for B4 and later.
	Process func(ctx context.Context, args ...string) *exec.Cmd
	// Deployments measures B9, deployments under load, in a subdirectory of Dir. If it
	// is nil, B9 is skipped.
	Deployments func(ctx context.Context, dir string) ([]Result, error)
	// Rollbacks measures B10, rollbacks under load, in the same way.
	Rollbacks func(ctx context.Context, dir string) ([]Result, error)
	// Only lists the benchmarks to run, B1 to B11. Empty means all.
	Only []string
	// InFlight lists the numbers of concurrent runs for B1 and B2. The default is 100
	// and 1000.
	InFlight []int
	// Span is the duration of one measurement of Penstock or the baseline. The default
	// is 2s.
	Span time.Duration
	// Rounds is how many times Penstock and the baseline are each measured. The default
	// is 3.
	Rounds int
	// Trips is the number of task round trips in a round of B3. The default is 250.
	Trips int
	// Runs is the number of waiting runs in B4. The default is 100,000. B5 uses at most
	// 10,000.
	Runs int
	// Progress, if not nil, receives a one-line description of each step.
	Progress func(line string)
	Log      *slog.Logger

	start Start
}

// Report holds the benchmark results and describes the machine.
type Report struct {
	Version string   `json:"version"`
	Cores   int      `json:"cores"`
	Load    string   `json:"load,omitempty"` // system load averages at the start, if available
	PerRun  Counts   `json:"perRun"`         // messages stored per run, the same for Penstock and the baseline
	Bytes   int      `json:"bytesPerRun"`    // size of those messages, excluding headers
	Span    float64  `json:"seconds"`        // duration of one measurement of Penstock or the baseline
	Rounds  int      `json:"rounds"`
	Results []Result `json:"results"`
}

// Result is one measured value and its baseline, Floor.
type Result struct {
	ID    string  `json:"id"`
	What  string  `json:"what"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Floor float64 `json:"floor"` // 0 if there is no baseline
	Ratio float64 `json:"ratio"` // Value/Floor
	// FloorIs describes the baseline if it is something other than the Floor type.
	FloorIs string `json:"floorIs,omitempty"`
	Note    string `json:"note,omitempty"`
	// CPU and FloorCPU are the CPU microseconds per round trip, including workers and
	// the NATS server, or 0 if unknown.
	CPU      float64 `json:"cpuMicros,omitempty"`
	FloorCPU float64 `json:"floorCpuMicros,omitempty"`
	Target   string  `json:"target"`
	Met      bool    `json:"met"`
}

// benchmarkIDs lists all benchmarks, in report order.
var benchmarkIDs = []string{"B1", "B2", "B3", "B4", "B5", "B6", "B7", "B8", "B9", "B10", "B11"}

func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" || o.Work == nil {
		return o, errors.New("bench: Options.Dir and Options.Work are required")
	}
	for _, id := range o.Only {
		if !slices.Contains(benchmarkIDs, id) {
			return o, fmt.Errorf("bench: unknown benchmark %q; valid benchmarks are %s", id, strings.Join(benchmarkIDs, ", "))
		}
	}
	for _, n := range o.InFlight {
		if n < 1 || n > 10_000 {
			return o, fmt.Errorf("bench: invalid number of runs in flight %d: must be from 1 to 10000", n)
		}
	}
	if o.Span < 0 || o.Span > time.Minute {
		return o, fmt.Errorf("bench: invalid duration %v: must be at most a minute", o.Span)
	}
	if len(o.Only) == 0 {
		o.Only = benchmarkIDs
	}
	if len(o.InFlight) == 0 {
		o.InFlight = []int{100, 1000}
	}
	if o.Runs < 0 || o.Runs > 10_000_000 {
		return o, fmt.Errorf("bench: invalid number of waiting runs %d: must be from 1 to 10000000", o.Runs)
	}
	o.Runs = cmp.Or(o.Runs, 100_000)
	o.Span, o.Rounds, o.Trips = cmp.Or(o.Span, 2*time.Second), cmp.Or(o.Rounds, 3), cmp.Or(o.Trips, 250)
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// Run alternately measures Penstock and the baseline, and reports the medians.
func Run(ctx context.Context, start Start, version string, o Options) (*Report, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	o.start = start
	r := &Report{Version: version, Cores: runtime.NumCPU(), Load: loadAverage(), Span: o.Span.Seconds(), Rounds: o.Rounds}
	for _, sync := range []string{broker.SyncAlways, broker.SyncLazy} {
		ids := map[string][]string{broker.SyncAlways: {"B1", "B3"}, broker.SyncLazy: {"B2"}}[sync]
		ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(o.Only, id) })
		if len(ids) == 0 {
			continue
		}
		if err := measureRoundTrips(ctx, o, r, sync, ids); err != nil {
			return nil, err
		}
	}
	for _, id := range o.Only {
		results, err := o.runStandalone(ctx, id)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", id, err)
		}
		r.Results = append(r.Results, results...)
	}
	slices.SortStableFunc(r.Results, func(a, b Result) int { return slices.Index(benchmarkIDs, a.ID) - slices.Index(benchmarkIDs, b.ID) })
	return r, nil
}

// runStandalone runs one of the benchmarks B4 to B11 in its own directory.
func (o Options) runStandalone(ctx context.Context, id string) ([]Result, error) {
	measure := map[string]func(context.Context, Options, string) ([]Result, error){
		"B4": measureIdle, "B5": measureTakeover, "B6": measureHistory, "B7": measureStart, "B8": measureFiles, "B11": measureScale}[id]
	switch {
	case id == "B9" && o.Deployments != nil:
		return o.Deployments(ctx, filepath.Join(o.Dir, "targets"))
	case id == "B10" && o.Rollbacks != nil:
		return o.Rollbacks(ctx, filepath.Join(o.Dir, "rollbacks"))
	case measure == nil:
		return nil, nil // B1 to B3 run together in measureRoundTrips
	}
	dir := filepath.Join(o.Dir, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // a million runs take up gigabytes
	return measure(ctx, o, dir)
}

// loadAverage returns the system load averages on Linux, and "" elsewhere.
func loadAverage() string {
	p, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	return strings.Join(strings.Fields(string(p))[:3], " ")
}

// resultWithLimit returns a result that meets its target if value is at most target.
func resultWithLimit(id, what, unit string, value, target float64, targetText string) Result {
	return Result{ID: id, What: what, Unit: unit, Value: value, Target: "≤ " + targetText, Met: value <= target}
}

// withBaseline returns r with its baseline and ratio set.
func (r Result) withBaseline(floor float64, what string) Result {
	r.Floor, r.FloorIs = floor, what
	if floor > 0 {
		r.Ratio = r.Value / floor
	}
	return r
}

// medianSeconds calls do repeatedly and returns the median duration in seconds.
func medianSeconds(times int, do func() (time.Duration, error)) (float64, error) {
	var took []time.Duration
	for range times {
		d, err := do()
		if err != nil {
			return 0, err
		}
		took = append(took, d)
	}
	return Median(took).Seconds(), nil
}
