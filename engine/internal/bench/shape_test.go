package bench

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
)

// On a busy machine, the captured run's messages are stored in atomic batches. Their
// batch headers must be removed before the baseline publishes copies.
func TestStripBatchHeaders(t *testing.T) {
	stored := nats.Header{"Content-Type": {"application/json"}, "Nats-Batch-Id": {"a"}, "Nats-Batch-Sequence": {"2"}, "Nats-Batch-Commit": {"1"}}
	if diff := cmp.Diff(nats.Header{"Content-Type": {"application/json"}}, stripBatchHeaders(stored)); diff != "" {
		t.Errorf("headers (-want +got):\n%s", diff)
	}
}
