package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// Shape is a template of the messages that one run stores: each record, with the
// tasks and events that it publishes. It is captured from a real run so that the
// baseline stores the same data.
type Shape struct {
	runID string // ID of the captured run, which appears in the messages
	steps []shapeStep
}

type shapeStep struct {
	record []byte
	tasks  []journal.Message // the baseline replaces the subjects of these messages
	events []journal.Message
}

// PerRun counts the messages of a run.
func (s *Shape) PerRun() (c Counts) {
	for _, st := range s.steps {
		c.Records++
		c.Tasks += uint64(len(st.tasks))
		c.Events += uint64(len(st.events))
	}
	return c
}

// Bytes returns the total size of a run's messages, excluding headers.
func (s *Shape) Bytes() (n int) {
	for _, st := range s.steps {
		n += len(st.record)
		for _, list := range [][]journal.Message{st.tasks, st.events} {
			for _, m := range list {
				n += len(m.Data)
			}
		}
	}
	return n
}

// ReadShape reads all messages that a finished run stored, waiting for any that are
// still in flight.
func ReadShape(ctx context.Context, b *broker.Broker, run string) (*Shape, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	s := &Shape{runID: run}
	tasks, outs := 0, 0
	err := scanStream(ctx, b.Engine, events.StreamLog, events.LogSubject(record.Run, run), func(m jetstream.Msg) (bool, error) {
		r, err := record.Decode(m.Data())
		if err != nil {
			return false, err
		}
		tasks, outs = tasks+len(r.Tasks), outs+len(r.Events)
		s.steps = append(s.steps, shapeStep{record: m.Data()})
		return len(s.steps) < 1+Tasks, nil
	})
	if err != nil {
		return nil, err
	}
	err = s.collectMessages(ctx, b.Work, events.StreamTasks, "penstock.task.>", tasks, locateTaskRecord, func(st *shapeStep) *[]journal.Message { return &st.tasks })
	if err != nil {
		return nil, err
	}
	return s, s.collectMessages(ctx, b.Notify, events.StreamOut, "penstock.out.>", outs, locateEventRecord, func(st *shapeStep) *[]journal.Message { return &st.events })
}

// collectMessages reads n messages of the run from stream and adds each to its step.
// locate returns a message's run ID and record version.
func (s *Shape) collectMessages(ctx context.Context, nc *nats.Conn, stream, filter string, n int, locate func([]byte) (string, int64, error), list func(*shapeStep) *[]journal.Message) error {
	return scanStream(ctx, nc, stream, filter, func(m jetstream.Msg) (bool, error) {
		run, v, err := locate(m.Data())
		if err != nil || run != s.runID {
			return true, err
		}
		if v < 1 || v > int64(len(s.steps)) {
			return false, fmt.Errorf("a message in stream %s refers to record %d, but the run has %d records", stream, v, len(s.steps))
		}
		msgs := list(&s.steps[v-1])
		*msgs = append(*msgs, journal.Message{Subject: m.Subject(), Header: stripBatchHeaders(m.Headers()), Data: m.Data()})
		n--
		return n > 0, nil
	})
}

// stripBatchHeaders removes the atomic batch headers from h, because the server
// would reject a copy that has them.
func stripBatchHeaders(h nats.Header) nats.Header {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, "Nats-Batch-") })
	return h
}

func locateTaskRecord(p []byte) (string, int64, error) {
	var t events.Task
	err := json.Unmarshal(p, &t)
	return t.Run, t.Fence.Version, err
}

func locateEventRecord(p []byte) (string, int64, error) {
	var e events.Event
	if err := json.Unmarshal(p, &e); err != nil {
		return "", 0, err
	}
	var h events.Happening
	err := json.Unmarshal(e.Data, &h)
	return h.Run, h.Record, err
}

// scanStream calls visit for the messages of a stream, from the start, until it
// returns false.
func scanStream(ctx context.Context, nc *nats.Conn, stream, filter string, visit func(jetstream.Msg) (bool, error)) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	c, err := js.OrderedConsumer(ctx, stream, jetstream.OrderedConsumerConfig{FilterSubjects: []string{filter}})
	if err != nil {
		return fmt.Errorf("stream %s: %w", stream, err)
	}
	it, err := c.Messages()
	if err != nil {
		return fmt.Errorf("stream %s: %w", stream, err)
	}
	defer it.Stop()
	for {
		m, err := it.Next(jetstream.NextContext(ctx))
		if err != nil {
			return fmt.Errorf("stream %s: %w", stream, err)
		}
		if keepGoing, err := visit(m); err != nil || !keepGoing {
			return err
		}
	}
}

// withRunID returns a copy of p in which id replaces the captured run's ID. The two
// IDs must have the same length.
func (s *Shape) withRunID(id string, p []byte) []byte {
	p = bytes.Clone(p)
	for rest := p; ; {
		i := bytes.Index(rest, []byte(s.runID))
		if i < 0 {
			return p
		}
		copy(rest[i:], id)
		rest = rest[i+len(id):]
	}
}
