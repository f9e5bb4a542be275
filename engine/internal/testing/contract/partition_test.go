package contract_test

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
)

// link is a TCP proxy from one server to another. While it is paused, data is
// delayed but not lost, as when dropped packets are retransmitted.
type link struct {
	target string

	mu      sync.Mutex
	resumed *sync.Cond
	paused  bool
}

func newLink(t *testing.T, to int) (l *link, port int) {
	t.Helper()
	l = &link{target: fmt.Sprint("127.0.0.1:", to)}
	l.resumed = sync.NewCond(&l.mu)
	in, err := net.Listen("tcp", "127.0.0.1:0")
	requireNoError(t, err)
	t.Cleanup(func() { in.Close(); l.setPaused(false) })
	go func() {
		for {
			c, err := in.Accept()
			if err != nil {
				return
			}
			go l.forward(c)
		}
	}()
	return l, in.Addr().(*net.TCPAddr).Port
}

func (l *link) forward(a net.Conn) {
	b, err := net.Dial("tcp", l.target)
	if err != nil {
		a.Close()
		return
	}
	go l.copyBuffered(b, a)
	go l.copyBuffered(a, b)
}

func (l *link) copyBuffered(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	var mu sync.Mutex
	var waiting []byte
	arrived, over := make(chan struct{}, 1), make(chan struct{})
	go func() { // buffer the data so that the sender never blocks
		defer close(over)
		p := make([]byte, 64<<10)
		for {
			n, err := from.Read(p)
			mu.Lock()
			waiting = append(waiting, p[:n]...)
			mu.Unlock()
			select {
			case arrived <- struct{}{}:
			default:
			}
			if err != nil {
				return
			}
		}
	}()
	for {
		select {
		case <-arrived:
		case <-over:
			return
		}
		l.mu.Lock()
		for l.paused {
			l.resumed.Wait()
		}
		l.mu.Unlock()
		mu.Lock()
		p := waiting
		waiting = nil
		mu.Unlock()
		if _, err := to.Write(p); err != nil {
			return
		}
	}
}

func (l *link) setPaused(paused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.paused = paused
	l.resumed.Broadcast()
}

// proxiedCluster is three servers connected through pausable links, with the stream
// LOG replicated on each.
type proxiedCluster struct {
	t       *testing.T
	servers []*server.Server
	conns   []*nats.Conn
	links   map[[2]int]*link
	log     jetstream.Stream
}

func newProxiedCluster(t *testing.T) *proxiedCluster {
	t.Helper()
	a := &proxiedCluster{t: t, links: map[[2]int]*link{}}
	ports := []int{natstest.FreePort(t), natstest.FreePort(t), natstest.FreePort(t)}
	for i, port := range ports {
		o := serverOptions(t.TempDir())
		o.ServerName = fmt.Sprint("s", i)
		// Use one connection per route, and advertise an unreachable address so that gossip
		// cannot bypass the links.
		o.Cluster = server.ClusterOpts{Name: "apart", Host: "127.0.0.1", Port: port, PoolSize: -1, Advertise: "127.0.0.1:1"}
		for j, other := range ports {
			if i == j {
				continue
			}
			l, through := newLink(t, other)
			a.links[[2]int{i, j}] = l
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", through)})
		}
		a.servers = append(a.servers, startServer(t, o))
	}
	for _, s := range a.servers {
		a.conns = append(a.conns, connect(t, s))
	}
	cfg := logStream
	cfg.Replicas = 3
	a.log = createStream(t, newJetStream(t, a.conns[0]), cfg)
	return a
}

// setLinkPaused pauses or resumes traffic between two servers.
func (a *proxiedCluster) setLinkPaused(i, j int, paused bool) {
	a.links[[2]int{i, j}].setPaused(paused)
	a.links[[2]int{j, i}].setPaused(paused)
}

// setIsolated pauses or resumes all traffic between a server and the others.
func (a *proxiedCluster) setIsolated(i int, isolated bool) {
	a.setLinkPaused(i, (i+1)%3, isolated)
	a.setLinkPaused(i, (i+2)%3, isolated)
}

