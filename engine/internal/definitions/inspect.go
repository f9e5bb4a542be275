package definitions

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
)

// Inspect returns the sorted names of the active definitions of a kind, and the
// installation's owner. Unlike Open, it compiles and stores nothing.
func Inspect(ctx context.Context, kv jetstream.KeyValue, kind string) (names []string, owner string, err error) {
	s := &Store{kv: kv}
	var o ownership
	if _, err := s.loadJSON(ctx, ownerKey, &o); err != nil {
		return nil, "", fmt.Errorf("read the owner of the installation: %w", err)
	}
	current, err := kv.Get(ctx, currentKey)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil, o.Source, nil
	}
	var list []entry
	if err == nil {
		list, err = s.list(ctx, string(current.Value()))
	}
	if err != nil {
		return nil, "", fmt.Errorf("read the current definitions: %w", err)
	}
	for _, e := range list {
		if e.Kind == kind {
			names = append(names, e.Name)
		}
	}
	slices.Sort(names)
	return names, o.Source, nil
}
