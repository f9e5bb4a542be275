package audit

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/maphash"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
)

// chainCacheSize is the minimum number of recently seen aggregates that chainChecker
// remembers.
const chainCacheSize = 1 << 15

// chainChecker checks that the records of an aggregate are consecutive. It caches
// recently seen aggregates in two generations, and accepts a record whose predecessor
// it does not know.
type chainChecker struct {
	seed         maphash.Seed
	current, old map[uint64]link
}

type link struct {
	v    int64
	hash [16]byte // prefix of the record's hash
}

func newChain() *chainChecker {
	return &chainChecker{seed: maphash.MakeSeed(), current: map[uint64]link{}}
}

// check verifies the next record of LOG. A mismatched record still becomes the new
// predecessor, so that each break is reported once.
func (c *chainChecker) check(t *pendingRecord) error {
	if t.key == "" {
		return nil // records of partition ownership are not hash-chained
	}
	h, err := record.DecodeHead(t.Data)
	key := maphash.String(c.seed, t.Subject)
	if newer := new(record.FormatError); errors.As(err, &newer) && newer.Format > record.FormatVersion {
		// Only the newer version of Penstock that wrote this record can check it, so the next
		// record's predecessor is unknown.
		delete(c.current, key)
		delete(c.old, key)
		return nil
	}
	if err != nil {
		return err
	}
	before, known := c.current[key]
	if !known {
		before, known = c.old[key]
	}
	next := link{v: h.V}
	copy(next.hash[:], t.hash[:])
	c.current[key] = next
	if len(c.current) >= chainCacheSize {
		c.current, c.old = make(map[uint64]link, chainCacheSize/4), c.current
	}
	hash := ""
	if known {
		hash = hex.EncodeToString(before.hash[:])
	}
	switch {
	case !known && h.V != 1: // the previous record is not cached, so there is nothing to compare
		return nil
	case h.V != before.v+1:
		return fmt.Errorf("%w: version %d follows version %d", errChain, h.V, before.v)
	case !strings.HasPrefix(h.Prev, hash) || hash == "" && h.Prev != "":
		return fmt.Errorf("%w: version %d has previous hash %.12s, but the previous record has hash %.12s", errChain, h.V, h.Prev, hash)
	}
	return nil
}
