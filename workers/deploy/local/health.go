package local

import (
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
)

const (
	healthPasses       = 3 // in a row
	healthInterval     = 100 * time.Millisecond
	healthCheckTimeout = 2 * time.Second // for one check
	tcpOpenDuration    = 200 * time.Millisecond
)

// awaitHealth waits until p has passed healthPasses consecutive checks. It fails if p
// exits, the health timeout expires, or ctx is done. The error describes what the
// checks found.
func awaitHealth(ctx context.Context, p host.Instance, set deploy.Settings) error {
	limit := time.Duration(set.HealthTimeout)
	inTime, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	seen := errors.New("no response yet")
	for passes := 0; passes < healthPasses; {
		err := checkHealth(inTime, p, set)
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
		case <-time.After(healthInterval):
		}
	}
	if hasExited(p) { // another process responded on its port
		return fmt.Errorf("exited (%s)", p.Exit())
	}
	return nil
}

// checkHealth runs one health check.
func checkHealth(ctx context.Context, p host.Instance, set deploy.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	if len(set.HealthCommand) > 0 {
		return p.Check(ctx, set.HealthCommand)
	}
	if set.Health == deploy.HealthTCP {
		return checkTCP(ctx, p.Address())
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Address()+set.Health, nil)
	if err != nil {
		return err
	}
	resp, err := plainClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode < 400 {
		return nil
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
	return errors.New(strings.TrimSpace(fmt.Sprintf("GET %s returned %s %s", set.Health, resp.Status, body)))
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

// bake waits out the bake time of g while it serves traffic. Every instance must stay
// up throughout and be healthy at the end.
func (g *group) bake(ctx context.Context, to deploy.Reporter) error {
	if p := g.crashed(); p != nil { // a canary may have crashed since its last step
		return g.failure(p, "crashed", "exited while serving traffic: "+p.Exit())
	}
	baked, cancel := context.WithTimeout(ctx, time.Duration(g.release.Settings.Bake))
	defer cancel()
	running := g.running()
	gone := make(chan host.Instance, len(running))
	for _, p := range running {
		go func() {
			select {
			case <-p.Done():
				gone <- p
			case <-baked.Done():
			}
		}()
	}
	select {
	case p := <-gone:
		return g.failure(p, "crashed", fmt.Sprintf("exited after %s while serving traffic: %s", time.Since(p.Started()).Round(10*time.Millisecond), p.Exit()))
	case <-baked.Done():
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return g.waitHealthy(ctx, to)
}
