package engine

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Retention of artifacts for rollbacks. Each environment keeps its most recent
// successful artifacts, and all that succeeded within the retention period.
const (
	rollbackKeepCount = 10
	rollbackRetention = 30 * 24 * time.Hour
)

var digestPattern = regexp.MustCompile(`sha256:[0-9a-f]{64}`)

// neededArtifacts returns the digests of the artifacts that must be kept: those
// referenced by work in progress (unfinished runs and events that start runs), by
// the active definitions, and by an environment's live version or rollback targets,
// including everything that the runs of those deployments produced.
func (e *Engine) neededArtifacts(ctx context.Context) (map[string]bool, error) {
	needed := map[string]bool{}
	add := func(text []byte) {
		for _, d := range digestPattern.FindAll(text, -1) {
			needed[string(d)] = true
		}
	}
	runs := map[string]bool{} // runs whose deployments are kept
	err := e.log.LastPerSubject(ctx, []string{journal.AllRecords}, func(entry journal.Entry) error {
		h, err := record.DecodeHead(entry.Data)
		if err != nil {
			return err // delete nothing unless the full set of needed artifacts is known
		}
		switch h.Aggregate {
		case record.Environment:
			return addEnvironmentArtifacts(entry.Data, add, runs)
		case record.Run:
			if h.Status != run.StatusDone || h.Busy || h.Old {
				add(entry.Data)
			}
		case record.Event:
			if h.Busy || h.Old {
				add(entry.Data)
			}
		case record.Page, record.Marks, record.Author: // old history and bad-artifact marks do not prevent an artifact's deletion
		default:
			add(entry.Data)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for id := range runs {
		last, err := e.log.Last(ctx, events.LogSubject(record.Run, id))
		if errors.Is(err, journal.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		add(last.Data)
	}
	for _, d := range e.defs.Texts() {
		add(d)
	}
	return needed, nil
}

// addEnvironmentArtifacts adds the artifacts that an environment runs or could roll
// back to.
func addEnvironmentArtifacts(stored []byte, add func([]byte), runs map[string]bool) error {
	r, err := record.Decode(stored)
	if err != nil {
		return err
	}
	state, err := env.LoadEnvironment(r.State)
	if err != nil {
		return err
	}
	if d := state.Deployed; d != nil {
		add([]byte(d.Artifact))
		runs[d.Run] = true
	}
	for _, l := range state.Versions(nil).Live {
		add([]byte(l.Ref))
		runs[l.Run] = true
	}
	completed := 0
	for _, d := range slices.Backward(state.Versions(nil).Recent) {
		if d.LiveAt == 0 || d.Status == events.DeploymentRolledBack || completed == rollbackKeepCount {
			continue
		}
		completed++
		for _, a := range d.Artifacts {
			add([]byte(a.Ref))
		}
	}
	for i, s := range state.Succeeded {
		if i < rollbackKeepCount || time.Since(time.UnixMilli(s.At)) < rollbackRetention {
			add([]byte(s.Artifact))
			runs[s.Run] = true
		}
	}
	inFlight, err := json.Marshal([]any{state.Asked, state.Outbox})
	add(inFlight)
	return err
}
