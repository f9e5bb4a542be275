package backup

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Verify reads a whole backup and compares it with its manifest.
func Verify(r io.Reader) (*Manifest, error) {
	type seen struct {
		pieces int
		bytes  int64
		sum    hash.Hash
	}
	streams := map[string]*seen{}
	var m *Manifest
	var principals string
	err := forEachEntry(r, func(name string, content []byte) error {
		if m != nil {
			return fmt.Errorf("unexpected entry %s after the manifest", name)
		}
		switch stream, number, ok := strings.Cut(name, "/"); {
		case name == manifestName:
			m = &Manifest{}
			return json.Unmarshal(content, m)
		case name == principalsName:
			principals = digest(content)
		case ok:
			s := streams[stream]
			if s == nil {
				s = &seen{sum: sha256.New()}
				streams[stream] = s
			}
			if s.pieces++; name != pieceName(stream, s.pieces) {
				return fmt.Errorf("chunk %s of stream %s is out of order", number, stream)
			}
			s.bytes += int64(len(content))
			s.sum.Write(content)
		}
		return nil
	})
	switch {
	case m != nil && m.Format > record.FormatVersion:
		return nil, &broker.FormatError{What: "the backup", Format: m.Format}
	case err != nil:
		return nil, fmt.Errorf("backup is damaged or incomplete: %w", err)
	case m == nil:
		return nil, errors.New("backup is incomplete: the manifest, which is written last, is missing")
	case m.Format < 1:
		return nil, errors.New("backup manifest is damaged: the data format is missing")
	case m.Principals != principals:
		return nil, errors.New("backup: the principals do not match the manifest")
	}
	for _, s := range m.Streams {
		got := streams[s.Name]
		if got == nil {
			got = &seen{sum: sha256.New()}
		}
		if got.pieces != s.Pieces || got.bytes != s.Bytes || hex.EncodeToString(got.sum.Sum(nil)) != s.SHA256 {
			return nil, fmt.Errorf("backup: stream %s does not match the manifest: it is damaged or was modified", s.Name)
		}
	}
	return m, nil
}

// forEachEntry calls fn with every entry of a backup.
func forEachEntry(r io.Reader, fn func(name string, content []byte) error) error {
	t := tar.NewReader(r)
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		content, err := io.ReadAll(t)
		if err != nil {
			return err
		}
		if err := fn(h.Name, content); err != nil {
			return err
		}
	}
}

// Into is the destination of a restore.
type Into struct {
	Conns    Conns
	Replicas int
	// Principals is called with the principals file, if the backup has one.
	Principals func(content []byte) error
}

// Read restores a backup. It verifies the file, restores every stream, and checks each
// against the manifest. None of the streams may exist, except as leftovers from an
// unfinished restore. The restored streams have no size limits: the old server's limits
// may not fit the new one, so the broker sets its own.
//
// An engine may start during a restore or after a failed one. The checkpoints are
// therefore restored first, with the marks that stop every partition, and their stream
// is flagged until the restore finishes so that no engine uses it (see
// broker.Restoring). If the restore fails, the streams that it created are removed.
func Read(ctx context.Context, file io.ReadSeeker, into Into) (*Manifest, error) {
	m, err := Verify(file)
	if err != nil {
		return nil, err
	}
	if len(m.Streams) == 0 || m.Streams[0].Name != events.StreamCkpt {
		return nil, fmt.Errorf("backup: the first stream is not %s, which must be restored first", events.StreamCkpt)
	}
	if err := into.ensureEmpty(ctx, m); err != nil {
		return nil, err
	}
	if err := into.restoreAll(ctx, file, m); err != nil {
		if bus.StoreErrorOf(err) == bus.StoreFull {
			err = fmt.Errorf("%w: the backup needs %d MiB, which exceeds the NATS server's storage limit; increase its disk size or max_file_store", err, m.size()>>20+1)
		}
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), stallTimeout)
		defer cancel()
		if left := into.removeStreams(limited, m); left != nil {
			return nil, fmt.Errorf("restore: %w\ncannot remove the partially restored data: %w\nno engine will start on this data; run the restore again, which removes it first", err, left)
		}
		return nil, fmt.Errorf("restore: %w\nthe partially restored data was removed; fix the cause and run the restore again", err)
	}
	return m, nil
}

// size returns the total size of the streams in bytes.
func (m *Manifest) size() (n uint64) {
	for _, s := range m.Streams {
		if st, err := s.Holds(); err == nil {
			n += st.Bytes
		}
	}
	return n
}

// restoreAll restores all streams in the order of the backup.
func (into Into) restoreAll(ctx context.Context, file io.ReadSeeker, m *Manifest) error {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	streams := map[string]Stream{}
	for _, s := range m.Streams {
		streams[s.Name] = s
	}
	open := map[string]*streamRestore{}
	err := forEachEntry(file, func(name string, content []byte) (err error) {
		stream, _, ok := strings.Cut(name, "/")
		if name == principalsName && into.Principals != nil {
			return into.Principals(content)
		}
		if !ok {
			return nil
		}
		s := streams[stream]
		if open[stream] == nil {
			if open[stream], err = into.beginStream(ctx, s); err != nil {
				return fmt.Errorf("stream %s: %w", stream, err)
			}
		}
		if err := open[stream].send(ctx, content); err != nil {
			return fmt.Errorf("stream %s: %w", stream, err)
		}
		if !strings.HasSuffix(name, pieceName("", s.Pieces)) {
			return nil
		}
		if err := into.finishStream(ctx, s, open[stream]); err != nil || stream != events.StreamCkpt {
			return err
		}
		return into.stopPartitions(ctx, m)
	})
	if err != nil {
		return err
	}
	return into.clearRestoring(ctx)
}

