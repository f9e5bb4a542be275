// Package journaltest is a conformance suite for journals. The journal must pass it
// on both a real and a fake JetStream server, so that simulation results also apply
// to the real one.
package journaltest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// Harness provides one server that several journals share.
type Harness struct {
	// Open returns a new journal on the server, as another engine would open.
	Open func(t *testing.T) journal.Journal
	// OpenShaky returns a journal whose responses can be dropped. Between mute and heal,
	// its requests arrive but get no response.
	OpenShaky func(t *testing.T) (j journal.Journal, mute, heal func())
	// Restart restarts the server and waits until it responds.
	Restart func(t *testing.T)
	// Fill makes the server reject every record as full until undo is called.
	Fill func(t *testing.T) (undo func())
}

// Run runs the suite, with a new harness for each test.
func Run(t *testing.T, harness func(t *testing.T) Harness) {
	for _, test := range []struct {
		name string
		run  func(*testing.T, Harness)
	}{
		{"AppendStoresRecord", testAppendStoresRecord},
		{"AppendRequiresOwnership", testAppendRequiresOwnership},
		{"OwnAllPartitions", testOwnAllPartitions},
		{"FormerOwnerIsFenced", testFormerOwnerIsFenced},
		{"FormerOwnerBatchIsFenced", testFormerOwnerBatchIsFenced},
		{"FencedPartitionDoesNotAffectOthers", testFencedPartitionDoesNotAffectOthers},
		{"OwnAgainFencesEarlierAppends", testOwnAgainFencesEarlierAppends},
		{"DisownRejectsAppends", testDisownRejectsAppends},
		{"RenewRequiresOwnership", testRenewRequiresOwnership},
		{"AppendPreservesSubjectOrder", testAppendPreservesSubjectOrder},
		{"FailedAppendBlocksQueuedRecords", testFailedAppendBlocksQueuedRecords},
		{"ConcurrentAppends", testConcurrentAppends},
		{"OversizedRecordIsRejected", testOversizedRecordIsRejected},
		{"FullStoreRecovers", testFullStoreRecovers},
		{"LostAckIsUnknownOutcome", testLostAckIsUnknownOutcome},
		{"RestartKeepsAckedRecords", testRestartKeepsAckedRecords},
		{"FromReadsToEnd", testFromReadsToEnd},
		{"FromStopsOnCallbackError", testFromStopsOnCallbackError},
		{"SelectFiltersBySubject", testSelectFiltersBySubject},
		{"ReadPastEndIsLostTail", testReadPastEndIsLostTail},
		{"AtReturnsRecord", testAtReturnsRecord},
		{"TailAcrossRestart", testTailAcrossRestart},
		{"LastPerSubject", testLastPerSubject},
		{"History", testHistory},
		{"CheckpointsAreReplaced", testCheckpointsAreReplaced},
		{"FormerOwnerCheckpointIsFenced", testFormerOwnerCheckpointIsFenced},
		{"CloseFlushesPendingRecords", testCloseFlushesPendingRecords},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			test.run(t, harness(t))
		})
	}
}

// appendResult holds the arguments of an Append callback.
type appendResult struct {
	seq uint64
	err error
}

const testTimeout = 60 * time.Second

// appendAsync appends a record and returns a function that waits for the result.
func appendAsync(j journal.Journal, partitionID int, subject, data string) func(*testing.T) appendResult {
	c := make(chan appendResult, 2)
	j.Append(partitionID, subject, []byte(data), func(seq uint64, err error) { c <- appendResult{seq, err} })
	return func(t *testing.T) appendResult {
		t.Helper()
		select {
		case o := <-c:
			return o
		case <-time.After(testTimeout):
			t.Fatalf("no outcome for %s on %s", data, subject)
			return appendResult{}
		}
	}
}

func mustAppend(t *testing.T, j journal.Journal, partitionID int, subject, data string) uint64 {
	t.Helper()
	o := appendAsync(j, partitionID, subject, data)(t)
	if o.err != nil {
		t.Fatalf("append %s on %s: %v", data, subject, o.err)
	}
	return o.seq
}

