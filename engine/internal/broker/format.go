package broker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// The store records its data format as an extra subject of the checkpoint stream.
// Nothing is published on that subject. Releases that use data format 1 do not look
// for the marker, but they refuse to start if a stream has an unexpected subject,
// and they print that subject. The subject therefore doubles as their error message.
// A store without a marker has format 1.
const (
	formatMarkerPrefix = "penstock.format."
	formatMarkerAdvice = ".written-by-a-newer-version.do-not-edit.restore-the-backup-from-before-the-upgrade"
)

// FormatFile repeats the data format in the data directory of an embedded server,
// so that a release that is too old stops before its NATS server opens the store.
const FormatFile = "format"

// FormatError reports data that only a newer release can open.
type FormatError struct {
	What   string // describes the data, such as "data directory /var/lib/penstock"
	Format int
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("%s was written by a newer version of Penstock (data format %d; this version reads up to %d). "+
		"Nothing was changed. Run the newer version, or restore the backup from before the upgrade", e.What, e.Format, record.FormatVersion)
}

func formatMarker(format int) string {
	return formatMarkerPrefix + strconv.Itoa(format) + formatMarkerAdvice
}

// markedFormat returns the data format that a subject stands for, or 0 if it is not a marker.
func markedFormat(subject string) int {
	rest, ok := strings.CutPrefix(subject, formatMarkerPrefix)
	number, _, _ := strings.Cut(rest, ".")
	if format, err := strconv.Atoi(number); ok && err == nil && format > 0 {
		return format
	}
	return 0
}

// unmarkedSubjects returns the subjects of a stream without the format marker.
func unmarkedSubjects(config jetstream.StreamConfig) []string {
	return slices.DeleteFunc(slices.Clone(config.Subjects), func(subject string) bool {
		return config.Name == events.StreamCkpt && markedFormat(subject) > 0
	})
}

func formatOf(checkpoints jetstream.StreamConfig) int {
	format := 1
	for _, subject := range checkpoints.Subjects {
		format = max(format, markedFormat(subject))
	}
	return format
}

// StoreFormat returns the data format of the store that a connection to the engine's
// account reaches, or 0 if the store is empty.
func StoreFormat(ctx context.Context, nc *nats.Conn) (int, error) {
	info, err := streamInfo(ctx, nc, events.StreamCkpt)
	if info == nil {
		return 0, err
	}
	return formatOf(info.Config), nil
}

// checkStoreFormat rejects a store that a newer release has upgraded.
func (b *Broker) checkStoreFormat(ctx context.Context) error {
	format, err := StoreFormat(ctx, b.Engine)
	if format > record.FormatVersion {
		return b.formatError(format)
	}
	return err
}

func (b *Broker) formatError(format int) error {
	if b.opts.External != nil {
		return &FormatError{What: "the data on NATS server " + b.Engine.ConnectedUrlRedacted(), Format: format}
	}
	return &FormatError{What: "data directory " + b.opts.Dir, Format: format}
}

// readFormatFile returns the format that the data directory states, or 0.
func (b *Broker) readFormatFile() (int, error) {
	path := filepath.Join(b.opts.Dir, FormatFile)
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	format, err := strconv.Atoi(strings.TrimSpace(string(content)))
	if err != nil {
		return 0, fmt.Errorf("%s does not contain a data format number; delete it, and it will be recreated on the next start", path)
	}
	return format, nil
}

// checkFormatFile rejects a data directory that a newer release has upgraded.
func (b *Broker) checkFormatFile() error {
	if b.opts.External != nil {
		return nil
	}
	format, err := b.readFormatFile()
	if format > record.FormatVersion {
		return b.formatError(format)
	}
	return err
}

// UpgradeFormat records that the store has the data format of this release, which
// keeps older releases from opening it. An engine calls it before it writes its first
// record. Backup, restore and bootstrap leave the format as it is.
func (b *Broker) UpgradeFormat(ctx context.Context) error {
	if err := b.awaitLeader(ctx, b.markStore); err != nil || b.opts.External != nil {
		return err
	}
	if format, err := b.readFormatFile(); err != nil || format == record.FormatVersion {
		return err
	}
	return WriteFile(filepath.Join(b.opts.Dir, FormatFile), fmt.Appendln(nil, record.FormatVersion))
}

func (b *Broker) markStore(ctx context.Context) error {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return err
	}
	stream, err := js.Stream(ctx, events.StreamCkpt)
	if err != nil {
		return fmt.Errorf("stream %s: %w", events.StreamCkpt, err)
	}
	config := stream.CachedInfo().Config
	switch format := formatOf(config); {
	case format > record.FormatVersion:
		return b.formatError(format)
	case format == record.FormatVersion:
		return nil
	}
	config.Subjects = append(unmarkedSubjects(config), formatMarker(record.FormatVersion))
	if _, err := js.UpdateStream(ctx, config); err != nil {
		return fmt.Errorf("cannot record data format %d in stream %s: %w", record.FormatVersion, events.StreamCkpt, err)
	}
	return nil
}
