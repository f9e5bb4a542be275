package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// ErrFrozen is the reason that an engine exits when a stream on its embedded server
// stops accepting writes. Only a restart can make the stream writable again.
var ErrFrozen = errors.New("a stream in the store has stopped accepting writes")

const (
	probeInterval     = 5 * time.Second
	idleProbeInterval = time.Minute // probe interval while the stream is idle and healthy
	probeTimeout      = 2 * time.Second
	failuresToReport  = 2 // consecutive failures before reporting; one may be just a slow disk
	failuresToGiveUp  = 4 // consecutive failures before giving up on the embedded server

	// finalProbeTimeout is the timeout of the last probe before giving up. A frozen stream
	// never responds, but a slow disk eventually does.
	finalProbeTimeout = 30 * time.Second
)

// Frozen is a stream status change reported by Watch. Err is nil when the stream
// accepts writes again.
type Frozen struct {
	Stream string
	Err    error
}

// Watch probes the journal's streams until ctx is done, by writing to any that has been
// idle. It calls tell when a stream freezes and when it recovers. See also Broken.
//
// If a stream on the embedded server stays frozen, Lost is canceled with ErrFrozen,
// because only a restart can fix it.
func (b *Broker) Watch(ctx context.Context, tell func(Frozen)) {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		b.log.Error("cannot start probing the streams", "error", err)
		return
	}
	var work sync.WaitGroup
	for _, stream := range journal.Probed {
		p := &prober{stream: stream, interval: probeInterval, notify: tell, setBroken: b.setBroken, setFull: b.setFull,
			last:  func(ctx context.Context) (uint64, error) { return lastSequence(ctx, js, stream) },
			write: func(ctx context.Context) error { return journal.Probe(ctx, js, stream) }}
		if b.server != nil {
			p.giveUp = b.markLost
		}
		work.Go(func() { p.run(ctx) })
	}
	work.Go(func() { b.watchUsage(ctx) })
	work.Wait()
}

func lastSequence(ctx context.Context, js jetstream.JetStream, stream string) (uint64, error) {
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return 0, err
	}
	return s.CachedInfo().State.LastSeq, nil
}

// prober checks that one stream still accepts writes.
type prober struct {
	stream    string
	interval  time.Duration
	last      func(context.Context) (uint64, error) // returns the stream's last sequence
	write     func(context.Context) error
	notify    func(Frozen)
	setBroken func(stream string, err error)
	setFull   func(stream string, err error)
	giveUp    func(error) // called when the stream stays frozen; nil if a restart would not help

	seen       uint64 // last sequence at the previous check
	idleChecks int    // consecutive checks that saw no other writes
	failures   int    // consecutive failures
}

func (p *prober) run(ctx context.Context) {
	for {
		repeat.Pause(ctx, min(p.interval<<min(p.idleChecks, 10), idleProbeInterval))
		if ctx.Err() != nil {
			return
		}
		p.check(ctx)
	}
}

// check probes the stream, unless it was written to since the previous check.
func (p *prober) check(ctx context.Context) {
	err := p.probe(ctx)
	if ctx.Err() != nil {
		return
	}
	if err == nil || errors.Is(err, journal.ErrFull) { // a full stream responds to the probe, so it is not frozen
		reported := p.failures >= failuresToReport
		p.failures = 0
		p.setBroken(p.stream, nil)
		p.setFull(p.stream, err)
		if reported {
			p.notify(Frozen{p.stream, nil})
		}
		return
	}
	p.failures++
	err = fmt.Errorf("stream %s is not accepting writes: %w", p.stream, err)
	p.setBroken(p.stream, err)
	if p.failures == failuresToReport {
		p.notify(Frozen{p.stream, err})
	}
	if p.failures == failuresToGiveUp && p.giveUp != nil {
		p.giveUp(fmt.Errorf("%w: %w", ErrFrozen, err))
	}
}

func (p *prober) probe(ctx context.Context) error {
	wait := probeTimeout
	if p.failures == failuresToGiveUp-1 {
		wait = finalProbeTimeout
	}
	limited, cancel := context.WithTimeoutCause(ctx, wait, fmt.Errorf("no acknowledgment within %v", wait))
	defer cancel()
	last, err := p.last(limited)
	if err == nil && last != p.seen {
		p.seen, p.idleChecks = last, 0
		return nil
	}
	if err == nil {
		err = p.write(limited)
	}
	if err != nil {
		p.idleChecks = 0
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return context.Cause(limited)
	}
	if err != nil {
		return err
	}
	p.seen, p.idleChecks = p.seen+1, p.idleChecks+1
	return nil
}

// setBroken records a stream's write error; nil clears it.
func (b *Broker) setBroken(stream string, err error) { b.setStreamError(&b.broken, stream, err) }

// setFull records that a stream is full; nil clears it.
func (b *Broker) setFull(stream string, err error) { b.setStreamError(&b.full, stream, err) }

func (b *Broker) setStreamError(errs *map[string]error, stream string, err error) {
	b.brokenMu.Lock()
	defer b.brokenMu.Unlock()
	if err == nil {
		delete(*errs, stream)
		return
	}
	if *errs == nil {
		*errs = map[string]error{}
	}
	(*errs)[stream] = err
}

// Broken returns the write error of each failing stream. It is empty if all streams
// accept writes.
func (b *Broker) Broken() map[string]error {
	b.brokenMu.Lock()
	defer b.brokenMu.Unlock()
	return maps.Clone(b.broken)
}
