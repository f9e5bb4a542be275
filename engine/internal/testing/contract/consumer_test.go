package contract_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// T6. A confirmed acknowledgment does not prove that a worker still holds a task: it
// succeeds even after the task was redelivered to another worker.
func TestDoubleAck_IsNotAFence(t *testing.T) {
	t.Parallel()
	_, js, s := startLogServer(t)
	cons, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Second})
	requireNoError(t, err)
	mustPublish(t, js, "log.a", "task")
	first, err := cons.Next(jetstream.FetchMaxWait(testTimeout))
	requireNoError(t, err)
	second, err := cons.Next(jetstream.FetchMaxWait(testTimeout)) // redelivered after AckWait
	requireNoError(t, err)
	for _, m := range []jetstream.Msg{first, second} {
		if err := m.DoubleAck(t.Context()); err != nil {
			t.Errorf("the holder is told %v", err)
		}
	}
}

// Tasks use a Limits stream, a durable consumer, and Fetch. An acknowledged task is
// not redelivered but stays in the stream. A filtered consumer's ack floor advances
// only with its own tasks.
func TestFetch_RedeliversUntilAcked(t *testing.T) {
	o := serverOptions(t.TempDir())
	server := startServer(t, o)
	js := newJetStream(t, connect(t, server))
	s := createStream(t, js, logStream)
	durable := func(name string) jetstream.Consumer {
		c, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: name, FilterSubject: "log." + name + ".*", AckPolicy: jetstream.AckExplicitPolicy,
			AckWait: time.Hour, MaxDeliver: -1, MaxAckPending: 2000})
		requireNoError(t, err)
		return c
	}
	build, idle := durable("build"), durable("idle")
	for i := range 10 {
		mustPublish(t, js, "log.build.7", fmt.Sprint(i))
	}
	for i, m := range fetchMessages(t, build, 10) {
		if string(m.Data()) != fmt.Sprint(i) {
			t.Errorf("task %d is %q", i, m.Data())
		}
		if i < 6 {
			requireNoError(t, m.DoubleAck(t.Context()))
		} else {
			requireNoError(t, m.Nak())
		}
	}
	if again := fetchMessages(t, build, 4); string(again[0].Data()) != "6" {
		t.Errorf("delivered again: %q first", again[0].Data())
	}
	info, err := build.Info(t.Context())
	requireNoError(t, err)
	other, err := idle.Info(t.Context())
	requireNoError(t, err)
	if n := countMessages(t, s, "log.>"); n != 10 || info.AckFloor.Stream != 6 || info.NumAckPending != 4 || other.AckFloor.Stream != 0 {
		t.Errorf("%d tasks are stored, floor %d with %d pending; the idle one's floor is %d", n, info.AckFloor.Stream, info.NumAckPending, other.AckFloor.Stream)
	}
	// A clean restart keeps the acknowledgments.
	s2, err := newJetStream(t, connect(t, restartServer(t, server, o))).Stream(t.Context(), "LOG")
	requireNoError(t, err)
	again, err := s2.Consumer(t.Context(), "build")
	requireNoError(t, err)
	if info := again.CachedInfo(); info.AckFloor.Stream != 6 {
		t.Errorf("after a restart the floor is %d", info.AckFloor.Stream)
	}
}

func fetchMessages(t *testing.T, c jetstream.Consumer, n int) (all []jetstream.Msg) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d messages are delivered", n), func() error {
		b, err := c.Fetch(n-len(all), jetstream.FetchMaxWait(time.Second))
		requireNoError(t, err)
		for m := range b.Messages() {
			all = append(all, m)
		}
		if len(all) < n {
			return fmt.Errorf("%d until now: %w", len(all), b.Error())
		}
		return nil
	})
	return all
}

