package broker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// usageTracker tracks when this process last saw each credential used. Recording a use
// costs a map lookup, plus a write at most once a minute.
type usageTracker struct {
	mu     sync.RWMutex
	at     map[string]time.Time // time of last use, by user name
	proven map[string]bool      // hashes of new secrets that were used while older ones still work
}

const (
	useRecordInterval = time.Minute     // minimum time between uses recorded in memory
	useStoreInterval  = 5 * time.Minute // minimum time between stored uses
)

func (u *usageTracker) record(user string) { u.recordAt(user, time.Now()) }

func (u *usageTracker) recordAt(user string, now time.Time) {
	u.mu.RLock()
	last, known := u.at[user]
	u.mu.RUnlock()
	if known && now.Sub(last) < useRecordInterval {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.at == nil {
		u.at = map[string]time.Time{}
	}
	u.at[user] = now
}

func (u *usageTracker) last(user string) time.Time {
	u.mu.RLock()
	defer u.mu.RUnlock()
	return u.at[user].Round(0).UTC().Truncate(time.Second)
}

// markProven records that a secret has been used, which proves that its owner has it.
func (u *usageTracker) markProven(hash string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.proven == nil {
		u.proven = map[string]bool{}
	}
	u.proven[hash] = true
}

func (u *usageTracker) isProven(hash string) bool {
	u.mu.RLock()
	defer u.mu.RUnlock()
	return u.proven[hash]
}

// recordUse records that a principal authenticated with a secret.
func (s *principals) recordUse(p *principal, hash string) {
	s.uses.record(p.username())
	if len(p.Old) > 0 && p.Secret == hash && !s.uses.isProven(hash) {
		s.uses.markProven(hash)
	}
}

// storeUsesLoop periodically stores last-use times until the broker closes.
func (b *Broker) storeUsesLoop() {
	ticker := time.NewTicker(useRecordInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if err := b.principals.storeUses(b.lost); err != nil {
				b.log.Warn("could not store last-used times of credentials; retrying", "error", err)
			}
		case <-b.lost.Done():
			return
		}
	}
}

var errAlreadyStored = errors.New("already stored")

// storeUses stores the last-use times that have changed enough. The file is written
// once. In the bucket, times that another engine has already stored are skipped.
func (s *principals) storeUses(ctx context.Context) error {
	now := s.now()
	s.uses.mu.Lock()
	maps.DeleteFunc(s.uses.at, func(user string, at time.Time) bool {
		return strings.HasPrefix(user, sessionUsePrefix) && now.Sub(at) > sessionIdleTimeout
	})
	users := slices.Collect(maps.Keys(s.uses.at))
	s.uses.mu.Unlock()
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	var errs []error
	changed := map[string]*principal{}
	for _, user := range users {
		p, err := s.withLastUse(s.find(user))
		switch {
		case err != nil:
		case s.kv == nil:
			changed[user] = p
		default:
			if err := s.updateInBucket(ctx, user, s.withLastUse); err != nil && !errors.Is(err, errAlreadyStored) {
				errs = append(errs, err)
			}
		}
	}
	if len(changed) > 0 {
		errs = append(errs, s.save(changed))
	}
	return errors.Join(errs...)
}

// withLastUse returns a copy of p with updated last-use times, or errAlreadyStored if
// the change is not worth storing.
func (s *principals) withLastUse(p *principal) (*principal, error) {
	if p == nil || p.Revoked {
		return nil, errAlreadyStored
	}
	last := s.uses.last(p.username())
	if last.Sub(p.LastUsedAt) < useStoreInterval && !p.LastUsedAt.After(time.Now()) { // a stored time in the future came from a fast clock, and is replaced
		return nil, errAlreadyStored
	}
	p = new(*p)
	p.LastUsedAt, p.Sessions = last, slices.Clone(p.Sessions)
	for i := range p.Sessions {
		if last := s.uses.last(sessionUsePrefix + p.Sessions[i].ID); last.After(p.Sessions[i].LastUsedAt) {
			p.Sessions[i].LastUsedAt = last
		}
	}
	return p, nil
}
