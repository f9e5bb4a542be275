package fakejs

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Stored is a message in a stream.
type Stored struct {
	Seq     uint64
	Subject string
	Header  nats.Header
	Data    []byte
	At      time.Time
}

// Messages returns a stream's messages, starting at sequence from. The caller must
// not modify their data.
func (s *Server) Messages(name string, from uint64) []Stored {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.streams[name]
	if st == nil {
		return nil
	}
	var out []Stored
	for _, m := range st.msgs[st.searchSeq(from):] {
		out = append(out, Stored{m.seq, m.subject, m.header, m.data, m.storedAt})
	}
	return out
}

// Last returns a stream's last sequence.
func (s *Server) Last(name string) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[name]; st != nil {
		return st.lastSeq
	}
	return 0
}

// Removed returns the number of messages removed from a stream.
func (s *Server) Removed(name string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.streams[name]; st != nil {
		return len(st.tombstones)
	}
	return 0
}

// Limit sets a stream's MaxBytes. -1 means no limit.
func (s *Server) Limit(name string, bytes int64) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	if st := s.streams[name]; st != nil {
		st.cfg.MaxBytes = bytes
	}
}

// Fill makes a stream full by setting MaxBytes to its current size.
func (s *Server) Fill(name string) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	if st := s.streams[name]; st != nil {
		st.cfg.MaxBytes = max(st.bytes, 1)
	}
}

// Freeze makes a stream stop responding, as after a write error, until Restart or
// Thaw.
func (s *Server) Freeze(name string) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	if st := s.streams[name]; st != nil {
		st.frozen = true
	}
}

// ForgetWatches silently drops all watches on a bucket, as a server restart does.
func (s *Server) ForgetWatches(bucket string) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	if st := s.streams["KV_"+bucket]; st != nil {
		st.watchers = nil
	}
}

// isolatedLeader is the state of a stream leader that is cut off from its peers. It
// accepts messages without responding, and rejects conditions on subjects that have
// a message in flight.
type isolatedLeader struct {
	uncommitted      []*message
	inFlightSubjects map[string]bool
	inFlightIDs      map[string]bool
}

// hasInFlightID reports whether an uncommitted message has the same ID as m.
func (a *isolatedLeader) hasInFlightID(m *message) bool {
	return a != nil && a.inFlightIDs[m.header.Get(jetstream.MsgIDHeader)]
}

// proposedLastSeq returns the stream's last sequence, including uncommitted
// messages.
func (st *stream) proposedLastSeq() uint64 {
	if st.isolation == nil {
		return st.lastSeq
	}
	return st.lastSeq + uint64(len(st.isolation.uncommitted))
}

func (a *isolatedLeader) accept(msgs ...*message) {
	a.uncommitted = append(a.uncommitted, msgs...)
	for _, m := range msgs {
		a.inFlightSubjects[m.subject] = true
		if id := m.header.Get(jetstream.MsgIDHeader); id != "" {
			a.inFlightIDs[id] = true
		}
		if m.header.Get(jetstream.ExpectedLastSubjSeqHeader) != "" {
			a.inFlightSubjects[cmp.Or(m.header.Get("Nats-Expected-Last-Subject-Sequence-Subject"), m.subject)] = true
		}
	}
}

// CutOff isolates a stream's leader from its peers until Rejoin.
func (s *Server) CutOff(name string) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	if st := s.streams[name]; st != nil && st.isolation == nil {
		st.isolation = &isolatedLeader{inFlightSubjects: map[string]bool{}, inFlightIDs: map[string]bool{}}
	}
}

// Rejoin reconnects a leader that CutOff isolated, and returns the number of its
// uncommitted messages. Those messages are stored now or, if lost is true, discarded
// as if another server had become the leader.
func (s *Server) Rejoin(name string, lost bool) int {
	s.mu.Lock()
	defer s.unlockAndFlush()
	st := s.streams[name]
	if st == nil || st.isolation == nil {
		return 0
	}
	taken := st.isolation.uncommitted
	st.isolation = nil
	if !lost {
		for _, m := range taken {
			s.storeMessage(st, m)
		}
		s.notifyConsumers(st)
	}
	return len(taken)
}

