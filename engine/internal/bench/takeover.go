package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

const (
	takeoverEngines     = 3
	takeoverRuns        = 10_000          // number of runs that stay waiting throughout the benchmark
	takeoverConcurrency = 16              // commands in flight
	takeoverWarmup      = 3 * time.Second // duration of the load before an engine is killed
	rebalanceTimeout    = 2 * time.Minute // time limit for an engine to become ready, and again for it to acquire its partitions
	ledgerCheckTimeout  = 2 * time.Minute // time limit for checking that the log has every acknowledged command
	takeoverTimeout     = 15 * time.Minute
)

// measureTakeover kills one of three engines under load and measures the time until
// every partition responds again.
func measureTakeover(ctx context.Context, o Options, dir string) (results []Result, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, takeoverTimeout, fmt.Errorf("timed out after %v", takeoverTimeout))
	defer cancel()
	s, err := o.startNATS(ctx, filepath.Join(dir, "nats"), false)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Stop()) }()
	runs := min(o.Runs, takeoverRuns)
	o.Progress(fmt.Sprintf("B5: storing %d runs that are waiting for an approval", runs))
	if _, err := fillStore(ctx, s, filepath.Join(dir, "filling"), journal.SyncAlways, runs); err != nil {
		return nil, err
	}
	o.Progress(fmt.Sprintf("B5: distributing the partitions across %d engines", takeoverEngines))
	engines, err := o.startEngines(ctx, s, dir)
	defer func() {
		for _, p := range engines {
			err = errors.Join(err, p.Stop())
		}
	}()
	if err != nil {
		return nil, err
	}
	b, err := s.connect(ctx, filepath.Join(dir, "load"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.Close(context.WithoutCancel(ctx))) }()
	peers := cluster.NewPeers(cluster.PeerOptions{Conn: b.Engine, Instance: "bench", Owner: noopOwner{}})
	defer peers.Close()
	load := NewLoad(peers.Do)
	o.Progress("B5: killing one engine under load")
	last := len(engines) - 1
	victim := engines[last]
	engines = engines[:last]
	took, err := killUnderLoad(ctx, load, victim)
	if err != nil {
		return nil, err
	}
	lost, err := lostInputs(ctx, b, load, runs)
	if err != nil {
		return nil, err
	}
	what := fmt.Sprintf("one of %d engines, %d runs waiting, kill -9 under load", takeoverEngines, runs)
	takeover := resultWithLimit("B5", "takeover after kill -9: until every partition responds", "s", took.Seconds(), 10, "10 s")
	takeover.Note = what
	acked := resultWithLimit("B5", "acked inputs lost", "", float64(len(lost)), 0, "0")
	acked.Note = strings.Join(append([]string{fmt.Sprintf("%d inputs were acknowledged", load.Inputs())}, lost[:min(len(lost), 10)]...), "; ")
	return []Result{takeover, acked}, nil
}

// startEngines starts the engines and waits until each owns its share of the
// partitions. The first engine applies the definitions.
func (o Options) startEngines(ctx context.Context, s *natsProcess, dir string) (engines []*Process, err error) {
	defs, err := writeDefinitions(dir, Definitions)
	if err != nil {
		return nil, err
	}
	for i := range takeoverEngines {
		own := filepath.Join(dir, fmt.Sprint("engine", i))
		if err := os.MkdirAll(own, 0o700); err != nil {
			return engines, err
		}
		external, err := s.writeExternalConfig(own)
		if err != nil {
			return engines, err
		}
		p, err := o.startChild(ctx, processEngine, engineProcess{Dir: filepath.Join(own, "data"), External: external, Engines: takeoverEngines, Workflows: defs})
		if err != nil {
			return engines, err
		}
		engines = append(engines, p)
		var ready engineStatus // an engine sends two status messages; the second reports its memory use
		if err := errors.Join(p.Hear(rebalanceTimeout, &ready), p.Hear(rebalanceTimeout, &ready)); err != nil {
			return engines, err
		}
	}
	for _, p := range engines {
		if err := p.Hear(rebalanceTimeout, &engineStatus{}); err != nil {
			return engines, err
		}
	}
	return engines, nil
}

// killUnderLoad kills an engine under load and returns the time until every
// partition has responded to a command sent after the kill.
func killUnderLoad(ctx context.Context, load *Load, victim *Process) (took time.Duration, err error) {
	if _, err := load.Everywhere(ctx); err != nil {
		victim.Kill()
		return 0, err
	}
	load.Begin(ctx, takeoverConcurrency)
	defer func() { err = errors.Join(err, load.End()) }()
	_ = sleepContext(ctx, takeoverWarmup) // ignore the error: cancellation also stops the load
	killed := time.Now()
	victim.Kill()
	if _, err := load.Everywhere(ctx); err != nil {
		return 0, err
	}
	return time.Since(killed), nil
}

// lostInputs returns the acknowledged commands that are missing from the log. It
// also checks that the waiting runs still exist.
func lostInputs(ctx context.Context, b *broker.Broker, load *Load, runs int) ([]string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, ledgerCheckTimeout, fmt.Errorf("timed out reading the log after %v", ledgerCheckTimeout))
	defer cancel()
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return nil, err
	}
	j, err := journal.Open(ctx, js, journal.Options{})
	if err != nil {
		return nil, err
	}
	defer j.Close(context.WithoutCancel(ctx))
	lost, others, err := load.Lost(ctx, j)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if err == nil && others < runs {
		err = fmt.Errorf("expected %d waiting runs, found %d", runs, others)
	}
	return lost, err
}

// noopOwner owns no partitions, so every command is forwarded to another engine.
type noopOwner struct{}

func (noopOwner) Owns(int) bool                  { return false }
func (noopOwner) Now() int64                     { return time.Now().UnixMilli() }
func (noopOwner) Progress(string, string) string { return "" }
func (noopOwner) Do(context.Context, string, string, record.Input) events.Answer {
	return events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner}
}
func (noopOwner) Go(_, _ string, _ record.Input, reply func(events.Answer)) {
	reply(events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner})
}
func (noopOwner) Heartbeat(context.Context, events.HeartbeatRequest) events.Answer {
	return events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner}
}
func (noopOwner) State(context.Context, string, string) (any, int64, error) {
	return nil, 0, errors.New("this process owns no partitions")
}