func mustOwn(t *testing.T, j journal.Journal, partitionIDs ...int) {
	t.Helper()
	if err := j.Own(t.Context(), partitionIDs, []byte("me")); err != nil {
		t.Fatalf("own %v: %v", partitionIDs, err)
	}
}

func runSubject(partitionID int, id string) string {
	return fmt.Sprintf("penstock.log.%d.run.%s", partitionID, id)
}

func requireErrorIs(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("error is %v, want %v", got, want)
	}
}

func requireLastRecord(t *testing.T, j journal.Journal, subject, data string, seq uint64) {
	t.Helper()
	e, err := j.Last(t.Context(), subject)
	if err != nil {
		t.Fatalf("last of %s: %v", subject, err)
	}
	if e.Seq != seq || string(e.Data) != data || e.Subject != subject || e.Time.IsZero() {
		t.Fatalf("last of %s is %q on %s at %d (%s), want %q at %d", subject, e.Data, e.Subject, e.Seq, e.Time, data, seq)
	}
}

func testAppendStoresRecord(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 3)
	_, err := j.Last(t.Context(), runSubject(3, "a"))
	requireErrorIs(t, err, journal.ErrNotFound)
	one := mustAppend(t, j, 3, runSubject(3, "a"), "one")
	requireLastRecord(t, j, runSubject(3, "a"), "one", one)
	two := mustAppend(t, j, 3, runSubject(3, "a"), "two")
	if two <= one {
		t.Fatalf("sequences %d, then %d", one, two)
	}
	requireLastRecord(t, h.Open(t), runSubject(3, "a"), "two", two)
}

func testAppendRequiresOwnership(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	requireErrorIs(t, appendAsync(j, 2, runSubject(2, "a"), "x")(t).err, journal.ErrFenced)
	if _, owned := j.Fence(2); owned {
		t.Fatal("partition 2 counts as owned")
	}
	if err := j.Own(t.Context(), []int{events.Partitions}, nil); err == nil {
		t.Fatal("a partition that does not exist could be owned")
	}
	requireErrorIs(t, appendAsync(j, -1, runSubject(2, "a"), "x")(t).err, journal.ErrFenced)
}

func testOwnAllPartitions(t *testing.T, h Harness) {
	j := h.Open(t)
	all := make([]int, events.Partitions)
	for vp := range all {
		all[vp] = vp
	}
	mustOwn(t, j, all...)
	for _, vp := range all {
		fence, owned := j.Fence(vp)
		if !owned {
			t.Fatalf("partition %d is not owned", vp)
		}
		requireLastRecord(t, j, events.OwnSubject(vp), "me", fence)
	}
	mustAppend(t, j, 255, runSubject(255, "a"), "x")
}

func testFormerOwnerIsFenced(t *testing.T, h Harness) {
	zombie, next := h.Open(t), h.Open(t)
	mustOwn(t, zombie, 7)
	before := mustAppend(t, zombie, 7, runSubject(7, "a"), "before")
	mustOwn(t, next, 7)
	requireErrorIs(t, appendAsync(zombie, 7, runSubject(7, "a"), "late")(t).err, journal.ErrFenced)
	requireErrorIs(t, appendAsync(zombie, 7, runSubject(7, "new"), "late")(t).err, journal.ErrFenced)
	requireLastRecord(t, next, runSubject(7, "a"), "before", before)
	mustAppend(t, next, 7, runSubject(7, "a"), "after")
}

func testFormerOwnerBatchIsFenced(t *testing.T, h Harness) {
	zombie, next := h.Open(t), h.Open(t)
	mustOwn(t, zombie, 7, 8)
	mustOwn(t, next, 7, 8)
	var outcomes []func(*testing.T) appendResult
	for i := range 300 {
		vp := 7 + i%2
		outcomes = append(outcomes, appendAsync(zombie, vp, runSubject(vp, fmt.Sprint(i)), "late"))
	}
	for _, o := range outcomes {
		requireErrorIs(t, o(t).err, journal.ErrFenced)
	}
	for i := range 300 {
		_, err := next.Last(t.Context(), runSubject(7+i%2, fmt.Sprint(i)))
		requireErrorIs(t, err, journal.ErrNotFound)
	}
}

