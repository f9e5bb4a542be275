package partition_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/testing/memory"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Injects a fault at the nth write, for every n until no write is hit. The run must
// always finish with the same records.
func TestSurvivesFaultAtEveryWrite(t *testing.T) {
	for name, fault := range map[string]memory.Fault{"stored": memory.UnknownStored, "lost": memory.UnknownLost,
		"late": memory.UnknownLate, "full": memory.Full, "unavailable": memory.Unavailable} {
		t.Run(name, func(t *testing.T) {
			for n := int64(1); ; n++ {
				var count atomic.Int64
				m := memory.New()
				m.Inject(func(subject string, _ []byte) memory.Fault {
					if !strings.HasPrefix(subject, "penstock.log.") && !strings.HasPrefix(subject, "penstock.own.") {
						return memory.None
					}
					if c := count.Add(1); c == n {
						return fault
					}
					return memory.None
				})
				runHandoverScenario(t, m, m.Open(), fmt.Sprintf("%s, write %d", name, n))
				if count.Load() < n {
					if n < 4 {
						t.Fatalf("only %d writes were met", n)
					}
					return
				}
			}
		})
	}
}

// Injects a fault at the nth read, for every n until no read is hit.
func TestSurvivesFaultAtEveryRead(t *testing.T) {
	for n := int64(1); ; n++ {
		var count atomic.Int64
		m := memory.New()
		runHandoverScenario(t, m, &failingReadJournal{m.Open(), func() error {
			if count.Add(1) == n {
				return errors.New("no answer")
			}
			return nil
		}}, fmt.Sprintf("reading %d", n))
		if count.Load() < n {
			if n < 4 {
				t.Fatalf("only %d readings were met", n)
			}
			return
		}
	}
}

// failingReadJournal is a journal whose reads can fail.
type failingReadJournal struct {
	journal.Journal
	injectError func() error
}

func (f *failingReadJournal) Last(ctx context.Context, subject string) (journal.Entry, error) {
	if err := f.injectError(); err != nil {
		return journal.Entry{}, err
	}
	return f.Journal.Last(ctx, subject)
}

func (f *failingReadJournal) LastPerSubject(ctx context.Context, filters []string, fn func(journal.Entry) error) error {
	if err := f.injectError(); err != nil {
		return err
	}
	return f.Journal.LastPerSubject(ctx, filters, fn)
}

func (f *failingReadJournal) LoadCheckpoints(ctx context.Context) (map[int][]byte, error) {
	if err := f.injectError(); err != nil {
		return nil, err
	}
	return f.Journal.LoadCheckpoints(ctx)
}

// runHandoverScenario takes a partition, starts a run, releases the partition, takes
// it again and finishes the run, retrying commands until their response is final.
func runHandoverScenario(t *testing.T, m *memory.Store, j journal.Journal, what string) {
	t.Helper()
	f := &fixture{out: &recordingPublisher{publishedSignal: make(chan struct{}, 1)}}
	f.Owner = partition.New(partition.Options{Journal: j, Catalogs: staticCatalogs{compile(t, definitions)}, Tasks: f.out, Out: f.out, Key: signingKey, Instance: "e", Beat: time.Second, BeatOut: time.Minute})
	defer f.Close(context.Background())
	vp := events.Partition(record.Run, "r1")
	take := func() {
		for err := f.Take(t.Context(), []int{vp}); err != nil; err = f.Take(t.Context(), []int{vp}) {
			if t.Context().Err() != nil {
				return
			}
		}
	}
	final := func(do func() events.Answer) {
		a := do()
		for !a.Final() && t.Context().Err() == nil {
			m.DeliverLate()
			a = do()
		}
		if a.Status != events.StatusApplied && a.Status != events.StatusAlready {
			t.Errorf("%s: answered %+v", what, a)
		}
	}
	take()
	final(func() events.Answer { return f.startRun(t, "r1", "job") })
	if err := f.Release(t.Context(), []int{vp}); err != nil {
		t.Errorf("%s: %v", what, err)
	}
	m.DeliverLate()
	take()
	task := f.waitForTask(t, "r1", 1)
	final(func() events.Answer { return f.startAttempt(t, task, "w") })
	m.DeliverLate()
	final(func() events.Answer { return f.finishAttempt(t, task, "w") })
	m.DeliverLate()
	if s := f.Stopped(); len(s) > 0 {
		t.Errorf("%s: stopped %v", what, s)
	}
	verifyChain(t, m, "r1", 3)
}
