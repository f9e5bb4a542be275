package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// Definitions defines a workflow whose runs wait 30 days for an approval.
const Definitions = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {approver: {users: [ana, ben]}}
  permissions:
    - {roles: [approver], allow: [run.approve], workflows: ["*"]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: waits}
spec:
  inputs: {note: {type: string}}
  initial: ask
  states:
    ask:
      approval: {quorum: [{role: approver, count: 1}], binds: [inputs.note], expires: 30d}
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: rejected}
`

// Filled summarizes what Fill stored.
type Filled struct {
	Runs  int
	Bytes int64 // total size of the records
	State int   // size of one run's state, in bytes
}

// Fill stores n runs that are waiting for an approval, each with size bytes of
// state. It computes the records with package run and writes them with fencing, as
// an engine does. It then writes checkpoints that mark them all as processed.
func Fill(ctx context.Context, j journal.Journal, n, size int) (Filled, error) {
	f, err := newFiller(j, size)
	if err != nil {
		return Filled{}, err
	}
	partitionIDs := make([]int, events.Partitions)
	for i := range partitionIDs {
		partitionIDs[i] = i
	}
	if err := j.Own(ctx, partitionIDs, []byte("bench")); err != nil {
		return Filled{}, err
	}
	defer j.Disown(partitionIDs)
	numbers := make(chan int)
	var work sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		work.Go(func() {
			for i := range numbers {
				f.storeRun(i)
			}
		})
	}
	for i := 0; i < n && ctx.Err() == nil && !f.failed(); i++ {
		numbers <- i
	}
	close(numbers)
	work.Wait()
	f.pendingAppends.Wait()
	if err := errors.Join(ctx.Err(), f.err); err != nil {
		return Filled{}, err
	}
	return Filled{n, f.bytes, f.stateSize}, j.Checkpoint(ctx, f.encodeCheckpoints())
}

// filler holds the state of one call to Fill.
type filler struct {
	log            journal.Journal
	defs           run.Definitions
	noteLen        int // length of each run's note input
	stateSize      int
	startMillis    int64
	appendSlots    chan struct{} // limits the appends in flight
	pendingAppends sync.WaitGroup

	mu             sync.Mutex
	err            error
	bytes          int64
	lastCheckpoint map[int]partition.Checkpoint
}

func newFiller(j journal.Journal, size int) (*filler, error) {
	set, problems := parse.Files([]parse.File{{Name: "bench.yaml", Content: []byte(Definitions)}})
	if len(problems) > 0 {
		return nil, fmt.Errorf("invalid benchmark definitions: %s", problems[0].Message)
	}
	cat := set.Catalog()
	f := &filler{log: j, defs: run.Definitions{Workflow: cat.Workflows["waits"], Kinds: workflows.ShippedKinds(), Now: cat},
		startMillis: time.Now().UnixMilli(), appendSlots: make(chan struct{}, 20_000), lastCheckpoint: map[int]partition.Checkpoint{}}
	for range 2 { // adjust the length twice, because the state repeats part of the note input
		r, err := f.buildStartRecord(0)
		if err != nil {
			return nil, err
		}
		f.noteLen = max(0, f.noteLen+size-len(r.State))
	}
	r, err := f.buildStartRecord(0)
	if err != nil {
		return nil, err
	}
	f.stateSize = len(r.State)
	return f, nil
}

// randomNote returns an incompressible string, seeded by number.
func randomNote(number, length int) string {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	text := make([]byte, length)
	random := rand.NewPCG(uint64(number), 0)
	for i := range text {
		text[i] = letters[random.Uint64()%uint64(len(letters))]
	}
	return string(text)
}

// buildStartRecord returns the first entry in the log of the run with the given
// number.
func (f *filler) buildStartRecord(number int) (*record.Record, error) {
	id := record.Derive("bench", "waits", number)
	in := record.Input{ID: id, Kind: record.InStart, By: "bench", Admin: true, Start: &record.Start{Run: id, Workflow: "waits", Inputs: record.Values{"note": randomNote(number, f.noteLen)}}}
	at := f.startMillis + int64(number)/50
	t := run.Step(f.defs, nil, 1, in, at)
	if !t.Record || t.State.Status() != run.StatusWaiting {
		return nil, fmt.Errorf("run is not waiting for approval: %s %s", t.Answer.Code, t.Answer.Reason)
	}
	state, err := json.Marshal(t.State)
	return &record.Record{Aggregate: record.Run, ID: id, V: 1, T: at, Summary: new(t.State.Summary()), Catalog: f.defs.Now.Digest, Engine: "bench", Core: run.CoreVersion,
		In: in, Answer: t.Answer, Decisions: t.Decisions, Events: t.Events, Tasks: t.Tasks, State: state}, err
}

func (f *filler) storeRun(number int) {
	r, err := f.buildStartRecord(number)
	if err != nil {
		f.fail(err)
		return
	}
	stored, err := r.Encode()
	if err != nil {
		f.fail(err)
		return
	}
	partitionID := events.Partition(record.Run, r.ID)
	f.appendSlots <- struct{}{}
	f.pendingAppends.Add(1)
	f.log.Append(partitionID, events.LogSubject(record.Run, r.ID), stored, func(seq uint64, err error) {
		defer func() { <-f.appendSlots; f.pendingAppends.Done() }()
		if err != nil {
			f.fail(err)
			return
		}
		f.trackStored(partitionID, seq, stored)
	})
}

func (f *filler) trackStored(partitionID int, seq uint64, stored []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bytes += int64(len(stored))
	if seq > f.lastCheckpoint[partitionID].Seq {
		f.lastCheckpoint[partitionID] = partition.Checkpoint{Seq: seq, Last: seq, Hash: record.Hash(stored)}
	}
}

func (f *filler) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = err
	}
}

func (f *filler) failed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err != nil
}

func (f *filler) encodeCheckpoints() map[int][]byte {
	stored := map[int][]byte{}
	for vp, c := range f.lastCheckpoint {
		stored[vp], _ = json.Marshal(c) // numbers and strings always encode
	}
	return stored
}

// Read times reading and discarding the last record of each aggregate, as fast as
// one client can. This is a lower bound for an engine's startup time.
func Read(ctx context.Context, js jetstream.JetStream, aggregates int) (took time.Duration, err error) {
	began := time.Now()
	createCtx, cancel := context.WithTimeout(ctx, 2*time.Minute) // the server finds the last message of every subject before it responds
	defer cancel()
	c, err := js.CreateConsumer(createCtx, events.StreamLog, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy,
		DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: journal.AllRecords, MemoryStorage: true, InactiveThreshold: time.Minute})
	if err != nil {
		return 0, err
	}
	if got := int(c.CachedInfo().NumPending); got != aggregates {
		return 0, fmt.Errorf("expected %d aggregates, found %d", aggregates, got)
	}
	read, done := 0, make(chan struct{})
	reading, err := c.Consume(func(jetstream.Msg) {
		if read++; read == aggregates {
			close(done)
		}
	}, jetstream.PullMaxMessages(10_000))
	if err != nil {
		return 0, err
	}
	defer reading.Stop()
	select {
	case <-done:
		return time.Since(began), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
