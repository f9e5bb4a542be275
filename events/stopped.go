package events

import (
	"fmt"
	"slices"
	"strings"
)

// Cause returns the reason that the partition stopped, without the prefixes that its
// checkpoint stores with the reason. No other function parses those prefixes. A
// current server already removes them, so a client needs Cause only for the
// responses of an older server.
func (p StoppedPartition) Cause() string {
	reason := strings.TrimPrefix(p.Reason, fmt.Sprintf("partition %d: ", p.Partition))
	return strings.TrimPrefix(reason, "the partition is stopped: ")
}

// StoppedLines describes the stopped partitions with one line per reason, because
// after a restore all of them are stopped for the same reason.
func StoppedLines(list []StoppedPartition) []string {
	var reasons []string
	partitions := map[string][]int{}
	for _, p := range list {
		reason := p.Cause() // an older server sends the reason with its stored prefixes
		if partitions[reason] == nil {
			reasons = append(reasons, reason)
		}
		partitions[reason] = append(partitions[reason], p.Partition)
	}
	lines := make([]string, len(reasons))
	for i, reason := range reasons {
		is := "is"
		if len(partitions[reason]) > 1 {
			is = "are"
		}
		lines[i] = fmt.Sprintf("%s %s stopped: %s", PartitionNames(partitions[reason]), is, reason)
	}
	return lines
}

// PartitionNames formats a list of partitions, such as "partitions 0-2, 7".
func PartitionNames(list []int) string {
	if len(list) == 1 {
		return fmt.Sprint("partition ", list[0])
	}
	list = slices.Sorted(slices.Values(list))
	var ranges []string
	for i := 0; i < len(list); {
		end := i
		for end+1 < len(list) && list[end+1] == list[end]+1 {
			end++
		}
		if end == i {
			ranges = append(ranges, fmt.Sprint(list[i]))
		} else {
			ranges = append(ranges, fmt.Sprintf("%d-%d", list[i], list[end]))
		}
		i = end + 1
	}
	return "partitions " + strings.Join(ranges, ", ")
}