func testFencedPartitionDoesNotAffectOthers(t *testing.T, h Harness) {
	j, other := h.Open(t), h.Open(t)
	mustOwn(t, j, 1, 2, 3)
	mustOwn(t, other, 2)
	type sent struct {
		vp      int
		subject string
		outcome func(*testing.T) appendResult
	}
	var all []sent
	for i := range 600 {
		vp := 1 + i%3
		s := runSubject(vp, fmt.Sprint(i))
		all = append(all, sent{vp, s, appendAsync(j, vp, s, "x")})
	}
	for _, s := range all {
		o := s.outcome(t)
		if s.vp == 2 {
			requireErrorIs(t, o.err, journal.ErrFenced)
			continue
		}
		if o.err != nil {
			t.Fatalf("%s: %v", s.subject, o.err)
		}
		requireLastRecord(t, j, s.subject, "x", o.seq)
	}
}

func testOwnAgainFencesEarlierAppends(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 5)
	first, _ := j.Fence(5)
	mustOwn(t, j, 5)
	second, _ := j.Fence(5)
	if second <= first {
		t.Fatalf("fence %d after %d", second, first)
	}
	var wg sync.WaitGroup
	var outcomes []func(*testing.T) appendResult
	for i := range 200 {
		outcomes = append(outcomes, appendAsync(j, 5, runSubject(5, fmt.Sprint(i)), "old"))
	}
	wg.Go(func() { mustOwn(t, j, 5) })
	wg.Wait()
	fence, _ := j.Fence(5)
	for i, o := range outcomes {
		switch got := o(t); {
		case got.err == nil && got.seq > fence:
			t.Fatalf("record %d of the earlier fence was stored at %d, behind the fence at %d", i, got.seq, fence)
		case got.err != nil:
			requireErrorIs(t, got.err, journal.ErrFenced)
		}
	}
	mustAppend(t, j, 5, runSubject(5, "a"), "new")
}

func testRenewRequiresOwnership(t *testing.T, h Harness) {
	a, b := h.Open(t), h.Open(t)
	mustOwn(t, a, 1)
	first, _ := a.Fence(1)
	if err := a.Renew(t.Context(), 1, first, []byte("a")); err != nil {
		t.Fatal(err)
	}
	second, owned := a.Fence(1)
	if !owned || second <= first {
		t.Fatalf("fence %d after %d, owned %v", second, first, owned)
	}
	mustAppend(t, a, 1, runSubject(1, "x"), "1")
	mustOwn(t, b, 1)
	requireErrorIs(t, a.Renew(t.Context(), 1, second, []byte("a")), journal.ErrFenced)
	if _, owned := a.Fence(1); owned {
		t.Error("it owns what is another's")
	}
	mustAppend(t, b, 1, runSubject(1, "x"), "2")
}

func testDisownRejectsAppends(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 5, 6)
	j.Disown([]int{5})
	requireErrorIs(t, appendAsync(j, 5, runSubject(5, "a"), "x")(t).err, journal.ErrFenced)
	mustAppend(t, j, 6, runSubject(6, "a"), "x")
}

func testAppendPreservesSubjectOrder(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 0, 1, 2, 3)
	const subjects, each = 40, 50
	var mu sync.Mutex
	seqs := map[string][]uint64{}
	var wg sync.WaitGroup
	for n := range each {
		for s := range subjects {
			vp := s % 4
			wg.Add(1)
			subj := runSubject(vp, fmt.Sprint(s))
			j.Append(vp, subj, fmt.Append(nil, n), func(seq uint64, err error) {
				defer wg.Done()
				if err != nil {
					t.Errorf("%s: %v", subj, err)
				}
				mu.Lock()
				defer mu.Unlock()
				seqs[subj] = append(seqs[subj], seq)
			})
		}
	}
	wg.Wait()
	for s := range subjects {
		subj := runSubject(s%4, fmt.Sprint(s))
		all, err := j.History(t.Context(), subj)
		if err != nil {
			t.Fatal(err)
		}
		if len(all) != each {
			t.Fatalf("%s has %d records, want %d", subj, len(all), each)
		}
		for n, e := range all {
			if string(e.Data) != fmt.Sprint(n) || e.Seq != seqs[subj][n] {
				t.Fatalf("%s: record %d is %q at %d, acknowledged at %d", subj, n, e.Data, e.Seq, seqs[subj][n])
			}
		}
	}
}

