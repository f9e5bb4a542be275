package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// dockerDiscoveryTimeout is shorter than the engine's timeout, so that an unreachable
// Docker host does not hide the instances of the others.
const dockerDiscoveryTimeout = 10 * time.Second

// serveInstances responds to the engine's requests for the addresses of instances that
// this worker deployed.
func (a *app) serveInstances(ctx context.Context, conn *bus.Conn, t *targetDrivers) {
	err := conn.Answer(ctx, events.TopicInstances, func(request []byte) []byte {
		var q events.ListInstances
		if json.Unmarshal(request, &q) != nil {
			return nil
		}
		list, here := t.local.Instances(q.Environment)
		if !here {
			ctx, cancel := context.WithTimeout(ctx, dockerDiscoveryTimeout)
			defer cancel()
			list, here = t.docker.Instances(ctx, q.Environment)
		}
		if !here {
			return nil
		}
		p, _ := json.Marshal(list) // strings always encode
		return p
	})
	if err != nil && ctx.Err() == nil {
		a.printNote("cannot report the instances on this host for Prometheus discovery: %v", err)
	}
}