// ensureEmpty returns an error if any of the streams exists, unless they are leftovers
// from an unfinished restore, which it removes.
func (into Into) ensureEmpty(ctx context.Context, m *Manifest) error {
	for _, s := range m.Streams {
		if into.Conns[s.Account] == nil {
			return fmt.Errorf("restore: stream %s belongs to unknown account %q", s.Name, s.Account)
		}
	}
	for _, s := range m.Streams { // the first stream is flagged if an unfinished restore left the streams behind
		js, err := jetstream.New(into.Conns[s.Account])
		if err != nil {
			return err
		}
		have, err := js.Stream(ctx, s.Name)
		switch {
		case errors.Is(err, jetstream.ErrStreamNotFound):
		case err != nil:
			return fmt.Errorf("restore: stream %s: %w", s.Name, err)
		case have.CachedInfo().Config.Metadata[broker.Restoring] != "":
			if err := into.removeStreams(ctx, m); err != nil {
				return fmt.Errorf("restore: cannot remove the data left by an interrupted restore: %w", err)
			}
			return nil
		default:
			return fmt.Errorf("restore: stream %s already exists with %d messages; a backup can only be restored to an empty data directory or NATS server\n"+
				"an engine that was started there created the streams: stop all engines, then choose another location, or delete the streams if you do not need their data",
				s.Name, have.CachedInfo().State.Msgs)
		}
	}
	return nil
}

// removeStreams removes the streams of an unfinished restore. The checkpoint stream,
// which keeps engines from starting, is removed last.
func (into Into) removeStreams(ctx context.Context, m *Manifest) error {
	for _, s := range slices.Backward(m.Streams) {
		js, err := jetstream.New(into.Conns[s.Account])
		if err != nil {
			return err
		}
		if err := js.DeleteStream(ctx, s.Name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			return fmt.Errorf("stream %s: %w", s.Name, err)
		}
	}
	return nil
}

func (into Into) beginStream(ctx context.Context, s Stream) (*streamRestore, error) {
	changes := map[string]any{"num_replicas": into.Replicas, "max_bytes": -1}
	switch s.Name {
	case events.StreamTasks: // use settings that every server supports; an engine with an embedded server adjusts them later
		changes["persist_mode"], changes["allow_atomic"] = jetstream.DefaultPersistMode, true
	case events.StreamCkpt:
		changes["metadata"] = map[string]string{broker.Restoring: "true"}
	}
	config, err := mergeJSON(s.Config, changes)
	if err != nil {
		return nil, err
	}
	return startRestore(ctx, into.Conns[s.Account], s.Name, config, s.State)
}

// clearRestoring removes the restore flag, so that engines can use the data.
func (into Into) clearRestoring(ctx context.Context) error {
	js, err := jetstream.New(into.Conns[events.AccountEngine])
	if err != nil {
		return err
	}
	s, err := js.Stream(ctx, events.StreamCkpt)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamCkpt, err)
	}
	config := s.CachedInfo().Config
	delete(config.Metadata, broker.Restoring)
	if _, err := js.UpdateStream(ctx, config); err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamCkpt, err)
	}
	return nil
}

// mergeJSON sets the given keys in a JSON object and leaves the others unchanged.
func mergeJSON(object json.RawMessage, values map[string]any) (json.RawMessage, error) {
	var others map[string]json.RawMessage
	if err := json.Unmarshal(object, &others); err != nil {
		return nil, err
	}
	all := maps.Clone(values)
	for key, value := range others {
		if _, replaced := values[key]; !replaced {
			all[key] = value
		}
	}
	return json.Marshal(all)
}

func (into Into) finishStream(ctx context.Context, s Stream, r *streamRestore) error {
	has, err := r.finish(ctx)
	if err != nil {
		return fmt.Errorf("stream %s: %w", s.Name, err)
	}
	want, err := s.Holds()
	if err != nil {
		return err
	}
	// A stream that was written to during the backup may contain more than its recorded
	// state, but never less.
	if has.LastSeq < want.LastSeq {
		return fmt.Errorf("stream %s ends at sequence %d, but the backup manifest says %d", s.Name, has.LastSeq, want.LastSeq)
	}
	return nil
}

// Reason returns the reason that the partitions are stopped after a restore.
func Reason(m *Manifest) string {
	return fmt.Sprintf("restored from a backup taken at %s, so later changes are missing; check what is deployed, then resume with penstock admin new-epoch --all --reason TEXT",
		m.Began.UTC().Format(time.RFC3339))
}

// stopPartitions marks every partition as stopped.
func (into Into) stopPartitions(ctx context.Context, m *Manifest) error {
	js, err := jetstream.New(into.Conns[events.AccountEngine])
	if err != nil {
		return err
	}
	s, err := js.Stream(ctx, events.StreamCkpt)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamCkpt, err)
	}
	for vp := range events.Partitions {
		subject := fmt.Sprintf("penstock.ckpt.%d", vp)
		object := json.RawMessage("{}")
		last, err := s.GetLastMsgForSubject(ctx, subject)
		switch {
		case err == nil:
			object = last.Data
		case !errors.Is(err, jetstream.ErrMsgNotFound):
			return fmt.Errorf("checkpoint of partition %d: %w", vp, err)
		}
		marked, err := mergeJSON(object, map[string]any{"stop": Reason(m)})
		if err != nil {
			return fmt.Errorf("checkpoint of partition %d: %w", vp, err)
		}
		if _, err := js.Publish(ctx, subject, marked); err != nil {
			return fmt.Errorf("cannot mark partition %d as stopped: %w", vp, err)
		}
	}
	return nil
}