// Restart simulates a server restart. It drops in-memory consumers and the IDs of
// messages that are no longer stored. rollback is the number of recent
// acknowledgments that each durable consumer loses. All clients are disconnected
// until the caller calls Reconnect.
func (s *Server) Restart(rollback int) {
	for _, c := range s.openClients() {
		c.Disconnect()
	}
	s.mu.Lock()
	defer s.unlockAndFlush()
	for _, st := range s.streams {
		st.frozen = false
		st.seenIDs = map[string]dedupeEntry{}
		for _, m := range st.msgs {
			if id := m.header.Get(jetstream.MsgIDHeader); id != "" {
				st.seenIDs[id] = dedupeEntry{m.seq, m.storedAt}
			}
		}
		for name, c := range st.consumers {
			if c.cfg.MemoryStorage || c.cfg.Durable == "" {
				delete(st.consumers, name)
				continue
			}
			s.rollBackAcks(c, rollback)
		}
	}
}

// rollBackAcks undoes a consumer's latest acknowledgments, so that those messages
// are redelivered.
func (s *Server) rollBackAcks(c *consumer, rollback int) {
	c.pulls = nil
	first := c.delivered.Stream
	for seq := range c.pending {
		first = min(first, seq-1)
	}
	floor := c.ackFloor.Stream
	for i := c.stream.searchSeq(floor+1) - 1; i >= 0 && rollback > 0; i-- {
		if c.matchesFilter(c.stream.msgs[i].subject) {
			floor = c.stream.msgs[i].seq - 1
			rollback--
		}
	}
	// Unacknowledged messages keep their deadline. Those whose acknowledgment was lost
	// are redelivered immediately, before newer ones.
	for i := c.stream.searchSeq(floor + 1); i < len(c.stream.msgs) && c.stream.msgs[i].seq <= c.delivered.Stream; i++ {
		if m := c.stream.msgs[i]; c.matchesFilter(m.subject) && c.pending[m.seq] == nil {
			c.pending[m.seq] = &unackedMsg{consumerSeq: c.delivered.Consumer, redeliverAt: s.now(), deliveries: 1}
		}
	}
	c.updateAckFloor()
	s.resetAckTimer(c)
}

// LoseTail drops a stream's last n messages, as a power cut does with lazy sync.
// Their sequences are reused, and messages that were removed after them reappear.
// Use it together with Restart.
func (s *Server) LoseTail(name string, n int) {
	s.mu.Lock()
	defer s.unlockAndFlush()
	st := s.streams[name]
	if st == nil {
		return
	}
	for ; n > 0 && len(st.msgs) > 0; n-- {
		st.lastSeq = st.msgs[len(st.msgs)-1].seq - 1
		st.deleteMessage(st.msgs[len(st.msgs)-1])
	}
	st.restoreRemoved()
	for _, c := range st.consumers {
		c.nextSeq = min(c.nextSeq, st.lastSeq+1)
		c.delivered.Stream, c.ackFloor.Stream = min(c.delivered.Stream, st.lastSeq), min(c.ackFloor.Stream, st.lastSeq)
		for seq := range c.pending {
			if seq > st.lastSeq {
				delete(c.pending, seq)
			}
		}
	}
}

// restoreRemoved puts back the messages whose tombstones were lost.
func (st *stream) restoreRemoved() {
	var back []*message
	st.tombstones = slices.DeleteFunc(st.tombstones, func(r tombstone) bool {
		if r.logPosition > st.lastSeq && r.msg.seq <= st.lastSeq {
			back = append(back, r.msg)
		}
		return r.logPosition > st.lastSeq
	})
	for _, m := range back {
		st.msgs = append(st.msgs, m)
		st.bySubject[m.subject] = append(st.bySubject[m.subject], m)
		st.bytes += m.size()
	}
	bySeq := func(a, b *message) int { return cmp.Compare(a.seq, b.seq) }
	slices.SortFunc(st.msgs, bySeq)
	for _, list := range st.bySubject {
		slices.SortFunc(list, bySeq)
	}
}

// openClients returns the clients that are not closed, in creation order.
func (s *Server) openClients() []*Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = slices.DeleteFunc(s.clients, func(c *Client) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.closed
	})
	return slices.Clone(s.clients)
}

// Reconnect restores all interrupted connections.
func (s *Server) Reconnect() {
	for _, c := range s.openClients() {
		c.Reconnect()
	}
}

// Consumers returns the sorted names of a stream's consumers.
func (s *Server) Consumers(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.streams[name]
	if st == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(st.consumers))
}

// Thaw makes frozen streams respond again without restarting the server.
func (s *Server) Thaw() {
	s.mu.Lock()
	defer s.unlockAndFlush()
	for _, st := range s.streams {
		st.frozen = false
		s.notifyConsumers(st)
	}
}
