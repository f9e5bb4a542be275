//go:build unix

package local

import (
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// brokenListener notes that it was asked for a connection, and fails.
type brokenListener struct {
	net.Listener
	asked atomic.Bool
}

func (l *brokenListener) Accept() (net.Conn, error) {
	l.asked.Store(true)
	return nil, net.ErrClosed
}

func (l *brokenListener) Close() error { return nil }

// A deployment that came sooner would be ended as lost, or would pass the live
// release before that is back.
func TestASupervisorTakesNoDeploymentBeforeItRestores(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	instances := newProcesses(dir, log)
	synctest.Test(t, func(t *testing.T) {
		s := newSupervisor(dir, state{}, log, instances, loopbackHost)
		<-s.turn // holds the restoring back, as a busy machine does
		l := &brokenListener{}
		ended := make(chan error)
		go func() { ended <- s.serve(t.Context(), l, nil) }()
		synctest.Wait()
		if l.asked.Load() {
			t.Error("it takes requests before it has begun to restore")
		}
		s.turn <- struct{}{}
		if err := <-ended; !l.asked.Load() {
			t.Errorf("it never takes requests: %v", err)
		}
	})
}
