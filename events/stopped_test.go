package events

import (
	"fmt"
	"slices"
	"testing"
)

func TestStoppedLines_GroupsByReason(t *testing.T) {
	var list []StoppedPartition
	for vp := range Partitions {
		reason := "restored"
		if vp == 7 {
			reason = "a record is gone"
		}
		list = append(list, StoppedPartition{Partition: vp, Reason: fmt.Sprintf("partition %d: the partition is stopped: %s", vp, reason)})
	}
	want := []string{"partitions 0-6, 8-255 are stopped: restored", "partition 7 is stopped: a record is gone"}
	if got := StoppedLines(list); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
