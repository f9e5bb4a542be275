package run_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// completedRun returns a finished run with every kind of decision.
func completedRun(t *testing.T) *runFixture {
	w := newRunFixture(t, simCatalogs(t)[0], "road")
	w.startRun("marta", nil)
	do := func(path string, authors bool) {
		task := w.tasks[path][len(w.tasks[path])-1].ID
		w.startAttempt(task, "w1")
		r := resultWithOutputs(events.Succeeded)
		if authors {
			r.Facts["authors"] = []any{"ana@acme.example"}
		}
		w.reportResult(task, "w1", r)
		w.answerAll()
	}
	do("build", true)
	w.grantLock("staging", 1)
	do("verify.test", false)
	do("verify.scan", false)
	do("staging", false)
	do("smoke", false)
	w.submitDecision("1", "ana", events.Approve, events.Decide{Content: w.openApprovalContent()})
	w.submitDecision("2", "li", events.Approve, events.Decide{Content: w.openApprovalContent()})
	w.submitDecision("3", "jonas", events.Approve, events.Decide{Content: w.openApprovalContent()})
	w.grantLock("guarded", 4)
	do("production", false)
	w.grantLock("staging", 9)
	do("finally.1", false)
	if !w.state.Done() || w.state.Outcome != events.Succeeded {
		t.Fatalf("the story does not come to its end: %s %s, waits %+v", w.state.At, w.state.Outcome, w.waitReasons())
	}
	return w
}

func TestVerify_ValidRecords(t *testing.T) {
	w := completedRun(t)
	v := run.Verify(w.id, w.records, w.lookupDefinitions)
	if !v.OK || v.Records != len(w.records) || v.Head != record.Hash(w.records[len(w.records)-1]) || v.Decisions < 10 {
		t.Fatalf("verification: %+v", v)
	}
}

func TestVerify_DetectsMissingOrReorderedRecords(t *testing.T) {
	w := completedRun(t)
	for i := range w.records {
		gone := slices.Delete(slices.Clone(w.records), i, i+1)
		v := run.Verify(w.id, gone, w.lookupDefinitions)
		if last := i == len(w.records)-1; v.OK && !last || last && v.Head == record.Hash(w.records[i]) {
			t.Errorf("record %d was taken out, and nobody noticed", i+1)
		}
		if i > 0 {
			swapped := slices.Clone(w.records)
			swapped[i], swapped[i-1] = swapped[i-1], swapped[i]
			if run.Verify(w.id, swapped, w.lookupDefinitions).OK {
				t.Errorf("records %d and %d were swapped, and nobody noticed", i, i+1)
			}
		}
		if run.Verify(w.id, slices.Insert(slices.Clone(w.records), i, w.records[i]), w.lookupDefinitions).OK {
			t.Errorf("record %d stands there twice, and nobody noticed", i+1)
		}
	}
	if run.Verify("other", w.records, w.lookupDefinitions).OK {
		t.Error("the records of another run verify")
	}
	if run.Verify(w.id, nil, w.lookupDefinitions).OK {
		t.Error("nothing verifies")
	}
}

// jsonLeaf is a scalar in a decoded record, with its path.
type jsonLeaf struct {
	path string
	set  func(any)
	old  any
}

func collectLeaves(path string, v any, set func(any)) (out []jsonLeaf) {
	switch x := v.(type) {
	case map[string]any:
		for _, k := range sortedKeys(x) {
			out = append(out, collectLeaves(path+"."+k, x[k], func(n any) { x[k] = n })...)
		}
		return out
	case []any:
		for i := range x {
			out = append(out, collectLeaves(fmt.Sprintf("%s[%d]", path, i), x[i], func(n any) { x[i] = n })...)
		}
		return out
	}
	return []jsonLeaf{{path, set, v}}
}

// mutateValue returns a different value of the same type.
func mutateValue(v any) any {
	switch x := v.(type) {
	case string:
		return x + "x"
	case bool:
		return !x
	case json.Number:
		if x == "0" { // a JSON number cannot have a leading zero
			return json.Number("1")
		}
		return json.Number(x.String() + "1")
	}
	return "x"
}

func decodeAny(t *testing.T, p []byte) map[string]any {
	t.Helper()
	dec := json.NewDecoder(bytes.NewReader(p))
	dec.UseNumber()
	var m map[string]any
	if err := dec.Decode(&m); err != nil {
		t.Fatal(err)
	}
	return m
}