// Fact 14: a Fetch loop does not stall with thousands of tasks in flight. Consume
// occasionally does, so it is not used for tasks.
func TestFetch_DoesNotStallUnderLoad(t *testing.T) {
	t.Parallel()
	nc, js, s := startLogServer(t)
	const inFlight, total = 1000, 20_000
	cons, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 2 * inFlight})
	requireNoError(t, err)
	for range inFlight {
		_, err := js.PublishAsync("log.a", nil)
		requireNoError(t, err)
	}
	<-js.PublishAsyncComplete()
	done, empty := 0, 0
	for done < total {
		b, err := cons.Fetch(256, jetstream.FetchMaxWait(time.Second))
		requireNoError(t, err)
		n := 0
		for m := range b.Messages() {
			n++
			requireNoError(t, m.Ack())
			if done+n+inFlight <= total {
				requireNoError(t, nc.Publish("log.a", nil))
			}
		}
		if done += n; n > 0 {
			empty = 0
		} else if empty++; empty > 30 {
			info, err := cons.Info(t.Context())
			t.Fatalf("%d of %d tasks were done, then nothing came: %+v, %v", done, total, info, err)
		}
	}
}

// A consumer without acknowledgments numbers its deliveries consecutively and does
// not survive a server restart. A reader can therefore detect a gap and resume after
// its last message.
func TestEphemeralConsumer_IsSequentialAndLostOnRestart(t *testing.T) {
	o := serverOptions(t.TempDir())
	server := startServer(t, o)
	js := newJetStream(t, connect(t, server))
	s := createStream(t, js, logStream)
	for i := range 30 {
		mustPublish(t, js, fmt.Sprintf("log.%d", i%3), fmt.Sprint(i))
	}
	cons, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 4,
		FilterSubject: "log.0", MemoryStorage: true, Replicas: 1, InactiveThreshold: time.Hour})
	requireNoError(t, err)
	for i, m := range fetchMessages(t, cons, 9) {
		meta, err := m.Metadata()
		requireNoError(t, err)
		if meta.Sequence.Consumer != uint64(i+1) || meta.Sequence.Stream != uint64(4+3*i) {
			t.Errorf("message %d of the consumer is number %d, %d in the stream", i+1, meta.Sequence.Consumer, meta.Sequence.Stream)
		}
	}
	s2, err := newJetStream(t, connect(t, restartServer(t, server, o))).Stream(t.Context(), "LOG")
	requireNoError(t, err)
	if _, err := s2.Consumer(t.Context(), cons.CachedInfo().Name); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("after the restart: %v", err)
	}
}

// After a gap, such as a restart causes, the client's ordered consumer resumes after
// its last delivered message, without skipping or repeating any.
func TestOrderedConsumer_ResumesWithoutGap(t *testing.T) {
	o := serverOptions(t.TempDir())
	o.Port = -1
	server := startServer(t, o)
	nc := connect(t, server)
	js := newJetStream(t, nc)
	createStream(t, js, logStream)
	cons, err := js.OrderedConsumer(t.Context(), "LOG", jetstream.OrderedConsumerConfig{})
	requireNoError(t, err)
	var got atomic.Uint64
	cc, err := cons.Consume(func(m jetstream.Msg) {
		if meta, err := m.Metadata(); err != nil || meta.Sequence.Stream != got.Load()+1 {
			t.Errorf("after message %d comes %+v, %v", got.Load(), meta, err)
		}
		got.Add(1)
	}, jetstream.PullHeartbeat(500*time.Millisecond), jetstream.PullExpiry(time.Second))
	requireNoError(t, err)
	defer cc.Stop()
	for range 20 {
		mustPublish(t, js, "log.a", "")
	}
	until := func(n uint64) {
		eventually(t, fmt.Sprintf("%d messages come", n), func() error {
			if g := got.Load(); g != n {
				return fmt.Errorf("%d", g)
			}
			return nil
		})
	}
	until(20)
	// Delete the server-side consumer. Its replacement resumes at the same position.
	s, err := js.Stream(t.Context(), "LOG")
	requireNoError(t, err)
	for name := range s.ConsumerNames(t.Context()).Name() {
		requireNoError(t, s.DeleteConsumer(t.Context(), name))
	}
	for range 20 {
		mustPublish(t, js, "log.a", "")
	}
	until(40)
}

