// Package secrets keeps the values of secret inputs of runs.
//
// Records, events and everything that is made of them hold a mask, which stands
// for a value and tells nothing of it. The value itself is in a bucket of its own, which
// all engines share and no backup has, from before the record that starts its run
// until that run has ended. There it is encrypted, so that nobody meets it who
// looks through files. The key lies beside it: whoever has the whole store can
// read it.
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

// Store keeps values. It is safe for concurrent use.
type Store struct {
	kv     jetstream.KeyValue
	js     jetstream.JetStream
	digest []byte // the key of digests
	seal   cipher.AEAD
}

const (
	keyEntry = "key"
	values   = "value." // begins the key of a value; the run and the digest follow
	named    = "named." // begins the key of one that belongs to no run; its name follows
)

// Open opens the bucket. The first engine chooses the key.
func Open(ctx context.Context, js jetstream.JetStream) (*Store, error) {
	kv, err := broker.Bucket(ctx, js, events.BucketSecrets)
	if err != nil {
		return nil, err
	}
	key := make([]byte, 32)
	rand.Read(key)
	if _, err := kv.Create(ctx, keyEntry, key); err != nil && !errors.Is(err, jetstream.ErrKeyExists) {
		return nil, fmt.Errorf("bucket %s: %w", events.BucketSecrets, err)
	}
	e, err := kv.Get(ctx, keyEntry)
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", events.BucketSecrets, err)
	}
	s := &Store{kv: kv, js: js}
	return s, s.derive(e.Value())
}

// derive makes the keys from the one that is stored.
func (s *Store) derive(key []byte) (err error) {
	if s.digest, err = hkdf.Key(sha256.New, key, nil, "digests", 32); err != nil {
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
	s.seal, err = cipher.NewGCMWithRandomNonce(block)
	return err
}

// Digest stands for texts, in their order, and tells nothing of them to whoever
// lacks the key: a short one cannot be found by trying.
func (s *Store) Digest(texts ...string) string {
	h := hmac.New(sha256.New, s.digest)
	for _, text := range texts {
		fmt.Fprintf(h, "%d:%s", len(text), text)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Mask gives the mask of a value that a run has as an input. That of another run
// is another one, so that nobody finds a value by starting runs with guesses.
func (s *Store) Mask(id, input, value string) string {
	return run.Mask(s.Digest("input", id, input, value))
}

func entry(id, mask string) string { return values + id + "." + run.MaskDigest(mask) }

// keep stores a value, sealed, under a key of the bucket.
func (s *Store) keep(ctx context.Context, key string, value []byte) error {
	_, err := s.kv.Put(ctx, key, s.seal.Seal(nil, nil, value, []byte(key)))
	return err
}

// kept gives the value under a key; false if there is none.
func (s *Store) kept(ctx context.Context, key string) (value []byte, found bool, err error) {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	if value, err = s.seal.Open(nil, nil, e.Value(), []byte(key)); err != nil {
		return nil, false, fmt.Errorf("it is not what was stored: %w", err)
	}
	return value, true, nil
}

// Put keeps the value of a mask until the run has ended.
func (s *Store) Put(ctx context.Context, id, mask, value string) error {
	if err := s.keep(ctx, entry(id, mask), []byte(value)); err != nil {
		return fmt.Errorf("keep a secret input of run %s: %w", id, err)
	}
	return nil
}

// Get gives the values of masks that a run keeps; of one that it does not keep
// there is none.
func (s *Store) Get(ctx context.Context, id string, masks []string) (map[string]string, error) {
	values := map[string]string{}
	for _, mask := range masks {
		value, found, err := s.kept(ctx, entry(id, mask))
		if err != nil {
			return nil, fmt.Errorf("a secret input of run %s: %w", id, err)
		}
		if found {
			values[mask] = string(value)
		}
	}
	return values, nil
}

// PutNamed keeps a value under a name, until it is removed. It belongs to no run.
func (s *Store) PutNamed(ctx context.Context, name string, value []byte) error {
	if err := s.keep(ctx, named+name, value); err != nil {
		return fmt.Errorf("keep the secrets of %s: %w", name, err)
	}
	return nil
}

// GetNamed gives the value of a name; nil if there is none.
func (s *Store) GetNamed(ctx context.Context, name string) ([]byte, error) {
	value, _, err := s.kept(ctx, named+name)
	if err != nil {
		return nil, fmt.Errorf("the secrets of %s: %w", name, err)
	}
	return value, nil
}

// RemoveNamed removes the value of a name.
func (s *Store) RemoveNamed(ctx context.Context, name string) error {
	stream, err := s.js.Stream(ctx, "KV_"+events.BucketSecrets)
	if err == nil {
		err = s.erase(ctx, stream, named+name, func(time.Time) (bool, error) { return true, nil })
	}
	if err != nil {
		return fmt.Errorf("remove the secrets of %s: %w", name, err)
	}
	return nil
}

// erase writes over a value and removes it, if it may go by when it was stored.
func (s *Store) erase(ctx context.Context, stream jetstream.Stream, key string, may func(stored time.Time) (bool, error)) error {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if ok, err := may(e.Created()); err != nil || !ok {
		return err
	}
	return stream.SecureDeleteMsg(ctx, e.Revision())
}

const (
	sweepEvery = 20 * time.Second
	// fresh is the age below which a value stays in any case: the record that
	// needs it may be on its way.
	fresh = time.Minute
)

// Keep removes the values of runs that are over, until ctx ends. What is not
// known of a run is an error, and its values stay. told gets every error.
func (s *Store) Keep(ctx context.Context, over func(ctx context.Context, id string) (bool, error), told func(error)) {
	repeat.Every(ctx, sweepEvery, func(ctx context.Context) error { return s.Sweep(ctx, fresh, over) }, told)
}

// Sweep does that once, for values that are old enough.
func (s *Store) Sweep(ctx context.Context, fresh time.Duration, over func(ctx context.Context, id string) (bool, error)) error {
	stream, err := s.js.Stream(ctx, "KV_"+events.BucketSecrets)
	if err != nil {
		return fmt.Errorf("secret inputs: %w", err)
	}
	prefix := "$KV." + events.BucketSecrets + "." + values
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(prefix+">"))
	if err != nil {
		return fmt.Errorf("secret inputs: %w", err)
	}
	var errs []error
	for subject := range info.State.Subjects {
		name := strings.TrimPrefix(subject, prefix)
		id, _, _ := strings.Cut(name, ".")
		may := func(stored time.Time) (bool, error) {
			if time.Since(stored) < fresh {
				return false, nil
			}
			return over(ctx, id)
		}
		if err := s.erase(ctx, stream, values+name, may); err != nil {
			errs = append(errs, fmt.Errorf("secret inputs of run %s: %w", id, err))
		}
	}
	return errors.Join(errs...)
}
