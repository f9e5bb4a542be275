package journal_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// openDamaged returns a journal in which each record that contains one of the
// markers had a bit flipped while the server was stopped.
func openDamaged(t *testing.T, records [][2]string, markers ...string) journal.Journal {
	t.Helper()
	b := newTestServer(t, journal.SyncAlways)
	j := b.openJournal(t, b.connect(b.server.ClientURL()), generousTimeout)
	if err := j.Own(t.Context(), []int{0, 1, 2}, []byte("owner")); err != nil {
		t.Fatal(err)
	}
	for _, r := range records {
		stored := make(chan error, 1)
		j.Append(events.LogPartition(r[0]), r[0], []byte(r[1]), func(_ uint64, err error) { stored <- err })
		if err := <-stored; err != nil {
			t.Fatal(err)
		}
	}
	closeJournal(t, j)
	b.corruptMessages(t, events.StreamLog, markers...)
	return b.openJournal(t, b.connect(b.server.ClientURL()), generousTimeout)
}

// corruptMessages stops the server, flips a bit in each message that contains one of
// the given strings, and restarts the server.
func (b *testServer) corruptMessages(t *testing.T, stream string, markers ...string) {
	t.Helper()
	b.stop()
	files, err := filepath.Glob(filepath.Join(b.dir, "jetstream", "*", "streams", stream, "msgs", "*.blk"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the files are %v, %v", files, err)
	}
	p, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range markers {
		at := bytes.Index(p, []byte(w))
		if at < 0 {
			t.Fatalf("%s does not hold %q", files[0], w)
		}
		p[at] ^= 1
	}
	if err := os.WriteFile(files[0], p, 0o600); err != nil {
		t.Fatal(err)
	}
	b.start()
}

// collectEntries returns a callback that appends a summary of each entry to list.
func collectEntries(list *[]string) func(journal.Entry) error {
	return func(e journal.Entry) error {
		if e.Damaged {
			*list = append(*list, fmt.Sprintf("%d damaged %s", e.Seq, e.Subject))
		} else {
			*list = append(*list, fmt.Sprintf("%d %s", e.Seq, e.Data))
		}
		return nil
	}
}

var sampleRecords = [][2]string{{"penstock.log.0.run.a", "a-1"}, {"penstock.log.0.run.b", "b-1"}, {"penstock.log.1.run.c", "c-1"},
	{"penstock.log.0.run.a", "a-2"}, {"penstock.log.0.run.d", "d-1"}}

// In a last-per-subject read the server skips an unreadable message, and a request for
// that message returns "not found".
func TestLastPerSubject_ReportsDamagedRecord(t *testing.T) {
	t.Parallel()
	j := openDamaged(t, sampleRecords, "b-1", "a-2")
	want := []string{"5 damaged penstock.log.0.run.b", "6 c-1", "7 damaged penstock.log.0.run.a", "8 d-1"}
	for _, filters := range [][]string{{"penstock.log.>"}, {"penstock.log.0.>", "penstock.log.1.>", "penstock.log.2.>"}} {
		var got []string
		if err := j.LastPerSubject(t.Context(), filters, collectEntries(&got)); err != nil {
			t.Fatal(err)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("of %v it gives %q, want %q", filters, got, want)
		}
	}
}

// A read must end even if the partition's only record is damaged, so that no message
// signals the end.
func TestRead_OnlyRecordOfPartitionDamaged(t *testing.T) {
	t.Parallel()
	j := openDamaged(t, sampleRecords, "c-1")
	for _, read := range []func(context.Context, func(journal.Entry) error) error{
		func(ctx context.Context, fn func(journal.Entry) error) error {
			return j.LastPerSubject(ctx, []string{"penstock.log.1.>"}, fn)
		},
		func(ctx context.Context, fn func(journal.Entry) error) error {
			return j.Select(ctx, "penstock.log.1.>", 1, fn)
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), generousTimeout)
		var got []string
		err := read(ctx, collectEntries(&got))
		cancel()
		if err != nil || len(got) != 1 || !strings.Contains(got[0], " damaged ") {
			t.Errorf("it gives %q, %v", got, err)
		}
	}
}

// A read must end at a damaged last record, although the consumer stalls at a
// message that the server cannot read.
func TestRead_EndsAtDamagedLastRecord(t *testing.T) {
	t.Parallel()
	j := openDamaged(t, sampleRecords, "d-1")
	for filter, want := range map[string][]string{"": {"4 a-1", "5 b-1", "6 c-1", "7 a-2", "8 damaged "}, "penstock.log.0.>": {"4 a-1", "5 b-1", "7 a-2", "8 damaged "}} {
		var got []string
		var err error
		if filter == "" {
			err = j.From(t.Context(), 4, collectEntries(&got))
		} else {
			err = j.Select(t.Context(), filter, 1, collectEntries(&got))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("of %q it gives %q, %v; want %q", filter, got, err, want)
		}
	}
}

// An unreadable checkpoint is reported as present and can be replaced.
func TestDamagedCheckpointIsReportedAndReplaced(t *testing.T) {
	t.Parallel()
	b := newTestServer(t, journal.SyncAlways)
	j := b.openJournal(t, b.connect(b.server.ClientURL()), generousTimeout)
	if err := j.Checkpoint(t.Context(), map[int][]byte{1: []byte("first"), 2: []byte("second"), 3: []byte("third")}); err != nil {
		t.Fatal(err)
	}
	closeJournal(t, j)
	b.corruptMessages(t, events.StreamCkpt, "second")
	for mended, want := range []string{"", "instead"} {
		nc := b.connect(b.server.ClientURL())
		j := b.openJournal(t, nc, generousTimeout)
		got, err := j.LoadCheckpoints(t.Context())
		if err != nil || len(got) != 3 || string(got[1]) != "first" || got[2] == nil || string(got[2]) != want || string(got[3]) != "third" {
			t.Errorf("the checkpoints are %v, %v; want %q as that of partition 2", got, err, want)
		}
		vps, err := j.MendCheckpoints(t.Context(), b.jetStream(nc), []byte("instead"))
		if err != nil || len(vps) != 1-mended {
			t.Errorf("mended are %v, %v", vps, err)
		}
		closeJournal(t, j)
		b.stop()
		b.start()
	}
}

// Select must handle a damaged last record of a subject that is in the middle of the
// stream.
func TestSelect_DamagedLastRecordMidStream(t *testing.T) {
	t.Parallel()
	j := openDamaged(t, sampleRecords, "a-2")
	if err := j.Own(t.Context(), []int{0, 1, 2}, []byte("owner")); err != nil {
		t.Fatal(err)
	}
	for i := range 60 {
		stored := make(chan error, 1)
		j.Append(1, fmt.Sprintf("penstock.log.1.run.e%d", i%7), []byte("later"), func(_ uint64, err error) { stored <- err })
		if err := <-stored; err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), generousTimeout)
	defer cancel()
	var got []string
	if err := j.Select(ctx, "penstock.log.0.run.a", 1, collectEntries(&got)); err != nil || len(got) != 2 || got[0] != "4 a-1" || !strings.Contains(got[1], " damaged ") {
		t.Errorf("it gives %q, %v", got, err)
	}
}
