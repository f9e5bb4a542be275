package journal

import (
	"fmt"
	"testing"
)

// The server counts subjects before it lists some of them, so the list can be longer
// than the count. This is a regression test: when several engines started together,
// the difference underflowed and they waited forever for about 2^64 records.
func TestRecordSubjects_DoesNotUnderflow(t *testing.T) {
	owners := map[string]uint64{}
	for vp := range 256 {
		owners[fmt.Sprint("penstock.own.", vp)] = 1
	}
	for all, want := range map[uint64]uint64{300: 44, 256: 0, 200: 0} {
		if got := (streamState{NumSubjects: all, Subjects: owners}).recordSubjects(); got != want {
			t.Errorf("of %d subjects %d have records, want %d", all, got, want)
		}
	}
}
