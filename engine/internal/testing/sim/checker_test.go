package sim

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// logEntry is a decoded message from the LOG stream.
type logEntry struct {
	seq         uint64
	partitionID int
	owner       string // for an owner record, the engine that wrote it
	rec         *record.Record
	hash        string
	data        []byte
	state       any
	observedAt  time.Time // the entry was stored no later than this time
}

func (e *logEntry) String() string {
	if e.rec == nil {
		return fmt.Sprintf("sequence %d: owner record of %s for partition %d", e.seq, e.owner, e.partitionID)
	}
	return fmt.Sprintf("sequence %d: %s %s, version %d, %s %s by %s, written by %s", e.seq, e.rec.Aggregate, e.rec.ID, e.rec.V, e.rec.In.Kind,
		e.rec.In.ID, e.rec.In.By, e.rec.Engine)
}

// isProbe reports whether a message in the LOG stream is a probe, which belongs to no
// partition.
func isProbe(m fakejs.Stored) bool { return journal.IsProbe(journal.Entry{Subject: m.Subject}) }

// decodeLogEntry parses a message from the LOG stream.
func decodeLogEntry(m fakejs.Stored) (*logEntry, error) {
	e := &logEntry{seq: m.Seq, data: m.Data, hash: record.Hash(m.Data)}
	if _, err := fmt.Sscanf(m.Subject, "penstock.own.%d", &e.partitionID); err == nil {
		e.owner, _, _ = strings.Cut(string(m.Data), " ")
		return e, nil
	}
	if _, err := fmt.Sscanf(m.Subject, "penstock.log.%d.", &e.partitionID); err != nil {
		return nil, fmt.Errorf("sequence %d: subject %s is nobody's", m.Seq, m.Subject)
	}
	r, err := record.Decode(m.Data)
	if err != nil {
		return nil, err
	}
	if events.LogSubject(r.Aggregate, r.ID) != m.Subject {
		return nil, fmt.Errorf("sequence %d: the record of %s %s lies at %s", m.Seq, r.Aggregate, r.ID, m.Subject)
	}
	e.rec = r
	switch r.Aggregate {
	case record.Run:
		e.state, err = run.Load(r.State)
	case record.Environment:
		e.state, err = env.LoadEnvironment(r.State)
	}
	return e, err
}

// commandResponse is a command and the response that it received.
type commandResponse struct {
	agg, id string
	in      record.Input
	answer  events.Answer
}

// observedState holds what the checker knows about LOG so far, and the responses
// that clients received.
type observedState struct {
	owners             map[int]*logEntry          // last owner record by partition
	histories          map[[2]string][]*logEntry  // records by aggregate
	applyCounts        map[string]int             // number of times each input was applied
	grantedWorkers     map[string]map[string]bool // by task ID: the workers that the records show were granted the task
	timerFireCounts    map[string]int
	grants             map[string]map[int64]string // run ID by environment and lock grant number
	issuedTasks        map[string]*events.Task     // by ID
	uncheckedResponses []commandResponse
	requestedRuns      map[string]bool            // by run ID: whether the start request was acknowledged
	ackedEvents        map[string]bool            // acknowledged events, by the ID of the event's record
	notifiedWorkers    map[string]map[string]bool // by task: workers that were told that they hold it
	target             *target
	cats               *catalogs
	damagedPartitions  map[int]bool         // partitions that lost acknowledged data
	lostRecords        []*logEntry          // records lost in a power cut
	mustStop           map[int]string       // partitions whose loss is evident from a checkpoint or the audit log, with the reason
	runsWithLostTask   map[string]bool      // runs whose task message was lost, which wait until a user ends them
	stopped            map[int]error        // at the end: partitions that are stopped, or that verification would stop
	now                time.Time            // time of the last check
	currentLog         map[uint64]*logEntry // the entries now in LOG, by sequence
	auditedHashes      map[uint64]string    // hashes of the records in the audit log, by sequence
	audit              *auditResult         // result of the final audit log verification
}

// auditResult is the outcome of verifying the audit log.
type auditResult struct {
	problems []string
	err      error
}

