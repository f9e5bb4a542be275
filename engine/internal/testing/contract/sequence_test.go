package contract_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	codeWrongLastSequence = 10071
	codeStillInFlight     = 10164
)

// startLogServer starts a server with a stream like the journal's: LOG, on log.> and
// own.*.
func startLogServer(t *testing.T) (*nats.Conn, jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	nc := connect(t, startServer(t, serverOptions(t.TempDir())))
	js := newJetStream(t, nc)
	return nc, js, createStream(t, js, logStream)
}

var logStream = jetstream.StreamConfig{Name: "LOG", Subjects: []string{"log.>", "own.*"}, AllowAtomicPublish: true, DenyDelete: true, Discard: jetstream.DiscardNew}

// fencedMessage returns a message that is stored only if the partition's last owner
// record is at seq.
func fencedMessage(subject string, partitionID int, seq uint64) *nats.Msg {
	return newMessage(subject, subject, "Nats-Expected-Last-Subject-Sequence", strconv.FormatUint(seq, 10), "Nats-Expected-Last-Subject-Sequence-Subject", fmt.Sprintf("own.%d", partitionID))
}

// conditionalMessage returns a message that is stored only if the last one on its
// subject is at seq.
func conditionalMessage(subject string, seq uint64) *nats.Msg {
	return newMessage(subject, subject, "Nats-Expected-Last-Subject-Sequence", strconv.FormatUint(seq, 10))
}

// A fence is a condition on another subject, the owner record. Any number of
// messages can be in flight under one fence, and none is stored under a stale one.
func TestFence_RejectsFormerOwnersMessages(t *testing.T) {
	nc, js, s := startLogServer(t)
	mine := mustPublish(t, js, "own.7", "me").Sequence
	send := func(n int) (codes map[int]int) {
		inbox := nc.NewRespInbox()
		sub, err := nc.SubscribeSync(inbox)
		requireNoError(t, err)
		for i := range n {
			m := fencedMessage(fmt.Sprintf("log.7.run.%d", i), 7, mine)
			m.Reply = inbox
			requireNoError(t, nc.PublishMsg(m))
		}
		codes = map[int]int{}
		for range n {
			m, err := sub.NextMsg(testTimeout)
			requireNoError(t, err)
			codes[parsePubAck(t, m.Data).code()]++
		}
		return codes
	}
	if got := send(50); got[0] != 50 {
		t.Fatalf("under its own fence: %v", got)
	}
	mustPublish(t, js, "own.7", "another")
	if got := send(50); got[codeWrongLastSequence] != 50 {
		t.Errorf("under a stale fence: %v", got)
	}
	if n := countMessages(t, s, "log.>"); n != 50 {
		t.Errorf("%d messages are stored, want 50", n)
	}
}

// Every message in a batch can carry a fence. One stale fence rejects the whole
// batch.
func TestFence_RejectsFormerOwnersBatch(t *testing.T) {
	nc, js, s := startLogServer(t)
	one, two := mustPublish(t, js, "own.1", "me").Sequence, mustPublish(t, js, "own.2", "me").Sequence
	both := func(run string) []*nats.Msg {
		return []*nats.Msg{fencedMessage("log.1.run."+run, 1, one), fencedMessage("log.2.run."+run, 2, two), fencedMessage("log.1.run."+run, 1, one), fencedMessage("log.2.run."+run, 2, two)}
	}
	if a := publishBatch(t, nc, "b1", both("a")...); a.code() != 0 || a.Count != 4 {
		t.Fatalf("under both fences: %+v", a)
	}
	mustPublish(t, js, "own.2", "another")
	if a := publishBatch(t, nc, "b2", both("b")...); a.code() != codeWrongLastSequence {
		t.Errorf("with one stale fence: %+v", a)
	}
	if a := publishBatch(t, nc, "b3", fencedMessage("log.1.run.c", 1, one), fencedMessage("log.1.run.d", 1, one)); a.code() != 0 {
		t.Errorf("the partition that is still owned: %+v", a)
	}
	if n := countMessages(t, s, "log.*.run.b"); n != 0 {
		t.Errorf("%d messages of a batch are stored that was refused", n)
	}
}

