package fakejs_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
)

// testServer is a real or fake server on which a script runs. It records the
// script's observations, which must be identical for both.
type testServer struct {
	t          *testing.T
	js         jetstream.JetStream
	transport  journal.Transport
	restart    func()
	powerCut   func(stream string, last uint64) // loses all messages after the sequence last
	transcript []string

	inbox     string
	responses chan *nats.Msg
}

const (
	batchTimeout = 3 * time.Second // long enough for a busy machine to store a batch
	testTimeout  = 20 * time.Second
)

func (w *testServer) recordf(format string, args ...any) {
	for i, a := range args {
		if err, ok := a.(error); ok {
			args[i] = normalizeError(err)
		}
	}
	w.transcript = append(w.transcript, fmt.Sprintf(format, args...))
}

// normalizeError describes err in the same words for the real and the fake server.
func normalizeError(err error) string {
	refused := new(jetstream.APIError)
	switch {
	case err == nil:
		return "ok"
	case errors.As(err, &refused):
		return fmt.Sprintf("error %d", refused.ErrorCode)
	}
	for _, known := range []error{jetstream.ErrKeyNotFound, jetstream.ErrKeyExists, jetstream.ErrNoKeysFound, jetstream.ErrMsgNotFound,
		jetstream.ErrStreamNotFound, jetstream.ErrConsumerNotFound, jetstream.ErrNoStreamResponse, jetstream.ErrBucketNotFound, nats.ErrNoResponders} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return err.Error()
}