// TestVerify_DetectsForgedRecord changes one value in one record and recomputes the
// hash chain, as a forger would. The replay must detect the change in the response,
// decisions, events, tasks or state.
func TestVerify_DetectsForgedRecord(t *testing.T) {
	w := completedRun(t)
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		i := rnd.IntN(len(w.records))
		m := decodeAny(t, w.records[i])
		all := slices.DeleteFunc(collectLeaves("", m, nil), func(l jsonLeaf) bool {
			section, _, _ := strings.Cut(strings.TrimPrefix(l.path, "."), ".")
			section, _, _ = strings.Cut(section, "[")
			return !slices.Contains([]string{"v", "id", "agg", "cat", "t", "ans", "dec", "ev", "tasks", "state"}, section)
		})
		l := all[rnd.IntN(len(all))]
		l.set(mutateValue(l.old))
		p, err := json.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if v := run.Verify(w.id, replaceAndRehash(t, w.records, i, p), w.lookupDefinitions); v.OK && (v.OtherCore == 0 || !sentencePath.MatchString(l.path)) {
			t.Fatalf("record %d, %s was changed from %v to %v, and nobody noticed", i+1, l.path, l.old, mutateValue(l.old))
		}
	}
}

// sentencePath matches the paths of the human-readable text in a record, which
// another release may word differently.
var sentencePath = regexp.MustCompile(`\.(reason|message|text|authorsOf|missing\[\d+\]|why\[.*)$`)

// replaceAndRehash replaces record i with p and updates the hashes in the later
// records.
func replaceAndRehash(t *testing.T, stored [][]byte, i int, p []byte) [][]byte {
	t.Helper()
	out := slices.Clone(stored)
	out[i] = p
	for j := i + 1; j < len(out); j++ {
		old, head := record.Hash(stored[j-1]), record.Hash(out[j-1])
		out[j] = bytes.Replace(out[j], []byte(old), []byte(head), 1)
	}
	return out
}

// TestVerify_DetectsChangedByte changes one byte anywhere. Either the chain must
// break, or the head must differ from the known one.
func TestVerify_DetectsChangedByte(t *testing.T) {
	w := completedRun(t)
	head := run.Verify(w.id, w.records, w.lookupDefinitions).Head
	rnd := rand.New(rand.NewPCG(1, 3))
	for range 60 {
		i := rnd.IntN(len(w.records))
		p := bytes.Clone(w.records[i])
		p[rnd.IntN(len(p))] ^= byte(1 + rnd.IntN(255))
		forged := slices.Clone(w.records)
		forged[i] = p
		if v := run.Verify(w.id, forged, w.lookupDefinitions); v.OK && (i < len(w.records)-1 || v.Head == head) {
			t.Fatalf("a byte of record %d was changed, and nobody noticed", i+1)
		}
	}
}

func TestVerify_LargeNumbers(t *testing.T) {
	w := newRunFixture(t, simCatalogs(t)[0], "cross")
	w.startRun("marta", nil)
	w.answerAll()
	w.grantLock("production", 1<<60+1)
	task := w.tasks["both.b"][0].ID
	w.startAttempt(task, "w1")
	r := resultWithOutputs(events.Succeeded)
	r.Outputs["size"], r.Outputs["ratio"] = 9007199254740991, 1e300
	w.reportResult(task, "w1", r)
	w.verifyRecords()
}

func TestVerify_ToleratesOtherCoreVersions(t *testing.T) {
	w := completedRun(t)
	for _, core := range []int{0, run.CoreVersion - 1, run.CoreVersion, run.CoreVersion + 1} {
		r, err := record.Decode(w.records[1])
		if err != nil {
			t.Fatal(err)
		}
		r.Core, r.Answer.Code = core, "other"
		p, err := r.Encode()
		if err != nil {
			t.Fatal(err)
		}
		v := run.Verify(w.id, replaceAndRehash(t, w.records, 1, p), w.lookupDefinitions)
		if same := core == run.CoreVersion; v.OK == same || (v.OtherCore == 1) == same {
			t.Errorf("version %d: %+v", core, v)
		}
	}
}

func TestVerify_CountsRewordedRecordsWithoutANewCoreVersion(t *testing.T) {
	w := completedRun(t)
	const today, earlier = "must approve", "has to approve"
	var reworded [][]byte
	count := 0
	for i, p := range w.records {
		if bytes.Contains(p, []byte(today)) {
			count++
			p = bytes.ReplaceAll(p, []byte(today), []byte(earlier))
		}
		if i > 0 {
			p = bytes.Replace(p, []byte(record.Hash(w.records[i-1])), []byte(record.Hash(reworded[i-1])), 1)
		}
		reworded = append(reworded, p)
	}
	// Only one record generates the reworded sentence. The other records copy the
	// sentence from the previous state, so they replay exactly.
	if v := run.Verify(w.id, reworded, w.lookupDefinitions); count == 0 || !v.OK || v.OtherCore != 1 {
		t.Errorf("%d records were reworded: %+v", count, v)
	}
}
