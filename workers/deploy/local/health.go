package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

const (
	healthPasses        = 3 // consecutive passes that make a new instance healthy
	startupInterval     = 100 * time.Millisecond
	startupCheckTimeout = 2 * time.Second
	tcpOpenDuration     = 200 * time.Millisecond

	healthFailures         = 3 // consecutive failures that make a running instance unhealthy
	defaultHealthInterval  = 5 * time.Second
	defaultCommandInterval = 10 * time.Second // each check starts a process
	periodicCheckTimeout   = 10 * time.Second // long, so that a busy instance is not mistaken for a dead one
)

// healthCheck is the health check of a release.
type healthCheck struct {
	deploy.Settings
	// portReason explains why an instance must also listen on its port, and what to do
	// if it should not. It is "" if HealthCommand alone is enough.
	portReason string
}

// await waits until p has passed healthPasses consecutive checks. It fails if p exits,
// the health timeout expires, or ctx is done. The error describes what the checks found.
func (c healthCheck) await(ctx context.Context, p host.Instance) error {
	limit := time.Duration(c.HealthTimeout)
	inTime, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	seen := errors.New("no response yet")
	for passes := 0; passes < healthPasses; {
		err := c.run(inTime, p, startupCheckTimeout)
		if err == nil {
			passes++
		} else {
			passes = 0
			if inTime.Err() == nil { // a timeout error would hide the earlier, more useful one
				seen = err
			}
		}
		if passes == healthPasses {
			break
		}
		select {
		case <-p.Done():
			return fmt.Errorf("exited (%s); last check: %w", p.Exit(), seen)
		case <-inTime.Done():
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if passes > 0 {
				return fmt.Errorf("timed out after %s with %d of %d required consecutive checks passed", limit, passes, healthPasses)
			}
			return fmt.Errorf("timed out after %s; last check: %w", limit, seen)
		case <-time.After(startupInterval):
		}
	}
	if hasExited(p) { // another process responded on its port
		return fmt.Errorf("exited (%s)", p.Exit())
	}
	return nil
}

// run runs the check once.
func (c healthCheck) run(ctx context.Context, p host.Instance, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case len(c.HealthCommand) > 0:
		if err := p.Check(ctx, c.HealthCommand); err != nil || c.portReason == "" {
			return err
		}
		if err := checkTCP(ctx, p.Address()); err != nil {
			return fmt.Errorf("healthCommand passed, but the program does not listen on PORT (%w); %s", err, c.portReason)
		}
		return nil
	case c.Health == "": // a worker without healthCommand only has to run
		return nil
	case c.Health == deploy.HealthTCP:
		return checkTCP(ctx, p.Address())
	}
	req, err := newHealthRequest(ctx, p.Address(), c.Settings)
	if err != nil {
		return err
	}
	resp, err := plainClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return checkHealthResponse(resp, c.Settings)
}

// watch checks p periodically and passes each result to report. It returns when report
// returns false, p exits, or ctx is done.
func (c healthCheck) watch(ctx context.Context, p host.Instance, report func(error) bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-p.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	for repeat.Pause(ctx, c.interval()) {
		err := c.run(ctx, p, periodicCheckTimeout)
		if ctx.Err() != nil || hasExited(p) || !report(err) {
			return
		}
	}
}

// interval returns the time between periodic checks.
func (c healthCheck) interval() time.Duration {
	switch {
	case c.HealthInterval > 0:
		return time.Duration(c.HealthInterval)
	case len(c.HealthCommand) > 0:
		return defaultCommandInterval
	}
	return defaultHealthInterval
}

// hasHealthPath reports whether the release has an HTTP health check.
func hasHealthPath(set deploy.Settings) bool { return strings.HasPrefix(set.Health, "/") }

// newHealthRequest returns the request for the health path at an address.
func newHealthRequest(ctx context.Context, address string, set deploy.Settings) (*http.Request, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+set.Health, nil)
	if err != nil {
		return nil, err
	}
	for name, value := range set.HealthHeaders {
		req.Header.Set(name, value)
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host)
	return req, nil
}

// checkHealthResponse returns an error unless resp has a healthy status.
func checkHealthResponse(resp *http.Response, set deploy.Settings) error {
	if resp.StatusCode == set.HealthStatus || set.HealthStatus == 0 && resp.StatusCode < 400 {
		return nil
	}
	status := resp.Status
	if set.HealthStatus != 0 {
		status += fmt.Sprintf(" (expected %d)", set.HealthStatus)
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
	return errors.New(strings.TrimSpace(fmt.Sprintf("GET %s returned %s %s", set.Health, status, body)))
}

// checkTCP connects and requires the connection to stay open for tcpOpenDuration. A
// container engine's proxy accepts connections before the program in the container
// listens, and closes them immediately.
func checkTCP(ctx context.Context, address string) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetReadDeadline(time.Now().Add(tcpOpenDuration)); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 1)) // some protocols begin with a greeting
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("%s accepts connections but closes them immediately, so nothing is listening behind it", address)
}
