package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// With an external server, several engines serve one installation, so principals are
// stored in a shared bucket with one key each. Every engine watches the bucket and
// updates an entry only at the revision that it read.

// authTimeout is how long storing a principal may take.
const authTimeout = 10 * time.Second

// sharePrincipals moves the principals from the data directory to the bucket, and
// stores them there from then on.
func (b *Broker) sharePrincipals(ctx context.Context) error {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return err
	}
	kv, err := Bucket(ctx, js, events.BucketAuth)
	if err != nil {
		return err
	}
	if err := b.principals.migrateToBucket(ctx, kv, b.log.Warn); err != nil {
		return err
	}
	return b.watchPrincipals(ctx, kv)
}

// migrateToBucket copies the data directory's principals to the bucket. Existing bucket
// entries win. Revoked names are not copied, because the server's configuration now
// decides who may connect.
func (s *principals) migrateToBucket(ctx context.Context, kv jetstream.KeyValue, warn func(string, ...any)) error {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.kv = kv
	taken := errors.New("taken")
	for user, p := range s.known {
		if p.Revoked || p.revision > 0 {
			continue
		}
		err := s.updateInBucket(ctx, user, func(before *principal) (*principal, error) {
			if before != nil {
				return nil, taken
			}
			return new(*p), nil
		})
		if errors.Is(err, taken) {
			warn("skipped importing a credential from this data directory: the installation already has one with that name", "kind", p.Kind, "name", p.Name)
			continue
		}
		if err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known = map[string]*principal{}
	err := os.Rename(s.path, s.path+".moved")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// updateInBucket implements update for the bucket. The caller must hold updateMu.
func (s *principals) updateInBucket(ctx context.Context, user string, f func(*principal) (*principal, error)) error {
	ctx, cancel := context.WithTimeout(ctx, authTimeout)
	defer cancel()
	failed := func(err error) error {
		return fmt.Errorf("cannot store the credential of %q in bucket %s: %w", user, events.BucketAuth, err)
	}
	key := events.Token(user)
	for {
		var before *principal
		e, err := s.kv.Get(ctx, key)
		if err == nil {
			before, _ = readPrincipal(e) // an unreadable entry counts as a revoked principal and is overwritten
		} else if !errors.Is(err, jetstream.ErrKeyNotFound) {
			return failed(err)
		}
		p, err := f(before)
		if err != nil {
			return err
		}
		value, err := json.Marshal(p)
		if err != nil {
			return err
		}
		if before == nil {
			p.revision, err = s.kv.Create(ctx, key, value)
		} else {
			p.revision, err = s.kv.Update(ctx, key, value, before.revision)
		}
		if err == nil {
			s.set(map[string]*principal{user: p})
			return nil
		}
		if !errors.Is(err, jetstream.ErrKeyExists) && !errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
			return failed(err)
		} // another engine updated the entry first, so retry
	}
}

// readPrincipal decodes a bucket entry. An unreadable entry counts as revoked.
func readPrincipal(e jetstream.KeyValueEntry) (*principal, error) {
	var p principal
	err := json.Unmarshal(e.Value(), &p)
	if err != nil {
		p = principal{Revoked: true}
	}
	p.revision = e.Revision()
	return &p, err
}

// watchPrincipals watches the bucket until the broker is closed. It returns once the
// existing entries have been loaded.
func (b *Broker) watchPrincipals(ctx context.Context, kv jetstream.KeyValue) error {
	w, err := kv.WatchAll(b.lost)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", events.BucketAuth, err)
	}
	b.watcher = w
	seen := make(chan struct{})
	go func() {
		for e := range w.Updates() {
			if e == nil { // end of the initial values
				close(seen)
				continue
			}
			if err := b.principals.applyEntry(e); err != nil {
				b.log.Error("cannot read a principal; denying it all permissions", "key", e.Key(), "error", err)
			}
		}
	}()
	select {
	case <-seen:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("bucket %s: %w", events.BucketAuth, context.Cause(ctx))
	}
}

// applyEntry applies a bucket change, unless a newer revision is already known.
func (s *principals) applyEntry(e jetstream.KeyValueEntry) error {
	user, err := events.Untoken(e.Key())
	if err != nil {
		return err
	}
	var p *principal
	if e.Operation() == jetstream.KeyValuePut {
		p, err = readPrincipal(e)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = e.Revision()
	if known := s.known[user]; known != nil && known.revision > s.seen {
		p = known
	}
	s.put(user, p)
	return err
}

// CredentialsAt returns the revision of the latest credential change that this engine
// has made or seen.
func (b *Broker) CredentialsAt() uint64 {
	b.principals.mu.RLock()
	defer b.principals.mu.RUnlock()
	newest := b.principals.seen
	for _, p := range b.principals.known {
		newest = max(newest, p.revision)
	}
	return newest
}

// AwaitCredentials waits until this engine has seen the revision that CredentialsAt
// returned on another engine.
func (b *Broker) AwaitCredentials(ctx context.Context, newest uint64) error {
	s := b.principals
	for {
		s.mu.RLock()
		seen, changed := s.seen, s.changeSignal
		s.mu.RUnlock()
		if seen >= newest {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