func newObservedState(g *target, c *catalogs) *observedState {
	return &observedState{owners: map[int]*logEntry{}, histories: map[[2]string][]*logEntry{}, applyCounts: map[string]int{}, grantedWorkers: map[string]map[string]bool{},
		timerFireCounts: map[string]int{}, grants: map[string]map[int64]string{}, issuedTasks: map[string]*events.Task{}, requestedRuns: map[string]bool{},
		ackedEvents: map[string]bool{}, notifiedWorkers: map[string]map[string]bool{}, damagedPartitions: map[int]bool{}, mustStop: map[int]string{}, runsWithLostTask: map[string]bool{}, currentLog: map[uint64]*logEntry{}, auditedHashes: map[uint64]string{}, target: g, cats: c}
}

func (t *observedState) recordsOf(agg, id string) []*logEntry { return t.histories[[2]string{agg, id}] }

// previousRecord returns the latest entry of e's aggregate. e must not have been
// added yet.
func (t *observedState) previousRecord(e *logEntry) *logEntry {
	life := t.recordsOf(e.rec.Aggregate, e.rec.ID)
	if len(life) == 0 {
		return nil
	}
	return life[len(life)-1]
}

func (t *observedState) runIDs() []string {
	var ids []string
	for k := range t.histories {
		if k[0] == record.Run && !t.damagedPartitions[events.Partition(k[0], k[1])] {
			ids = append(ids, k[1])
		}
	}
	slices.Sort(ids)
	return ids
}

func (t *observedState) runState(id string) *run.State {
	life := t.recordsOf(record.Run, id)
	if len(life) == 0 {
		return nil
	}
	s, _ := life[len(life)-1].state.(*run.State)
	return s
}

// checkAndAdd runs all invariants on the next LOG entry and records it.
func (t *observedState) checkAndAdd(e *logEntry) error {
	if t.damagedPartitions[e.partitionID] {
		t.addEntry(e)
		return nil
	}
	for _, c := range invariants {
		if c.onEntry == nil {
			continue
		}
		if err := c.onEntry(t, e); err != nil {
			return fmt.Errorf("%s, %s: %w (%v)", c.id, c.description, err, e)
		}
	}
	t.addEntry(e)
	return nil
}

// addEntry records an entry without checking it.
func (t *observedState) addEntry(e *logEntry) {
	t.currentLog[e.seq] = e
	if e.rec == nil {
		t.owners[e.partitionID] = e
		return
	}
	k := [2]string{e.rec.Aggregate, e.rec.ID}
	t.histories[k] = append(t.histories[k], e)
	for _, task := range e.rec.Tasks {
		t.issuedTasks[task.ID] = task
	}
}

// checkRemoval runs all invariants on an entry that was deleted from LOG.
func (t *observedState) checkRemoval(e *logEntry) error {
	delete(t.currentLog, e.seq)
	if t.damagedPartitions[e.partitionID] {
		return nil
	}
	for _, c := range invariants {
		if c.onRemoval == nil {
			continue
		}
		if err := c.onRemoval(t, e); err != nil {
			return fmt.Errorf("%s, %s: %w (%v)", c.id, c.description, err, e)
		}
	}
	return nil
}

// checkResponses runs all invariants on the responses received since the last call.
func (t *observedState) checkResponses() error {
	for _, a := range t.uncheckedResponses {
		if t.damagedPartitions[events.Partition(a.agg, a.id)] {
			continue
		}
		for _, c := range invariants {
			if c.onResponse == nil {
				continue
			}
			if err := c.onResponse(t, a); err != nil {
				return fmt.Errorf("%s, %s: %w", c.id, c.description, err)
			}
		}
	}
	t.uncheckedResponses = t.uncheckedResponses[:0]
	return nil
}

// checkFinal runs the invariants that apply once the simulation is idle.
func (t *observedState) checkFinal() error {
	for _, c := range invariants {
		if c.atEnd == nil {
			continue
		}
		if err := c.atEnd(t); err != nil {
			return fmt.Errorf("%s, %s: %w", c.id, c.description, err)
		}
	}
	return nil
}

