// Package bench measures Penstock against the floor: the fastest bare loop
// known that stores the same messages, in the same streams and accounts, with
// the same durability, and hands out the same tasks, with no engine in it.
//
// What B1 to B3 count is the task round trip: a task is published, fetched by a
// worker, which begins at once, its finish is recorded, and with that record
// the next task is made. Both sides run on an embedded server of their
// own in this process, in turns, so that what else the machine does concerns
// both. A side that stores other messages than the other is an error, not a
// number.
//
// B4 to B8 measure how Penstock behaves with much of something, beside whatever
// does the least that anybody would have to do. They have a NATS server and
// engines in processes of their own.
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

// Kind is the kind of the tasks that are done.
const Kind = "bench"

// Options say what to measure. The zero value of a field is its default.
type Options struct {
	// Dir is where the data of both sides goes, on the disk that is to be
	// measured. Required; the caller removes it.
	Dir string
	// Work does tasks of Kind that comes on conn, so many at a time as
	// slots, until ctx ends. Its handler does nothing. Required.
	Work func(ctx context.Context, conn *bus.Conn, slots int) error
	// Process makes the command that runs Serve, or another command of
	// this program, in a process of its own. Required for B4 and more.
	Process func(ctx context.Context, args ...string) *exec.Cmd
	// Deployments measures B9, deployments under load, in a folder below Dir;
	// nil leaves it out.
	Deployments func(ctx context.Context, dir string) ([]Result, error)
	// Rollbacks measures B10, rollbacks under load, in the same way.
	Rollbacks func(ctx context.Context, dir string) ([]Result, error)
	// Only are the ids of what to measure, B1 to B11; all of them when empty.
	Only []string
	// InFlight are numbers of runs in flight, for B1 and B2; 100 and 1000.
	InFlight []int
	// Span is how long a side is measured at a time; 2 s.
	Span time.Duration
	// Rounds is how often each side is measured; 3.
	Rounds int
	// Trips is how many task round trips a round of B3 has; 250.
	Trips int
	// Runs is how many runs wait in B4; 100,000. In B5 they are 10,000 at most.
	Runs int
	// Progress is told, in a line, what is measured now; may be nil.
	Progress func(line string)
	Log      *slog.Logger

	start Start
}

// Report is what was measured and where.
type Report struct {
	Version string   `json:"version"`
	Cores   int      `json:"cores"`
	Load    string   `json:"load,omitempty"` // the system's load averages before, where it tells them
	PerRun  Counts   `json:"perRun"`         // messages that a run stores, on both sides
	Bytes   int      `json:"bytesPerRun"`    // of these messages, without headers
	Span    float64  `json:"seconds"`        // that a side is measured at a time
	Rounds  int      `json:"rounds"`
	Results []Result `json:"results"`
}

// Result is one number and the floor's beside it.
type Result struct {
	ID    string  `json:"id"`
	What  string  `json:"what"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Floor float64 `json:"floor"` // 0 where there is none
	Ratio float64 `json:"ratio"` // Value/Floor
	// FloorIs says what the floor is, where it is not the bare loop that
	// stores and hands out the same.
	FloorIs string `json:"floorIs,omitempty"`
	Note    string `json:"note,omitempty"`
	// CPU and FloorCPU are microseconds of processor time for each round
	// trip, workers and the NATS server included; 0 where they are not known.
	CPU      float64 `json:"cpuMicros,omitempty"`
	FloorCPU float64 `json:"floorCpuMicros,omitempty"`
	Target   string  `json:"target"`
	Met      bool    `json:"met"`
}

// ids are what Bench can measure.
var ids = []string{"B1", "B2", "B3", "B4", "B5", "B6", "B7", "B8", "B9", "B10", "B11"}

func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" || o.Work == nil {
		return o, errors.New("bench: a directory and a worker are needed")
	}
	for _, id := range o.Only {
		if !slices.Contains(ids, id) {
			return o, fmt.Errorf("bench: there is no %q; there are %s", id, strings.Join(ids, ", "))
		}
	}
	for _, n := range o.InFlight {
		if n < 1 || n > 10_000 {
			return o, fmt.Errorf("bench: %d runs in flight: must be from 1 to 10000", n)
		}
	}
	if o.Span < 0 || o.Span > time.Minute {
		return o, fmt.Errorf("bench: %v: must be at most a minute", o.Span)
	}
	if len(o.Only) == 0 {
		o.Only = ids
	}
	if len(o.InFlight) == 0 {
		o.InFlight = []int{100, 1000}
	}
	if o.Runs < 0 || o.Runs > 10_000_000 {
		return o, fmt.Errorf("bench: %d runs that wait: must be from 1 to 10000000", o.Runs)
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

// Run measures a version of Penstock and the floor in turns and gives the medians.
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
		if err := measureSync(ctx, o, r, sync, ids); err != nil {
			return nil, err
		}
	}
	for _, id := range o.Only {
		results, err := o.alone(ctx, id)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", id, err)
		}
		r.Results = append(r.Results, results...)
	}
	slices.SortStableFunc(r.Results, func(a, b Result) int { return slices.Index(ids, a.ID) - slices.Index(ids, b.ID) })
	return r, nil
}

// alone measures one of B4 to B11, in a folder of its own.
func (o Options) alone(ctx context.Context, id string) ([]Result, error) {
	measure := map[string]func(context.Context, Options, string) ([]Result, error){
		"B4": measureIdle, "B5": measureTakeover, "B6": measureHistory, "B7": measureStart, "B8": measureFiles, "B11": measureScale}[id]
	switch {
	case id == "B9" && o.Deployments != nil:
		return o.Deployments(ctx, filepath.Join(o.Dir, "targets"))
	case id == "B10" && o.Rollbacks != nil:
		return o.Rollbacks(ctx, filepath.Join(o.Dir, "rollbacks"))
	case measure == nil:
		return nil, nil // B1 to B3 go together
	}
	dir := filepath.Join(o.Dir, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir) // a million runs are gigabytes
	return measure(ctx, o, dir)
}

// loadAverage is what Linux says of it, "" elsewhere.
func loadAverage() string {
	p, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	return strings.Join(strings.Fields(string(p))[:3], " ")
}

// atMost is a result that must not be above target.
func atMost(id, what, unit string, value, target float64, shown string) Result {
	return Result{ID: id, What: what, Unit: unit, Value: value, Target: "≤ " + shown, Met: value <= target}
}

// beside puts the floor beside a value.
func (r Result) beside(floor float64, what string) Result {
	r.Floor, r.FloorIs = floor, what
	if floor > 0 {
		r.Ratio = r.Value / floor
	}
	return r
}

// medianOf does something several times and gives the median of its seconds.
func medianOf(times int, do func() (time.Duration, error)) (float64, error) {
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
