package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events/atomicfile"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) adminBackupCommand() *cobra.Command {
	o := engine.Options{}
	cmd := &cobra.Command{
		Use:   "backup FILE|DIR",
		Short: "Back up a running installation to a file",
		Long: `Backs up a running installation to FILE, or to a new timestamped file in DIR.
The backup contains records, the audit log, definitions, events, tasks, output
and artifacts. It requires an administrator's credential and an engine's HTTP
API. With --nats, it reads the NATS server directly and needs no engine. The
backup is verified before the command succeeds.

Keys and credentials in data directories are not included. If workers pin
task-key.pem, store it with your secrets. The secrets of connections are not
included either, but env: and file: references to them are.`,
		Example: `  penstock admin backup /backup
  penstock admin backup penstock.tar --nats nats://nats-1:4222 --creds /etc/penstock/creds`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			return a.runBackup(cmd, o, arg[0])
		},
	}
	addExternalNATSFlags(cmd, &o)
	return cmd
}

func (a *app) runBackup(cmd *cobra.Command, o engine.Options, path string) error {
	if st, err := os.Stat(path); err == nil && st.IsDir() {
		path = filepath.Join(path, "penstock-"+a.now().UTC().Format("20060102T150405Z")+".tar")
	} else if err == nil {
		return usagef("%s already exists", path).withHint("backups never overwrite a file; specify another file or a directory")
	} else if _, err := os.Stat(filepath.Dir(path)); errors.Is(err, os.ErrNotExist) {
		return usagef("the directory %s does not exist", filepath.Dir(path)).withHint("create it first, or specify another path")
	}
	var m *engine.BackupManifest
	err := atomicfile.Write(path, 0o600, func(f *os.File) (err error) {
		if err := a.writeBackup(cmd, o, f); err != nil {
			return err
		}
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if m, err = engine.VerifyBackup(f); err != nil {
			return err
		}
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s was created while the backup was running; specify another file", path)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return a.printBackup(m, path)
}

// writeBackup writes a backup of the installation to w.
func (a *app) writeBackup(cmd *cobra.Command, o engine.Options, w io.Writer) error {
	if o.External != "" || o.Creds != "" || o.Context != "" {
		dir, err := os.MkdirTemp("", "penstock-backup-") // the engine options require a data directory
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		o.Dir, o.Log = dir, newLogger(a.stderr, false)
		_, err = engine.Backup(cmd.Context(), o, w)
		return err
	}
	cred, from, err := a.findCredential()
	if err != nil {
		return err
	}
	if cred.HTTP == "" || cred.Token == "" {
		return (&failure{exitCode: exitFailed, code: "failed", message: "cannot download a backup: the credential has no HTTP address or token"}).
			withHint("using credential %s (from %s)", from.path, from.source)
	}
	return downloadBackup(cmd.Context(), cred, cred.HTTP+"/v1/backup", w)
}

func downloadBackup(ctx context.Context, cred *bus.Credential, url string, w io.Writer) error {
	transport, err := newHTTPTransport(cred)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+cred.Token)
	resp, err := (&http.Client{Transport: transport}).Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // best effort, for the error message
		return fmt.Errorf("%s: %s: %s", url, resp.Status, stripControlChars(string(text)))
	}
	if _, err := io.Copy(w, resp.Body); err != nil {
		return fmt.Errorf("backup interrupted (see the server log): %w", err)
	}
	return nil
}