func (w *testServer) createStream(cfg jetstream.StreamConfig) jetstream.Stream {
	w.t.Helper()
	s, err := w.js.CreateStream(w.t.Context(), cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

// listenForResponses subscribes to the responses to send and sendBatch.
func (w *testServer) listenForResponses() {
	w.t.Helper()
	w.responses = make(chan *nats.Msg, 100)
	inbox, stop, err := w.transport.Listen(func(m *nats.Msg) { w.responses <- m })
	if err != nil {
		w.t.Fatal(err)
	}
	w.inbox = inbox
	w.t.Cleanup(stop)
}

// newMsg builds a message. headers alternates names and values.
func newMsg(subject, data string, headers ...string) *nats.Msg {
	m := nats.NewMsg(subject)
	m.Data = []byte(data)
	for i := 0; i+1 < len(headers); i += 2 {
		m.Header.Set(headers[i], headers[i+1])
	}
	return m
}

const (
	expectSeqHeader     = "Nats-Expected-Last-Subject-Sequence"
	expectSubjectHeader = "Nats-Expected-Last-Subject-Sequence-Subject"
)

// send publishes a message as the journal does and records the response.
func (w *testServer) send(m *nats.Msg) {
	w.t.Helper()
	w.sendAll("", m)
}

var lastBatchID atomic.Int64

// sendBatch publishes messages atomically and records the response.
func (w *testServer) sendBatch(msgs ...*nats.Msg) {
	w.t.Helper()
	id := fmt.Sprintf("b%d", lastBatchID.Add(1))
	for i, m := range msgs {
		m.Header.Set("Nats-Batch-Id", id)
		m.Header.Set("Nats-Batch-Sequence", fmt.Sprint(i+1))
	}
	msgs[len(msgs)-1].Header.Set("Nats-Batch-Commit", "1")
	w.sendAll("batch of ", msgs...)
}

func (w *testServer) sendAll(what string, msgs ...*nats.Msg) {
	w.t.Helper()
	last := msgs[len(msgs)-1]
	last.Reply = w.inbox + "x"
	for _, m := range msgs {
		if err := w.transport.Send(m); err != nil {
			w.t.Fatal(err)
		}
	}
	select {
	case a := <-w.responses:
		w.recordf("%s%d to %s: %s", what, len(msgs), last.Subject, formatResponse(a))
	case <-time.After(testTimeout):
		w.recordf("%s%d to %s: no answer", what, len(msgs), last.Subject)
	}
}

func formatResponse(m *nats.Msg) string {
	if s := m.Header.Get("Status"); s != "" {
		return "status " + s
	}
	var a struct {
		Seq       uint64
		Count     int
		Duplicate bool
		Error     *struct {
			Code int    `json:"code"`
			Err  int    `json:"err_code"`
			Text string `json:"description"`
		}
	}
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return err.Error()
	}
	if a.Error != nil {
		return fmt.Sprintf("refused %d %d %s", a.Error.Code, a.Error.Err, a.Error.Text)
	}
	return fmt.Sprintf("seq %d count %d duplicate %v", a.Seq, a.Count, a.Duplicate)
}

// recordStreamState records a stream's message count, sequence range, and subjects.
func (w *testServer) recordStreamState(s jetstream.Stream) {
	w.t.Helper()
	info, err := s.Info(w.t.Context(), jetstream.WithSubjectFilter(">"))
	if err != nil {
		w.t.Fatal(err)
	}
	st := info.State
	w.recordf("%d messages from %d to %d, subjects %v", st.Msgs, st.FirstSeq, st.LastSeq, st.Subjects)
}

// fetch waits for n messages from a consumer and records them.
func (w *testServer) fetch(c jetstream.Consumer, n int) (msgs []jetstream.Msg) {
	w.t.Helper()
	b, err := c.Fetch(n, jetstream.FetchMaxWait(testTimeout))
	if err != nil {
		w.t.Fatal(err)
	}
	for m := range b.Messages() {
		meta, err := m.Metadata()
		if err != nil {
			w.t.Fatal(err)
		}
		// NumPending is not compared. The real server updates a consumer after it responds
		// to the publisher, so its count can be too low.
		w.recordf("given %s %q: stream %d, consumer %d, time %d", m.Subject(), m.Data(), meta.Sequence.Stream, meta.Sequence.Consumer, meta.NumDelivered)
		msgs = append(msgs, m)
	}
	w.recordf("fetched: %v", b.Error())
	return msgs
}

// fetchNoWait records how many messages a consumer delivers immediately.
func (w *testServer) fetchNoWait(c jetstream.Consumer) {
	b, err := c.FetchNoWait(10)
	if err != nil {
		w.t.Fatal(err)
	}
	n := 0
	for range b.Messages() {
		n++
	}
	w.recordf("at once: %d", n)
	// The real server keeps the request pending while MaxAckPending is reached.
	w.waitForConsumer(c, "the request is forgotten", func(info *jetstream.ConsumerInfo) bool { return info.NumWaiting == 0 })
}

func (w *testServer) recordConsumerState(c jetstream.Consumer) {
	w.t.Helper()
	info, err := c.Info(w.t.Context())
	if err != nil {
		w.recordf("consumer: %v", err)
		return
	}
	w.recordf("consumer: delivered %d, floor %d, to be acknowledged %d, to come %d", info.Delivered.Stream, info.AckFloor.Stream, info.NumAckPending, info.NumPending)
}

// waitForConsumer polls a consumer's state, to wait for operations that have no
// response.
func (w *testServer) waitForConsumer(c jetstream.Consumer, what string, ok func(*jetstream.ConsumerInfo) bool) {
	w.t.Helper()
	for end := time.Now().Add(testTimeout); ; time.Sleep(5 * time.Millisecond) {
		info, err := c.Info(w.t.Context())
		if err != nil {
			w.t.Fatal(err)
		}
		if ok(info) {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("never: %s; the consumer is %+v", what, info)
		}
	}
}

func newRealServer(t *testing.T) *testServer {
	dir := t.TempDir()
	start := func() *server.Server {
		s, err := server.NewServer(&server.Options{DontListen: true, JetStream: true, StoreDir: dir, NoSigs: true, NoLog: true, SyncAlways: true,
			JetStreamLimits: server.JSLimitOpts{MaxBatchTimeout: batchTimeout}})
		if err != nil {
			t.Fatal(err)
		}
		s.Start()
		if !s.ReadyForConnections(testTimeout) {
			t.Fatal("the server did not start")
		}
		return s
	}
	var s *server.Server
	w := &testServer{t: t}
	var nc *nats.Conn
	open := func() {
		s = start()
		var err error
		if nc, err = nats.Connect("", nats.InProcessServer(s)); err != nil {
			t.Fatal(err)
		}
		if w.js, err = jetstream.New(nc); err != nil {
			t.Fatal(err)
		}
		w.transport = journal.On(w.js)
		w.listenForResponses()
	}
	shut := func() {
		nc.Close()
		s.Shutdown()
		s.WaitForShutdown()
	}
	open()
	t.Cleanup(func() { shut() })
	w.restart = func() {
		shut()
		open()
	}
	w.powerCut = func(stream string, last uint64) {
		copied := t.TempDir() // copy the files while the server runs, so that none is closed cleanly
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		shut()
		dir = copied
		truncateBlockAfter(t, filepath.Join(dir, "jetstream", "$G", "streams", stream, "msgs", "1.blk"), last)
		open()
	}
	return w
}

// truncateBlockAfter truncates a block file after the message with sequence last.
// Each record starts with its length, whose top bit indicates headers, and its
// sequence.
func truncateBlockAfter(t *testing.T, block string, last uint64) {
	t.Helper()
	p, err := os.ReadFile(block)
	if err != nil {
		t.Fatal(err)
	}
	for end := 0; end < len(p); {
		seq := binary.LittleEndian.Uint64(p[end+4:])
		end += int(binary.LittleEndian.Uint32(p[end:]) &^ (1 << 31))
		if seq == last {
			if err := os.Truncate(block, int64(end)); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("no record in %s has the sequence %d", block, last)
}

func newFakeServer(t *testing.T) *testServer {
	s := fakejs.New(fakejs.Options{BatchTimeout: batchTimeout})
	c := s.Client("script")
	t.Cleanup(c.Close)
	w := &testServer{t: t, js: c, transport: c}
	w.restart = func() {
		s.Restart(0)
		s.Reconnect()
	}
	w.powerCut = func(stream string, last uint64) {
		s.LoseTail(stream, int(s.Last(stream)-last))
		w.restart()
	}
	w.listenForResponses()
	return w
}

// Every script must observe the same results on the real and the fake server.
func TestConformance(t *testing.T) {
	for _, script := range conformanceScripts {
		t.Run(script.name, func(t *testing.T) {
			t.Parallel()
			want, got := newRealServer(t), newFakeServer(t)
			script.run(want)
			script.run(got)
			if len(want.transcript) < 3 {
				t.Fatalf("the script has seen next to nothing: %v", want.transcript)
			}
			if diff := cmp.Diff(want.transcript, got.transcript); diff != "" {
				t.Errorf("the fake server answers otherwise (-real +fake):\n%s\nall of it:\n%s", diff, strings.Join(want.transcript, "\n"))
			}
		})
	}
}

// The scripts must detect a deliberately broken fake.
func TestConformance_DetectsBrokenServer(t *testing.T) {
	for name, broken := range map[string]fakejs.Broken{"expectations": {Expectations: true}, "atomic": {Atomic: true}, "dedupe": {Dedupe: true}} {
		t.Run(name, func(t *testing.T) {
			good := newFakeServer(t)
			s := fakejs.New(fakejs.Options{BatchTimeout: batchTimeout, Broken: broken})
			c := s.Client("script")
			t.Cleanup(c.Close)
			bad := &testServer{t: t, js: c, transport: c}
			bad.listenForResponses()
			differ := false
			for _, script := range conformanceScripts {
				if script.name != "Expectations" && script.name != "Batches" && script.name != "Dedupe" {
					continue
				}
				good.transcript, bad.transcript = nil, nil
				script.run(good)
				script.run(bad)
				differ = differ || !cmp.Equal(good.transcript, bad.transcript)
			}
			if !differ {
				t.Error("the scripts see no difference")
			}
		})
	}
}

var conformanceScripts = []struct {
	name string
	run  func(*testServer)
}{
	{"Expectations", scriptExpectedSequences},
	{"Batches", scriptCommittedBatches},
	{"BatchesRefused", scriptRejectedBatches},
	{"BatchesAbandoned", scriptAbandonedBatch},
	{"Dedupe", scriptDedupe},
	{"DedupeAcrossARestart", scriptDedupeAcrossRestart},
	{"Limits", scriptLimits},
	{"Reading", scriptReads},
	{"Acknowledging", scriptAcks},
	{"DoubleAckOfAFormerHolder", scriptDoubleAck},
	{"RedeliveryOrder", scriptRedeliveryOrder},
	{"Purges", scriptPurges},
	{"Restart", scriptRestart},
	{"LostTail", scriptLostTail},
	{"LostTailOfWhatIsReplaced", scriptLostReplacement},
	{"LostTailBehindAPurge", scriptLostPurge},
	{"Configuration", scriptConfiguration},
	{"Buckets", scriptKeyValue},
	{"Watching", scriptWatch},
}

func basicStreamConfig(name string, subjects ...string) jetstream.StreamConfig {
	return jetstream.StreamConfig{Name: name, Subjects: subjects, AllowAtomicPublish: true, Storage: jetstream.FileStorage, Discard: jetstream.DiscardNew}
}

func scriptExpectedSequences(w *testServer) {
	s := w.createStream(basicStreamConfig("E", "e.>"))
	w.send(newMsg("e.a", "1", expectSeqHeader, "0"))
	w.send(newMsg("e.a", "2", expectSeqHeader, "0"))
	w.send(newMsg("e.a", "2", expectSeqHeader, "1"))
	w.send(newMsg("e.b", "3", expectSeqHeader, "2", expectSubjectHeader, "e.a"))
	w.send(newMsg("e.b", "4", expectSeqHeader, "1", expectSubjectHeader, "e.a"))
	w.send(newMsg("e.b", "5", expectSeqHeader, "0", expectSubjectHeader, "e.none"))
	w.send(newMsg("e.b", "6", expectSeqHeader, "4", expectSubjectHeader, "e.*"))
	w.send(newMsg("e.b", "7", expectSeqHeader, "4", expectSubjectHeader, "e.*"))
	w.send(newMsg("e.c", "8", "Nats-Expected-Last-Sequence", "5"))
	w.send(newMsg("e.c", "9", "Nats-Expected-Last-Sequence", "5"))
	w.send(newMsg("e.c", "10", "Nats-Expected-Stream", "E"))
	w.send(newMsg("e.c", "11", "Nats-Expected-Stream", "F"))
	w.send(newMsg("nobody.takes.it", "12"))
	w.recordStreamState(s)
	for _, err := range []error{
		secondResult(w.js.Publish(w.t.Context(), "e.a", nil, jetstream.WithExpectLastSequencePerSubject(2))),
		secondResult(w.js.Publish(w.t.Context(), "e.a", nil, jetstream.WithExpectLastSequencePerSubject(2))),
		secondResult(w.js.Publish(w.t.Context(), "e.z", nil, jetstream.WithExpectLastSequenceForSubject(8, "e.a"))),
		secondResult(w.js.Publish(w.t.Context(), "e.z", nil, jetstream.WithExpectLastSequenceForSubject(2, "e.a"))),
		secondResult(w.js.Publish(w.t.Context(), "e.z", nil, jetstream.WithExpectLastSequence(3))),
	} {
		w.recordf("published: %v", err)
	}
	w.recordStreamState(s)
}

func secondResult[A, B any](_ A, b B) B { return b }

func scriptCommittedBatches(w *testServer) {
	s := w.createStream(basicStreamConfig("B", "b.>"))
	w.sendBatch(newMsg("b.a", "1", expectSeqHeader, "0"), newMsg("b.b", "2", expectSeqHeader, "0"))
	w.sendBatch(newMsg("b.a", "3", expectSeqHeader, "0"), newMsg("b.c", "4"))
	w.sendBatch(newMsg("b.a", "5", expectSeqHeader, "1"), newMsg("b.a", "6"), newMsg("b.b", "7", expectSeqHeader, "2"))
	w.sendBatch(newMsg("b.a", "8", expectSeqHeader, "4"), newMsg("b.b", "9", expectSeqHeader, "2"))
	w.sendBatch(newMsg("b.c", "10", expectSeqHeader, "5", expectSubjectHeader, "b.b"), newMsg("b.d", "11", expectSeqHeader, "5", expectSubjectHeader, "b.b"), newMsg("b.c", "12", expectSeqHeader, "5", expectSubjectHeader, "b.b"))
	w.sendBatch(newMsg("b.c", "13", expectSeqHeader, "4", expectSubjectHeader, "b.b"), newMsg("b.d", "14", expectSeqHeader, "5", expectSubjectHeader, "b.b"))
	w.sendBatch(newMsg("b.x", "15", "Nats-Expected-Last-Sequence", "8"), newMsg("b.y", "16"))
	w.sendBatch(newMsg("b.x", "17", "Nats-Expected-Last-Sequence", "8"), newMsg("b.y", "18"))
	w.sendBatch(newMsg("b.w", "19", expectSeqHeader, "10", expectSubjectHeader, "b.*"), newMsg("b.w", "20"))
	w.sendBatch(newMsg("b.n", "21", expectSeqHeader, "0", expectSubjectHeader, "b.never"), newMsg("b.m", "22", expectSeqHeader, "0"))
	w.sendBatch(newMsg("b.one", "23"))
	w.recordStreamState(s)
	w.send(newMsg("b.a", "24", expectSeqHeader, "4"))
	w.recordStreamState(s)
}

func scriptRejectedBatches(w *testServer) {
	s := w.createStream(basicStreamConfig("R", "r.>"))
	w.send(newMsg("r.old", "0", "Nats-Msg-Id", "known"))
	w.sendBatch(newMsg("r.a", "1", "Nats-Msg-Id", "new"), newMsg("r.b", "2", "Nats-Msg-Id", "known"))
	w.sendBatch(newMsg("r.a", "3", "Nats-Msg-Id", "twice"), newMsg("r.b", "4", "Nats-Msg-Id", "twice"))
	w.sendBatch(newMsg("r.a", "5", "Nats-Msg-Id", "new"), newMsg("r.b", "6"))
	w.sendBatch(newMsg("r.a", "7"), newMsg("r.b", "8", "Nats-Expected-Last-Msg-Id", "known"))
	w.sendAll("without a sequence ", newMsg("r.a", "9", "Nats-Batch-Id", "nosequence", "Nats-Batch-Commit", "1"))
	w.sendAll("with a gap ", newMsg("r.a", "10", "Nats-Batch-Id", "gap", "Nats-Batch-Sequence", "1"),
		newMsg("r.a", "11", "Nats-Batch-Id", "gap", "Nats-Batch-Sequence", "3", "Nats-Batch-Commit", "1"))
	w.sendAll("from the middle ", newMsg("r.a", "12", "Nats-Batch-Id", "middle", "Nats-Batch-Sequence", "2", "Nats-Batch-Commit", "1"))
	large := make([]*nats.Msg, 1001)
	for i := range large {
		large[i] = newMsg("r.large", "x")
	}
	w.sendBatch(large...)
	w.recordStreamState(s)
	cfg := basicStreamConfig("N", "n.>")
	cfg.AllowAtomicPublish = false
	n := w.createStream(cfg)
	w.sendBatch(newMsg("n.a", "1"), newMsg("n.b", "2"))
	w.recordStreamState(n)
	cfg = basicStreamConfig("L", "l.>")
	cfg.MaxMsgs, cfg.MaxMsgSize = 3, 100
	l := w.createStream(cfg)
	w.sendBatch(newMsg("l.a", "1"), newMsg("l.b", strings.Repeat("x", 200)))
	w.sendBatch(newMsg("l.a", "1"), newMsg("l.b", "2"))
	w.sendBatch(newMsg("l.a", "3"), newMsg("l.b", "4"))
	w.recordStreamState(l)
}

func scriptAbandonedBatch(w *testServer) {
	s := w.createStream(basicStreamConfig("A", "a.>"))
	head := func(n int) []string { return []string{"Nats-Batch-Id", "slow", "Nats-Batch-Sequence", fmt.Sprint(n)} }
	for n := 1; n <= 2; n++ {
		if err := w.transport.Send(newMsg("a.x", "1", head(n)...)); err != nil {
			w.t.Fatal(err)
		}
	}
	w.recordStreamState(s)
	time.Sleep(2 * batchTimeout) // a real sleep is needed, because the server's batch timeout is under test
	w.sendAll("too late ", newMsg("a.x", "3", append(head(3), "Nats-Batch-Commit", "1")...))
	w.recordStreamState(s)
	w.send(newMsg("a.x", "4"))
	w.recordStreamState(s)
}

func scriptDedupe(w *testServer) {
	s := w.createStream(basicStreamConfig("D", "d.>"))
	w.send(newMsg("d.mallory", "forged", "Nats-Msg-Id", "approve-1"))
	w.send(newMsg("d.bob", "approved", "Nats-Msg-Id", "approve-1"))
	w.send(newMsg("d.bob", "approved", "Nats-Msg-Id", "approve-2", expectSeqHeader, "7"))
	w.send(newMsg("d.bob", "approved", "Nats-Msg-Id", "approve-2", expectSeqHeader, "0"))
	w.send(newMsg("d.bob", "approved", "Nats-Msg-Id", "approve-2", expectSeqHeader, "0"))
	w.send(newMsg("d.bob", "other", "Nats-Msg-Id", "approve-3"))
	w.recordStreamState(s)
	if err := s.Purge(w.t.Context(), jetstream.WithPurgeSubject("d.bob")); err != nil {
		w.t.Fatal(err)
	}
	w.send(newMsg("d.bob", "approved", "Nats-Msg-Id", "approve-2"))
	a, err := w.js.Publish(w.t.Context(), "d.bob", nil, jetstream.WithMsgID("approve-3"))
	w.recordf("published: %v, %+v", err, a)
	w.recordStreamState(s)
}

func scriptDedupeAcrossRestart(w *testServer) {
	s := w.createStream(basicStreamConfig("D", "d.>"))
	w.send(newMsg("d.a", "1", "Nats-Msg-Id", "kept"))
	w.send(newMsg("d.b", "2", "Nats-Msg-Id", "purged"))
	if err := s.Purge(w.t.Context(), jetstream.WithPurgeSubject("d.b")); err != nil {
		w.t.Fatal(err)
	}
	w.send(newMsg("d.b", "3", "Nats-Msg-Id", "purged"))
	w.restart()
	w.send(newMsg("d.a", "4", "Nats-Msg-Id", "kept"))
	w.send(newMsg("d.b", "5", "Nats-Msg-Id", "purged"))
	s, err := w.js.Stream(w.t.Context(), "D")
	if err != nil {
		w.t.Fatal(err)
	}
	w.recordStreamState(s)
}

func scriptLimits(w *testServer) {
	cfg := basicStreamConfig("M", "m.>")
	cfg.MaxMsgs = 2
	m := w.createStream(cfg)
	for range 3 {
		w.send(newMsg("m.a", "x"))
	}
	w.recordStreamState(m)
	cfg = basicStreamConfig("S", "s.>")
	cfg.MaxMsgSize = 50
	s := w.createStream(cfg)
	w.send(newMsg("s.a", strings.Repeat("x", 50)))
	w.send(newMsg("s.a", strings.Repeat("x", 51)))
	w.send(newMsg("s.a", strings.Repeat("x", 40), "Some", "header"))
	w.recordStreamState(s)
	cfg = basicStreamConfig("P", "p.>")
	cfg.MaxMsgsPerSubject = 1
	p := w.createStream(cfg)
	w.send(newMsg("p.a", "1"))
	w.send(newMsg("p.a", "2", expectSeqHeader, "1"))
	w.send(newMsg("p.b", "3"))
	w.send(newMsg("p.a", "4", expectSeqHeader, "1"))
	w.recordStreamState(p)
	cfg = basicStreamConfig("F", "f.>")
	cfg.MaxMsgsPerSubject, cfg.DiscardNewPerSubject = 1, true
	f := w.createStream(cfg)
	w.send(newMsg("f.a", "1"))
	w.send(newMsg("f.a", "2"))
	w.send(newMsg("f.b", "3"))
	w.recordStreamState(f)
	cfg = basicStreamConfig("Y", "y.>")
	cfg.MaxBytes = 1000
	y := w.createStream(cfg)
	w.send(newMsg("y.a", strings.Repeat("x", 600)))
	w.send(newMsg("y.a", strings.Repeat("x", 600)))
	cfg.MaxBytes = 5000
	if _, err := w.js.UpdateStream(w.t.Context(), cfg); err != nil {
		w.t.Fatal(err)
	}
	w.send(newMsg("y.a", strings.Repeat("x", 600)))
	w.recordStreamState(y)
}

func scriptReads(w *testServer) {
	s := w.createStream(basicStreamConfig("G", "g.>"))
	for i := range 6 {
		w.send(newMsg(fmt.Sprintf("g.%d", i%3), fmt.Sprint(i)))
	}
	ctx := w.t.Context()
	consumer := func(cfg jetstream.ConsumerConfig) jetstream.Consumer {
		cfg.AckPolicy, cfg.MemoryStorage, cfg.InactiveThreshold = jetstream.AckNonePolicy, true, time.Minute
		c, err := s.CreateConsumer(ctx, cfg)
		if err != nil {
			w.t.Fatal(err)
		}
		return c
	}
	c := consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 2})
	w.fetch(c, 3)
	w.recordConsumerState(c)
	w.fetch(c, 2)
	w.fetchNoWait(c)
	w.recordConsumerState(c)
	c = consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 2, FilterSubject: "g.0"})
	w.fetch(c, 1)
	w.fetchNoWait(c)
	c = consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "g.*"})
	w.fetch(c, 1)
	w.send(newMsg("g.2", "6"))
	w.send(newMsg("g.1", "7"))
	w.fetch(c, 4)
	w.recordConsumerState(c)
	c = consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubjects: []string{"g.1", "g.2"}})
	w.fetch(c, 2)
	w.fetchNoWait(c)
	c = consumer(jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy})
	w.fetchNoWait(c)
	for _, q := range []string{`{"last_by_subj":"g.1"}`, `{"last_by_subj":"g.*"}`, `{"last_by_subj":"g.none"}`, `{"last_by_subj":">"}`} {
		w.recordf("last %s: %s", q, w.getLast("G", q))
	}
	w.recordf("last of no stream: %s", w.getLast("NONE", `{"last_by_subj":"x"}`))
	for _, seq := range []uint64{1, 8, 9} {
		m, err := s.GetMsg(ctx, seq)
		w.recordf("message %d: %v %s", seq, err, formatRawMsg(m))
		m, err = s.GetMsg(ctx, seq, jetstream.WithGetMsgSubject("g.2"))
		w.recordf("of g.2 from %d: %v %s", seq, err, formatRawMsg(m))
	}
	m, err := s.GetLastMsgForSubject(ctx, "g.1")
	w.recordf("last of g.1: %v %s", err, formatRawMsg(m))
	w.recordf("no consumer: %v", secondResult(s.Consumer(ctx, "none")))
	w.recordf("no stream: %v", secondResult(w.js.Stream(ctx, "NONE")))
	w.recordf("deleted: %v", s.DeleteConsumer(ctx, c.CachedInfo().Name))
	w.recordf("deleted again: %v", s.DeleteConsumer(ctx, c.CachedInfo().Name))
	w.recordConsumerState(c)
}