// Loading relies on DeliverLastPerSubject returning the last message of each subject
// in sequence order, followed by any newer messages.
func TestLastPerSubject_DeliversInOrder(t *testing.T) {
	_, js, s := startLogServer(t)
	for i := range 40 {
		mustPublish(t, js, fmt.Sprintf("log.%d.run.%d", i%4, i%10), fmt.Sprint(i))
	}
	mustPublish(t, js, "own.1", "me")
	cons, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
		FilterSubject: "log.>", MemoryStorage: true})
	requireNoError(t, err)
	info, err := s.Info(t.Context(), jetstream.WithSubjectFilter("log.>"))
	requireNoError(t, err)
	var before uint64
	last := map[string]uint64{}
	for _, m := range fetchMessages(t, cons, len(info.State.Subjects)) {
		meta, err := m.Metadata()
		requireNoError(t, err)
		if meta.Sequence.Stream <= before {
			t.Errorf("%d comes after %d", meta.Sequence.Stream, before)
		}
		before = meta.Sequence.Stream
		last[m.Subject()] = before
	}
	for subject := range info.State.Subjects {
		m, err := s.GetLastMsgForSubject(t.Context(), subject)
		requireNoError(t, err)
		if last[subject] != m.Sequence {
			t.Errorf("%s: %d was given, the last is %d", subject, last[subject], m.Sequence)
		}
	}
	next := mustPublish(t, js, "log.0.run.0", "newer").Sequence
	if m := fetchMessages(t, cons, 1)[0]; m.Subject() != "log.0.run.0" {
		t.Errorf("after them comes %s, want message %d", m.Subject(), next)
	}
}

// If a pull request ends before the message selected for it is delivered, that
// message is skipped. The journal therefore restarts a read whose request was not
// fully served. If this test fails, the server bug has been fixed.
func TestLastPerSubject_SkipsUndeliveredMessage(t *testing.T) {
	_, js, s := startLogServer(t)
	for i := range 3 {
		mustPublish(t, js, fmt.Sprintf("log.1.run.%d", i), "large enough")
	}
	cons, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
		FilterSubject: "log.>", MemoryStorage: true})
	requireNoError(t, err)
	none, err := cons.FetchBytes(1, jetstream.FetchMaxWait(testTimeout))
	requireNoError(t, err)
	for m := range none.Messages() {
		t.Errorf("%s was given where one byte was asked for", m.Subject())
	}
	for i, m := range fetchMessages(t, cons, 2) {
		if want := fmt.Sprintf("log.1.run.%d", i+1); m.Subject() != want {
			t.Errorf("%s was given, want %s: the first one is passed over", m.Subject(), want)
		}
	}
}

// RePublish sends subscribers each stored message with its sequence.
func TestRepublish_IncludesSequence(t *testing.T) {
	nc, js, _ := startLogServer(t)
	createStream(t, js, jetstream.StreamConfig{Name: "OUT", Subjects: []string{"out.>"}, RePublish: &jetstream.RePublish{Source: "out.>", Destination: "live.>"}})
	sub, err := nc.SubscribeSync("live.>")
	requireNoError(t, err)
	requireNoError(t, nc.Flush())
	seq := mustPublish(t, js, "out.a", "x").Sequence
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	m, err := sub.NextMsgWithContext(ctx)
	requireNoError(t, err)
	if m.Subject != "live.a" || m.Header.Get("Nats-Sequence") != fmt.Sprint(seq) || string(m.Data) != "x" {
		t.Errorf("told was %s %v %q", m.Subject, m.Header, m.Data)
	}
}
