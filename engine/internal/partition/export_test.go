package partition

import (
	"context"

	"github.com/penstock-cd/penstock/events"
)

// VerifyOwnership runs the ownership check that follows a process pause.
func (o *Owner) VerifyOwnership() { o.verifyOwnership() }

// Newest returns the newest record of a partition known to be stored.
func (o *Owner) Newest(vp int) Mark { return o.parts[vp].Load().out.last() }

// Start takes over all partitions.
func (o *Owner) Start(ctx context.Context) error {
	vps := make([]int, events.Partitions)
	for i := range vps {
		vps[i] = i
	}
	return o.Take(ctx, vps)
}
