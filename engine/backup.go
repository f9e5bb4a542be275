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

// BackupManifest lists the contents of a backup.
type BackupManifest = backup.Manifest

// VerifyBackup reads a whole backup and compares it with its manifest.
func VerifyBackup(r io.Reader) (*BackupManifest, error) { return backup.Verify(r) }

// streamBackup writes a backup of the installation to w.
func (e *Engine) streamBackup(ctx context.Context, w io.Writer) error {
	_, err := writeBackup(ctx, e.broker, e.o, w)
	return err
}

// Backup writes a backup of the installation on the external server that o names,
// without starting an engine.
func Backup(ctx context.Context, o Options, w io.Writer) (*BackupManifest, error) {
	b, err := openBroker(ctx, o)
	if err != nil {
		return nil, err
	}
	defer b.Close(context.WithoutCancel(ctx))
	if err := auditBackup(ctx, b, o); err != nil {
		return nil, err
	}
	return writeBackup(ctx, b, o, w)
}

// auditBackup records in the audit log who takes a backup without an engine. It
// names the operating system user, because the server only knows the engine's login.
func auditBackup(ctx context.Context, b *broker.Broker, o Options) error {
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
	flushAuditNotes(ctx, notes, log) // only logs errors, so that a full store can still be backed up
	return err
}

func writeBackup(ctx context.Context, b *broker.Broker, o Options, w io.Writer) (*BackupManifest, error) {
	principals, err := os.ReadFile(filepath.Join(o.Dir, broker.PrincipalsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return backup.Write(ctx, backupConns(b), backup.Options{Version: o.version(), Principals: principals}, w)
}

func backupConns(b *broker.Broker) backup.Conns {
	return backup.Conns{events.AccountEngine: b.Engine, events.AccountWork: b.Work, events.AccountNotify: b.Notify, events.AccountExt: b.Ext}
}

// Restore restores a backup into the data directory of o, which must be empty, or
// into the external server that o names, which must have none of the streams. All
// partitions are stopped afterward; see package backup.
func Restore(ctx context.Context, o Options, file io.ReadSeeker) (*BackupManifest, error) {
	return restore(ctx, o, file, func(*broker.Broker) error { return nil })
}

// restore implements Restore, and calls inspect with the restored store.
func restore(ctx context.Context, o Options, file io.ReadSeeker, inspect func(*broker.Broker) error) (m *BackupManifest, err error) {
	// Verify first, so that an invalid file leaves nothing behind.
	if _, err := backup.Verify(file); err != nil {
		return nil, err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	var existing []string
	if !o.usesExternalNATS() {
		if existing, err = checkRestoreDir(o.Dir); err != nil {
			return nil, err
		}
		o.Listen = broker.ListenNot
	}
	b, err := openBroker(ctx, o)
	if err != nil {
		return nil, err
	}
	// The restore succeeds only after the server has flushed everything.
	defer func() {
		err = errors.Join(err, b.Close(context.WithoutCancel(ctx)))
		if err != nil && !o.usesExternalNATS() {
			err = errors.Join(err, removeNewEntries(o.Dir, existing))
		}
	}()
	m, err = backup.Read(ctx, file, backup.Into{Conns: backupConns(b), Replicas: b.Replicas(), Principals: func(content []byte) error {
		return writePrincipals(o.Dir, content)
	}})
	if err != nil {
		return nil, err
	}
	// Create the streams that were added after the backup's version, and set the limits
	// of all streams.
	if err := b.MakeStreams(ctx); err != nil {
		return m, err
	}
	return m, inspect(b)
}

// writePrincipals saves the principals for the next start.
func writePrincipals(dir string, content []byte) error {
	path := filepath.Join(dir, broker.PrincipalsFile)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return os.WriteFile(path, content, 0o600)
}

// NeedTaskKey returns the remote workers whose credentials trust the task signing
// key from before a restore. needed is false if the restored data directory has a
// key.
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

// checkRestoreDir returns the entries of a data directory, or an error if an engine
// has used the directory. It allows the files of an interrupted restore, which
// backup.Read inspects, the task signing key, which an operator may restore first,
// and the folder from which the local target's applications run.
func checkRestoreDir(dir string) (entries []string, err error) {
	list, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range list {
		if !slices.Contains([]string{"jetstream", "auth", "broker.json", broker.FormatFile, "lock", "stopped", "lost+found", "targets", taskKeyFile}, e.Name()) {
			return nil, fmt.Errorf("data directory %s is not empty (it contains %s); move its contents away, except targets, from which local applications run", dir, e.Name())
		}
		entries = append(entries, e.Name())
	}
	return entries, nil
}

// removeNewEntries removes the entries of dir that are not in existing.
func removeNewEntries(dir string, existing []string) error {
	list, err := os.ReadDir(dir)
	for _, e := range list {
		if !slices.Contains(existing, e.Name()) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