// T8. Atomic batches are all or nothing. The table covers the conditions that they
// support.
func TestBatch_IsAtomic(t *testing.T) {
	t.Parallel()
	nc, js, s := startLogServer(t)
	a := mustPublish(t, js, "log.a", "1").Sequence
	b := mustPublish(t, js, "log.b", "1").Sequence
	for i, c := range []struct {
		what string
		msgs []*nats.Msg
		want int
	}{
		{"a new subject, expected to be empty", []*nats.Msg{conditionalMessage("log.new", 0), newMessage("log.x1", "")}, 0},
		{"a stale condition", []*nats.Msg{conditionalMessage("log.a", a+100), newMessage("log.x2", "")}, codeWrongLastSequence},
		{"a condition, then a second message on the subject", []*nats.Msg{conditionalMessage("log.c", 0), newMessage("log.c", "")}, 0},
		{"conditions on two subjects", []*nats.Msg{conditionalMessage("log.a", a), conditionalMessage("log.b", b)}, 0},
		{"conditions on two subjects, one stale", []*nats.Msg{conditionalMessage("log.d", 0), conditionalMessage("log.b", b)}, codeWrongLastSequence},
		{"a condition on a wildcard", []*nats.Msg{newMessage("log.e", "", "Nats-Expected-Last-Subject-Sequence", "0", "Nats-Expected-Last-Subject-Sequence-Subject", "log.none.*"), newMessage("log.x3", "")}, 0},
	} {
		info, err := s.Info(t.Context())
		requireNoError(t, err)
		ack := publishBatch(t, nc, fmt.Sprint("t8-", i), c.msgs...)
		after, err := s.Info(t.Context())
		requireNoError(t, err)
		n := 0
		if c.want == 0 {
			n = len(c.msgs)
		}
		if ack.code() != c.want || after.State.Msgs-info.State.Msgs != uint64(n) {
			t.Errorf("%s: the answer is %d, want %d; %d messages were stored, want %d", c.what, ack.code(), c.want, after.State.Msgs-info.State.Msgs, n)
		}
		if c.want == 0 && (ack.Count != n || ack.Seq != after.State.LastSeq) {
			t.Errorf("%s: the answer is %+v, the stream ends at %d", c.what, ack, after.State.LastSeq)
		}
	}
	mustPublish(t, js, "log.dup", "1", jetstream.WithMsgID("once"))
	if ack := publishBatch(t, nc, "t8-dup", newMessage("log.f", ""), newMessage("log.f", "", "Nats-Msg-Id", "once")); ack.code() != 10201 || countMessages(t, s, "log.f") != 0 {
		t.Errorf("an id that the stream holds: %+v", ack)
	}
}

// An uncommitted batch stores nothing.
func TestBatch_IncompleteStoresNothing(t *testing.T) {
	nc, _, s := startLogServer(t)
	for i := range 3 {
		requireNoError(t, nc.PublishMsg(newMessage("log.torn", "", "Nats-Batch-Id", "torn", "Nats-Batch-Sequence", strconv.Itoa(i+1))))
	}
	requestAck(t, nc, newMessage("log.after", ""))
	if n := countMessages(t, s, "log.torn"); n != 0 {
		t.Errorf("%d messages are stored", n)
	}
	// Commit a batch whose earlier messages are missing.
	a := requestAck(t, nc, newMessage("log.torn", "", "Nats-Batch-Id", "other", "Nats-Batch-Sequence", "3", "Nats-Batch-Commit", "1"))
	if a.code() != 10176 || countMessages(t, s, "log.torn") != 0 {
		t.Errorf("a batch of which only the end came: %+v", a)
	}
}

// The audit log is ordered by one condition on the whole stream.
func TestExpectedLastSequence_EnforcesTotalOrder(t *testing.T) {
	_, js, _ := startLogServer(t)
	one := mustPublish(t, js, "log.a", "1", jetstream.WithExpectLastSequence(0)).Sequence
	mustPublish(t, js, "log.b", "2", jetstream.WithExpectLastSequence(one))
	_, err := js.Publish(t.Context(), "log.c", nil, jetstream.WithExpectLastSequence(one))
	if apiErrorCode(err) != codeWrongLastSequence {
		t.Errorf("a second writer is told %v", err)
	}
}

