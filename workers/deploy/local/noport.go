package local

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// A release with healthCommand may be a background worker that listens on no port. It
// gets no URL. A server that fails to listen must not pass for one.

// portReason returns why a new release that has only healthCommand must listen on its
// port, or "" if it need not. isConfigured means that the target sets a port.
func (s *supervisor) portReason(ctx context.Context, isConfigured bool) string {
	if isConfigured {
		return "if it is a background worker, remove the port from the target"
	}
	s.mu.Lock()
	live, saved := s.live, s.state.Live
	s.mu.Unlock()
	if live == nil || saved == nil || saved.NoPort {
		return ""
	}
	// Earlier releases of Penstock ran workers with "health: tcp" and did not save NoPort.
	if set := live.release.Settings; len(set.HealthCommand) > 0 && !hasHealthPath(set) && set.Health != "" && !live.listens(ctx) {
		return ""
	}
	return "the live version does; to replace it with a background worker, run penstock environments stop first"
}

// detectPort records whether the group is a background worker.
func (g *group) detectPort(ctx context.Context) {
	set := g.release.Settings
	noPort := len(set.HealthCommand) > 0 && !hasHealthPath(set) && !g.listens(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noPort = noPort
}

func (g *group) hasNoPort() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.noPort
}

// listens reports false only if every instance refuses connections.
func (g *group) listens(ctx context.Context) bool {
	for _, p := range g.running() {
		c, err := (&net.Dialer{Timeout: startupCheckTimeout}).DialContext(ctx, "tcp", p.Address())
		if err == nil {
			c.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
	}
	return false
}
