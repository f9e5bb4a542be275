//go:build unix

package local

import (
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// brokenListener records that Accept was called, and fails.
type brokenListener struct {
	net.Listener
	asked atomic.Bool
}

func (l *brokenListener) Accept() (net.Conn, error) {
	l.asked.Store(true)
	return nil, net.ErrClosed
}

func (l *brokenListener) Close() error { return nil }

// A deployment accepted earlier would be settled as lost, or would run before the live
// release is restored.
func TestSupervisorRestoresBeforeAcceptingDeployments(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	instances := newProcesses(dir, log)
	synctest.Test(t, func(t *testing.T) {
		s := newSupervisor(dir, state{}, log, instances, loopbackHost)
		<-s.turn // delays the restore, as a busy machine would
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
