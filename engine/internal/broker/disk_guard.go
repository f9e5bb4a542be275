package broker

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/events"
)

// A stream that hits a full disk during a write accepts no more writes until the server
// restarts. To prevent that, the accounts may store nothing while free space is below a
// reserve, so every write is rejected before it starts. Reads continue, and writes
// resume when space is available.
const (
	minReserve = 32 << 20
	maxReserve = 256 << 20

	minDiskCheckInterval = 200 * time.Millisecond
	maxDiskCheckInterval = 5 * time.Second
	maxDiskWriteRate     = 2 << 30 // bytes per second
)

// diskReserve returns the space to keep free on a disk of the given size: 2%, within
// bounds.
func diskReserve(total int64) int64 { return min(max(total/50, minReserve), maxReserve) }

// diskGuard monitors free space on the data directory's disk.
type diskGuard struct {
	dir     string
	reserve int64
	free    func(dir string) (int64, error)
	limit   func(closed bool) error
	log     *slog.Logger

	mu   sync.Mutex
	full error // why writes are blocked; nil while there is space

	stop chan struct{}
	work sync.WaitGroup
}

// startDiskGuard starts monitoring the disk. It fails if space is already too low.
func (b *Broker) startDiskGuard() error {
	total, err := diskBytes(b.opts.Dir)
	if err != nil {
		return err
	}
	s := &diskGuard{dir: b.opts.Dir, reserve: diskReserve(total), free: freeBytes, limit: b.limitAccounts, log: b.log, stop: make(chan struct{})}
	wait := s.check()
	if s.fullError() != nil {
		return s.fullError()
	}
	b.disk = s
	s.work.Go(func() {
		for {
			select {
			case <-time.After(wait):
				wait = s.check()
			case <-s.stop:
				return
			}
		}
	})
	return nil
}

// check compares the free space with the reserve. To avoid flapping, writes resume only
// when 25% more than the reserve is free. It returns the delay until the next check,
// which is shorter than the time needed to fill the free space.
func (s *diskGuard) check() (next time.Duration) {
	free, err := s.free(s.dir)
	if err != nil {
		s.log.Warn("cannot determine the free space in the data directory", "error", err)
		return maxDiskCheckInterval
	}
	next = min(max(time.Duration(float64(free-s.reserve)/maxDiskWriteRate*float64(time.Second)), minDiskCheckInterval), maxDiskCheckInterval)
	was := s.fullError()
	var now error
	if free < s.reserve || was != nil && free < s.reserve+s.reserve/4 {
		now = fmt.Errorf("the disk of data directory %s is nearly full: %d MiB free, %d MiB reserved; free up space, and writes will resume automatically", s.dir, free>>20, s.reserve>>20)
	}
	s.mu.Lock()
	s.full = now
	s.mu.Unlock()
	if (was != nil) == (now != nil) {
		return next
	}
	if err := s.limit(now != nil); err != nil {
		s.log.Error("could not limit the store to the available space", "error", err)
	}
	if now != nil {
		s.log.Error("out of storage space; writes are paused until space is available", "reason", now)
	} else {
		s.log.Info("storage space is available again; writes resumed", "freeMiB", free>>20)
	}
	return next
}

func (s *diskGuard) fullError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.full
}

func (s *diskGuard) close() {
	close(s.stop)
	s.work.Wait()
}

// limitAccounts blocks all writes by the embedded server's accounts if closed is set,
// and lifts their limits otherwise.
func (b *Broker) limitAccounts(closed bool) error {
	limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: -1, MaxStreams: -1, MaxConsumers: -1}
	if closed {
		limits.MaxStore = 1
	}
	for _, name := range []string{events.AccountEngine, events.AccountWork, events.AccountNotify, events.AccountExt} {
		account, err := b.server.LookupAccount(name)
		if err == nil {
			err = account.UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits})
		}
		if err != nil {
			return fmt.Errorf("account %s: %w", name, err)
		}
	}
	return nil
}

// Full returns an error if the server is known to be out of storage.
func (b *Broker) Full() error {
	if b.disk == nil {
		return b.externalFullError()
	}
	if why := b.disk.fullError(); why != nil {
		return why
	}
	if used, err := b.server.Jsz(nil); err == nil && b.maxStore > 0 && used.Store > uint64(b.maxStore)/20*19 {
		return fmt.Errorf("the store has reached its size limit: %d of %d MiB used; restart the server with a larger --max-store", used.Store>>20, b.maxStore>>20)
	}
	return nil
}