// checker observes a simulation and verifies its invariants.
type checker struct {
	sim          *simulation
	nextLogSeq   uint64
	nextAuditSeq uint64
	removedCount int             // messages removed from LOG so far
	allMessages  []fakejs.Stored // every message that was ever in LOG

	mu           sync.Mutex
	observed     *observedState
	firstErr     error
	newResponses []commandResponse
	recordCount  int
}

func newChecker(w *simulation) *checker {
	return &checker{sim: w, nextLogSeq: 1, nextAuditSeq: 1, observed: newObservedState(w.target, w.cats)}
}

func (b *checker) fail(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.firstErr = cmp.Or(b.firstErr, fmt.Errorf(format, args...))
}

// recordResponse is called for every response that an engine sends.
func (b *checker) recordResponse(agg, id string, in record.Input, a events.Answer) {
	if in.Kind == kindHeartbeat {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.newResponses = append(b.newResponses, commandResponse{agg, id, in, a})
}

// recordUserResponse is called for every response that a user receives.
func (b *checker) recordUserResponse(agg, id string, in record.Input, a events.Answer) {
	b.recordResponse(agg, id, in, a)
}

// recordGrant is called with the response to a worker's start request.
func (b *checker) recordGrant(task *events.Task, worker string, a events.Answer) {
	if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.observed.notifiedWorkers[task.ID] == nil {
		b.observed.notifiedWorkers[task.ID] = map[string]bool{}
	}
	b.observed.notifiedWorkers[task.ID][worker] = true
}

func (b *checker) recordRunRequested(run string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.observed.requestedRuns[run] = false
}

func (b *checker) recordPublishStarted(string) {}

// recordEventAcked is called when an event is acknowledged to its publisher.
func (b *checker) recordEventAcked(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.observed.ackedEvents[record.Derive("event", "acme", "acme", id)] = true
}

// checkNewEntries reads and verifies the latest changes to LOG.
func (b *checker) checkNewEntries() error {
	news := b.sim.server.Messages(events.StreamLog, b.nextLogSeq)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.observed.now = time.Now()
	for _, m := range news {
		if isProbe(m) {
			b.nextLogSeq = m.Seq + 1
			continue
		}
		e, err := decodeLogEntry(m)
		if err == nil {
			e.observedAt = time.Now()
			b.countRareEvents(e)
			err = b.observed.checkAndAdd(e)
			b.allMessages = append(b.allMessages, m)
		}
		if err != nil {
			return err
		}
		b.nextLogSeq = m.Seq + 1
		b.recordCount++
	}
	if err := b.checkRemovals(); err != nil {
		return err
	}
	b.observed.uncheckedResponses = append(b.observed.uncheckedResponses, b.newResponses...)
	b.newResponses = nil
	return cmp.Or(b.firstErr, b.observed.checkResponses())
}

// checkRemovals verifies the entries that were deleted from LOG since the last call.
func (b *checker) checkRemovals() error {
	removed := b.sim.server.Removed(events.StreamLog)
	if removed == b.removedCount {
		return nil
	}
	b.removedCount = removed
	if err := b.readAudit(); err != nil {
		return err
	}
	lies := map[uint64]bool{}
	for _, m := range b.sim.server.Messages(events.StreamLog, 0) {
		lies[m.Seq] = true
	}
	for _, seq := range sortedKeys(b.observed.currentLog) {
		if lies[seq] {
			continue
		}
		if err := b.observed.checkRemoval(b.observed.currentLog[seq]); err != nil {
			return err
		}
	}
	return nil
}

// readAudit reads the new messages in the audit log.
func (b *checker) readAudit() error {
	for _, m := range b.sim.server.Messages(events.StreamAudit, b.nextAuditSeq) {
		line, body, _ := bytes.Cut(m.Data, []byte("\n"))
		var h audit.Header
		if err := json.Unmarshal(line, &h); err != nil {
			return err
		}
		if h.Loss != nil {
			maps.DeleteFunc(b.observed.auditedHashes, func(seq uint64, _ string) bool { return seq >= h.Loss.From })
		}
		for _, r := range h.Records {
			b.observed.auditedHashes[r.Seq] = record.Hash(body[:r.Size])
			body = body[r.Size+1:]
		}
		b.nextAuditSeq = m.Seq + 1
	}
	return nil
}

// recordPowerCut records which messages a power cut destroyed, given the streams'
// contents before the cut. Runs and partitions that depend on those messages are
// exempt from later checks.
func (b *checker) recordPowerCut(before map[string][]fakejs.Stored) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t, s := b.observed, b.sim.server
	gone := func(name string) []fakejs.Stored {
		last := s.Last(name)
		return slices.DeleteFunc(before[name], func(m fakejs.Stored) bool { return m.Seq <= last })
	}
	for _, m := range gone(events.StreamIngress) {
		var e events.Event
		if err := json.Unmarshal(m.Data, &e); err == nil {
			delete(t.ackedEvents, record.Derive("event", "acme", e.Source, e.ID))
		}
	}
	for _, m := range gone(events.StreamTasks) {
		var task events.Task
		if err := json.Unmarshal(m.Data, &task); err == nil {
			t.runsWithLostTask[task.Run] = true
		}
	}
	b.nextAuditSeq = 1
	clear(t.auditedHashes)
	b.firstErr = cmp.Or(b.firstErr, b.readAudit())
	for _, m := range gone(events.StreamLog) {
		e := t.currentLog[m.Seq]
		if delete(t.currentLog, m.Seq); e == nil {
			continue // the checker never saw this entry, so no client was told about it
		}
		if t.damagedPartitions[e.partitionID] = true; e.rec != nil {
			t.lostRecords = append(t.lostRecords, e)
			k := [2]string{e.rec.Aggregate, e.rec.ID}
			t.histories[k] = slices.DeleteFunc(t.histories[k], func(x *logEntry) bool { return x == e })
		}
		b.sim.countCoverage("lost messages of LOG")
	}
	for _, m := range s.Messages(events.StreamLog, 0) { // removed messages may have reappeared
		if e, err := decodeLogEntry(m); err == nil && t.currentLog[m.Seq] == nil && m.Seq < b.nextLogSeq {
			e.observedAt = m.At
			t.currentLog[m.Seq] = e
		}
	}
	b.updateMustStop()
	b.nextLogSeq, b.removedCount = s.Last(events.StreamLog)+1, s.Removed(events.StreamLog)
}

