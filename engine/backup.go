package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/backup"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// BackupManifest says what a backup holds.
type BackupManifest = backup.Manifest

// VerifyBackup reads a whole backup and compares it with its manifest.
func VerifyBackup(r io.Reader) (*BackupManifest, error) { return backup.Verify(r) }

// backup writes a copy of the installation.
func (e *Engine) backup(ctx context.Context, w io.Writer) error {
	_, err := writeBackup(ctx, e.broker, e.o, w)
	return err
}

// Backup writes a copy of the installation of an external server, which o
// names, without an engine.
func Backup(ctx context.Context, o Options, w io.Writer) (*BackupManifest, error) {
	b, err := openBroker(ctx, o)
	if err != nil {
		return nil, err
	}
	defer b.Close(context.WithoutCancel(ctx))
	if err := noteBackup(ctx, b, o); err != nil {
		return nil, err
	}
	return writeBackup(ctx, b, o, w)
}

// noteBackup writes into the audit log who makes a copy without an engine: the
// user of this program, since the server knows a login of the engine only.
func noteBackup(ctx context.Context, b *broker.Broker, o Options) error {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return err
	}
	host, _ := os.Hostname()
	by := cmp.Or(o.Instance, host)
	if u, err := user.Current(); err == nil {
		by = u.Username + "@" + by
	}
	log := cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	notes := audit.NewNotes(audit.Open(js), by, log)
	err = notes.Add(ctx, audit.Note{At: time.Now().UnixMilli(), By: by, Via: "nats", Verb: events.VerbBackup, Status: events.StatusApplied})
	closeNotes(ctx, notes, log) // a store that takes no more can be copied all the same
	return err
}

func writeBackup(ctx context.Context, b *broker.Broker, o Options, w io.Writer) (*BackupManifest, error) {
	principals, err := os.ReadFile(filepath.Join(o.Dir, broker.PrincipalsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return backup.Write(ctx, connsOf(b), backup.Options{Version: o.version(), Principals: principals}, w)
}

func connsOf(b *broker.Broker) backup.Conns {
	return backup.Conns{events.AccountEngine: b.Engine, events.AccountWork: b.Work, events.AccountNotify: b.Notify, events.AccountExt: b.Ext}
}

// Restore restores a backup into the data directory of o, which must be empty,
// or into the external server that o names, which must have none of the
// streams. Every partition is stopped then: see package backup.
func Restore(ctx context.Context, o Options, file io.ReadSeeker) (m *BackupManifest, err error) {
	// A file that is no backup leaves nothing behind.
	if _, err := backup.Verify(file); err != nil {
		return nil, err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	var was []string
	if !o.external() {
		if was, err = emptyDir(o.Dir); err != nil {
			return nil, err
		}
		o.Listen = broker.ListenNot
	}
	b, err := openBroker(ctx, o)
	if err != nil {
		return nil, err
	}
	// What was restored counts when the server has written it all.
	defer func() {
		err = errors.Join(err, b.Close(context.WithoutCancel(ctx)))
		if err != nil && !o.external() {
			err = errors.Join(err, removeOthers(o.Dir, was))
		}
	}()
	m, err = backup.Read(ctx, file, backup.Into{Conns: connsOf(b), Replicas: b.Replicas(), Principals: func(content []byte) error {
		return writePrincipals(o.Dir, content)
	}})
	if err != nil {
		return nil, err
	}
	// Those that the backup has none of, of a newer version than its own, and
	// the limits of all.
	return m, b.MakeStreams(ctx)
}

// writePrincipals keeps the principals for the next start.
func writePrincipals(dir string, content []byte) error {
	path := filepath.Join(dir, broker.PrincipalsFile)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o600)
}

// NeedTaskKey names the workers on other hosts whose credentials trust the key
// that signed tasks before a restore. needed is false when the restored data
// directory has a key.
func NeedTaskKey(dir string) (workers []string, needed bool) {
	if _, err := os.Stat(filepath.Join(dir, taskKeyFile)); err == nil {
		return nil, false
	}
	p, err := os.ReadFile(filepath.Join(dir, broker.PrincipalsFile))
	var list []events.Principal
	if err != nil || json.Unmarshal(p, &list) != nil {
		return nil, false
	}
	for _, w := range list {
		if w.Kind == bus.KindWorker && w.Name != localWorker {
			workers = append(workers, w.Name)
		}
	}
	return workers, len(workers) > 0
}

// emptyDir refuses a data directory in which an engine has worked, and lists
// what it has: the remains of a restore that was killed, which backup.Read looks
// at, and the key that signs tasks, which may be put back before.
func emptyDir(dir string) (has []string, err error) {
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range list {
		if !slices.Contains([]string{"jetstream", "auth", "broker.json", broker.FormatFile, "lock", "stopped", "lost+found", taskKeyFile}, e.Name()) {
			return nil, fmt.Errorf("data directory %s is not empty (it has %s): a backup is restored to an empty one, never over what is there", dir, e.Name())
		}
		has = append(has, e.Name())
	}
	return has, nil
}

// removeOthers removes what has come into a directory.
func removeOthers(dir string, was []string) error {
	list, err := os.ReadDir(dir)
	for _, e := range list {
		if !slices.Contains(was, e.Name()) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