func (a *proxiedCluster) isLeader(i int) bool {
	return a.servers[i].JetStreamIsStreamLeader("$G", "LOG")
}

// waitForLeader returns the index of the server that leads LOG. It ignores the
// server except, a former leader that may still consider itself the leader.
func (a *proxiedCluster) waitForLeader(except int) (leader int) {
	a.t.Helper()
	eventually(a.t, "LOG has a leader", func() error {
		for i := range a.servers {
			if i != except && a.isLeader(i) {
				leader = i
				return nil
			}
		}
		return fmt.Errorf("none")
	})
	return leader
}

// send publishes a message, or several as a batch, through a server. It returns the
// subscription that receives the responses.
func (a *proxiedCluster) send(via int, msgs ...*nats.Msg) *nats.Subscription {
	a.t.Helper()
	nc := a.conns[via]
	inbox := nc.NewRespInbox()
	sub, err := nc.SubscribeSync(inbox)
	requireNoError(a.t, err)
	for i, m := range msgs {
		if len(msgs) > 1 {
			m.Header.Set("Nats-Batch-Id", strings.TrimPrefix(inbox, "_INBOX."))
			m.Header.Set("Nats-Batch-Sequence", fmt.Sprint(i+1))
		}
		if i == len(msgs)-1 {
			m.Reply = inbox
			if len(msgs) > 1 {
				m.Header.Set("Nats-Batch-Commit", "1")
			}
		}
		requireNoError(a.t, nc.PublishMsg(m))
	}
	requireNoError(a.t, nc.Flush())
	return sub
}

func (a *proxiedCluster) nextAck(sub *nats.Subscription) pubAck {
	a.t.Helper()
	m, err := sub.NextMsg(testTimeout)
	requireNoError(a.t, err)
	return parsePubAck(a.t, m.Data)
}

// An isolated leader accepts one message without responding. It then rejects
// everything under the same condition with 10164, including a retry of that message.
// If the other servers return in time, the accepted message is stored and the
// rejected ones are not.
func TestIsolatedLeader_AcceptsOneMessagePerFence(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts a cluster of three NATS servers")
	}
	t.Parallel()
	a := newProxiedCluster(t)
	own, l := a.writeOwnerRecords(2)
	a.setIsolated(l, true)
	one := a.send(l, fencedMessage("log.1.run.a", 1, own[1]))
	two := a.send(l, fencedMessage("log.2.run.a", 2, own[2]), fencedMessage("log.2.run.a", 2, own[2]))
	for what, msgs := range map[string][]*nats.Msg{
		"the same":                       {fencedMessage("log.1.run.a", 1, own[1])},
		"the same batch":                 {fencedMessage("log.2.run.a", 2, own[2]), fencedMessage("log.2.run.a", 2, own[2])},
		"another":                        {fencedMessage("log.1.run.refused", 1, own[1])},
		"a batch under both fences":      {fencedMessage("log.1.run.refused", 1, own[1]), fencedMessage("log.2.run.refused", 2, own[2])},
		"an owner record, instead of it": {conditionalMessage("own.1", own[1])},
	} {
		if code := a.nextAck(a.send(l, msgs...)).code(); code != codeStillInFlight {
			t.Errorf("%s: the answer is %d, want %d", what, code, codeStillInFlight)
		}
	}
	// An unconditional owner record is accepted every time.
	free := []*nats.Subscription{a.send(l, newMessage("own.2", "me")), a.send(l, newMessage("own.2", "me"))}
	last := a.nextAck(a.send(l, fencedMessage("log.1.run.refused", 1, own[1]))) // this response shows that the earlier messages have arrived
	for _, sub := range append(free, one, two) {
		if n, _, err := sub.Pending(); err != nil || n > 0 || last.code() != codeStillInFlight {
			t.Errorf("it was answered: %d, %v, %+v", n, err, last)
		}
	}
	a.setIsolated(l, false)
	a.waitUntilWritable()
	kept := 1
	if !a.isLeader(l) { // the machine was slow enough for another server to be elected
		t.Log("another server leads: what was taken is lost")
		kept = 0
	}
	for subject, want := range map[string]int{"log.1.run.a": kept, "log.2.run.a": 2 * kept, "own.1": 1, "own.2": 1 + 2*kept, "log.*.run.refused": 0} {
		waitForMessageCount(t, a.log, want, subject)
	}
}