func testFailedAppendBlocksQueuedRecords(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	s := runSubject(1, "a")
	big := string(bytes.Repeat([]byte("x"), journal.MaxRecord+1))
	again := make(chan appendResult, 1)
	var outcomes []func(*testing.T) appendResult
	var others []func(*testing.T) appendResult
	hold := make(chan struct{})
	// Block the committer in this callback until all records are queued.
	j.Append(1, runSubject(1, "gate"), []byte("x"), func(uint64, error) { <-hold })
	j.Append(1, s, []byte(big), func(_ uint64, err error) {
		// Append another record from the callback that reports the failure.
		j.Append(1, s, []byte("again"), func(seq uint64, err error) { again <- appendResult{seq, err} })
	})
	for i := range 40 {
		outcomes = append(outcomes, appendAsync(j, 1, s, fmt.Sprint(i)))
		others = append(others, appendAsync(j, 1, runSubject(1, "b"), fmt.Sprint(i)))
	}
	close(hold)
	for _, o := range others {
		if got := o(t); got.err != nil {
			t.Fatal(got.err)
		}
	}
	stored := 0
	for _, o := range outcomes {
		if got := o(t); got.err == nil {
			stored++ // a record succeeds only if it was appended after the failure was reported
		} else if stored > 0 {
			t.Fatalf("a record failed behind one that was stored: %v", got.err)
		}
	}
	select {
	case o := <-again:
		if o.err != nil {
			t.Fatal(o.err)
		}
	case <-time.After(testTimeout):
		t.Fatal("no outcome for the record after the failure")
	}
}