// updateMustStop finds the partitions whose loss, in this power cut or an earlier
// one, is evident from a checkpoint or the audit log.
func (b *checker) updateMustStop() {
	t := b.observed
	known := map[int]partition.Checkpoint{}
	for _, m := range b.sim.server.Messages(events.StreamCkpt, 0) {
		var vp int
		var c partition.Checkpoint
		if _, err := fmt.Sscanf(m.Subject, "penstock.ckpt.%d", &vp); err == nil && json.Unmarshal(m.Data, &c) == nil {
			known[vp] = c
		}
	}
	clear(t.mustStop)
	for _, e := range t.lostRecords {
		if there := t.currentLog[e.seq]; there != nil && there.hash == e.hash {
			continue
		}
		switch {
		case known[e.partitionID].Last == e.seq && known[e.partitionID].Hash == e.hash:
			t.mustStop[e.partitionID] = fmt.Sprintf("its checkpoint knows what is lost: %v", e)
		case t.auditedHashes[e.seq] == e.hash:
			t.mustStop[e.partitionID] = fmt.Sprintf("the audit log has what is lost: %v", e)
		}
	}
}

// countRareEvents tallies occurrences that not every simulation covers.
func (b *checker) countRareEvents(e *logEntry) {
	if e.rec == nil || e.rec.Answer.Status != events.StatusApplied {
		return
	}
	switch {
	case e.rec.Aggregate == record.Run && e.rec.In.Kind == record.InSignal:
		b.sim.countCoverage("event heard by a waiting run")
	case e.rec.Aggregate == record.Event && len(e.rec.In.Listening) > 0:
		b.sim.countCoverage("event with listeners")
	}
}

