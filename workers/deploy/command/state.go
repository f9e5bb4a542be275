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

// versions describes what is deployed in an environment.
type versions struct {
	Live   driver.Version `json:"artifact"`         // empty if nothing is live
	Beside driver.Version `json:"beside,omitempty"` // the canary version, which runs beside the live one
	Weight int            `json:"weight,omitempty"` // the canary's percentage of the traffic
	// Partial means that something is deployed, but not all of one version. Live is then
	// the last complete version, or empty if that is unknown.
	Partial bool `json:"partial,omitempty"`
}

// sameTraffic reports whether the same versions get the same traffic. It ignores a
// canary without traffic, which status need not report. A partial deployment
// matches nothing.
func (v versions) sameTraffic(o versions) bool {
	return !v.Partial && !o.Partial && v.Live.Equal(o.Live) && v.Weight == o.Weight && (v.Weight == 0 || v.Beside.Equal(o.Beside))
}

// serves reports whether a version receives traffic.
func (v versions) serves(version driver.Version) bool {
	return v.Live.Equal(version) || v.Weight > 0 && v.Beside.Equal(version)
}

func (v versions) String() string {
	if v.Partial {
		return "a partial deployment"
	}
	text := v.Live.String()
	if len(v.Beside) > 0 {
		text += fmt.Sprintf(" with canary %s at %d%%", v.Beside, v.Weight)
	}
	return text
}

// envState is this host's record of an environment. It is stored in a file that
// survives worker restarts.
type envState struct {
	Fence    events.Fence `json:"fence"`              // the highest fence seen so far
	Now      *versions    `json:"now,omitempty"`      // the currently deployed versions; nil if unknown
	Attempts []*attempt   `json:"attempts,omitempty"` // recent attempts, oldest first

	path string
	lock *os.File
}

// attempt is the record of a deployment attempt that has started.
type attempt struct {
	ID     string         `json:"id"`
	At     time.Time      `json:"at"`
	Was    *versions      `json:"was,omitempty"` // the versions before the attempt; nil if unknown
	Want   versions       `json:"want"`
	Result *events.Result `json:"result,omitempty"` // nil until the attempt finishes
	Files  []string       `json:"files,omitempty"`  // the artifacts that came from the artifact store
	Undo   bool           `json:"undo,omitempty"`
	// Exposed means that a command which can affect traffic has started. Reverted
	// means that its effect had to be reversed.
	Exposed  bool `json:"exposed,omitempty"`
	Reverted bool `json:"reverted,omitempty"`
	Swept    bool `json:"swept,omitempty"` // whether the attempt's processes were stopped after its worker was killed
}

// maxAttempts is how many attempts the state retains to recognize redelivered tasks.
// Redeliveries arrive within minutes, so older attempts are not needed.
const maxAttempts = 100

// lockRetryInterval is the longest delay between attempts to take a held lock.
const lockRetryInterval = 100 * time.Millisecond

// open waits for the environment's lock and loads the state.
func (m *envState) open(ctx context.Context) (err error) {
	if err := os.MkdirAll(filepath.Dir(m.path), 0o700); err != nil {
		return err
	}
	if err := driver.Poll(ctx, lockRetryInterval, func() (bool, error) {
		m.lock, err = files.Lock(m.path+".lock", true)
		if errors.Is(err, files.ErrLocked) {
			return false, nil
		}
		return true, err
	}); err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("another deployment to the environment is in progress: %w", err)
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
		return fmt.Errorf("cannot read %s.json, which keeps an older deployment from overwriting a newer one; restore it, or remove it if no deployment is in progress: %w", m.path, err)
	}
	return m.killOrphans()
}

// killOrphans stops the processes of attempts whose worker was killed, which would
// otherwise keep changing the environment.
func (m *envState) killOrphans() error {
	for _, a := range m.Attempts {
		if a.Result == nil && !a.Swept {
			proc.Sweep(m.processMarker(a.ID))
			a.Swept = true
			if err := m.save(); err != nil {
				m.close()
				return err
			}
		}
	}
	return nil
}

// processMarker returns the environment variable that identifies an attempt's
// processes. The path distinguishes installations on the same host.
func (m *envState) processMarker(attempt string) string {
	return "PENSTOCK_ATTEMPT=" + m.path + "/" + attempt
}

func (m *envState) close() { m.lock.Close() }

func (m *envState) save() error { return files.Write(m.path+".json", m) }

func (m *envState) attempt(id string) *attempt {
	for _, a := range m.Attempts {
		if a.ID == id {
			return a
		}
	}
	return nil
}

// beginAttempt records an attempt before it changes anything.
func (m *envState) beginAttempt(r deploy.Request, was *versions, want versions, files []string) error {
	m.Fence, m.Now = r.Fence, nil
	m.Attempts = append(m.Attempts, &attempt{ID: r.Attempt, Undo: r.Undo != "", At: time.Now().UTC(), Was: was, Want: want, Files: files})
	m.Attempts = m.Attempts[max(0, len(m.Attempts)-maxAttempts):]
	return m.save()
}

// endAttempt records the result of an attempt and the current versions. It omits
// command output, which may contain secrets.
func (m *envState) endAttempt(id string, now *versions, result events.Result) error {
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

// hadFile reports whether an attempt fetched an artifact from the artifact store.
func (m *envState) hadFile(artifact string) bool {
	return slices.ContainsFunc(m.Attempts, func(a *attempt) bool { return slices.Contains(a.Files, artifact) })
}

// previousVersion returns the version that the live version replaced, if this host
// deployed the live version. It ignores the artifacts named in keep when it compares
// versions.
func (m *envState) previousVersion(live driver.Version, keep []string) driver.Version {
	live = live.Without(keep)
	for _, a := range slices.Backward(m.Attempts) {
		if !a.Undo && a.Was != nil && a.Want.Live.Without(keep).Equal(live) && !a.Was.Live.Without(keep).Equal(live) {
			return a.Was.Live
		}
	}
	return nil
}