func (a *app) adminRestoreCommand() *cobra.Command {
	o := engine.Options{}
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup; runs stay stopped until you confirm",
		Long: `Restores a backup into an empty data directory (--data), or with --nats into a
NATS server that has no Penstock streams. No engine may be running there.

Because deployments may have happened after the backup, all runs stay stopped
until you check what is deployed and start a new epoch (penstock admin
new-epoch). Until then, feature flags are not served. The command prints what
you must check and redo. A failed restore removes what it created and can be
retried.`,
		Example: `  penstock admin restore /backup/penstock-20261126T080000Z.tar --data /var/lib/penstock
  penstock admin restore penstock.tar --nats nats://nats-1:4222 --creds /etc/penstock/creds`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			f, err := os.Open(arg[0])
			if err != nil {
				return err
			}
			defer f.Close()
			if o.Dir, err = a.serverDataDir(); err != nil {
				return err
			}
			o.Log = newLogger(a.stderr, false)
			m, checklist, err := engine.RestoreWithChecklist(cmd.Context(), o, f)
			if err != nil {
				return err
			}
			if a.output == "json" {
				err = a.printJSON(map[string]any{"file": arg[0], "manifest": m, "checklist": checklist})
			} else {
				err = a.printBackup(m, arg[0])
			}
			if err != nil {
				return err
			}
			if workers, needed := engine.NeedTaskKey(o.Dir); needed && o.External == "" && o.Creds == "" && o.Context == "" {
				a.printNote("the backup contains no keys: copy the old server's task-key.pem to %s before the first start, or these workers will reject their tasks until they get new credentials: %s", o.Dir, strings.Join(workers, ", "))
			}
			a.printNote("credentials were restored as of %s: check penstock auth list and revoke those of users who have left since", a.formatTime(m.Began))
			a.printNote("secrets that were replaced or revoked since the backup work again: renew each such credential (penstock auth KIND renew NAME), then run penstock auth KIND revoke NAME --old; check penstock auth session list too")
			a.printRestoreChecklist(checklist)
			a.printNote("all runs are stopped: start the server, check what is deployed, then run penstock admin new-epoch --all --reason TEXT")
			return nil
		},
	}
	addExternalNATSFlags(cmd, &o)
	return cmd
}

// maxListedFlags is how many flags a restore names.
const maxListedFlags = 20

// printRestoreChecklist prints what the operator must check or redo before runs resume.
func (a *app) printRestoreChecklist(list *engine.RestoreChecklist) {
	a.printNote("not in the backup: %s", strings.Join(list.Excluded, "; "))
	for _, c := range list.Connections {
		a.printNote("connection %s needs its secrets again: %s", oneLine(c.Name), oneLine(c.Command))
	}
	if names := list.Flags; len(names) > 0 {
		if len(names) > maxListedFlags {
			names = append(names[:maxListedFlags:maxListedFlags], fmt.Sprintf("%d more", len(names)-maxListedFlags))
		}
		a.printNote("feature flags are not served until runs resume: check %s with penstock flags, and run penstock flags off for any that was turned off or rolled back since the backup", oneLine(render.And(names)))
	}
	if folder, ok := strings.CutPrefix(list.Owner, "folder:"); ok {
		a.printNote("the folder %s owns the installation: if it has another path on this host, run penstock admin owner PATH", oneLine(folder))
	}
	a.printNote("authors are known as of the backup, so an author may be able to approve: repeat later penstock identify and penstock authors commands, and check who opened the pull requests that were merged since")
	a.printNote("repeat what was done since the backup: holds (penstock environments hold), marks of bad versions, cancellations, connections, and definitions applied with penstock apply")
}

func (a *app) printBackup(m *engine.BackupManifest, path string) error {
	if a.output == "json" {
		return a.printJSON(map[string]any{"file": path, "manifest": m})
	}
	t := table{header: []string{"STREAM", "MESSAGES", "LAST", "BYTES"}}
	for _, s := range m.Streams {
		contents, err := s.Holds()
		if err != nil {
			return err
		}
		t.addRow(s.Name, fmt.Sprint(contents.Messages), fmt.Sprint(contents.LastSeq), fmt.Sprint(s.Bytes))
	}
	t.print(a.stdout, "")
	printFields(a.stdout, "", "Backup", path, "Created", a.formatTime(m.Began), "Version", m.Version)
	return nil
}