// pickActiveRun returns an unfinished run, or "" if there is none.
func (b *checker) pickActiveRun(n int) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var ids []string
	for _, id := range b.observed.runIDs() {
		if !b.observed.runState(id).Done() {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return ""
	}
	return ids[n%len(ids)]
}

// pickRunAwaitingApproval returns a run with a pending approval, if there is one.
func (b *checker) pickRunAwaitingApproval(n int) (string, *run.State) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var ids []string
	for _, id := range b.observed.runIDs() {
		if b.observed.runState(id).Open != nil {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return "", nil
	}
	id := ids[n%len(ids)]
	return id, b.observed.runState(id)
}

// checkSettled returns an error if any work is still outstanding.
func (b *checker) checkSettled() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.observed.checkLiveness()
}

// checkFinal runs the end-of-simulation checks.
func (b *checker) checkFinal() error {
	found, stopped := b.sim.verifyAuditLog(), b.sim.stoppedPartitions()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.observed.audit, b.observed.stopped = found, stopped
	return cmp.Or(b.firstErr, b.readAudit(), b.observed.checkFinal())
}

// checkLiveness returns an error if a run has neither ended nor is waiting for a
// user, or if an acknowledged event was not processed.
func (t *observedState) checkLiveness() error {
	for _, id := range t.runIDs() {
		s := t.runState(id)
		if s.Done() || t.runsWithLostTask[id] {
			continue
		}
		d, err := t.loadDefinitions(s.Catalog, t.cats.Current().Digest, s.Workflow)
		if err != nil {
			return err
		}
		why := run.Why(d, s, s.Now)
		if !slices.ContainsFunc(why, func(r events.WaitReason) bool { return needsUserAction(t, r) }) {
			return fmt.Errorf("run %s neither ends nor waits for people: %s", id, formatWaitReasons(why))
		}
	}
	for id := range t.ackedEvents {
		if len(t.recordsOf(record.Event, id)) == 0 && !t.damagedPartitions[events.Partition(record.Event, id)] {
			return fmt.Errorf("an event that was acknowledged has no record: %s", id)
		}
	}
	return nil
}

// checkOldRecordsRemoved returns an error if LOG still has older records of a run
// that ended long ago. A run's last record stays so that users can find the run, and
// damaged partitions are exempt.
func (b *checker) checkOldRecordsRemoved() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, seq := range sortedKeys(b.observed.currentLog) {
		e := b.observed.currentLog[seq]
		if e.rec == nil || e.rec.Aggregate != record.Run || b.observed.damagedPartitions[e.partitionID] {
			continue
		}
		s := b.observed.runState(e.rec.ID)
		life := b.observed.recordsOf(record.Run, e.rec.ID)
		if e != life[len(life)-1] && s.Done() && s.Idle() && time.Since(life[len(life)-1].observedAt) > lastRecordRetention {
			return fmt.Errorf("I16, what is over is removed: it is still there: %v", e)
		}
	}
	return nil
}

// needsUserAction reports whether a wait depends on a user, directly or through
// another run.
func needsUserAction(t *observedState, r events.WaitReason) bool {
	switch r.What {
	case "approval", "held", "paused", "lock", "key", "child":
		return true
	}
	return false
}

func formatWaitReasons(why []events.WaitReason) string {
	var all []string
	for _, r := range why {
		all = append(all, r.What+": "+r.Summary)
	}
	return strings.Join(all, "; ")
}

func (t *observedState) loadDefinitions(started, active, workflow string) (run.Definitions, error) {
	pinned, err := t.cats.ByDigest(started)
	if err != nil {
		return run.Definitions{}, err
	}
	now, err := t.cats.ByDigest(active)
	if err != nil {
		return run.Definitions{}, err
	}
	if pinned.Workflows[workflow] == nil {
		return run.Definitions{}, errors.New("there is no workflow " + workflow)
	}
	return run.Definitions{Workflow: pinned.Workflows[workflow], Kinds: pinned.Kinds, Now: now}, nil
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