// A purge can keep a subject's last record and its sequence. After a full purge, the
// subject looks new, so an expected sequence of 0 succeeds again.
func TestPurge_KeepsLastRecordOrResetsSubject(t *testing.T) {
	nc, js, s := startLogServer(t)
	for range 5 {
		mustPublish(t, js, "log.a", "x")
	}
	last := mustPublish(t, js, "log.a", "last").Sequence
	mustPublish(t, js, "log.b", "y")
	requireNoError(t, s.Purge(t.Context(), jetstream.WithPurgeSubject("log.a"), jetstream.WithPurgeKeep(1)))
	m, err := s.GetLastMsgForSubject(t.Context(), "log.a")
	requireNoError(t, err)
	if n := countMessages(t, s, "log.a"); n != 1 || m.Sequence != last || string(m.Data) != "last" {
		t.Errorf("%d records are left, the last is %d %q", n, m.Sequence, m.Data)
	}
	if a := requestAck(t, nc, conditionalMessage("log.a", 0)); a.code() != codeWrongLastSequence {
		t.Errorf("the subject is taken for new: %+v", a)
	}
	requireNoError(t, s.Purge(t.Context(), jetstream.WithPurgeSubject("log.a")))
	if a := requestAck(t, nc, conditionalMessage("log.a", 0)); a.code() != 0 || a.Seq != last+2 {
		t.Errorf("after a purge of the subject: %+v", a)
	}
	if err := s.DeleteMsg(t.Context(), last+1); err == nil {
		t.Error("a message of a stream with deny_delete was deleted")
	}
}

// DenyPurge blocks every purge and cannot be turned off.
func TestDenyPurge_IsIrreversible(t *testing.T) {
	_, js, _ := startLogServer(t)
	cfg := jetstream.StreamConfig{Name: "AUDIT", Subjects: []string{"audit.*"}, DenyDelete: true, DenyPurge: true}
	s := createStream(t, js, cfg)
	mustPublish(t, js, "audit.1", "x")
	if s.Purge(t.Context()) == nil || s.Purge(t.Context(), jetstream.WithPurgeSubject("audit.1")) == nil || s.DeleteMsg(t.Context(), 1) == nil {
		t.Error("the audit log was purged")
	}
	cfg.DenyPurge = false
	if _, err := js.UpdateStream(t.Context(), cfg); err == nil {
		t.Error("deny_purge was taken back")
	}
	if n := countMessages(t, s, ">"); n != 1 {
		t.Errorf("%d messages are left", n)
	}
}

// Leases rely on a value being replaced only by a client that knows its current
// revision.
func TestKeyValue_UpdateRequiresCurrentRevision(t *testing.T) {
	_, js, _ := startLogServer(t)
	kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "LIVE", History: 1})
	requireNoError(t, err)
	one, err := kv.Create(t.Context(), "engine.a", []byte("1"))
	requireNoError(t, err)
	if _, err := kv.Create(t.Context(), "engine.a", nil); apiErrorCode(err) != codeWrongLastSequence {
		t.Errorf("a second create: %v", err)
	}
	two, err := kv.Update(t.Context(), "engine.a", []byte("2"), one)
	requireNoError(t, err)
	if _, err := kv.Update(t.Context(), "engine.a", []byte("3"), one); apiErrorCode(err) != codeWrongLastSequence {
		t.Errorf("an update of what is no longer there: %v", err)
	}
	requireNoError(t, kv.Delete(t.Context(), "engine.a", jetstream.LastRevision(two)))
	if _, err := kv.Create(t.Context(), "engine.a", []byte("4")); err != nil {
		t.Errorf("a create after the delete: %v", err)
	}
}

