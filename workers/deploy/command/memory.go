package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/files"
	"github.com/penstock-cd/penstock/workers/proc"
)

// versions are what an environment has.
type versions struct {
	Live   driver.Version `json:"artifact"`         // empty for nothing
	Beside driver.Version `json:"beside,omitempty"` // a second one
	Weight int            `json:"weight,omitempty"` // its percentage of the traffic
}

// is reports whether the same versions get the traffic. One without any need not
// be seen by status.
func (v versions) is(o versions) bool {
	return v.Live.Equal(o.Live) && v.Weight == o.Weight && (v.Weight == 0 || v.Beside.Equal(o.Beside))
}

// serves reports whether a version receives traffic.
func (v versions) serves(version driver.Version) bool {
	return v.Live.Equal(version) || v.Weight > 0 && v.Beside.Equal(version)
}

func (v versions) String() string {
	text := v.Live.String()
	if len(v.Beside) > 0 {
		text += fmt.Sprintf(" and, with %d %% of the traffic, %s", v.Weight, v.Beside)
	}
	return text
}

// memory is what this host knows of an environment: a file that survives the worker.
type memory struct {
	Fence    events.Fence `json:"fence"`              // the highest seen
	Now      *versions    `json:"now,omitempty"`      // nil where nobody knows
	Attempts []*attempt   `json:"attempts,omitempty"` // the oldest first

	path string
	lock *os.File
}

// attempt is one that has begun.
type attempt struct {
	ID     string         `json:"id"`
	At     time.Time      `json:"at"`
	Was    *versions      `json:"was,omitempty"` // nil where nobody knew
	Want   versions       `json:"want"`
	Result *events.Result `json:"result,omitempty"` // nil until its end
	Files  []string       `json:"files,omitempty"`  // the artifacts that came from the artifact store
	Undo   bool           `json:"undo,omitempty"`
	// Exposed means that a command which can affect traffic has started. Reverted
	// means that its effect had to be reversed.
	Exposed  bool `json:"exposed,omitempty"`
	Reverted bool `json:"reverted,omitempty"`
	Swept    bool `json:"swept,omitempty"` // its worker was killed, and nothing of it runs any more
}

// keepAttempts is how many attempts are remembered. A repeat comes within minutes.
const keepAttempts = 100

// lockPause is how often a lock that somebody else has is tried.
const lockPause = 100 * time.Millisecond

// open reads the memory when nobody else works on the environment.
func (m *memory) open(ctx context.Context) (err error) {
	if err := os.MkdirAll(filepath.Dir(m.path), 0o700); err != nil {
		return err
	}
	if err := driver.Poll(ctx, lockPause, func() (bool, error) {
		m.lock, err = files.Lock(m.path+".lock", true)
		if errors.Is(err, files.ErrLocked) {
			return false, nil
		}
		return true, err
	}); err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("another deployment to the environment goes on: %w", err)
		}
		return err
	}
	text, err := os.ReadFile(m.path + ".json")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, m)
	}
	if err != nil {
		m.close()
		return fmt.Errorf("%s.json cannot be read; without it an older deployment could overwrite a newer one. Restore it, or remove it if nothing is being deployed: %w", m.path, err)
	}
	return m.sweep()
}

// sweep ends what attempts have left behind whose worker was killed: it would go
// on changing things.
func (m *memory) sweep() error {
	for _, a := range m.Attempts {
		if a.Result == nil && !a.Swept {
			proc.Sweep(m.mark(a.ID))
			a.Swept = true
			if err := m.save(); err != nil {
				m.close()
				return err
			}
		}
	}
	return nil
}

// mark is in the environment of the commands of an attempt. The path tells the
// installations of a host apart.
func (m *memory) mark(attempt string) string { return "PENSTOCK_ATTEMPT=" + m.path + "/" + attempt }

func (m *memory) close() { m.lock.Close() }

func (m *memory) save() error { return files.Write(m.path+".json", m) }

func (m *memory) attempt(id string) *attempt {
	for _, a := range m.Attempts {
		if a.ID == id {
			return a
		}
	}
	return nil
}

// begin notes an attempt before anything changes.
func (m *memory) begin(r deploy.Request, was *versions, want versions, files []string) error {
	m.Fence, m.Now = r.Fence, nil
	m.Attempts = append(m.Attempts, &attempt{ID: r.Attempt, Undo: r.Undo != "", At: time.Now().UTC(), Was: was, Want: want, Files: files})
	m.Attempts = m.Attempts[max(0, len(m.Attempts)-keepAttempts):]
	return m.save()
}

// end notes the result of an attempt, and what there is now. What commands printed
// may have secrets in it, and stays out.
func (m *memory) end(id string, now *versions, result events.Result) error {
	m.Now = now
	if e := result.Error; e != nil {
		short := *e
		short.Message, _, _ = strings.Cut(e.Message, "\n")
		result.Error = &short
	}
	if a := m.attempt(id); a != nil {
		a.Result = &result
	}
	return m.save()
}

// blind reports whether an artifact came when nobody knew what was there.
func (m *memory) blind(artifact string) bool {
	for _, a := range slices.Backward(m.Attempts) {
		if a.Want.Live.Has(artifact) {
			return a.Was == nil
		}
	}
	return false
}

// hadFile reports whether an attempt fetched an artifact from the artifact store.
func (m *memory) hadFile(artifact string) bool {
	return slices.ContainsFunc(m.Attempts, func(a *attempt) bool { return slices.Contains(a.Files, artifact) })
}

// before returns the version that a live version replaced, if this host deployed it.
// It does not compare kept names.
func (m *memory) before(live driver.Version, keep []string) driver.Version {
	live = live.Without(keep)
	for _, a := range slices.Backward(m.Attempts) {
		if !a.Undo && a.Was != nil && a.Want.Live.Without(keep).Equal(live) && !a.Was.Live.Without(keep).Equal(live) {
			return a.Was.Live
		}
	}
	return nil
}