func formatRawMsg(m *jetstream.RawStreamMsg) string {
	if m == nil {
		return "-"
	}
	return fmt.Sprintf("%s %d %q", m.Subject, m.Sequence, m.Data)
}

// getLast requests a message from the leader, as the journal does.
func (w *testServer) getLast(stream, q string) string {
	ctx, cancel := context.WithTimeout(w.t.Context(), testTimeout)
	defer cancel()
	p, err := w.transport.API(ctx, "STREAM.MSG.GET."+stream, []byte(q))
	if err != nil {
		return normalizeError(err)
	}
	var a struct {
		Error *struct {
			Code int `json:"err_code"`
		}
		Message *struct {
			Subject string
			Seq     uint64
			Data    []byte
		}
	}
	if err := json.Unmarshal(p, &a); err != nil {
		return err.Error()
	}
	if a.Error != nil {
		return fmt.Sprintf("error %d", a.Error.Code)
	}
	return fmt.Sprintf("%s %d %q", a.Message.Subject, a.Message.Seq, a.Message.Data)
}

// createTaskQueue creates a stream with n tasks and a durable consumer.
func (w *testServer) createTaskQueue(cfg jetstream.ConsumerConfig, n int) (jetstream.Stream, jetstream.Consumer) {
	s := w.createStream(basicStreamConfig("T", "t.>"))
	cfg.Durable, cfg.AckPolicy = "workers", jetstream.AckExplicitPolicy
	c, err := s.CreateConsumer(w.t.Context(), cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	for i := range n {
		w.send(newMsg("t.a", fmt.Sprint(i)))
	}
	return s, c
}

func scriptAcks(w *testServer) {
	_, c := w.createTaskQueue(jetstream.ConsumerConfig{AckWait: time.Minute, MaxAckPending: 3}, 5)
	msgs := w.fetch(c, 3)
	w.fetchNoWait(c) // nothing is delivered, because MaxAckPending has been reached
	w.recordConsumerState(c)
	w.recordf("ack: %v", msgs[1].DoubleAck(w.t.Context()))
	w.recordConsumerState(c) // the ack floor stays below the first message
	w.recordf("ack: %v", msgs[0].DoubleAck(w.t.Context()))
	w.recordConsumerState(c)
	w.recordf("ack again: %v", msgs[0].DoubleAck(w.t.Context()))
	more := w.fetch(c, 2)
	w.fetchNoWait(c)
	w.recordf("nak: %v", more[0].Nak())
	again := w.fetch(c, 1)
	w.recordf("nak: %v", more[1].NakWithDelay(50*time.Millisecond))
	again = append(again, w.fetch(c, 1)...)
	w.recordf("ack of what was given back: %v", more[0].Ack())
	for _, m := range append(again, msgs[2]) {
		if err := m.Ack(); err != nil {
			w.t.Fatal(err)
		}
	}
	w.waitForConsumer(c, "all is acknowledged", func(info *jetstream.ConsumerInfo) bool { return info.NumAckPending == 0 })
	w.fetchNoWait(c)
	w.recordConsumerState(c)
}

func scriptDoubleAck(w *testServer) {
	_, c := w.createTaskQueue(jetstream.ConsumerConfig{AckWait: 300 * time.Millisecond}, 1)
	first := w.fetch(c, 1)
	then := w.fetch(c, 1) // redelivered after AckWait
	w.recordf("first holder: %v", first[0].DoubleAck(w.t.Context()))
	w.recordf("second holder: %v", then[0].DoubleAck(w.t.Context()))
	w.recordConsumerState(c)
	w.fetchNoWait(c)
}

// scriptRedeliveryOrder shows that redelivered messages arrive after newer ones.
func scriptRedeliveryOrder(w *testServer) {
	_, c := w.createTaskQueue(jetstream.ConsumerConfig{AckWait: 3 * time.Second}, 3)
	w.fetch(c, 2)
	newer := w.fetch(c, 1)
	w.recordf("ack: %v", newer[0].DoubleAck(w.t.Context()))
	again := w.fetch(c, 2)
	for _, m := range again {
		w.recordf("ack: %v", m.DoubleAck(w.t.Context()))
	}
	w.recordConsumerState(c)
}

func scriptPurges(w *testServer) {
	s := w.createStream(basicStreamConfig("U", "u.>"))
	for i := range 9 {
		w.send(newMsg(fmt.Sprintf("u.%d", i%3), fmt.Sprint(i)))
	}
	ctx := w.t.Context()
	w.recordf("keep one: %v", s.Purge(ctx, jetstream.WithPurgeSubject("u.0"), jetstream.WithPurgeKeep(1)))
	w.recordStreamState(s)
	w.recordf("below: %v", s.Purge(ctx, jetstream.WithPurgeSequence(3)))
	w.recordStreamState(s)
	w.recordf("of a subject, below: %v", s.Purge(ctx, jetstream.WithPurgeSubject("u.1"), jetstream.WithPurgeSequence(8)))
	w.recordStreamState(s)
	w.send(newMsg("u.1", "9", expectSeqHeader, "8"))
	w.recordf("of a subject: %v", s.Purge(ctx, jetstream.WithPurgeSubject("u.1")))
	w.send(newMsg("u.1", "10", expectSeqHeader, "0"))
	w.recordStreamState(s)
	w.recordf("last: %s", w.getLast("U", `{"last_by_subj":"u.0"}`))
	w.recordf("all: %v", s.Purge(ctx))
	w.recordStreamState(s)
	w.send(newMsg("u.1", "11", expectSeqHeader, "0"))
	w.recordStreamState(s)
	cfg := basicStreamConfig("V", "v.>")
	cfg.DenyPurge = true
	v := w.createStream(cfg)
	w.send(newMsg("v.a", "1"))
	w.recordf("denied: %v", v.Purge(ctx))
	w.recordStreamState(v)
}

func scriptRestart(w *testServer) {
	_, c := w.createTaskQueue(jetstream.ConsumerConfig{AckWait: time.Minute}, 4)
	msgs := w.fetch(c, 3)
	w.recordf("ack: %v", msgs[0].DoubleAck(w.t.Context()))
	w.sendBatch(newMsg("t.b", "1", expectSeqHeader, "0"), newMsg("t.c", "2"))
	s, err := w.js.Stream(w.t.Context(), "T")
	if err != nil {
		w.t.Fatal(err)
	}
	memory, err := s.CreateConsumer(w.t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, InactiveThreshold: time.Minute})
	if err != nil {
		w.t.Fatal(err)
	}
	w.fetch(memory, 1)
	name := memory.CachedInfo().Name
	w.restart()
	if s, err = w.js.Stream(w.t.Context(), "T"); err != nil {
		w.t.Fatal(err)
	}
	w.recordStreamState(s)
	_, err = s.Consumer(w.t.Context(), name)
	w.recordf("the consumer in memory: %v", err)
	if c, err = s.Consumer(w.t.Context(), "workers"); err != nil {
		w.t.Fatal(err)
	}
	w.recordConsumerState(c)
	w.fetch(c, 3) // new messages arrive immediately, and unacknowledged ones after AckWait
	w.send(newMsg("t.b", "3", expectSeqHeader, "5"))
	w.recordStreamState(s)
}

