package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/traffic"
	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy/docker"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

func (a *app) benchCommand() *cobra.Command {
	var o engine.BenchOptions
	var only, profile, dir string
	var seconds float64
	var requests int64
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the performance of Penstock on this machine",
		Long: `Compares the engine with a baseline: a minimal loop that stores the same messages
with the same durability and dispatches the same tasks. The two run alternately
in this process, without a network, so the ratio shows the engine's overhead.
docs/performance.md explains the results.

  B1  task round trips per second, synced to disk before each response
  B2  the same, synced to disk at intervals
  B3  latency of one round trip on an idle system

The other benchmarks start their own processes:

  B4  many waiting runs: memory per run, and time to start one
  B5  failover time and data loss after an engine is killed
  B6  speed of a run with a long history
  B7  cold start and idle memory of a server
  B8  time to check 1,000 workflow files and run 1,000 scenarios
  B9  failed requests during deployments
  B10 time until a rollback has moved all traffic, under load
  B11 runs, reports, pages and rollbacks with 500 services and 10,000 runs`,
		Example: `  penstock bench
  penstock bench --only B4 --runs 1000000
  penstock bench --only B1 --inflight 100,1000,4000 --seconds 5
  penstock bench --only B1 --inflight 1000 --profile cpu.pprof`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Only, o.Span = splitList(strings.ToUpper(only)), time.Duration(seconds*float64(time.Second))
			o.Work, o.Process, o.Progress = a.runBenchWorker, selfCommand, func(line string) {
				if !a.suppressBenchProgress() {
					a.printNote("%s", line)
				}
			}
			o.Deployments = func(ctx context.Context, dir string) ([]engine.BenchResult, error) {
				return benchDeployments(ctx, dir, requests, o.Progress)
			}
			o.Rollbacks = func(ctx context.Context, dir string) ([]engine.BenchResult, error) {
				return benchRollbacks(ctx, dir, o.Rounds, o.Progress)
			}
			return a.runBench(cmd.Context(), o, dir, profile)
		},
	}
	f := cmd.Flags()
	f.StringVar(&only, "only", "", "run only the benchmarks with these `IDS`, separated by commas (default: all)")
	f.IntSliceVar(&o.InFlight, "inflight", []int{100, 1000}, "`NUMBERS` of runs in flight for B1 and B2")
	f.Float64Var(&seconds, "seconds", 2, "seconds for each measurement, at most 60")
	f.IntVar(&o.Runs, "runs", 100_000, "`NUMBER` of waiting runs for B4; a million need a few gigabytes of disk (B5: at most 10,000)")
	f.Int64Var(&requests, "requests", 50_000, "`NUMBER` of requests for B9, at 500 per second")
	f.IntVar(&o.Rounds, "rounds", 3, "number of measurements (three times as many for latency); medians are shown")
	f.StringVar(&dir, "dir", "", "`DIR` on the disk to measure (default: the system's temporary directory)")
	f.StringVar(&profile, "profile", "", "write a CPU profile of this process (engine and baseline of B1 to B3) to `FILE`")
	return cmd
}

// selfCommand returns a command that runs this executable with args.
func selfCommand(ctx context.Context, args ...string) *exec.Cmd {
	program, err := os.Executable()
	if err != nil {
		program = os.Args[0]
	}
	return exec.CommandContext(ctx, program, args...)
}

// benchProcessCommand is the hidden command that benchmarks run as a subprocess.
func (a *app) benchProcessCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "bench-process ROLE OPTIONS",
		Hidden: true,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if arg[0] == benchApplicationRole {
				return traffic.Serve(arg[1])
			}
			return ignoreCanceled(cmd.Context(), engine.BenchProcess(cmd.Context(), arg[0], arg[1], a.stdin, a.stdout))
		},
	}
}

// benchApplicationRole is the argument that makes the bench-process command run the
// test application for the deployment benchmarks.
const benchApplicationRole = "application"

func (a *app) suppressBenchProgress() bool { return a.output == "json" && !isTerminal(a.stderr) }

