package bench_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/bench"
)

// fakeSide is a Side whose runs finish their tasks immediately.
type fakeSide struct {
	notify      func(bench.Event)
	runs        atomic.Uint64
	extraEvents uint64
	failStart   bool
	emptyRuns   uint64 // number of runs that end without a task
	ended       atomic.Uint64
	backlog     atomic.Int64 // value that Behind returns
	behindCalls atomic.Uint64
}

func (f *fakeSide) Watch(notify func(bench.Event)) { f.notify = notify }

func (f *fakeSide) Start(context.Context) error {
	if f.failStart {
		return errors.New("it does not start")
	}
	n := f.runs.Add(1)
	id := fmt.Sprint(n)
	go func() {
		defer f.ended.Add(1)
		if n <= f.emptyRuns {
			f.notify(bench.Event{Run: id, Last: true})
			return
		}
		for task := range bench.Tasks + 1 {
			f.notify(bench.Event{Run: id, Task: task, Last: task == bench.Tasks})
		}
	}()
	return nil
}

func (f *fakeSide) Serve(int) (func() error, error) { return func() error { return nil }, nil }

func (f *fakeSide) Behind() int64 {
	f.behindCalls.Add(1)
	return f.backlog.Load()
}

var perRun = bench.Counts{Records: 6, Tasks: 5, Events: 18}

func (f *fakeSide) Stored(context.Context) (bench.Counts, error) {
	c := perRun.Times(f.runs.Load())
	c.Events += f.extraEvents
	return c, nil
}

func TestThroughput_CountsTripsAndEndsAllRuns(t *testing.T) {
	f := &fakeSide{}
	r := bench.NewRunner(f)
	rate, err := r.Throughput(t.Context(), 7, 0, 20*time.Millisecond)
	if err != nil || rate.PerSecond <= 0 {
		t.Fatalf("%+v, %v", rate, err)
	}
	if r.Runs() != f.runs.Load() || r.Trips() != int64(bench.Tasks*r.Runs()) {
		t.Errorf("%d runs started, %d counted, %d trips", f.runs.Load(), r.Runs(), r.Trips())
	}
	if err := r.Check(t.Context(), perRun); err != nil {
		t.Error(err)
	}
}

func TestThroughput_PausesDuringBacklog(t *testing.T) {
	f := &fakeSide{emptyRuns: 7} // Throughput cannot return until more runs have started
	f.backlog.Store(1_000_000)
	done := make(chan error, 1)
	go func() {
		_, err := bench.NewRunner(f).Throughput(t.Context(), 7, 0, time.Millisecond)
		done <- err
	}()
	waitUntil(t, func() bool { return f.ended.Load() == 7 })
	asked := f.behindCalls.Load()
	waitUntil(t, func() bool { return f.behindCalls.Load() >= asked+2 })
	if n := f.runs.Load(); n != 7 {
		t.Errorf("%d runs were begun, and 7 were in flight", n)
	}
	f.backlog.Store(0)
	if err := <-done; err != nil {
		t.Error(err)
	}
	if n := f.runs.Load(); n <= 7 {
		t.Errorf("%d runs were begun when it was not behind any more", n)
	}
}

// waitUntil blocks while ok returns false.
func waitUntil(t *testing.T, ok func() bool) {
	t.Helper()
	for t.Context().Err() == nil && !ok() {
		runtime.Gosched()
	}
}

func TestLatency_OneSamplePerTrip(t *testing.T) {
	took, err := bench.NewRunner(&fakeSide{}).Latency(t.Context(), 4)
	if err != nil || len(took) != 4*bench.Tasks {
		t.Errorf("%d samples, %v", len(took), err)
	}
}

func TestCheck_RejectsExtraMessages(t *testing.T) {
	r := bench.NewRunner(&fakeSide{extraEvents: 1})
	if _, err := r.Latency(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if err := r.Check(t.Context(), perRun); err == nil || !strings.Contains(err.Error(), "Events:19") {
		t.Errorf("error %v", err)
	}
}

func TestThroughput_StartError(t *testing.T) {
	if _, err := bench.NewRunner(&fakeSide{failStart: true}).Throughput(t.Context(), 2, 0, time.Millisecond); err == nil {
		t.Error("no error")
	}
}

func TestMedianAndQuantile(t *testing.T) {
	if m := bench.Median([]float64{9, 1, 5}); m != 5 {
		t.Errorf("median of three: %v", m)
	}
	if m := bench.Median([]float64{4, 1, 3, 2}); m != 2.5 {
		t.Errorf("median of four: %v", m)
	}
	if m := bench.Median([]float64{}); m != 0 {
		t.Errorf("median of none: %v", m)
	}
	hundred := make([]int, 100)
	for i := range hundred {
		hundred[99-i] = i + 1
	}
	for q, want := range map[float64]int{0.5: 50, 0.99: 99, 1: 100, 0.001: 1} {
		if got := bench.Quantile(hundred, q); got != want {
			t.Errorf("quantile %v: %d, want %d", q, got, want)
		}
	}
}