func testConcurrentAppends(t *testing.T, h Harness) {
	j := h.Open(t)
	vps := []int{0, 1, 2, 3, 4, 5, 6, 7}
	mustOwn(t, j, vps...)
	seqs := make([]uint64, 1000)
	var wg sync.WaitGroup
	for i := range seqs {
		wg.Add(1)
		go j.Append(i%8, runSubject(i%8, fmt.Sprint(i)), fmt.Append(nil, i), func(seq uint64, err error) {
			defer wg.Done()
			if err != nil {
				t.Errorf("record %d: %v", i, err)
			}
			seqs[i] = seq
		})
	}
	wg.Wait()
	stored := map[uint64]string{}
	if err := j.From(t.Context(), 0, func(e journal.Entry) error {
		stored[e.Seq] = string(e.Data)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if len(stored) != len(seqs)+len(vps) {
		t.Fatalf("%d records are stored, want %d", len(stored), len(seqs)+len(vps))
	}
	for i, seq := range seqs {
		if stored[seq] != fmt.Sprint(i) {
			t.Fatalf("record %d was acknowledged at %d, where %q is", i, seq, stored[seq])
		}
	}
}

func testOversizedRecordIsRejected(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	o := appendAsync(j, 1, runSubject(1, "a"), string(make([]byte, journal.MaxRecord+1)))(t)
	requireErrorIs(t, o.err, journal.ErrTooLarge)
	mustAppend(t, j, 1, runSubject(1, "a"), string(make([]byte, journal.MaxRecord)))
}

func testFullStoreRecovers(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	before := mustAppend(t, j, 1, runSubject(1, "a"), "before")
	undo := h.Fill(t)
	requireErrorIs(t, appendAsync(j, 1, runSubject(1, "a"), "single")(t).err, journal.ErrFull)
	var outcomes []func(*testing.T) appendResult
	for i := range 100 {
		outcomes = append(outcomes, appendAsync(j, 1, runSubject(1, fmt.Sprint(i)), "batch"))
	}
	for _, o := range outcomes {
		requireErrorIs(t, o(t).err, journal.ErrFull)
	}
	requireLastRecord(t, j, runSubject(1, "a"), "before", before)
	undo()
	mustAppend(t, j, 1, runSubject(1, "a"), "after")
}

func testLostAckIsUnknownOutcome(t *testing.T, h Harness) {
	j, mute, heal := h.OpenShaky(t)
	witness := h.Open(t)
	mustOwn(t, j, 1)
	mustAppend(t, j, 1, runSubject(1, "a"), "before")
	mute()
	var outcomes []func(*testing.T) appendResult
	for i := range 40 {
		outcomes = append(outcomes, appendAsync(j, 1, runSubject(1, fmt.Sprint(i)), "x"))
	}
	unknown := 0
	for _, o := range outcomes {
		switch err := o(t).err; {
		case errors.Is(err, journal.ErrUnknown):
			unknown++
		case err == nil:
			t.Fatal("a record was acknowledged without an answer")
		}
	}
	if unknown == 0 {
		t.Fatal("no outcome was unknown")
	}
	if _, err := witness.Last(t.Context(), runSubject(1, "0")); err != nil {
		t.Fatalf("the record was sent, but: %v", err)
	}
	heal()
	retryUntilSuccess(t, "owning again", func() error { return j.Own(t.Context(), []int{1}, []byte("again")) })
	mustAppend(t, j, 1, runSubject(1, "a"), "after")
}

// retryUntilSuccess calls f until it returns nil.
func retryUntilSuccess(t *testing.T, what string, f func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for {
		err := f()
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func testRestartKeepsAckedRecords(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1, 2)
	want := map[string]uint64{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i := range 500 {
		vp := 1 + i%2
		s := runSubject(vp, fmt.Sprint(i))
		wg.Add(1)
		j.Append(vp, s, []byte(s), func(seq uint64, err error) {
			defer wg.Done()
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				want[s] = seq
			}
		})
	}
	h.Restart(t)
	wg.Wait()
	retryUntilSuccess(t, "owning after the restart", func() error { return j.Own(t.Context(), []int{1, 2}, nil) })
	for s, seq := range want {
		requireLastRecord(t, j, s, s, seq)
	}
	mustAppend(t, j, 1, runSubject(1, "a"), "after")
}

func appendRecords(t *testing.T, j journal.Journal, from, n int) {
	t.Helper()
	for i := from; i < from+n; i++ {
		mustAppend(t, j, 1, runSubject(1, fmt.Sprint(i%7)), fmt.Sprint(i))
	}
}

func testFromReadsToEnd(t *testing.T, h Harness) {
	j := h.Open(t)
	none := 0
	if err := j.From(t.Context(), 0, func(journal.Entry) error { none++; return nil }); err != nil || none != 0 {
		t.Fatalf("%d records of an empty journal, %v", none, err)
	}
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 30)
	for _, start := range []uint64{0, 1, 2, 17, 31, 32} {
		var seqs, want []uint64
		for s := max(start, 1); s <= 31; s++ {
			want = append(want, s)
		}
		err := j.From(t.Context(), start, func(e journal.Entry) error { seqs = append(seqs, e.Seq); return nil })
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, seqs); diff != "" {
			t.Fatalf("from %d (-want +got):\n%s", start, diff)
		}
	}
}

func testSelectFiltersBySubject(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1, 2)
	for i := range 30 {
		mustAppend(t, j, 1+i%2, runSubject(1+i%2, fmt.Sprint("r", i)), fmt.Sprint(i))
	}
	var got []string
	var last uint64
	err := j.Select(t.Context(), "penstock.log.2.>", 10, func(e journal.Entry) error {
		if e.Seq <= last || e.Seq < 10 {
			t.Errorf("sequence %d comes after %d", e.Seq, last)
		}
		last = e.Seq
		got = append(got, string(e.Data))
		return nil
	})
	// Two owner records precede the data records, so record 7 has sequence 10.
	want := []string{"7", "9", "11", "13", "15", "17", "19", "21", "23", "25", "27", "29"}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v %s", err, diff)
	}
	none := func(journal.Entry) error { t.Error("something is given"); return nil }
	if err := j.Select(t.Context(), "penstock.log.3.>", 0, none); err != nil {
		t.Error(err)
	}
	if err := j.Select(t.Context(), "penstock.log.2.>", last+1, none); err != nil {
		t.Error(err)
	}
	stop := errors.New("enough")
	if err := j.Select(t.Context(), "penstock.log.>", 0, func(journal.Entry) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("got %v", err)
	}
}

