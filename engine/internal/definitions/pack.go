package definitions

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

const (
	// packAfter is the minimum age of a catalog's document list before it is packed into
	// a delta. Until then, an older engine that is about to be upgraded can still read
	// it.
	packAfter    = 24 * time.Hour
	packDelay    = time.Hour // delay after startup before packing, so that older engines can be upgraded first
	packInterval = 24 * time.Hour
	// minPackRatio is the minimum ratio of a document list's full size to its packed
	// size. A list that compresses less stays unpacked.
	minPackRatio = 4
)

// packed is a catalog's list stored as a delta against another list. Without it,
// each change to one document would store the full list forever, because runs and
// records refer to their catalog.
type packed struct {
	Base string `json:"base"` // digest of the catalog that the delta is relative to
	List []part `json:"list"`
}

// part is a segment of a list: one entry, or the base's entries in [From, To).
type part struct {
	Entry *entry `json:"entry,omitempty"`
	From  int    `json:"from,omitempty"`
	To    int    `json:"to,omitempty"`
}

// pack encodes list as a delta against base.
func pack(digest string, base, list []entry) packed {
	at := make(map[key]int, len(base))
	for i, it := range base {
		at[key{it.Kind, it.Name}] = i
	}
	p := packed{Base: digest}
	for _, it := range list {
		i, ok := at[key{it.Kind, it.Name}]
		last := len(p.List) - 1
		switch {
		case !ok || !sameEntry(base[i], it):
			p.List = append(p.List, part{Entry: &it})
		case last >= 0 && p.List[last].Entry == nil && p.List[last].To == i:
			p.List[last].To++
		default:
			p.List = append(p.List, part{From: i, To: i + 1})
		}
	}
	return p
}

func sameEntry(a, b entry) bool {
	return a.Kind == b.Kind && a.Name == b.Name && a.Digest == b.Digest && sameOrigin(a.Origin, b.Origin)
}

// unpack reconstructs the full list.
func (p packed) unpack(base []entry) (list []entry, err error) {
	for _, x := range p.List {
		switch {
		case x.Entry != nil:
			list = append(list, *x.Entry)
		case x.From < 0 || x.From > x.To || x.To > len(base):
			return nil, fmt.Errorf("it references an entry that is not in its base %s", p.Base)
		default:
			list = append(list, base[x.From:x.To]...)
		}
	}
	return list, nil
}

// list reads the list of a catalog, packed or not.
func (s *Store) list(ctx context.Context, digest string) (list []entry, err error) {
	e, err := s.kv.Get(ctx, keyOf("catalog", digest))
	if err == nil {
		return list, json.Unmarshal(e.Value(), &list)
	}
	if !errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil, err
	}
	var p packed
	if e, err = s.kv.Get(ctx, keyOf("packed", digest)); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(e.Value(), &p); err != nil {
		return nil, err
	}
	base, err := s.list(ctx, p.Base)
	if err != nil {
		return nil, err
	}
	return p.unpack(base)
}

// KeepPacked periodically packs the lists of old catalogs until ctx is done.
func (s *Store) KeepPacked(ctx context.Context) {
	for again := repeat.Pause(ctx, packDelay); again; again = repeat.Pause(ctx, packInterval) {
		if err := s.Pack(ctx, time.Now().Add(-packAfter)); err != nil && ctx.Err() == nil {
			s.log.Warn("could not compact the lists of old definitions; retrying", "error", err)
		}
	}
}

// Pack packs the lists of inactive catalogs stored before the given time. The
// first list stays unpacked, as does any that differs too much from the previous
// unpacked one. A list is removed only after its packed form is verified and
// stored, so several engines can run Pack concurrently.
func (s *Store) Pack(ctx context.Context, before time.Time) error {
	found, err := s.kv.ListKeysFiltered(ctx, "catalog.*") // unpacked lists, oldest first
	if err != nil {
		return err
	}
	var whole []string
	for key := range found.Keys() {
		whole = append(whole, key)
	}
	current, err := s.kv.Get(ctx, currentKey)
	if err != nil {
		return err
	}
	var base []entry
	var baseDigest string
	for _, key := range whole {
		digest := "sha256:" + strings.TrimPrefix(key, "catalog.")
		stored, err := s.kv.Get(ctx, key)
		if errors.Is(err, jetstream.ErrKeyNotFound) { // another engine has already packed this list
			continue
		}
		if err != nil {
			return err
		}
		if !stored.Created().Before(before) || digest == string(current.Value()) {
			continue
		}
		var list []entry
		if err := json.Unmarshal(stored.Value(), &list); err != nil {
			return fmt.Errorf("definitions %s: %w", digest, err)
		}
		p := pack(baseDigest, base, list)
		small, err := json.Marshal(p)
		if err != nil {
			return err
		}
		again, err := p.unpack(base)
		if base == nil || len(small) > len(stored.Value())/minPackRatio || err != nil || !slices.EqualFunc(list, again, sameEntry) {
			base, baseDigest = list, digest
			continue
		}
		_, err = s.kv.Create(ctx, keyOf("packed", digest), small)
		if errors.Is(err, jetstream.ErrKeyExists) { // a packed list remains from an interrupted engine, or from when the catalog was last active
			there, err := s.kv.Get(ctx, keyOf("packed", digest))
			if err != nil {
				return err
			}
			if !bytes.Equal(there.Value(), small) {
				continue // never overwrite a packed list, because deltas could then form a cycle
			}
		} else if err != nil {
			return fmt.Errorf("pack definitions %s: %w", digest, err)
		}
		if err := s.kv.Purge(ctx, key, jetstream.LastRevision(stored.Revision())); err != nil {
			return fmt.Errorf("delete the unpacked list of definitions %s: %w", digest, err)
		}
	}
	return nil
}
