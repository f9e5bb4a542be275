package partition

import "regexp"

// replayMismatchPattern matches the verification error for a record whose decision
// replays to a different result. Older versions of Penstock stopped partitions for
// this, even when a definition file had only been renamed.
var replayMismatchPattern = regexp.MustCompile(`: record [0-9]+: (decided again, |it cannot be decided again: |its definitions are not there: |it says that it was made at )`)

// isReplayMismatch reports whether a stop reason is only a replay mismatch, which no
// longer stops a partition. The integrity of the records is verified again while the
// partition runs.
func isReplayMismatch(stop string) bool { return replayMismatchPattern.MatchString(stop) }
