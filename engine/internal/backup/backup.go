// Package backup backs up a running installation and restores it.
//
// A backup is a tar file. It contains the server's own snapshots of the streams and
// buckets, split into pieces, followed by a manifest with the state and digest of each.
// Snapshots preserve sequences, timestamps and gaps, which checkpoints, fences and the
// audit log refer to; copying message by message would not. A file without a manifest
// is incomplete.
//
// Streams are copied one at a time, each at a single point in time, in an order that
// keeps the copies consistent. Checkpoints come before the log, so that they are never
// ahead of it. Incoming events come before the log, because they are removed once
// recorded. The audit log comes after the log, because records are removed once
// audited. The data that records refer to (tasks, output, artifacts) comes last.
//
// Restored data is out of date: deployments may have happened since the backup. Every
// partition is therefore stopped, by a mark with the reason in its checkpoint, until an
// operator starts a new epoch for it.
//
// A backup does not include the streams in excludedStreams, or the keys and secret
// credentials in the data directory.
package backup

import (
	"archive/tar"
	"bufio"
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
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
)

// Manifest is the last entry of a backup and describes its contents.
type Manifest struct {
	Format     int       `json:"format"`  // data format of the store: older releases cannot restore the backup
	Version    string    `json:"version"` // Penstock version
	Server     string    `json:"server"`  // version of nats-server
	Began      time.Time `json:"began"`
	Ended      time.Time `json:"ended"`
	Streams    []Stream  `json:"streams"`
	Principals string    `json:"principals,omitempty"` // SHA-256 of the principals file, if any
}

// Stream describes a stream in a backup. Config and State are the server's JSON,
// unchanged.
type Stream struct {
	Account string          `json:"account"`
	Name    string          `json:"name"`
	Config  json.RawMessage `json:"config"`
	State   json.RawMessage `json:"state"`
	Pieces  int             `json:"pieces"`
	Bytes   int64           `json:"bytes"`
	SHA256  string          `json:"sha256"`
}

// State summarizes a stream's contents.
type State struct {
	Messages uint64 `json:"messages"`
	LastSeq  uint64 `json:"last_seq"`
	Bytes    uint64 `json:"bytes"`
}

// Holds returns the state of the stream when it was copied.
func (s Stream) Holds() (st State, err error) {
	if err := json.Unmarshal(s.State, &st); err != nil {
		return st, fmt.Errorf("cannot read the state of stream %s: %w", s.Name, err)
	}
	return st, nil
}

// backupStreams lists the streams in a backup, in the order in which they are copied.
var backupStreams = []struct {
	account, name string
	consumers     bool // include the consumers and their acknowledgment state
}{
	{events.AccountEngine, events.StreamCkpt, false},
	{events.AccountEngine, "KV_" + events.BucketDefs, false},
	{events.AccountEngine, "KV_" + events.BucketAuth, false},
	{events.AccountEngine, mirrorsStream, false}, // before the events, so that no cursor is ahead of them
	{events.AccountExt, events.StreamIngress, false},
	{events.AccountEngine, events.StreamLog, false},
	{events.AccountEngine, events.StreamAudit, false},
	{events.AccountWork, events.StreamTasks, true},
	{events.AccountNotify, events.StreamOut, false},
	{events.AccountWork, events.StreamOutput, false},
	{events.AccountWork, "OBJ_" + events.BucketBlobs, false},
}

// excludedStreams gives the reason for each stream that is not in a backup. Every
// stream must be listed either here or in backupStreams.
var excludedStreams = map[string]string{
	"KV_" + events.BucketLive:     "running engines, which register again",
	"KV_" + events.BucketSecrets:  "secret inputs and the secrets of connections, which must be entered again",
	"KV_" + events.BucketMeasures: "DORA metrics, which are computed again from the records",
}

// Excluded describes what a backup does not contain, one entry per stream.
func Excluded() []string { return slices.Sorted(maps.Values(excludedStreams)) }

// mirrorsStream is missing from the stores of early versions.
const mirrorsStream = "KV_" + events.BucketMirrors

const (
	manifestName   = "manifest.json"
	principalsName = "principals.json"
	pieceSize      = 4 << 20
)

// Conns are the engine's connections by account.
type Conns map[string]*nats.Conn

// Options specify what a backup includes besides the streams.
type Options struct {
	Version    string // Penstock version
	Principals []byte // contents of the principals file; nil if there is none
}

// Write copies an installation to w.
func Write(ctx context.Context, conns Conns, o Options, w io.Writer) (*Manifest, error) {
	t := tar.NewWriter(w)
	m := &Manifest{Version: o.Version, Server: conns[events.AccountEngine].ConnectedServerVersion(), Began: time.Now().UTC()}
	if o.Principals != nil {
		m.Principals = digest(o.Principals)
		if err := writeEntry(t, principalsName, o.Principals); err != nil {
			return nil, err
		}
	}
	for _, p := range backupStreams {
		s, err := copyStream(ctx, conns[p.account], p.name, p.consumers, t)
		if p.name == mirrorsStream && errors.Is(err, jetstream.ErrStreamNotFound) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("backup: stream %s: %w", p.name, err)
		}
		s.Account = p.account
		m.Streams = append(m.Streams, s)
	}
	// Read the data format last, because an engine may upgrade the store during the
	// copy.
	var err error
	if m.Format, err = broker.StoreFormat(ctx, conns[events.AccountEngine]); err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	m.Ended = time.Now().UTC()
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, err
	}
	return m, errors.Join(writeEntry(t, manifestName, append(text, '\n')), t.Close())
}

func digest(p []byte) string {
	h := sha256.Sum256(p)
	return hex.EncodeToString(h[:])
}

func writeEntry(t *tar.Writer, name string, content []byte) error {
	if err := t.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now()}); err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	if _, err := t.Write(content); err != nil {
		return fmt.Errorf("backup: %w", err)
	}
	return nil
}

// copyStream writes a stream in pieces, because a tar entry starts with its size and a
// snapshot's size is not known in advance.
func copyStream(ctx context.Context, nc *nats.Conn, name string, consumers bool, t *tar.Writer) (Stream, error) {
	s := Stream{Name: name}
	p := &pieceWriter{t: t, s: &s, sum: sha256.New()}
	w := bufio.NewWriterSize(p, pieceSize)
	var err error
	s.Config, s.State, err = snapshot(ctx, nc, name, consumers, func(chunk []byte) error {
		_, err := w.Write(chunk)
		return err
	})
	if err == nil {
		err = w.Flush()
	}
	s.SHA256 = hex.EncodeToString(p.sum.Sum(nil))
	return s, err
}

// pieceWriter writes each piece of a stream as a tar entry.
type pieceWriter struct {
	t   *tar.Writer
	s   *Stream
	sum hash.Hash
}

func (p *pieceWriter) Write(piece []byte) (int, error) {
	p.s.Pieces++
	p.s.Bytes += int64(len(piece))
	p.sum.Write(piece)
	return len(piece), writeEntry(p.t, pieceName(p.s.Name, p.s.Pieces), piece)
}

func pieceName(stream string, n int) string { return fmt.Sprintf("%s/%06d", stream, n) }
