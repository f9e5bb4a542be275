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

// What a rollback could bring back stays: of each environment the artifacts that
// succeeded there last, and those of the last weeks.
const (
	rollbacks   = 10
	rollbackAge = 30 * 24 * time.Hour
)

var digests = regexp.MustCompile(`sha256:[0-9a-f]{64}`)

// neededArtifacts gives the digests of the artifacts that must stay: those named
// by what goes on (runs that have not ended, events that start runs), by
// definitions in force, and by what an environment runs or could go back to, with
// all that the run of such a deployment has made.
func (e *Engine) neededArtifacts(ctx context.Context) (map[string]bool, error) {
	needed := map[string]bool{}
	add := func(text []byte) {
		for _, d := range digests.FindAll(text, -1) {
			needed[string(d)] = true
		}
	}
	runs := map[string]bool{} // of deployments that count
	err := e.log.LastPerSubject(ctx, []string{journal.AllRecords}, func(entry journal.Entry) error {
		h, err := record.DecodeHead(entry.Data)
		if err != nil {
			return err // nothing is removed while it is not known what is needed
		}
		switch h.Aggregate {
		case record.Environment:
			return environmentNeeds(entry.Data, add, runs)
		case record.Run:
			if h.Status != run.StatusDone || h.Busy || h.Old {
				add(entry.Data)
			}
		case record.Event:
			if h.Busy || h.Old {
				add(entry.Data)
			}
		case record.Page, record.Marks: // they name artifacts that nothing needs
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

// environmentNeeds adds what an environment runs and could go back to.
func environmentNeeds(stored []byte, add func([]byte), runs map[string]bool) error {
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
		if d.LiveAt == 0 || d.Status == events.DeploymentRolledBack || completed == rollbacks {
			continue
		}
		completed++
		for _, a := range d.Artifacts {
			add([]byte(a.Ref))
		}
	}
	for i, s := range state.Succeeded {
		if i < rollbacks || time.Since(time.UnixMilli(s.At)) < rollbackAge {
			add([]byte(s.Artifact))
			runs[s.Run] = true
		}
	}
	going, err := json.Marshal([]any{state.Asked, state.Outbox})
	add(going)
	return err
}
