package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// nextFormatJournal simulates the journal of a newer engine, which writes the next
// record format and reads both.
type nextFormatJournal struct{ journal.Journal }

func formatPrefix(form int) []byte { return fmt.Appendf(nil, `{"f":%d,"agg":`, form) }

func replaceFormat(data []byte, from, to int) []byte {
	if rest, ok := bytes.CutPrefix(data, formatPrefix(from)); ok {
		return slices.Concat(formatPrefix(to), rest)
	}
	return data
}

func toCurrentFormat(e journal.Entry) journal.Entry {
	e.Data = replaceFormat(e.Data, record.FormatVersion+1, record.FormatVersion)
	return e
}

func (n nextFormatJournal) Append(vp int, subject string, data []byte, done func(uint64, error)) {
	n.Journal.Append(vp, subject, replaceFormat(data, record.FormatVersion, record.FormatVersion+1), done)
}

func (n nextFormatJournal) Last(ctx context.Context, subject string) (journal.Entry, error) {
	e, err := n.Journal.Last(ctx, subject)
	return toCurrentFormat(e), err
}

func (n nextFormatJournal) At(ctx context.Context, seq uint64) (journal.Entry, error) {
	e, err := n.Journal.At(ctx, seq)
	return toCurrentFormat(e), err
}

func (n nextFormatJournal) History(ctx context.Context, subject string) ([]journal.Entry, error) {
	all, err := n.Journal.History(ctx, subject)
	for i := range all {
		all[i] = toCurrentFormat(all[i])
	}
	return all, err
}

func (n nextFormatJournal) LastPerSubject(ctx context.Context, filters []string, fn func(journal.Entry) error) error {
	return n.Journal.LastPerSubject(ctx, filters, func(e journal.Entry) error { return fn(toCurrentFormat(e)) })
}

func (n nextFormatJournal) From(ctx context.Context, seq uint64, fn func(journal.Entry) error) error {
	return n.Journal.From(ctx, seq, func(e journal.Entry) error { return fn(toCurrentFormat(e)) })
}

func (n nextFormatJournal) Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error {
	return n.Journal.Select(ctx, filter, seq, func(e journal.Entry) error { return fn(toCurrentFormat(e)) })
}

func (n nextFormatJournal) Tail(ctx context.Context, seq uint64, fn func(journal.Entry) error) error {
	return n.Journal.Tail(ctx, seq, func(e journal.Entry) error { return fn(toCurrentFormat(e)) })
}

// nameNotAssigned returns an engine name that never wins a singleton job against the
// others. The older engine must not write the audit log: it would copy unreadable
// records as stored, which the simulated newer version cannot compare.
func nameNotAssigned(singleton string, others ...string) string {
	for i := 0; ; i++ {
		name := fmt.Sprint("old", i)
		alone := func(other string) bool {
			members := []cluster.Member{{Instance: name, Offers: []string{singleton}}, {Instance: other, Offers: []string{singleton}}}
			return cluster.Desired(other, members).Has(singleton)
		}
		if !slices.ContainsFunc(others, func(o string) bool { return !alone(o) }) {
			return name
		}
	}
}

// eventually waits up to a minute for a condition to become true.
func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}

// publishedEvents returns the events that Penstock has published to subscribers.
func (m *testEngine) publishedEvents(t *testing.T) []string {
	t.Helper()
	stream, err := m.js.notify.Stream(t.Context(), events.StreamOut)
	if err != nil {
		t.Fatal(err)
	}
	info, err := stream.Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for seq := info.State.FirstSeq; seq > 0 && seq <= info.State.LastSeq; seq++ {
		if msg, err := stream.GetMsg(t.Context(), seq); err == nil { // skip messages that have been replaced by a later message
			all = append(all, string(msg.Data))
		}
	}
	return all
}