// scriptLostTail simulates a power cut that loses the end of a stream, including
// part of a batch.
func scriptLostTail(w *testServer) {
	_, c := w.createTaskQueue(jetstream.ConsumerConfig{AckWait: time.Minute}, 2)
	w.sendBatch(newMsg("t.b", "1", expectSeqHeader, "0"), newMsg("t.c", "2", "Nats-Msg-Id", "kept"), newMsg("t.d", "3", "Nats-Msg-Id", "lost"))
	w.powerCut("T", 4)
	s, err := w.js.Stream(w.t.Context(), "T")
	if err != nil {
		w.t.Fatal(err)
	}
	w.recordStreamState(s)
	w.send(newMsg("t.c", "4", expectSeqHeader, "5"))
	w.send(newMsg("t.d", "4", expectSeqHeader, "0", "Nats-Msg-Id", "lost")) // reuses the lost sequence
	w.send(newMsg("t.c", "4", "Nats-Msg-Id", "kept"))
	w.recordStreamState(s)
	if c, err = s.Consumer(w.t.Context(), c.CachedInfo().Name); err != nil {
		w.t.Fatal(err)
	}
	w.fetch(c, 5)
	w.recordConsumerState(c)
}

// scriptLostReplacement shows that a replaced message reappears when its replacement
// is lost.
func scriptLostReplacement(w *testServer) {
	cfg := basicStreamConfig("P", "p.>")
	cfg.MaxMsgsPerSubject = 1
	w.createStream(cfg)
	w.send(newMsg("p.a", "1"))
	w.send(newMsg("p.b", "2"))
	w.send(newMsg("p.a", "3", expectSeqHeader, "1"))
	w.send(newMsg("p.b", "4", expectSeqHeader, "2"))
	w.send(newMsg("p.c", "5"))
	w.powerCut("P", 3)
	s, err := w.js.Stream(w.t.Context(), "P")
	if err != nil {
		w.t.Fatal(err)
	}
	w.recordStreamState(s)
	w.recordf("last: %s", w.getLast("P", `{"last_by_subj":"p.a"}`))
	w.recordf("last: %s", w.getLast("P", `{"last_by_subj":"p.b"}`))
	w.send(newMsg("p.b", "6", expectSeqHeader, "4"))
	w.send(newMsg("p.b", "7", expectSeqHeader, "2"))
	w.recordStreamState(s)
}

