package journal

import (
	"context"

	"github.com/penstock-cd/penstock/events"
)

// Select implements Journal.
func (l *Log) Select(ctx context.Context, filter string, seq uint64, fn func(Entry) error) error {
	return (&reader{l: l, stream: events.StreamLog, filters: []string{filter}, next: seq, fn: fn}).readToEnd(ctx)
}
