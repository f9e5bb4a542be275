package partition

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

var (
	// errUnsettled means that ownership ended before the outcome could be determined.
	errUnsettled = errors.New("the outcome is unknown")
	// errFenceCurrent means that a record was rejected under a fence that is still
	// current.
	errFenceCurrent = errors.New("the write was rejected as fenced, but the owner record is still current")
)

// resolveUnknown determines whether an append with an unknown outcome was stored. It
// renews ownership to fence out earlier writes, then reads the last record.
func (p *partition) resolveUnknown(w *write) (uint64, error) {
	p.resolving <- struct{}{}
	defer func() { <-p.resolving }()
	for wait := 100 * time.Millisecond; ; wait = min(2*wait, 5*time.Second) {
		if why := p.stopReason(); why != nil {
			return 0, fmt.Errorf("%w: %w", errUnsettled, why)
		}
		seq, err := p.tryResolve(w)
		switch {
		case err == nil, errors.Is(err, errDecideAgain):
			return seq, err
		case errors.Is(err, ErrStopped):
			return 0, fmt.Errorf("%w: %w", errUnsettled, err)
		case errors.Is(err, errTaken):
			p.o.dropLost(p, err)
			return 0, fmt.Errorf("%w: %w", errUnsettled, err)
		}
		p.o.o.Log.Warn("still cannot determine whether a record was stored", "subject", w.subject, "error", err)
		if !repeat.Pause(p.ctx, wait) {
			return 0, fmt.Errorf("%w: %w", errUnsettled, err)
		}
	}
}

// tryResolve makes one attempt for resolveUnknown. The caller holds p.resolving.
func (p *partition) tryResolve(w *write) (uint64, error) {
	if fence, owned := p.o.o.Journal.Fence(p.vp); !owned || fence == w.fence {
		if err := p.renew(); err != nil {
			return 0, err
		}
	}
	e, err := p.o.o.Journal.Last(p.ctx, w.subject)
	switch {
	case err == nil && record.Hash(e.Data) == w.hash:
		return e.Seq, nil
	case errors.Is(err, journal.ErrNotFound) && w.v == 0, err == nil && record.Hash(e.Data) == w.head:
		return 0, errDecideAgain
	case err != nil && !errors.Is(err, journal.ErrNotFound):
		return 0, err
	}
	p.stop(fmt.Errorf("%s: the last record is not the last one acknowledged; the store has lost or changed data", w.subject))
	return 0, p.stopReason()
}

// renew stores a new owner record, unless the current one is another engine's. An
// engine that was taken over must not take the partition back.
func (p *partition) renew() error {
	seq, err := p.ownerRecordSeq()
	if err != nil {
		return err
	}
	return p.o.o.Journal.Renew(p.ctx, p.vp, seq, p.o.token)
}

// ownerRecordSeq returns the sequence of the current owner record, if it is ours.
func (p *partition) ownerRecordSeq() (uint64, error) {
	e, err := p.o.o.Journal.Last(p.ctx, events.OwnSubject(p.vp))
	if errors.Is(err, journal.ErrNotFound) {
		p.stop(errors.New("the owner record is missing; the store has lost data"))
		return 0, p.stopReason()
	}
	if err != nil {
		return 0, err
	}
	if !bytes.Equal(e.Data, p.o.token) {
		return 0, fmt.Errorf("partition %d: %w", p.vp, errTaken)
	}
	return e.Seq, nil
}

// resolveFenced handles a record that the fence rejected and that was therefore not
// stored. This engine may have renewed its ownership in the meantime, or the partition
// may be stopped, released or owned by another engine.
func (p *partition) resolveFenced() error {
	p.resolving <- struct{}{}
	defer func() { <-p.resolving }()
	if why := p.stopReason(); why != nil {
		return why
	}
	seq, err := p.ownerRecordSeq()
	if err == nil {
		// If the stored owner record is not the current fence, an earlier owner record of
		// ours whose outcome was unknown may have been stored late.
		if fence, owned := p.o.o.Journal.Fence(p.vp); owned && fence == seq {
			return errFenceCurrent
		}
		err = p.renew()
	}
	if err == nil {
		return errDecideAgain
	}
	return err
}
