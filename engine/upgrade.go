package engine

import (
	"context"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// upgradeStore raises the store to the data format of this release. Engines of an
// older format could not read this engine's records or act on its messages, so it
// first waits until they have stopped. Until then they can still be restarted.
func (e *Engine) upgradeStore(ctx context.Context) error {
	if err := e.awaitOlderEngines(ctx); err != nil {
		return err
	}
	if err := e.broker.UpgradeFormat(ctx); err != nil {
		return err
	}
	return e.awaitOlderEngines(ctx) // an older engine may have joined just before the format was raised
}

func (e *Engine) awaitOlderEngines(ctx context.Context) error {
	if e.isStandalone() {
		return nil
	}
	kv, err := e.js.engine.KeyValue(ctx, events.BucketLive)
	if err != nil {
		return fmt.Errorf("bucket %s: %w", events.BucketLive, err)
	}
	return cluster.AwaitOlder(ctx, cluster.InBucket(kv), record.FormatVersion, func(instances []string) {
		e.o.Log.Warn("waiting for engines with an older data format to stop; stop or upgrade them to continue",
			"engines", strings.Join(instances, ", "), "format", record.FormatVersion)
	})
}