// scriptLostPurge shows that purged messages reappear when the purge's tombstones
// are lost.
func scriptLostPurge(w *testServer) {
	s := w.createStream(basicStreamConfig("Q", "q.>"))
	for i := range 8 {
		w.send(newMsg(fmt.Sprintf("q.%d", i%2), fmt.Sprint(i)))
	}
	w.recordf("of a subject, below: %v", s.Purge(w.t.Context(), jetstream.WithPurgeSubject("q.0"), jetstream.WithPurgeSequence(4)))
	w.send(newMsg("q.0", "8"))
	w.send(newMsg("q.0", "9"))
	w.recordf("of a subject, below: %v", s.Purge(w.t.Context(), jetstream.WithPurgeSubject("q.1"), jetstream.WithPurgeSequence(7)))
	w.send(newMsg("q.0", "10"))
	w.recordStreamState(s)
	w.powerCut("Q", 9)
	s, err := w.js.Stream(w.t.Context(), "Q")
	if err != nil {
		w.t.Fatal(err)
	}
	w.recordStreamState(s)
	w.send(newMsg("q.1", "11"))
	w.recordStreamState(s)
}

func scriptConfiguration(w *testServer) {
	ctx := w.t.Context()
	cfg := basicStreamConfig("C", "c.>")
	w.createStream(cfg)
	_, err := w.js.CreateStream(ctx, cfg)
	w.recordf("the same again: %v", err)
	cfg.MaxMsgs = 7
	_, err = w.js.CreateStream(ctx, cfg)
	w.recordf("another one: %v", err)
	s, err := w.js.UpdateStream(ctx, cfg)
	w.recordf("changed: %v", err)
	got := s.CachedInfo().Config
	w.recordf("%v %v %v %v %v %v %v", got.MaxMsgs, got.MaxBytes, got.MaxMsgsPerSubject, got.MaxMsgSize, got.MaxConsumers, got.Replicas, got.Duplicates)
	c := jetstream.ConsumerConfig{Durable: "d", AckPolicy: jetstream.AckExplicitPolicy, FilterSubject: "c.a"}
	_, err = s.CreateConsumer(ctx, c)
	w.recordf("consumer: %v", err)
	_, err = s.CreateConsumer(ctx, c)
	w.recordf("the same again: %v", err)
	c.FilterSubject = "c.b"
	_, err = s.CreateConsumer(ctx, c)
	w.recordf("another one: %v", err)
	_, err = s.CreateOrUpdateConsumer(ctx, c)
	w.recordf("changed: %v", err)
	list := s.ListConsumers(ctx)
	for info := range list.Info() {
		w.recordf("there is %s of %s", info.Name, info.Config.FilterSubject)
	}
	w.recordf("listed: %v", list.Err())
}

