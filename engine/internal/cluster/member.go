package cluster

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/penstock-cd/penstock/events/render"
)

// formatVersion is the Member format that this code writes. Fields may be added but
// never change meaning, so that different versions can read each other's entries.
const formatVersion = 1

// Member is the status that an engine publishes once a second.
type Member struct {
	Format   int       `json:"f"`
	Instance string    `json:"instance"`
	Life     string    `json:"life"` // distinguishes this process from an earlier one with the same name
	Counter  uint64    `json:"n"`    // incremented with each update
	Since    time.Time `json:"since"`
	Version  string    `json:"version"`
	Core     int       `json:"core"`    // version of the engine's decision logic
	Record   int       `json:"record"`  // newest record format that the engine can read
	TaskKey  string    `json:"taskKey"` // base64 public key that verifies the engine's task signatures
	HTTP     string    `json:"http,omitempty"`
	Offers   []string  `json:"offers"` // singletons that the engine can run
	Holds    Set       `json:"holds"`  // partitions and singletons that the engine holds or has claimed
	Leaving  bool      `json:"leaving,omitempty"`
	Health
}

// Health lists the problems that an engine reports to the others.
type Health struct {
	Stopped []Stopped `json:"stopped,omitempty"` // partitions that were stopped
	Halted  int       `json:"halted,omitempty"`  // total number stopped; Stopped may be truncated
	Running *Bits     `json:"running,omitempty"` // partitions that are loaded and not stopped; nil from earlier versions
	Clock   string    `json:"clock,omitempty"`   // why the engine's timers are paused; empty if they are not
	Differ  []Stopped `json:"differ,omitempty"`  // running partitions in which replaying a recorded decision gives a different result
	Folders []string  `json:"folders,omitempty"` // definition folders whose local copies differ from the active definitions
}

// Stopped is a partition that is stopped until an administrator intervenes.
type Stopped struct {
	Partition int    `json:"vp"`
	Reason    string `json:"reason"`
}

// Limits on the stopped partitions that an engine reports, which keep its registry
// entry small.
const (
	maxStopped = 32
	maxReason  = 300
)

func (h Health) bounded() Health {
	h.Halted = len(h.Stopped)
	h.Stopped, h.Differ = truncateStopped(h.Stopped), truncateStopped(h.Differ)
	return h
}

func truncateStopped(list []Stopped) []Stopped {
	list = list[:min(len(list), maxStopped)]
	for i, s := range list {
		list[i].Reason = render.TruncateBytes(s.Reason, maxReason)
	}
	return list
}

func decodeMember(p []byte) (m Member, err error) {
	if err := json.Unmarshal(p, &m); err != nil {
		return m, err
	}
	if m.Format < 1 || m.Instance == "" || m.Life == "" {
		return m, fmt.Errorf("not a valid engine entry: %.100q", p)
	}
	return m, nil
}
