package partition

import (
	"encoding/json"
	"errors"
	"fmt"
)

// Mark identifies a record of a partition by its stream sequence and hash.
type Mark struct {
	Seq  uint64
	Hash string
}

// Checkpoint tracks a partition's progress. It is stored separately from the records,
// so that losing records does not also lose the evidence.
type Checkpoint struct {
	Seq  uint64   `json:"seq"`            // all records up to this sequence have been dispatched
	Last uint64   `json:"last,omitempty"` // sequence of the newest record known to be stored
	Hash string   `json:"hash,omitempty"` // hash of that record
	Skip []uint64 `json:"skip,omitempty"` // sequences of unreadable records whose loss an administrator has confirmed
	Stop string   `json:"stop,omitempty"` // why the partition must stay stopped until a new epoch, such as a restore
}

// newest returns the newest record that the checkpoint knows to be stored. Checkpoints
// from older versions have a sequence but no hash.
func (c Checkpoint) newest() Mark { return Mark{max(c.Last, c.Seq), c.Hash} }

// readCheckpoint decodes a stored checkpoint. A nil p means that the partition has
// none.
func readCheckpoint(p []byte) (c Checkpoint, err error) {
	switch {
	case p == nil:
		return c, nil
	case len(p) == 0:
		return c, errors.New("cannot read the checkpoint: the store file is damaged")
	}
	if err := json.Unmarshal(p, &c); err != nil {
		return c, fmt.Errorf("cannot parse the checkpoint: %w", err)
	}
	if isReplayMismatch(c.Stop) {
		c.Stop = ""
	}
	return c, nil
}

// Check returns an error if the checkpoint has a different hash for m's sequence.
func (c Checkpoint) Check(m Mark) error {
	if known := c.newest(); m.Seq == known.Seq && known.Hash != "" && m.Hash != known.Hash {
		return fmt.Errorf("the record at sequence %d does not match the checkpoint: records were lost or changed, and their sequences were reused", m.Seq)
	}
	return nil
}

// checkTail verifies the newest existing record against the checkpoint.
func (c Checkpoint) checkTail(newest Mark) error {
	if c.Stop != "" {
		return errors.New(c.Stop)
	}
	if known := c.newest(); newest.Seq < known.Seq {
		return fmt.Errorf("the checkpoint is at sequence %d, but the last record is at %d: the newest records were lost", known.Seq, newest.Seq)
	}
	return c.Check(newest)
}
