package local

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// The files of an environment's directory.
const (
	stateFile       = "state.json"      // what must survive the supervisor
	lockFile        = "lock"            // held by the supervisor while it lives
	replaceLockFile = "replace.lock"    // held by a new supervisor while it takes over
	addressFile     = "supervisor.json" // where it listens
	logFile         = "supervisor.log"
	artifactsDir    = "artifacts" // executables by digest
	logsDir         = "logs"      // the output of instances
	workDir         = "work"      // their working directories
)

// maxResults is how many attempt results are kept. That covers months of deployments,
// and redeliveries arrive within minutes.
const maxResults = 1000

// state is the data that must survive a supervisor restart.
type state struct {
	Environment string           `json:"environment,omitempty"`
	Port        int              `json:"port,omitempty"`   // of the router
	Chosen      bool             `json:"chosen,omitempty"` // Port was chosen automatically, not configured
	Fence       events.Fence     `json:"fence"`            // the highest seen
	Live        *liveRelease     `json:"live,omitempty"`
	Beside      *canaryRelease   `json:"beside,omitempty"`  // the canary
	Pending     []pendingAttempt `json:"pending,omitempty"` // accepted and not finished
	Results     []attemptResult  `json:"results,omitempty"` // the oldest first
}

// liveRelease is the release that receives the traffic.
type liveRelease struct {
	Release  deploy.Release `json:"release"`
	By       string         `json:"by,omitempty"`       // the attempt that made it live, if another one started it
	Previous string         `json:"previous,omitempty"` // digest that was live before
	Since    time.Time      `json:"since"`
	NoPort   bool           `json:"noPort,omitempty"` // the program does not listen on a port
}

// attempt returns the attempt that made the release live.
func (l *liveRelease) attempt() string { return cmp.Or(l.By, l.Release.Attempt) }

// canaryRelease is a release that runs alongside the live one.
type canaryRelease struct {
	Release deploy.Release `json:"release"`
	By      string         `json:"by"` // the attempt that gave it its weight
	Weight  int            `json:"weight"`
	Since   time.Time      `json:"since"`
	NoPort  bool           `json:"noPort,omitempty"` // the program does not listen on a port
}

// pendingAttempt is a deployment that was accepted and has not finished.
type pendingAttempt struct {
	Attempt  string    `json:"attempt"`
	Accepted time.Time `json:"accepted"`
	Removes  bool      `json:"removes,omitempty"`  // it leaves nothing live
	Unsplits bool      `json:"unsplits,omitempty"` // it removes the canary
	Once     bool      `json:"once,omitempty"`     // it runs the application once
	Served   bool      `json:"served,omitempty"`   // it has served or interrupted traffic
}

// attemptResult is the result of an attempt.
type attemptResult struct {
	Attempt string        `json:"attempt"`
	At      time.Time     `json:"at"`
	Result  events.Result `json:"result"`
}

// url returns the router's URL, or "" if there is no router yet or the program has no
// port.
func (s *state) url() string {
	if s.Port == 0 || s.Live != nil && s.Live.NoPort || s.Live == nil && s.Beside != nil && s.Beside.NoPort {
		return ""
	}
	return "http://" + loopback(s.Port)
}

func (s *state) result(attempt string) (events.Result, bool) {
	for _, r := range s.Results {
		if r.Attempt == attempt {
			return r.Result, true
		}
	}
	return events.Result{}, false
}

// settle records the result of an attempt. It replaces the slices instead of modifying
// them, so that copies of the state are unaffected.
func (s *state) settle(attempt string, r events.Result) {
	s.Pending = slices.DeleteFunc(slices.Clone(s.Pending), func(p pendingAttempt) bool { return p.Attempt == attempt })
	s.Results = append(slices.Clone(s.Results), attemptResult{attempt, time.Now().UTC(), r})
	if n := len(s.Results) - maxResults; n > 0 {
		s.Results = s.Results[n:]
	}
}

// loadState reads the state of dir; a directory without one has an empty state.
func loadState(dir string) (state, error) {
	var s state
	text, err := os.ReadFile(filepath.Join(dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		return s, fmt.Errorf("cannot read %s, which keeps an older deployment from overwriting a newer one; restore the file, or check the directory and remove it: %w",
			filepath.Join(dir, stateFile), err)
	}
	return s, nil
}

func (s *state) save(dir string) error { return files.Write(filepath.Join(dir, stateFile), s) }
