package contract_test

import (
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// startReplicatedLog starts a 3-node cluster with the stream LOG replicated on each
// node.
func startReplicatedLog(t *testing.T, sync bool) ([]*server.Server, *nats.Conn, jetstream.Stream) {
	t.Helper()
	servers := newCluster(t, 3, func(o *server.Options) { o.SyncAlways = sync })
	var urls string
	for _, s := range servers {
		urls += s.ClientURL() + ","
	}
	nc, err := nats.Connect(urls[:len(urls)-1], nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
	requireNoError(t, err)
	t.Cleanup(nc.Close)
	cfg := logStream
	cfg.Replicas = 3
	return servers, nc, createStream(t, newJetStream(t, nc), cfg)
}

// Probe 6. In a cluster, a batch costs about as much as a single message, and a new
// stream leader takes over quickly when the old one stops.
func TestCluster_SurvivesStreamLeaderLoss(t *testing.T) {
	t.Parallel()
	for _, sync := range []bool{false, true} {
		t.Run(fmt.Sprintf("sync always %t", sync), func(t *testing.T) {
			servers, nc, s := startReplicatedLog(t, sync)
			one := time.Now()
			var last uint64
			for range 50 {
				a := retryWhileInFlight(func() pubAck { return requestAck(t, nc, conditionalMessage("log.a", last)) })
				if a.code() != 0 {
					t.Fatalf("a single message: %+v", a.Error)
				}
				last = a.Seq
			}
			batches := time.Now()
			for i := range 50 {
				a := publishBatch(t, nc, fmt.Sprint("b", i), conditionalMessage("log.b"+fmt.Sprint(i), 0), newMessage("log.c", ""), newMessage("log.c", ""))
				if a.code() != 0 || a.Count != 3 {
					t.Fatalf("a batch: %+v", a)
				}
			}
			t.Logf("a single message takes %v, a batch of three %v", batches.Sub(one)/50, time.Since(batches)/50)
			info, err := s.Info(t.Context())
			requireNoError(t, err)
			for _, srv := range servers {
				if srv.Name() == info.Cluster.Leader {
					stopServer(srv)
				}
			}
			left := time.Now()
			eventually(t, "a message is stored without the leader", func() error {
				reply, err := nc.RequestMsg(newMessage("log.after", "x"), time.Second)
				if err != nil {
					return err
				}
				if a := parsePubAck(t, reply.Data); a.code() != 0 {
					return errors.New(a.Error.Description)
				}
				return nil
			})
			t.Logf("the next message was stored %v after the leader had left", time.Since(left))
			waitForMessageCount(t, s, 150, "log.a", "log.c")
		})
	}
}

// retryWhileInFlight resends a message that was rejected because the previous one is
// still in flight. The server acknowledges a message just before it clears that
// state.
func retryWhileInFlight(send func() pubAck) pubAck {
	a := send()
	for from := time.Now(); a.code() == codeStillInFlight && time.Since(from) < testTimeout; {
		a = send()
	}
	return a
}

// A cluster rejects a message with 10164 while another one under the same fence is
// in flight, which says nothing about partition ownership. One commit at a time, as
// the journal sends them, is accepted.
func TestCluster_AcceptsOneCommitPerFenceAtATime(t *testing.T) {
	t.Parallel()
	_, nc, s := startReplicatedLog(t, false)
	fence := requestAck(t, nc, newMessage("own.7", "me")).Seq
	inbox := nc.NewRespInbox()
	sub, err := nc.SubscribeSync(inbox)
	requireNoError(t, err)
	const n = 200
	for i := range n {
		m := fencedMessage("log.7.run."+strconv.Itoa(i), 7, fence)
		m.Reply = inbox
		requireNoError(t, nc.PublishMsg(m))
	}
	codes := map[int]int{}
	for range n {
		m, err := sub.NextMsg(testTimeout)
		requireNoError(t, err)
		codes[parsePubAck(t, m.Data).code()]++
	}
	if codes[0] == 0 || codes[codeStillInFlight] == 0 || codes[0]+codes[codeStillInFlight] != n {
		t.Errorf("pipelined under one fence: %v, want some stored and the others refused with %d", codes, codeStillInFlight)
	}
	waitForMessageCount(t, s, codes[0], "log.7.>") // the stream must hold exactly the acknowledged messages
	for i := range 20 {
		a := retryWhileInFlight(func() pubAck {
			return publishBatch(t, nc, fmt.Sprint("one-", i), fencedMessage("log.7.batch.1", 7, fence), fencedMessage("log.7.batch.2", 7, fence))
		})
		if a.code() != 0 {
			t.Errorf("batch %d, alone on its way: %+v", i, a.Error)
		}
	}
	requestAck(t, nc, newMessage("own.7", "another"))
	late := retryWhileInFlight(func() pubAck {
		return publishBatch(t, nc, "late", fencedMessage("log.7.batch.1", 7, fence), fencedMessage("log.7.batch.2", 7, fence))
	})
	if late.code() != codeWrongLastSequence {
		t.Errorf("a former owner's batch: %+v", late)
	}
	if a := requestAck(t, nc, fencedMessage("log.7.run.late", 7, fence)); a.code() != codeWrongLastSequence {
		t.Errorf("a former owner's message: %+v", a)
	}
}

// Reads go to the leader, which has every acknowledged message, rather than to a
// follower that may lag.
func TestLeader_ReturnsEveryAckedMessage(t *testing.T) {
	t.Parallel()
	_, nc, _ := startReplicatedLog(t, false)
	for i := range 200 {
		want := requestAck(t, nc, newMessage("log.a", strconv.Itoa(i))).Seq
		var got struct {
			Message struct{ Seq uint64 }
		}
		getLast(t, nc, "LOG", "log.a", &got)
		if got.Message.Seq != want {
			t.Fatalf("message %d was acknowledged, the leader's last is %d", want, got.Message.Seq)
		}
	}
}