func scriptKeyValue(w *testServer) {
	ctx := w.t.Context()
	_, err := w.js.KeyValue(ctx, "none")
	w.recordf("no bucket: %v", err)
	kv, err := w.js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "K", History: 1})
	if err != nil {
		w.t.Fatal(err)
	}
	get := func(key string) {
		e, err := kv.Get(ctx, key)
		if err != nil {
			w.recordf("get %s: %v", key, err)
			return
		}
		w.recordf("get %s: %q at %d", key, e.Value(), e.Revision())
	}
	put := func(what string) func(uint64, error) {
		return func(rev uint64, err error) { w.recordf("%s: %d, %v", what, rev, err) }
	}
	get("a")
	_, err = kv.Keys(ctx)
	w.recordf("keys: %v", err)
	put("create")(kv.Create(ctx, "a", []byte("1")))
	put("create again")(kv.Create(ctx, "a", []byte("2")))
	put("put")(kv.Put(ctx, "a", []byte("3")))
	put("update stale")(kv.Update(ctx, "a", []byte("4"), 1))
	put("update")(kv.Update(ctx, "a", []byte("5"), 2))
	put("update new")(kv.Update(ctx, "b", []byte("6"), 0))
	put("put")(kv.Put(ctx, "c.d", []byte("7")))
	get("a")
	get("b")
	w.recordf("delete stale: %v", kv.Delete(ctx, "a", jetstream.LastRevision(1)))
	w.recordf("delete: %v", kv.Delete(ctx, "a", jetstream.LastRevision(3)))
	get("a")
	put("update new")(kv.Update(ctx, "a", []byte("8"), 0))
	put("create")(kv.Create(ctx, "a", []byte("9")))
	get("a")
	keys, err := kv.Keys(ctx)
	w.recordf("%v, keys: %d", err, len(keys))
	w.recordf("purge: %v", kv.Purge(ctx, "a"))
	get("a")
}