// A rejection comes from only one server. Until an isolated leader learns that it
// was replaced, both leaders receive messages published through the third server.
// The former leader rejects them, with 10164 if it has a message in flight or 10071
// if the owner record was renewed without it, while the new leader stores them. A
// client that sees the rejection first cannot know the outcome.
func TestFormerLeader_RejectsMessageThatNewLeaderStores(t *testing.T) {
	if testing.Short() {
		t.Skip("three servers, and an election")
	}
	t.Parallel()
	for range 5 {
		if trySplitBrain(t) {
			return
		}
		t.Log("the former leader knew before it was asked")
	}
	t.Error("no leader ever refused what another one stored")
}

func trySplitBrain(t *testing.T) bool {
	a := newProxiedCluster(t)
	own, former := a.writeOwnerRecords(4)
	a.setIsolated(former, true)
	a.send(former, fencedMessage("log.1.run.lost", 1, own[1]))
	a.send(former, fencedMessage("log.2.run.lost", 2, own[2]), fencedMessage("log.2.run.lost", 2, own[2]))
	leader := a.waitForLeader(former)
	third := 3 - former - leader
	for _, vp := range []int{3, 4} { // the former leader does not see these writes
		own[vp] = a.nextAck(a.send(leader, conditionalMessage(fmt.Sprint("own.", vp), own[vp]))).Seq
	}
	a.setLinkPaused(third, leader, true)
	asked := map[int]*nats.Subscription{}
	for vp := 1; vp <= 4; vp++ {
		msgs := []*nats.Msg{fencedMessage(fmt.Sprintf("log.%d.run.a", vp), vp, own[vp])}
		if vp%2 == 0 {
			msgs = append(msgs, fencedMessage(fmt.Sprintf("log.%d.run.b", vp), vp, own[vp]))
		}
		asked[vp] = a.send(third, msgs...)
	}
	a.setLinkPaused(third, former, false)
	for vp, want := range map[int]int{1: codeStillInFlight, 2: codeStillInFlight, 3: codeWrongLastSequence, 4: codeWrongLastSequence} {
		m, err := asked[vp].NextMsg(20 * time.Millisecond)
		for err != nil && a.isLeader(former) {
			m, err = asked[vp].NextMsg(20 * time.Millisecond)
		}
		if err != nil {
			return false
		}
		if code := parsePubAck(t, m.Data).code(); code != want {
			t.Errorf("partition %d: the former leader answers %d, want %d", vp, code, want)
		}
	}
	a.setLinkPaused(third, leader, false)
	for vp, sub := range asked {
		if answer := a.nextAck(sub); answer.code() != 0 {
			t.Errorf("partition %d: the second answer is %+v", vp, answer.Error)
		}
	}
	a.setIsolated(former, false)
	a.waitUntilWritable()
	for subject, want := range map[string]int{"log.*.run.a": 4, "log.*.run.b": 2, "log.*.run.lost": 0} {
		waitForMessageCount(t, a.log, want, subject)
	}
	return true
}

// writeOwnerRecords stores owner records for partitions 1 to n, and returns their
// sequences and the leader.
func (a *proxiedCluster) writeOwnerRecords(n int) (own map[int]uint64, leader int) {
	own = map[int]uint64{}
	for vp := 1; vp <= n; vp++ {
		own[vp] = requestAck(a.t, a.conns[0], newMessage(fmt.Sprint("own.", vp), "me")).Seq
	}
	a.waitUntilWritable()
	return own, a.waitForLeader(-1)
}

// waitUntilWritable waits until a message can be stored through every server.
func (a *proxiedCluster) waitUntilWritable() {
	a.t.Helper()
	for _, nc := range a.conns {
		eventually(a.t, "a message is stored", func() error {
			reply, err := nc.RequestMsg(newMessage("log.after", ""), time.Second)
			if err != nil {
				return err
			}
			if answer := parsePubAck(a.t, reply.Data); answer.code() != 0 {
				return errors.New(answer.Error.Description)
			}
			return nil
		})
	}
}
