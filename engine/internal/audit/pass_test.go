package audit

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/events"
)

// countingLog is a LOG that counts how often it is read.
type countingLog struct {
	filteredLog
	reads int
}

func (c *countingLog) Select(ctx context.Context, filter string, seq uint64, fn func(journal.Entry) error) error {
	c.reads++
	return c.filteredLog.Select(ctx, filter, seq, fn)
}

// One pass finds problems in every partition, and the number of store reads does not
// depend on the number of runs.
func TestEverythingIsVerifiedInOnePass(t *testing.T) {
	l := newLogFixture(t)
	f := newRecordBuilder(t, l)
	f.populate()
	const runs = 40
	for i := range runs {
		f.startRun(fmt.Sprint("r", i))
	}
	l.runUntilCaughtUp(l.newWriter("a"))
	f.startRun("newest")
	lost := f.lastSeq("r7")
	for _, limit := range []int{maxTrackedAggregates, 10} {
		for name, log := range map[string]filteredLog{
			"whole": {l.log, func(journal.Entry) bool { return true }},
			"lost":  {l.log, func(e journal.Entry) bool { return e.Seq != lost }},
		} {
			c := &countingLog{filteredLog: log}
			r, err := (&Verifier{Log: c, Store: l.audit, Definitions: f}).all(t.Context(), limit)
			if err != nil {
				t.Fatal(err)
			}
			if r.Records != runs+8 || r.Aggregates != runs+6 {
				t.Errorf("%s, %d at once: %d records of %d aggregates", name, limit, r.Records, r.Aggregates)
			}
			if name == "whole" && len(r.Problems) > 0 || name == "lost" && (len(r.Problems) != 1 || !strings.Contains(r.Problems[0], "run r7")) {
				t.Errorf("%s, %d at once: %v", name, limit, r.Problems)
			}
			if limit == maxTrackedAggregates && c.reads > 5 || limit < maxTrackedAggregates && c.reads > events.Partitions {
				t.Errorf("%s, %d at once: the store was read %d times", name, limit, c.reads)
			}
		}
	}
}
