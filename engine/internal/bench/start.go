package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	coldStarts  = 5
	settleDelay = 2 * time.Second // time for a newly started process to become idle
)

// measureStart measures the cold start time and idle memory of penstock server, with
// an empty data directory, against a bare NATS server.
func measureStart(ctx context.Context, o Options, dir string) ([]Result, error) {
	var resident, bare int64
	n := 0
	ready, err := medianSeconds(coldStarts, func() (time.Duration, error) {
		n++
		o.Progress(fmt.Sprintf("B7: cold start %d of %d", n, coldStarts))
		return timeColdStart(n == coldStarts, &resident, func() (*Process, error) {
			return StartProcess(o.Process(ctx, "server", "--data", filepath.Join(dir, fmt.Sprint("server", n)), "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--no-remember", "-o", "json"))
		})
	})
	if err != nil {
		return nil, err
	}
	n = 0
	floor, err := medianSeconds(coldStarts, func() (time.Duration, error) {
		n++
		return timeColdStart(n == coldStarts, &bare, func() (*Process, error) {
			store := filepath.Join(dir, fmt.Sprint("nats", n))
			if err := os.Mkdir(store, 0o700); err != nil {
				return nil, err
			}
			return o.startChild(ctx, processNATS, newServerOptions(store, false))
		})
	})
	if err != nil {
		return nil, err
	}
	const mb = 1 << 20
	results := []Result{resultWithLimit("B7", "server ready from a cold start with no data", "s", ready, 0.5, "0.5 s").withBaseline(floor, "nats-server alone, with no streams to create")}
	if resident == 0 {
		return results, nil // resident memory is not available on this system
	}
	return append(results, resultWithLimit("B7", "resident memory of the idle server", "MB", float64(resident)/mb, 80, "80 MB").
		withBaseline(float64(bare)/mb, "nats-server alone")), nil
}

// timeColdStart starts a process and returns the time until its first status
// message.
func timeColdStart(settle bool, resident *int64, start func() (*Process, error)) (took time.Duration, err error) {
	began := time.Now()
	p, err := start()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.Stop()) }()
	var ready json.RawMessage
	if err := p.Hear(statusTimeout, &ready); err != nil {
		return 0, err
	}
	took = time.Since(began)
	if settle {
		time.Sleep(settleDelay)
		*resident = p.Resident()
	}
	return took, nil
}