func (a *app) runBench(ctx context.Context, o engine.BenchOptions, dir, profile string) (err error) {
	if o.Span <= 0 || o.Rounds < 1 || o.Rounds > 100 {
		return usagef("bench: --seconds must be greater than 0, and --rounds must be between 1 and 100")
	}
	if o.Dir, err = os.MkdirTemp(dir, "penstock-bench-*"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
	if profile != "" {
		stop, err := startCPUProfile(profile)
		if err != nil {
			return err
		}
		defer stop()
	}
	measured, err := engine.Bench(ctx, o)
	if err != nil {
		return err
	}
	return printResult(a, measured, a.printBench)
}

func startCPUProfile(path string) (stop func(), err error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		f.Close()
		return nil, err
	}
	return func() { pprof.StopCPUProfile(); f.Close() }, nil
}

// runBenchWorker runs a worker, built with the public worker API, whose tasks are
// no-ops.
func (a *app) runBenchWorker(ctx context.Context, conn *bus.Conn, slots int) error {
	noop := workers.HandlerFunc(func(context.Context, *workers.Job) events.Result {
		return events.Result{Outcome: events.Succeeded}
	})
	w, err := workers.New(workers.Options{Conn: workers.OnBus(conn), Kinds: map[string]workers.Handler{engine.BenchKind: workers.WithoutDir(noop)},
		Concurrency: slots, Name: "bench", Version: engine.Version(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	return ignoreCanceled(ctx, w.Run(ctx))
}

func (a *app) printBench(r *engine.BenchReport) {
	printFields(a.stdout, "", "Cores", strconv.Itoa(r.Cores), "Load before", r.Load, "Version", r.Version,
		"Stored per run", fmt.Sprintf("%d records, %d tasks, %d events; %d bytes", r.PerRun.Records, r.PerRun.Tasks, r.PerRun.Events, r.Bytes))
	fmt.Fprintln(a.stdout)
	t := table{header: []string{"ID", "BENCHMARK", "PENSTOCK", "FLOOR", "RATIO", "CPU", "FLOOR CPU", "TARGET", "MET"}}
	notes := []string{}
	for _, x := range r.Results {
		met, floor, ratio := "no", "", ""
		if x.Met {
			met = "yes"
		}
		if x.Floor > 0 {
			floor, ratio = formatBenchValue(x.Floor, x.Unit), fmt.Sprintf("%.2f", x.Ratio)
		}
		t.addRow(x.ID, x.What, formatBenchValue(x.Value, x.Unit), floor, ratio, formatBenchCPU(x.CPU), formatBenchCPU(x.FloorCPU), x.Target, met)
		if x.FloorIs != "" {
			notes = append(notes, fmt.Sprintf("%s, %s: the floor is %s", x.ID, x.What, x.FloorIs))
		}
		if x.Note != "" {
			notes = append(notes, fmt.Sprintf("%s, %s: %s", x.ID, x.What, x.Note))
		}
	}
	t.print(a.stdout, "")
	for i, n := range notes {
		if i == 0 {
			fmt.Fprintln(a.stdout)
		}
		fmt.Fprintln(a.stdout, n)
	}
}

func formatBenchValue(v float64, unit string) string {
	if unit == "1/s" {
		return fmt.Sprintf("%.0f/s", v)
	}
	return fmt.Sprintf("%.2f %s", v, unit)
}

func formatBenchCPU(micros float64) string {
	if micros == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f µs", micros)
}

// benchRequestsPerSecond is the request rate of the deployment benchmark (B9).
const benchRequestsPerSecond = 500

// benchDeployments counts failed requests during deployments on each target
// available on this machine.
func benchDeployments(ctx context.Context, dir string, requests int64, progress func(string)) ([]engine.BenchResult, error) {
	return benchEachTarget(ctx, "B9", dir, progress, func(target traffic.Target) ([]engine.BenchResult, error) {
		r, err := traffic.Measure(ctx, target, requests, benchRequestsPerSecond, progress)
		if err != nil {
			return nil, err
		}
		return []engine.BenchResult{deploymentBenchResult(target, r)}, nil
	})
}

// benchRollbackLimit is the maximum time from a restored version's health check
// until it serves all traffic.
const benchRollbackLimit = 2 * time.Second

// benchRollbacks measures rollbacks under load on each target available on this
// machine.
func benchRollbacks(ctx context.Context, dir string, rounds int, progress func(string)) ([]engine.BenchResult, error) {
	return benchEachTarget(ctx, "B10", filepath.Join(dir, "targets"), progress, func(target traffic.Target) (list []engine.BenchResult, err error) {
		measured, err := traffic.MeasureRollbacks(ctx, target, filepath.Join(dir, target.Name), rounds, progress)
		for _, r := range measured {
			list = append(list, engine.BenchResult{ID: "B10", What: fmt.Sprintf("rollback on %s to a %s deployment, health check to all traffic", target.Name, r.Strategy),
				Value: r.Switch.Seconds(), Unit: "s", Target: "≤ " + benchRollbackLimit.String(), Met: r.Switch <= benchRollbackLimit,
				Floor: r.Floor.Seconds(), Ratio: r.Switch.Seconds() / r.Floor.Seconds(), FloorIs: "a bare reverse proxy with the same health checks",
				Note: fmt.Sprintf("the slowest of %d; %.2f s from the rollback request", rounds, r.Total.Seconds())})
		}
		return list, err
	})
}

// benchEachTarget calls measure for the local and docker targets, skipping any that
// is unavailable.
func benchEachTarget(ctx context.Context, id, dir string, progress func(string), measure func(traffic.Target) ([]engine.BenchResult, error)) ([]engine.BenchResult, error) {
	var list []engine.BenchResult
	for _, open := range []func(context.Context, string) (traffic.Target, func() error, error){openLocalBenchTarget, openDockerBenchTarget} {
		target, end, err := open(ctx, dir)
		if errors.Is(err, errTargetUnavailable) {
			progress(id + ": " + err.Error())
			continue
		}
		if err != nil {
			return nil, err
		}
		results, err := measure(target)
		if err = errors.Join(err, end()); err != nil {
			return nil, err
		}
		list = append(list, results...)
	}
	return list, nil
}

func deploymentBenchResult(target traffic.Target, r *traffic.Result) engine.BenchResult {
	x := engine.BenchResult{ID: "B9", What: "failed requests during deployments to the target " + target.Name, Value: float64(r.Failed), Unit: "requests", Target: "0", Met: r.Failed == 0,
		Note: fmt.Sprintf("%d requests in %s, %d version changes", r.Requests, r.Took.Round(time.Second), r.Changes)}
	if r.First != nil {
		x.Note += "; first failure: " + r.First.Error()
	}
	return x
}

var errTargetUnavailable = errors.New("this machine cannot run target")

// openDockerBenchTarget returns a target that deploys this executable as containers.
// It fails if Docker is unavailable.
func openDockerBenchTarget(ctx context.Context, _ string) (t traffic.Target, cleanup func() error, err error) {
	driver := docker.New(docker.Options{})
	driver.Greet(events.ServerInfo{Installation: "bench-" + rand.Text()})
	cleanup = func() error { return driver.Down(context.WithoutCancel(ctx)) }
	artifact := func(version string) (string, error) {
		return driver.Program(ctx, "bench-process", benchApplicationRole, version)
	}
	if _, err := artifact("v1"); err != nil {
		return t, nil, fmt.Errorf("%w docker: %w", errTargetUnavailable, err)
	}
	return traffic.Target{Name: "docker", Driver: driver, Artifact: artifact,
		Settings: map[string]any{"bind": "127.0.0.1", "instances": 3, "bake": "200ms", "healthTimeout": "1m"}}, cleanup, nil
}

// openLocalBenchTarget returns a target that deploys this executable as local
// processes.
func openLocalBenchTarget(_ context.Context, dir string) (t traffic.Target, cleanup func() error, err error) {
	program, err := os.Executable()
	if err != nil {
		return t, nil, err
	}
	driver, stored := local.New(local.Options{Dir: dir}), scriptArtifacts{}
	return traffic.Target{Name: "local", Driver: driver, Artifacts: stored, Settings: map[string]any{"instances": 3, "bake": "200ms"}, Artifact: func(version string) (string, error) {
		return stored.add(fmt.Sprintf("#!/bin/sh\nHOST=127.0.0.1 exec '%s' bench-process %s %s\n", program, benchApplicationRole, version)), nil
	}}, func() error { return local.Down(context.Background(), driver.Dir("bench")) }, nil
}

// scriptArtifacts is an in-memory artifact store of shell scripts, keyed by digest.
type scriptArtifacts map[string]string

func (s scriptArtifacts) add(text string) string {
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(text)))
	s[digest] = text
	return digest
}

// Get implements workers.Artifacts.
func (s scriptArtifacts) Get(_ context.Context, digest string, w io.Writer) error {
	_, err := io.WriteString(w, s[digest])
	return err
}

// Put implements workers.Artifacts.
func (s scriptArtifacts) Put(context.Context, string, io.Reader) (string, int64, error) {
	return "", 0, errors.New("artifact store is read-only")
}
