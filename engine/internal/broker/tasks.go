package broker

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// The embedded server acknowledges a task before it is on disk, so a crash or power
// failure can leave the task stream's files torn. The stream is then recreated. Every
// task is in a record, and the engine republishes the pending ones.

// cleanStopFile marks a clean shutdown of the server. It contains the machine's boot
// ID.
const cleanStopFile = "stopped"

// poolKind is the pool and task kind that a task consumer serves.
type poolKind struct{ pool, kind string }

// parseConsumerName parses the name of a task consumer. It returns false for any other
// consumer.
func parseConsumerName(consumer string) (poolKind, bool) {
	first, second, _ := strings.Cut(consumer, "-")
	pool, poolErr := events.Untoken(strings.ReplaceAll(first, "=2D", "-"))
	kind, kindErr := events.Untoken(second)
	return poolKind{pool, kind}, poolErr == nil && kindErr == nil && events.TaskConsumer(pool, kind) == consumer
}

// dropTasksAfterCrash removes the task stream unless the server shut down cleanly since
// the machine booted. It returns the consumers that were removed with it.
func (b *Broker) dropTasksAfterCrash() (consumers []poolKind, err error) {
	path := filepath.Join(b.opts.Dir, cleanStopFile)
	boot, err := os.ReadFile(path)
	if err == nil {
		err = os.Remove(path)
	}
	if err == nil && len(boot) > 0 && string(boot) == bootID() {
		return nil, nil
	}
	dir := filepath.Join(b.opts.Dir, "jetstream", events.AccountWork, "streams", events.StreamTasks)
	list, _ := os.ReadDir(filepath.Join(dir, "obs")) // the consumer directory does not exist at the first start
	for _, e := range list {
		if p, ours := parseConsumerName(e.Name()); ours {
			consumers = append(consumers, p)
		}
	}
	return consumers, os.RemoveAll(dir)
}

// recreateConsumers recreates the consumers that dropTasksAfterCrash removed.
func (b *Broker) recreateConsumers(ctx context.Context) error {
	for _, p := range b.consumers {
		if err := b.EnsureTaskConsumer(ctx, p.pool, p.kind); err != nil {
			return err
		}
	}
	b.consumers = nil
	return nil
}

// markCleanStop records that the server shut down cleanly.
func (b *Broker) markCleanStop() error {
	return os.WriteFile(filepath.Join(b.opts.Dir, cleanStopFile), []byte(bootID()), 0o600)
}

// bootID identifies the current boot of this machine. It is empty if the system does
// not provide one, in which case no shutdown counts as clean.
func bootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id))
}
