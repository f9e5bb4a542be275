package broker

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// principal is the stored form of a principal. Its secret is 256 random bits and cannot
// be guessed, so storing a plain hash is safe.
type principal struct {
	events.Principal
	Kinds  []string    `json:"kinds,omitempty"` // task kinds that a worker is restricted to
	Secret string      `json:"secretSha256"`
	Old    []oldSecret `json:"old,omitempty"` // replaced secrets, newest last
	// Revoked marks a name that was revoked at CreatedAt. The entry is kept because runs
	// may refer to the name, and an external server may still let the principal connect.
	Revoked  bool      `json:"revoked,omitempty"`
	Sessions []session `json:"sessions,omitempty"` // a person's sessions, newest last
	Login    *Subject  `json:"login,omitempty"`    // the only OpenID account that this person may sign in with

	revision uint64 // revision of the principal's entry in the bucket
}

// oldSecret is a replaced secret that stays valid for a grace period.
type oldSecret struct {
	Secret string    `json:"secretSha256"`
	Until  time.Time `json:"until"`
}

// username returns the principal's NATS user name. People and bots use their plain
// name, so that it is the same everywhere.
func (p *principal) username() string { return username(p.Kind, p.Name) }

func username(kind, name string) string {
	if isPerson(kind) {
		return name
	}
	return kind + ":" + name
}

func engineUser(account string) string { return "engine:" + account }

func isPerson(kind string) bool { return kind == bus.KindUser || kind == bus.KindAdmin }

// expired reports whether the credential has expired at the given time.
func (p *principal) expired(at time.Time) bool {
	return !p.ExpiresAt.IsZero() && !at.Before(p.ExpiresAt)
}

// secretExpiry returns when the secret with the given hash expires, or the zero time if
// it never does. ok is false if the secret does not belong to the principal.
func (p *principal) secretExpiry(hash string) (end time.Time, ok bool) {
	for _, old := range p.Old {
		if subtle.ConstantTimeCompare([]byte(old.Secret), []byte(hash)) == 1 {
			end, ok = old.Until, true
		}
	}
	for _, one := range p.Sessions {
		if one.For == events.SessionCommand && subtle.ConstantTimeCompare([]byte(one.Secret), []byte(hash)) == 1 {
			end, ok = one.EndsAt, true
		}
	}
	if subtle.ConstantTimeCompare([]byte(p.Secret), []byte(hash)) == 1 {
		end, ok = p.ExpiresAt, true
	}
	return end, ok
}

// acceptsSecret reports whether the secret with the given hash authenticates the
// principal at the given time.
func (p *principal) acceptsSecret(hash string, at time.Time) bool {
	end, ok := p.secretExpiry(hash)
	return ok && !p.Revoked && !p.expired(at) && (end.IsZero() || at.Before(end))
}

func hashSecret(secret string) string {
	if strings.HasPrefix(secret, clientTokenPrefix) {
		secret = "client\x00" + secret
	}
	h := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(h[:])
}

// clientTokenPrefix starts every client token. These tokens are public in browsers, and
// the prefix lets people and secret scanners recognize them. They are hashed
// differently, because a version that predates clients would otherwise give them
// unrestricted access to the bus.
const clientTokenPrefix = "flags-"

// principals stores an installation's principals in a file or, with an external server,
// in a bucket shared by all engines.
type principals struct {
	path  string
	clock atomic.Pointer[func() time.Time]
	uses  usageTracker

	secretCache sync.Map // *principal by the hash of a previously presented secret

	updateMu sync.Mutex         // serializes updates
	kv       jetstream.KeyValue // nil if the file is used

	mu           sync.RWMutex
	known        map[string]*principal // by username; the principals are immutable
	seen         uint64                // last bucket revision seen by the watcher
	changeSignal chan struct{}         // closed at the next change
}

// PrincipalsFile is where the data directory keeps the principals.
const PrincipalsFile = "auth/principals.json"

func openPrincipals(dir string) (*principals, error) {
	s := &principals{path: filepath.Join(dir, filepath.FromSlash(PrincipalsFile)), known: map[string]*principal{}, changeSignal: make(chan struct{})}
	s.clock.Store(new(time.Now))
	if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
		return nil, fmt.Errorf("principals: %w", err)
	}
	p, err := os.ReadFile(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("principals: %w", err)
	}
	var list []*principal
	if err := json.Unmarshal(p, &list); err != nil {
		return nil, fmt.Errorf("principals: %s: invalid JSON: %w; restore the file from a backup, or delete it and recreate all credentials", s.path, err)
	}
	for _, p := range list {
		s.known[p.username()] = p
	}
	return s, nil
}

// now returns the current time for expiry checks.
func (s *principals) now() time.Time { return (*s.clock.Load())().UTC() }

// find returns the principal with a username, or nil.
func (s *principals) find(user string) *principal {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.known[user]
}

