package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
)

func startBroker(t *testing.T) (*broker.Broker, Conns) {
	t.Helper()
	b, err := broker.Start(t.Context(), broker.Options{Dir: t.TempDir(), Listen: broker.ListenNot, Sync: broker.SyncLazy})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := b.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return b, connsOf(b)
}

func connsOf(b *broker.Broker) Conns {
	return Conns{events.AccountEngine: b.Engine, events.AccountWork: b.Work, events.AccountNotify: b.Notify, events.AccountExt: b.Ext}
}

func newJetStream(t *testing.T, nc *nats.Conn) jetstream.JetStream {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// readStream returns the contents of a stream by sequence.
func readStream(t *testing.T, nc *nats.Conn, stream string) map[uint64]string {
	t.Helper()
	s, err := newJetStream(t, nc).Stream(t.Context(), stream)
	if err != nil {
		t.Fatal(err)
	}
	all := map[uint64]string{}
	for seq := s.CachedInfo().State.FirstSeq; seq <= s.CachedInfo().State.LastSeq; seq++ {
		m, err := s.GetMsg(t.Context(), seq)
		if err != nil {
			continue // no message has this sequence
		}
		all[seq] = fmt.Sprint(m.Subject, m.Header, string(m.Data), m.Time.UnixNano())
	}
	return all
}

// A backup taken during writes has every record up to some point, with its sequences,
// timestamps and gaps, and no checkpoint is ahead of the log.
func TestBackupUnderLoadRestoresConsistentAndStopped(t *testing.T) {
	b, conns := startBroker(t)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	js, work := newJetStream(t, b.Engine), newJetStream(t, b.Work)
	publish := func(js jetstream.JetStream, subject, text string) uint64 {
		ack, err := js.Publish(context.Background(), subject, []byte(text))
		if err != nil {
			t.Errorf("%s: %v", subject, err)
			return 0
		}
		return ack.Sequence
	}
	for i := range 50 {
		publish(js, fmt.Sprintf("penstock.log.7.run.r%d", i%5), fmt.Sprint("early ", i))
	}
	log, err := js.Stream(t.Context(), events.StreamLog)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Purge(t.Context(), jetstream.WithPurgeSubject("penstock.log.7.run.r3"), jetstream.WithPurgeKeep(1)); err != nil { // purge some records to create gaps in the sequence
		t.Fatal(err)
	}
	if err := b.EnsureTaskConsumer(t.Context(), events.DefaultPool, "build"); err != nil {
		t.Fatal(err)
	}
	publish(work, "penstock.task.default.build.1", "done")
	publish(work, "penstock.task.default.build.1", "not done")
	consumer, err := work.Consumer(t.Context(), events.StreamTasks, events.TaskConsumer(events.DefaultPool, "build"))
	if err != nil {
		t.Fatal(err)
	}
	task, err := consumer.Next()
	if err != nil {
		t.Fatal(err)
	}
	if err := task.DoubleAck(t.Context()); err != nil {
		t.Fatal(err)
	}

	var stop atomic.Bool
	ended := make(chan struct{})
	go func() { // write a record, then a checkpoint that refers to it
		defer close(ended)
		for i := 0; !stop.Load(); i++ {
			seq := publish(js, fmt.Sprintf("penstock.log.7.run.r%d", i%50), strings.Repeat("x", 500))
			publish(js, "penstock.ckpt.7", fmt.Sprintf(`{"seq":%d,"hash":"h"}`, seq))
		}
	}()
	var file bytes.Buffer
	m, err := Write(t.Context(), conns, Options{Version: "v1", Principals: []byte("[]")}, &file)
	stop.Store(true)
	<-ended
	if err != nil {
		t.Fatal(err)
	}
	if m.Version != "v1" || len(m.Streams) != len(backupStreams) {
		t.Errorf("the manifest is %+v", m)
	}

	other, into := startBroker(t)
	var principals string
	to := Into{Conns: into, Replicas: 1, Principals: func(p []byte) error { principals = string(p); return nil }}
	if _, err := Read(t.Context(), bytes.NewReader(file.Bytes()), to); err != nil {
		t.Fatal(err)
	}
	if principals != "[]" {
		t.Errorf("the principals are %q", principals)
	}
	info, err := newJetStream(t, other.Work).Consumer(t.Context(), events.StreamTasks, events.TaskConsumer(events.DefaultPool, "build"))
	if err != nil {
		t.Fatal(err)
	}
	if i := info.CachedInfo(); i.AckFloor.Stream != 1 || i.NumPending != 1 {
		t.Errorf("of the tasks %d are done and %d wait, want one each", i.AckFloor.Stream, i.NumPending)
	}
	if err := other.EnsureStreams(t.Context()); err != nil {
		t.Errorf("the streams are not as they have to be: %v", err)
	}
	have, was := readStream(t, other.Engine, events.StreamLog), readStream(t, b.Engine, events.StreamLog)
	var last uint64
	for seq, text := range have {
		if was[seq] != text {
			t.Fatalf("record %d is %q, was %q", seq, text, was[seq])
		}
		last = max(last, seq)
	}
	for seq := range was {
		if seq <= last && have[seq] == "" {
			t.Fatalf("record %d is missing, the copy ends at %d", seq, last)
		}
	}
	checkStopped(t, other, last)
	if next := publish(newJetStream(t, other.Engine), "penstock.log.7.run.r1", "new"); next != last+1 {
		t.Errorf("the next record is %d, want %d", next, last+1)
	}
	if _, err := Read(t.Context(), bytes.NewReader(file.Bytes()), to); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("restored again over what is there: %v", err)
	}
}