// TestOlderEngine_StopsAtNewerRecords makes an older engine take over partitions
// that newer engines wrote, while one of them is still running, and then hand them
// back.
func TestOlderEngine_StopsAtNewerRecords(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	next := func(e *Engine) {
		e.wrapJournal = func(j journal.Journal) journal.Journal { return nextFormatJournal{j} }
	}
	b, c := startEngineAndWait(t, external, "new1", next), startEngineAndWait(t, external, "new2", next)
	a := startEngineAndWait(t, external, nameNotAssigned(singletonAudit, "new1", "new2"))
	awaitPartitionsShared(t, a, b, c)
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: approvalWorkflowYAML}}}, nil)
	of := map[*testEngine]map[string]int{a: {}, b: {}, c: {}} // run ID → partition, by owning engine
	runs := 0
	for n := 0; runs < 30 || len(of[a]) == 0 || len(of[b]) == 0 || len(of[c]) == 0; n++ {
		var r events.RunView
		[]*testEngine{a, b, c}[n%3].mustRequest(t, events.VerbStart, events.StartRun{ID: fmt.Sprint("s", n), Workflow: "asking"}, &r)
		vp := events.Partition(record.Run, r.ID)
		for _, m := range []*testEngine{a, b, c} {
			if m.owner.Owns(vp) {
				of[m][r.ID] = vp
			}
		}
		runs++
	}

	b.stop()
	if err := <-b.runErr; err != nil {
		t.Error(err)
	}
	awaitPartitionsShared(t, a, c)
	stopped := a.owner.Stopped()
	strange := map[string]bool{} // runs that the older engine cannot read
	for id, vp := range of[b] {
		if !a.owner.Owns(vp) {
			continue
		}
		strange[id] = true
		if why := stopped[vp]; why == nil || !strings.Contains(why.Error(), "upgrade Penstock") {
			t.Errorf("partition %d, which the next version has written to: %v", vp, why)
		}
	}
	if len(strange) == 0 {
		t.Fatalf("none of the %d runs of the engine that left has come to the older one", len(of[b]))
	}
	if len(c.owner.Stopped()) > 0 {
		t.Errorf("the engine of the next version has stopped %v", c.owner.Stopped())
	}
	eventually(t, "subscribers are notified of a stopped partition", func() bool {
		return slices.ContainsFunc(a.publishedEvents(t), func(e string) bool {
			return strings.Contains(e, events.PartitionStopped) && strings.Contains(e, "upgrade Penstock")
		})
	})
	eventually(t, "the other engine reports the stopped partition", func() bool {
		return slices.ContainsFunc(c.serverInfo(t.Context()).Engines, func(e events.EngineInfo) bool {
			return e.Instance == a.o.Instance && len(e.Stopped) == len(stopped)
		})
	})
	cancel := func(m *testEngine, id string) events.Answer {
		body, err := json.Marshal(events.CancelRun{ID: "c" + id, Run: id})
		if err != nil {
			t.Fatal(err)
		}
		return m.svc.Handle(t.Context(), service.Principal{Kind: "admin", Name: "admin", Via: "bus"}, events.VerbCancel, body)
	}
	for _, m := range []*testEngine{a, c} {
		for id := range of[m] { // runs in partitions that are not stopped must still accept commands
			if stopped[events.Partition(record.Run, id)] == nil {
				m.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c" + id, Run: id}, nil)
			}
		}
	}
	for id := range strange {
		for _, m := range []*testEngine{a, c} {
			if answer := cancel(m, id); answer.Code != events.CodeStopped || !strings.Contains(answer.Reason, "upgrade Penstock") {
				t.Errorf("asked of a run that cannot be read, %s answers %+v", m.o.Instance, answer)
			}
		}
	}

	a.stop()
	if err := <-a.runErr; err != nil {
		t.Error(err)
	}
	awaitPartitionsShared(t, c)
	if len(c.owner.Stopped()) > 0 {
		t.Errorf("with the next version everything goes on, but %v", c.owner.Stopped())
	}
	for _, m := range []*testEngine{a, b, c} {
		for id := range of[m] {
			c.mustRequest(t, events.VerbCancel, events.CancelRun{ID: "c" + id, Run: id}, nil)
			c.awaitOutcome(t, id, events.Cancelled)
		}
	}
}

// awaitOutcome waits until a run has finished, and checks its outcome and hash
// chain.
func (m *testEngine) awaitOutcome(t *testing.T, id, outcome string) {
	t.Helper()
	var r events.RunView
	eventually(t, "run "+id+" is done", func() bool {
		m.mustRequest(t, events.VerbGet, events.GetRun{Run: id}, &r)
		return r.Status == "done"
	})
	if r.Outcome != outcome {
		t.Errorf("run %s ended %s, want %s", id, r.Outcome, outcome)
	}
	all, err := m.log.History(t.Context(), events.LogSubject(record.Run, id))
	if err != nil || len(all) == 0 {
		t.Errorf("run %s has %d records: %v", id, len(all), err)
	}
	prev := ""
	for i, e := range all {
		h, err := record.DecodeHead(e.Data)
		if err != nil || h.V != int64(i+1) || h.Prev != prev {
			t.Errorf("run %s, record %d: version %d behind %q, want behind %q; %v", id, i+1, h.V, h.Prev, prev, err)
		}
		prev = record.Hash(e.Data)
	}
}

// TestApply_ConcurrentOnSeveralEngines applies a series of different files on three
// engines at the same time.
func TestApply_ConcurrentOnSeveralEngines(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	members := []*testEngine{startEngineAndWait(t, external, "a"), startEngineAndWait(t, external, "b"), startEngineAndWait(t, external, "c")}
	awaitPartitionsShared(t, members...)
	const each = 6
	file := func(m *testEngine, n int) events.SourceFile {
		name := fmt.Sprintf("asking-%s-%d", m.o.Instance, n)
		return events.SourceFile{Name: name + ".yaml", Content: strings.Replace(approvalWorkflowYAML, "name: asking", "name: "+name, 1)}
	}
	type applyResult struct {
		by     *testEngine
		n      int
		answer events.Answer
	}
	answers := make(chan applyResult)
	for _, m := range members {
		go func() {
			for n := range each {
				body, err := json.Marshal(events.Apply{ID: fmt.Sprint(m.o.Instance, n), Files: []events.SourceFile{file(m, n), {Name: "shared.yaml", Content: strings.Replace(approvalWorkflowYAML, "expires: 1h", fmt.Sprintf("expires: %dh", 1+n), 1)}}})
				if err != nil {
					t.Error(err)
				}
				answers <- applyResult{m, n, m.svc.Handle(t.Context(), service.Principal{Kind: "admin", Name: "admin", Via: "bus"}, events.VerbApply, body)}
			}
		}()
	}
	var taken []string
	for range each * len(members) {
		switch s := <-answers; {
		case s.answer.Status == events.StatusApplied:
			taken = append(taken, strings.TrimSuffix(file(s.by, s.n).Name, ".yaml"))
		case s.answer.Reason == "":
			t.Errorf("%s was answered %+v", file(s.by, s.n).Name, s.answer)
		default:
			t.Logf("%s was not taken, for %s", file(s.by, s.n).Name, s.answer.Reason)
		}
	}
	if len(taken) < each {
		t.Errorf("only %d of %d were taken", len(taken), each*len(members))
	}
	for _, m := range members {
		eventually(t, "the same definitions are active in "+m.o.Instance, func() bool { return m.defs.Current().Digest == members[0].defs.Current().Digest })
		for _, name := range taken {
			if m.defs.Current().Workflows[name] == nil {
				t.Errorf("%s answered applied and is not in force in %s", name, m.o.Instance)
			}
		}
	}
}
