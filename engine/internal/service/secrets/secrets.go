// Package secrets stores the values of runs' secret inputs.
//
// Records, events and everything derived from them contain only a mask, which
// identifies a value without revealing it. The value is stored in a separate bucket
// that all engines share and that backups exclude, from before its run starts until
// the run finishes. It is encrypted, so that it does not show up in a search through
// files. The key is in the same bucket, so anyone with the whole store can decrypt
// it.
package secrets

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Store holds secret values. It is safe for concurrent use.
type Store struct {
	kv        jetstream.KeyValue
	js        jetstream.JetStream
	digestKey []byte // HMAC key for Digest
	aead      cipher.AEAD
}

const (
	masterKeyEntry   = "key"
	runValuePrefix   = "value." // followed by the run ID and the digest
	namedValuePrefix = "named." // for values that belong to no run; followed by the name
)

// Open opens the bucket. The first engine generates the master key.
func Open(ctx context.Context, js jetstream.JetStream) (*Store, error) {
	kv, err := broker.Bucket(ctx, js, events.BucketSecrets)
	if err != nil {
		return nil, err
	}
	key := make([]byte, 32)
	rand.Read(key)
	if _, err := kv.Create(ctx, masterKeyEntry, key); err != nil && !errors.Is(err, jetstream.ErrKeyExists) {
		return nil, fmt.Errorf("bucket %s: %w", events.BucketSecrets, err)
	}
	e, err := kv.Get(ctx, masterKeyEntry)
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", events.BucketSecrets, err)
	}
	s := &Store{kv: kv, js: js}
	return s, s.deriveKeys(e.Value())
}

// deriveKeys derives the digest and encryption keys from the master key.
func (s *Store) deriveKeys(key []byte) (err error) {
	if s.digestKey, err = hkdf.Key(sha256.New, key, nil, "digests", 32); err != nil {
		return err
	}
	sealing, err := hkdf.Key(sha256.New, key, nil, "values", 32)
	if err != nil {
		return err
	}
	block, err := aes.NewCipher(sealing)
	if err != nil {
		return err
	}
	s.aead, err = cipher.NewGCMWithRandomNonce(block)
	return err
}

// Digest returns a keyed hash of a sequence of strings. Without the key, even short
// strings cannot be recovered by brute force.
func (s *Store) Digest(texts ...string) string {
	h := hmac.New(sha256.New, s.digestKey)
	for _, text := range texts {
		fmt.Fprintf(h, "%d:%s", len(text), text)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Mask returns the mask for the value of a run's input. Masks differ between runs,
// so that nobody can confirm a guess by starting a run with it.
func (s *Store) Mask(id, input, value string) string {
	return run.Mask(s.Digest("input", id, input, value))
}

func runValueKey(id, mask string) string { return runValuePrefix + id + "." + run.MaskDigest(mask) }

// putEncrypted encrypts a value and stores it under a key.
func (s *Store) putEncrypted(ctx context.Context, key string, value []byte) error {
	_, err := s.kv.Put(ctx, key, s.aead.Seal(nil, nil, value, []byte(key)))
	return err
}

// getDecrypted returns the decrypted value for a key, and whether it exists.
func (s *Store) getDecrypted(ctx context.Context, key string) (value []byte, found bool, err error) {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	if value, err = s.aead.Open(nil, nil, e.Value(), []byte(key)); err != nil {
		return nil, false, fmt.Errorf("cannot decrypt the stored value: %w", err)
	}
	return value, true, nil
}

// Put stores the secret value that a mask stands for, until the run has finished.
func (s *Store) Put(ctx context.Context, id, mask, value string) error {
	if err := s.putEncrypted(ctx, runValueKey(id, mask), []byte(value)); err != nil {
		return fmt.Errorf("store a secret input of run %s: %w", id, err)
	}
	return nil
}

// Get returns the values of a run's masks. It omits masks that have no stored value.
func (s *Store) Get(ctx context.Context, id string, masks []string) (map[string]string, error) {
	values := map[string]string{}
	for _, mask := range masks {
		value, found, err := s.getDecrypted(ctx, runValueKey(id, mask))
		if err != nil {
			return nil, fmt.Errorf("read a secret input of run %s: %w", id, err)
		}
		if found {
			values[mask] = string(value)
		}
	}
	return values, nil
}

// PutNamed stores a value that belongs to no run under a name, until it is removed.
func (s *Store) PutNamed(ctx context.Context, name string, value []byte) error {
	if err := s.putEncrypted(ctx, namedValuePrefix+name, value); err != nil {
		return fmt.Errorf("store the secrets of %s: %w", name, err)
	}
	return nil
}

// GetNamed returns the value stored under a name, or nil.
func (s *Store) GetNamed(ctx context.Context, name string) ([]byte, error) {
	value, _, err := s.getDecrypted(ctx, namedValuePrefix+name)
	if err != nil {
		return nil, fmt.Errorf("read the secrets of %s: %w", name, err)
	}
	return value, nil
}

// RemoveNamed removes the value of a name.
func (s *Store) RemoveNamed(ctx context.Context, name string) error {
	stream, err := s.js.Stream(ctx, "KV_"+events.BucketSecrets)
	if err == nil {
		err = s.eraseIf(ctx, stream, namedValuePrefix+name, func(time.Time) (bool, error) { return true, nil })
	}
	if err != nil {
		return fmt.Errorf("remove the secrets of %s: %w", name, err)
	}
	return nil
}

// eraseIf overwrites and deletes a value if shouldErase returns true for the time
// that it was stored.
func (s *Store) eraseIf(ctx context.Context, stream jetstream.Stream, key string, shouldErase func(stored time.Time) (bool, error)) error {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if ok, err := shouldErase(e.Created()); err != nil || !ok {
		return err
	}
	return stream.SecureDeleteMsg(ctx, e.Revision())
}

const (
	sweepInterval = 20 * time.Second
	// minSweepAge protects new values from deletion, because the record that needs them
	// may not be stored yet.
	minSweepAge = time.Minute
)

// Keep periodically deletes the values of finished runs, until ctx is done. If
// isFinished fails for a run, its values stay. All errors are passed to onError.
func (s *Store) Keep(ctx context.Context, isFinished func(ctx context.Context, id string) (bool, error), onError func(error)) {
	repeat.Every(ctx, sweepInterval, func(ctx context.Context) error { return s.Sweep(ctx, minSweepAge, isFinished) }, onError)
}

// Sweep deletes the values of finished runs that are at least minAge old.
func (s *Store) Sweep(ctx context.Context, minAge time.Duration, isFinished func(ctx context.Context, id string) (bool, error)) error {
	stream, err := s.js.Stream(ctx, "KV_"+events.BucketSecrets)
	if err != nil {
		return fmt.Errorf("secret inputs: %w", err)
	}
	prefix := "$KV." + events.BucketSecrets + "." + runValuePrefix
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(prefix+">"))
	if err != nil {
		return fmt.Errorf("secret inputs: %w", err)
	}
	var errs []error
	for subject := range info.State.Subjects {
		name := strings.TrimPrefix(subject, prefix)
		id, _, _ := strings.Cut(name, ".")
		shouldErase := func(stored time.Time) (bool, error) {
			if time.Since(stored) < minAge {
				return false, nil
			}
			return isFinished(ctx, id)
		}
		if err := s.eraseIf(ctx, stream, runValuePrefix+name, shouldErase); err != nil {
			errs = append(errs, fmt.Errorf("secret inputs of run %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}