func scriptWatch(w *testServer) {
	ctx := w.t.Context()
	kv, err := w.js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "W", History: 1})
	if err != nil {
		w.t.Fatal(err)
	}
	put := func(key, value string) {
		if _, err := kv.Put(ctx, key, []byte(value)); err != nil {
			w.t.Fatal(err)
		}
	}
	next := func(kw jetstream.KeyWatcher, n int) {
		for range n {
			select {
			case e, open := <-kw.Updates():
				switch {
				case !open:
					w.recordf("closed")
				case e == nil:
					w.recordf("that is all for now")
				default:
					w.recordf("%s is %q at %d, %v", e.Key(), e.Value(), e.Revision(), e.Operation())
				}
			case <-time.After(testTimeout):
				w.t.Fatalf("nothing came; before it:\n%s", strings.Join(w.transcript, "\n"))
			}
		}
	}
	empty, err := kv.WatchAll(ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	next(empty, 1)
	put("a", "1")
	put("b", "2")
	next(empty, 2) // read now, because a value that is replaced before delivery never arrives
	put("a", "3")
	next(empty, 1)
	full, err := kv.WatchAll(ctx)
	if err != nil {
		w.t.Fatal(err)
	}
	next(full, 3)
	if err := kv.Delete(ctx, "a"); err != nil {
		w.t.Fatal(err)
	}
	next(full, 1)
	news, err := kv.Watch(ctx, "b", jetstream.UpdatesOnly())
	if err != nil {
		w.t.Fatal(err)
	}
	put("a", "4")
	put("b", "5")
	next(news, 1)
	w.recordf("stop: %v", full.Stop())
}