func testFromStopsOnCallbackError(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 5)
	stop, n := errors.New("stop"), 0
	err := j.From(t.Context(), 0, func(journal.Entry) error {
		if n++; n == 3 {
			return stop
		}
		return nil
	})
	if !errors.Is(err, stop) || n != 3 {
		t.Fatalf("stopped after %d records with %v", n, err)
	}
}

func testReadPastEndIsLostTail(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 3)
	nothing := func(journal.Entry) error { return errors.New("there is nothing to give") }
	requireErrorIs(t, j.From(t.Context(), 6, nothing), journal.ErrLost)
	requireErrorIs(t, j.Tail(t.Context(), 6, nothing), journal.ErrLost)
}

func testAtReturnsRecord(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 3)
	all, err := j.History(t.Context(), "penstock.own.1")
	if err != nil || len(all) != 1 {
		t.Fatalf("%d owner records: %v", len(all), err)
	}
	for seq := uint64(1); seq <= 4; seq++ {
		e, err := j.At(t.Context(), seq)
		if err != nil || e.Seq != seq || seq == 1 && string(e.Data) != string(all[0].Data) {
			t.Errorf("record %d is %+v: %v", seq, e, err)
		}
	}
	_, err = j.At(t.Context(), 5)
	requireErrorIs(t, err, journal.ErrLost)
}

func testTailAcrossRestart(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 20)
	enough := errors.New("enough")
	seen := make(chan uint64, 1000)
	ended := make(chan error, 1)
	go func() {
		next := uint64(5)
		ended <- j.Tail(t.Context(), 5, func(e journal.Entry) error {
			if e.Seq != next {
				return fmt.Errorf("record %d after %d", e.Seq, next-1)
			}
			next++
			seen <- e.Seq
			if string(e.Data) == "end" {
				return enough
			}
			return nil
		})
	}()
	waitForSeq(t, seen, ended, 21)
	appendRecords(t, j, 20, 5)
	waitForSeq(t, seen, ended, 26)
	h.Restart(t)
	// The journal may notice the lost connection late, and appends in flight at that
	// time have an unknown outcome.
	retryUntilSuccess(t, "records after the restart", func() error {
		if err := j.Own(t.Context(), []int{1}, nil); err != nil {
			return err
		}
		for i := range 20 {
			if o := appendAsync(j, 1, runSubject(1, fmt.Sprint(i%7)), fmt.Sprint(25+i))(t); o.err != nil {
				return o.err
			}
		}
		return appendAsync(j, 1, runSubject(1, "a"), "end")(t).err
	})
	select {
	case err := <-ended:
		requireErrorIs(t, err, enough)
	case <-time.After(testTimeout):
		t.Fatal("the tail has not come to the last record")
	}
}

func waitForSeq(t *testing.T, seen chan uint64, ended chan error, seq uint64) {
	t.Helper()
	for {
		select {
		case s := <-seen:
			if s == seq {
				return
			}
		case err := <-ended:
			t.Fatalf("the tail ended: %v", err)
		case <-time.After(testTimeout):
			t.Fatalf("the tail has not come to %d", seq)
		}
	}
}

func testLastPerSubject(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1, 2)
	want := map[string]string{}
	for i := range 60 {
		vp := 1 + i%2
		s := runSubject(vp, fmt.Sprint(i%8))
		mustAppend(t, j, vp, s, fmt.Sprint(i))
		if vp == 2 {
			want[s] = fmt.Sprint(i)
		}
	}
	got := map[string]string{}
	var last uint64
	read := func(e journal.Entry) error {
		if e.Seq <= last {
			return fmt.Errorf("record %d after %d", e.Seq, last)
		}
		last = e.Seq
		got[e.Subject] = string(e.Data)
		return nil
	}
	if err := j.LastPerSubject(t.Context(), []string{"penstock.log.2.>", "penstock.log.78.>"}, read); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("last of each subject (-want +got):\n%s", diff)
	}
	if err := j.LastPerSubject(t.Context(), []string{"penstock.log.77.>", "penstock.log.78.>"}, read); err != nil {
		t.Fatal(err)
	}
	clear(got)
	last = 0
	if err := j.LastPerSubject(t.Context(), []string{"penstock.log.2.>", "penstock.log.1.>"}, read); err != nil || len(got) != 8 {
		t.Fatalf("%d subjects of two partitions, %v", len(got), err)
	}
	clear(got)
	last = 0
	if err := j.LastPerSubject(t.Context(), []string{"penstock.own.*"}, read); err != nil || len(got) != 2 {
		t.Fatalf("%d owner records, %v", len(got), err)
	}
}

