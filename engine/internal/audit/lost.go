package audit

import (
	"context"
	"fmt"
	"time"
)

// Lost returns the partitions whose records in LOG are missing or differ from the
// audit log, with the reason that each must stop. It compares LOG with the tail of
// the audit log. It also includes earlier losses that no operator has acknowledged
// by starting an epoch.
func Lost(ctx context.Context, s Store, log Source) (map[int]error, error) {
	lost := map[int]error{}
	err := Scan(ctx, s, Query{Filters: []string{epochFilter}}, func(m *Message) error {
		switch {
		case m.Loss != nil:
			for _, vp := range m.Loss.Partitions {
				lost[vp] = fmt.Errorf("records from sequence %d to %d were lost (audit log message %d), and no administrator has confirmed the loss", m.Loss.From, m.Loss.To, m.Seq())
			}
		case m.Epoch != nil:
			delete(lost, m.Epoch.Partition)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	at, err := findPosition(ctx, s)
	if err != nil {
		return nil, err
	}
	loss, changed, err := compareTail(ctx, s, log, at)
	if err != nil {
		return nil, err
	}
	for vp, err := range changed {
		lost[vp] = err
	}
	if loss != nil {
		for _, vp := range loss.Partitions {
			lost[vp] = loss.err()
		}
	}
	return lost, nil
}

// maxLostAggregates limits how many aggregates an epoch lists.
const maxLostAggregates = 500

// PutEpoch records that a stopped partition is resuming. It returns once that is
// stored.
func PutEpoch(ctx context.Context, s Store, instance string, e Epoch, now time.Time) error {
	if n := len(e.Lost); n > maxLostAggregates {
		e.Lost, e.More = e.Lost[:maxLostAggregates], n-maxLostAggregates
	}
	return appendStandalone(ctx, s, Header{Kind: KindEpoch, Writer: instance, At: now.UnixMilli(), VP: epochVP, Epoch: &e}, now)
}

// err returns the stop reason for a partition affected by the loss.
func (l *Loss) err() error {
	return fmt.Errorf("the newest records were lost: the audit log has records up to sequence %d, but those from %d onward are missing or different in the store", l.To, l.From)
}