// update stores the result of applying f to a principal, for all engines. f receives
// nil if the principal does not exist, returns nil to delete it, and may be called more
// than once.
func (s *principals) update(ctx context.Context, user string, f func(*principal) (*principal, error)) error {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	if s.kv != nil {
		return s.updateInBucket(ctx, user, f)
	}
	p, err := f(s.find(user))
	if err != nil {
		return err
	}
	return s.save(map[string]*principal{user: p})
}

// save writes the file with the changes applied. Authentication does not block on the
// disk write. The caller must hold updateMu.
func (s *principals) save(changed map[string]*principal) error {
	s.mu.RLock()
	all := maps.Clone(s.known)
	s.mu.RUnlock()
	maps.Copy(all, changed)
	list := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(p *principal) bool { return p == nil })
	slices.SortFunc(list, func(a, b *principal) int { return byName(a.Principal, b.Principal) })
	p, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	if err := WriteFile(s.path, append(p, '\n')); err != nil {
		return fmt.Errorf("principals: %w", err)
	}
	s.set(changed)
	return nil
}

// set applies changes in memory.
func (s *principals) set(changed map[string]*principal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for user, p := range changed {
		s.put(user, p)
	}
}

// put applies one change in memory. The caller must hold mu.
func (s *principals) put(user string, p *principal) {
	if p == nil {
		delete(s.known, user)
	} else {
		s.known[user] = p
	}
	s.secretCache.Clear() // otherwise unused secrets would stay cached forever
	s.notifyChange()
}

// notifyChange wakes the goroutines that wait for a change. The caller must hold mu.
func (s *principals) notifyChange() {
	close(s.changeSignal)
	s.changeSignal = make(chan struct{})
}

// changed returns a channel that is closed at the next change.
func (s *principals) changed() <-chan struct{} {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.changeSignal
}

func byName(a, b events.Principal) int {
	return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.Name, b.Name))
}

// maxPoolName is the maximum length of a pool name, as in a workflow.
const maxPoolName = 63

// checkPrincipal validates a new principal.
func checkPrincipal(kind, name, pool string) error {
	if !slices.Contains([]string{bus.KindUser, bus.KindAdmin, bus.KindWorker, bus.KindPublisher, bus.KindClient}, kind) {
		return fmt.Errorf("invalid principal kind %q: must be user, admin, worker, publisher or client", kind)
	}
	if name == "" || len(name) > 100 || strings.TrimSpace(name) != name || strings.ContainsFunc(name, unicode.IsControl) {
		return fmt.Errorf("invalid name %q for %s: must be 1 to 100 bytes, with no control characters and no leading or trailing spaces", name, kind)
	}
	if strings.Contains(name, ":") { // the engine generates names such as "user:ana", "event:ci" and "run:…"
		return fmt.Errorf("invalid name %q for %s: must not contain \":\"", name, kind)
	}
	if len(pool) > maxPoolName {
		return fmt.Errorf("invalid pool %q for %s %q: must be at most %d bytes", pool, kind, name, maxPoolName)
	}
	if kind != bus.KindWorker && pool != "" {
		return fmt.Errorf("%s %q: only workers can have a pool", kind, name)
	}
	return nil
}

// all lists the principals that are not revoked, including expired ones.
func (s *principals) all() []events.Principal {
	now := s.now()
	s.mu.RLock()
	defer s.mu.RUnlock()
	out := make([]events.Principal, 0, len(s.known))
	for user, p := range s.known {
		if p.Revoked {
			continue
		}
		one := p.Principal
		if last := s.uses.last(user); last.After(one.LastUsedAt) {
			one.LastUsedAt = last
		}
		for _, old := range p.Old {
			if old.Until.After(now) && old.Until.After(one.OldUntil) {
				one.OldUntil = old.Until
			}
		}
		out = append(out, one)
	}
	slices.SortFunc(out, byName)
	return out
}

// untilNextExpiry returns the time until the next secret expires.
func (s *principals) untilNextExpiry(now time.Time) time.Duration {
	next := time.Duration(math.MaxInt64)
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.known {
		ends := []time.Time{p.ExpiresAt}
		for _, old := range p.Old {
			ends = append(ends, old.Until)
		}
		for _, one := range p.Sessions {
			ends = append(ends, one.EndsAt)
		}
		for _, end := range ends {
			if end.After(now) {
				next = min(next, end.Sub(now))
			}
		}
	}
	return next
}

// bySecret returns the principal that a secret belongs to, even if the secret has
// expired. Unless the secret has matched before, it checks every principal, so that
// timing reveals nothing.
func (s *principals) bySecret(hash string) (found *principal) {
	if known, ok := s.secretCache.Load(hash); ok {
		if p := known.(*principal); s.find(p.username()) == p { // the principal has not changed since it was cached
			return p
		}
		s.secretCache.Delete(hash)
	}
	defer func() {
		if found != nil {
			s.secretCache.Store(hash, found)
		}
	}()
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, p := range s.known {
		if _, ok := p.secretExpiry(hash); ok {
			found = p
		}
	}
	return found
}
