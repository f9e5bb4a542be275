package janitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

const (
	// KeepArtifact is how long an unused artifact is kept in a store without a size limit.
	// With a limit, it is kept as long as there is space.
	KeepArtifact = 90 * 24 * time.Hour
	// minArtifactAge is how long every artifact is kept, because a new upload may not be
	// referenced by a record yet.
	minArtifactAge = time.Hour
	// orphanChunkAge is the age at which chunks left by failed uploads are removed.
	orphanChunkAge = 24 * time.Hour
	// artifactScanInterval is how often artifact ages are checked while space is not low.
	artifactScanInterval = time.Hour
	// When the store is more than highWaterPercent full, unused artifacts are removed
	// until it is down to lowWaterPercent.
	highWaterPercent, lowWaterPercent = 75, 50
)

// Artifacts removes unused artifacts when the store is low on space, or when they are
// old and the store has no limit. A removed artifact keeps its entry, which records
// the time of removal. Storing the artifact again replaces the entry.
type Artifacts struct {
	Work jetstream.JetStream // JetStream context of the account that holds the artifacts
	// Needed returns the digests of the artifacts that must be kept.
	Needed func(ctx context.Context) (map[string]bool, error)
	Now    func() time.Time // time.Now when nil
	Log    *slog.Logger

	lastScan time.Time
}

// artifact is an artifact's metadata entry in the store.
type artifact struct {
	subject string // subject of the metadata entry
	seq     uint64 // stream sequence of the metadata entry
	at      time.Time
	info    jetstream.ObjectInfo
}

const (
	artifactStream = "OBJ_" + events.BucketBlobs
	artifactEntry  = "$O." + events.BucketBlobs + ".M."
	artifactChunk  = "$O." + events.BucketBlobs + ".C."
)

// Run sweeps until ctx ends.
func (a *Artifacts) Run(ctx context.Context) {
	repeat.Every(ctx, Every, a.Sweep, func(err error) {
		a.Log.Warn("could not remove old artifacts; retrying", "error", err)
	})
}

// Sweep removes the artifacts that are eligible. It does nothing if there is enough
// space and the last scan was recent.
func (a *Artifacts) Sweep(ctx context.Context) error {
	now := time.Now()
	if a.Now != nil {
		now = a.Now()
	}
	s, err := a.Work.Stream(ctx, artifactStream)
	if err != nil {
		return fmt.Errorf("stream %s: %w", artifactStream, err)
	}
	used, most := s.CachedInfo().State.Bytes, max(s.CachedInfo().Config.MaxBytes, 0)
	tight := most > 0 && used > uint64(most)/100*highWaterPercent
	if !tight && now.Sub(a.lastScan) < artifactScanInterval {
		return nil
	}
	list, err := a.list(ctx, s)
	if err != nil {
		return err
	}
	needed, err := a.Needed(ctx)
	if err != nil {
		return fmt.Errorf("list the artifacts in use: %w", err)
	}
	for _, x := range list {
		age := now.Sub(x.at)
		full := tight && used > uint64(most)/100*lowWaterPercent
		old := most == 0 && age >= KeepArtifact
		if x.info.Deleted || needed[x.info.Name] || age < minArtifactAge || !full && !old {
			continue
		}
		if err := a.remove(ctx, s, x, now); err != nil {
			return err
		}
		used -= min(used, x.info.Size)
	}
	a.lastScan = now
	return removeOrphanChunks(ctx, s, list, now)
}

// list returns the entries of all artifacts, oldest first.
func (a *Artifacts) list(ctx context.Context, s jetstream.Stream) ([]artifact, error) {
	info, err := s.Info(ctx, jetstream.WithSubjectFilter(artifactEntry+">"))
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", artifactStream, err)
	}
	var list []artifact
	for subject := range info.State.Subjects {
		m, err := s.GetLastMsgForSubject(ctx, subject)
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("stream %s: %w", artifactStream, err)
		}
		x := artifact{subject: subject, seq: m.Sequence, at: m.Time}
		if json.Unmarshal(m.Data, &x.info) != nil || x.info.NUID == "" || strings.ContainsAny(x.info.NUID, ".*> ") {
			continue // a download reports the damaged entry
		}
		list = append(list, x)
	}
	slices.SortFunc(list, func(a, b artifact) int { return a.at.Compare(b.at) })
	return list, nil
}

// remove marks an artifact as deleted and purges its content, unless it was stored or
// used again in the meantime.
func (a *Artifacts) remove(ctx context.Context, s jetstream.Stream, x artifact, now time.Time) error {
	x.info.Deleted, x.info.ModTime = true, now.UTC()
	entry, err := json.Marshal(x.info)
	if err != nil {
		return err
	}
	content := func() error { return s.Purge(ctx, jetstream.WithPurgeSubject(artifactChunk+x.info.NUID)) }
	mark := func() error {
		_, err := a.Work.PublishMsg(ctx, &nats.Msg{Subject: x.subject, Data: entry}, jetstream.WithExpectLastSequencePerSubject(x.seq))
		return err
	}
	err = mark()
	api := new(jetstream.APIError)
	switch {
	case errors.As(err, &api) && (api.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequence || api.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequenceConstant):
		return nil
	case errors.As(err, &api): // the store is too full to write the deletion marker, so purge the content first
		err = errors.Join(content(), mark())
	case err == nil:
		err = content()
	}
	if err != nil {
		return fmt.Errorf("artifact %s: %w", x.info.Name, err)
	}
	if a.Log != nil {
		a.Log.Info("removed an unused artifact", "artifact", x.info.Name, "bytes", x.info.Size, "stored", x.at)
	}
	return s.Purge(ctx, jetstream.WithPurgeSubject(x.subject), jetstream.WithPurgeKeep(1))
}

// removeOrphanChunks removes content that belongs to no artifact.
func removeOrphanChunks(ctx context.Context, s jetstream.Stream, list []artifact, now time.Time) error {
	info, err := s.Info(ctx, jetstream.WithSubjectFilter(artifactChunk+">"))
	if err != nil {
		return fmt.Errorf("stream %s: %w", artifactStream, err)
	}
	for _, x := range list {
		if !x.info.Deleted {
			delete(info.State.Subjects, artifactChunk+x.info.NUID)
		}
	}
	for subject := range info.State.Subjects {
		m, err := s.GetLastMsgForSubject(ctx, subject)
		if errors.Is(err, jetstream.ErrMsgNotFound) || err == nil && now.Sub(m.Time) < orphanChunkAge {
			continue // already removed with its artifact, or still uploading
		}
		if err == nil {
			err = s.Purge(ctx, jetstream.WithPurgeSubject(subject))
		}
		if err != nil {
			return fmt.Errorf("stream %s: %w", artifactStream, err)
		}
	}
	return nil
}