// T5. After a restart, the duplicate window no longer covers messages that were
// acknowledged and removed.
func TestDuplicateWindow_ForgetsAckedMessagesOnRestart(t *testing.T) {
	o := serverOptions(t.TempDir())
	s := startServer(t, o)
	js := newJetStream(t, connect(t, s))
	queue := createStream(t, js, jetstream.StreamConfig{Name: "WORK", Subjects: []string{"work.>"}, Retention: jetstream.WorkQueuePolicy, Duplicates: 1 << 42})
	mustPublish(t, js, "work.1", "x", jetstream.WithMsgID("id1"))
	cons, err := queue.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy})
	requireNoError(t, err)
	m, err := cons.Next(jetstream.FetchMaxWait(testTimeout))
	requireNoError(t, err)
	requireNoError(t, m.DoubleAck(t.Context()))
	if ack := mustPublish(t, js, "work.1", "x", jetstream.WithMsgID("id1")); !ack.Duplicate {
		t.Errorf("the second publish: %+v", ack)
	}
	s = restartServer(t, s, o)
	if ack := mustPublish(t, newJetStream(t, connect(t, s)), "work.1", "x", jetstream.WithMsgID("id1")); ack.Duplicate {
		t.Errorf("the publish after the restart: %+v", ack)
	}
}

// Each of the server's limit errors means that nothing was stored and that the
// publish can be retried.
func TestLimits_RejectWithCodeAndStoreNothing(t *testing.T) {
	o := serverOptions(t.TempDir())
	o.JetStreamMaxStore = 1 << 20
	nc := connect(t, startServer(t, o))
	js := newJetStream(t, nc)
	few := createStream(t, js, jetstream.StreamConfig{Name: "FEW", Subjects: []string{"few.>"}, MaxMsgs: 1, Discard: jetstream.DiscardNew})
	small := createStream(t, js, jetstream.StreamConfig{Name: "SMALL", Subjects: []string{"small.>"}, MaxBytes: 4 << 10, MaxMsgSize: 2 << 10, Discard: jetstream.DiscardNew})
	open := createStream(t, js, jetstream.StreamConfig{Name: "OPEN", Subjects: []string{"open.>"}, Discard: jetstream.DiscardNew})
	for _, c := range []struct {
		what, fill, subject string
		size, want          int
		description         string
	}{
		{"the size of a message", "", "small.b", 3000, 10054, "message size exceeds maximum allowed"},
		{"the number of messages", "few.a", "few.b", 10, 10077, "maximum messages exceeded"},
		{"the bytes of the stream", "small.a", "small.b", 1000, 10077, "maximum bytes exceeded"},
		{"the store", "open.a", "open.b", 100 << 10, 10023, "insufficient resources"},
	} {
		if c.fill != "" {
			requireNoError(t, publishUntilFull(nc, c.fill, c.size))
		}
		a := requestAck(t, nc, newMessage(c.subject, string(make([]byte, c.size))))
		if a.code() != c.want || a.Error.Description != c.description {
			t.Errorf("%s: the answer is %+v, want %d %s", c.what, a.Error, c.want, c.description)
		}
		for _, s := range []jetstream.Stream{few, small, open} {
			if n := countMessages(t, s, c.subject); n != 0 {
				t.Errorf("%s: %d messages were stored", c.what, n)
			}
		}
	}
}

// publishUntilFull publishes to a subject until the server rejects a message.
func publishUntilFull(nc *nats.Conn, subject string, size int) error {
	for range 10_000 {
		reply, err := nc.Request(subject, make([]byte, size), testTimeout)
		if err != nil {
			return err
		}
		if len(reply.Data) > 0 && string(reply.Data[:9]) == `{"error":` {
			return nil
		}
	}
	return fmt.Errorf("%s never became full", subject)
}

// T7. A server without a listener ignores a graceful shutdown request and keeps
// running.
func TestLameDuckMode_NoOpWithoutListener(t *testing.T) {
	o := serverOptions(t.TempDir())
	o.DontListen = true
	s, err := server.NewServer(o)
	requireNoError(t, err)
	go s.Start()
	defer stopServer(s)
	if !s.ReadyForConnections(testTimeout) {
		t.Fatal("the server does not get ready")
	}
	js := newJetStream(t, connect(t, s))
	s.LameDuckShutdown()
	if _, err := js.AccountInfo(t.Context()); err != nil || !s.Running() {
		t.Errorf("after LameDuckShutdown: %v, running %t", err, s.Running())
	}
}