// smallBackup returns a backup of an installation with one record.
func smallBackup(t *testing.T) []byte {
	t.Helper()
	b, conns := startBroker(t)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := newJetStream(t, b.Engine).Publish(t.Context(), "penstock.log.7.run.r", []byte("record")); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if _, err := Write(t.Context(), conns, Options{}, &file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func TestRestoreToSmallerServer(t *testing.T) {
	file := smallBackup(t)
	b, err := broker.Start(t.Context(), broker.Options{Dir: t.TempDir(), Listen: broker.ListenNot, Sync: broker.SyncLazy, MaxStore: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(context.Background())
	if _, err := Read(t.Context(), bytes.NewReader(file), Into{Conns: connsOf(b), Replicas: 1}); err != nil {
		t.Fatal(err)
	}
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	s, err := newJetStream(t, b.Work).Stream(t.Context(), events.StreamOutput)
	if err != nil {
		t.Fatal(err)
	}
	if got := s.CachedInfo().Config.MaxBytes; got <= 0 || got > 64<<20 {
		t.Errorf("the limit of output is %d, want one that fits", got)
	}
}

// A failed restore leaves nothing behind, and no engine uses the data while a restore
// is running or after it was killed.
func TestFailedRestoreLeavesNoUsableData(t *testing.T) {
	file := smallBackup(t)
	b, into := startBroker(t)
	asked, stop := context.WithCancel(t.Context())
	seen := false
	to := Into{Conns: into, Replicas: 1}
	_, err := Read(asked, &hookedReader{bytes.NewReader(file), func() {
		log, err := newJetStream(t, b.Engine).Stream(t.Context(), events.StreamLog)
		if err != nil || seen {
			return
		}
		seen = true
		checkStopped(t, b, log.CachedInfo().State.LastSeq)
		if err := b.EnsureStreams(t.Context()); err == nil || !strings.Contains(err.Error(), "a restore is in progress") {
			t.Errorf("an engine that starts in the middle: %v", err)
		}
		stop()
	}}, to)
	if !seen || err == nil || !strings.Contains(err.Error(), "was removed") {
		t.Fatalf("it failed with %v", err)
	}
	for name := range newJetStream(t, b.Engine).StreamNames(t.Context()).Name() {
		t.Errorf("stream %s is left", name)
	}

	// Simulate a restore that was killed, which leaves its streams behind.
	m, err := Verify(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	broken := *m
	broken.Streams = m.Streams[:5]
	if err := to.restoreAll(t.Context(), bytes.NewReader(file), &broken); err == nil {
		t.Fatal("it went to its end")
	}
	if _, err := Read(t.Context(), bytes.NewReader(file), to); err != nil {
		t.Fatalf("the next try: %v", err)
	}
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Error(err)
	}
}

// hookedReader calls fn before each read.
type hookedReader struct {
	io.ReadSeeker
	fn func()
}

func (w *hookedReader) Read(p []byte) (int, error) {
	w.fn()
	return w.ReadSeeker.Read(p)
}

// checkStopped verifies that every partition is stopped and that its checkpoint kept
// its earlier fields.
func checkStopped(t *testing.T, b *broker.Broker, last uint64) {
	t.Helper()
	s, err := newJetStream(t, b.Engine).Stream(t.Context(), events.StreamCkpt)
	if err != nil {
		t.Fatal(err)
	}
	for vp := range events.Partitions {
		m, err := s.GetLastMsgForSubject(t.Context(), fmt.Sprintf("penstock.ckpt.%d", vp))
		if err != nil {
			t.Fatalf("partition %d: %v", vp, err)
		}
		var c struct {
			Seq  uint64
			Hash string
			Stop string
		}
		if err := json.Unmarshal(m.Data, &c); err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(c.Stop, "restored from a backup taken at ") || c.Seq > last || vp == 7 && c.Hash != "h" && c.Seq > 0 {
			t.Errorf("the checkpoint of partition %d is %s, the record ends at %d", vp, m.Data, last)
		}
	}
}

func TestDamagedBackupIsRejectedBeforeRestore(t *testing.T) {
	b, conns := startBroker(t)
	if err := b.EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := newJetStream(t, b.Engine).Publish(t.Context(), "penstock.log.7.run.r", []byte("record")); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if _, err := Write(t.Context(), conns, Options{}, &file); err != nil {
		t.Fatal(err)
	}
	good := file.Bytes()
	if _, err := Verify(bytes.NewReader(good)); err != nil {
		t.Fatal(err)
	}
	_, into := startBroker(t)
	at := bytes.Index(good, []byte(pieceName(events.StreamLog, 1))) + 600 // an offset inside the entry's content, past its tar header
	flipped := bytes.Clone(good)
	flipped[at] ^= 1
	for name, c := range map[string]struct {
		file []byte
		want string
	}{
		"a bit":       {flipped, events.StreamLog},
		"the end":     {good[:len(good)/2], "incomplete"},
		"no manifest": {good[:bytes.LastIndex(good, []byte(manifestName))], "incomplete"},
		"nothing":     {nil, "the manifest, which is written last, is missing"},
		"no backup":   {[]byte(strings.Repeat("hello ", 1000)), "damaged"},
	} {
		_, err := Read(t.Context(), bytes.NewReader(c.file), Into{Conns: into, Replicas: 1})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want it to say %q", name, err, c.want)
		}
	}
	for range newJetStream(t, into[events.AccountEngine]).StreamNames(t.Context()).Name() {
		t.Error("a stream was restored")
	}
}