func testHistory(t *testing.T, h Harness) {
	j := h.Open(t)
	mustOwn(t, j, 1)
	appendRecords(t, j, 0, 21)
	all, err := j.History(t.Context(), runSubject(1, "2"))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range all {
		got = append(got, string(e.Data))
	}
	if diff := cmp.Diff([]string{"2", "9", "16"}, got); diff != "" {
		t.Fatalf("history (-want +got):\n%s", diff)
	}
	if all, err := j.History(t.Context(), runSubject(1, "nobody")); err != nil || len(all) != 0 {
		t.Fatalf("history of nobody: %v, %v", all, err)
	}
}

func requireCheckpoints(t *testing.T, j journal.Journal, want map[int]string) {
	t.Helper()
	all, err := j.LoadCheckpoints(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got := map[int]string{}
	for vp, data := range all {
		got[vp] = string(data)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("checkpoints (-want +got):\n%s", diff)
	}
}

func testCheckpointsAreReplaced(t *testing.T, h Harness) {
	j := h.Open(t)
	requireCheckpoints(t, j, map[int]string{})
	all, want := map[int][]byte{}, map[int]string{}
	for vp := range events.Partitions {
		all[vp], want[vp] = fmt.Append(nil, "c", vp), fmt.Sprint("c", vp)
	}
	for _, c := range []map[int][]byte{all, {4: []byte("new")}, {5: []byte("x"), 6: []byte("y")}, {5: []byte("z")}} {
		if err := j.Checkpoint(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	want[4], want[5], want[6] = "new", "z", "y"
	requireCheckpoints(t, h.Open(t), want)
	h.Restart(t)
	retryUntilSuccess(t, "reading after the restart", func() error { _, err := j.LoadCheckpoints(t.Context()); return err })
	requireCheckpoints(t, j, want)
}

func testFormerOwnerCheckpointIsFenced(t *testing.T, h Harness) {
	zombie, next := h.Open(t), h.Open(t)
	mustOwn(t, zombie, 1, 2)
	if err := zombie.Checkpoint(t.Context(), map[int][]byte{1: []byte("a"), 2: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	mustOwn(t, next, 1)
	if err := next.Checkpoint(t.Context(), map[int][]byte{1: []byte("b")}); err != nil {
		t.Fatal(err)
	}
	requireErrorIs(t, zombie.Checkpoint(t.Context(), map[int][]byte{1: []byte("late"), 2: []byte("c")}), journal.ErrFenced)
	requireCheckpoints(t, next, map[int]string{1: "b", 2: "c"})
	mustOwn(t, zombie, 1)
	if err := zombie.Checkpoint(t.Context(), map[int][]byte{1: []byte("d")}); err != nil {
		t.Fatalf("the owner's checkpoint: %v", err)
	}
	requireCheckpoints(t, next, map[int]string{1: "d", 2: "c"})
}

func testCloseFlushesPendingRecords(t *testing.T, h Harness) {
	j, witness := h.Open(t), h.Open(t)
	mustOwn(t, j, 1)
	var outcomes []func(*testing.T) appendResult
	for i := range 300 {
		outcomes = append(outcomes, appendAsync(j, 1, runSubject(1, fmt.Sprint(i)), fmt.Sprint(i)))
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := j.Close(ctx); err != nil {
		t.Fatal(err)
	}
	for i, o := range outcomes {
		got := o(t)
		if got.err != nil {
			t.Fatal(got.err)
		}
		requireLastRecord(t, witness, runSubject(1, fmt.Sprint(i)), fmt.Sprint(i), got.seq)
	}
	requireErrorIs(t, appendAsync(j, 1, runSubject(1, "late"), "x")(t).err, journal.ErrClosed)
}
