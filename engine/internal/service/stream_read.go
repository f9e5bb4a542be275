package service

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxLongPoll is the longest time that a request may wait for new data.
const maxLongPoll = 20 * time.Second

// Limits on one scan of a stream. When a scan reaches a limit, it returns a cursor
// from which the client continues.
const (
	maxScanMessages = 10_000
	maxScanDuration = 5 * time.Second
	scanBatchSize   = 256
	maxPageBytes    = 512 << 10
)

// streamScan describes one bounded read from a stream.
type streamScan struct {
	js     jetstream.JetStream
	stream string
	filter string
	after  uint64
	since  time.Time // start time, if after is 0
	limit  int
	wait   time.Duration
}

// run calls take for each message after p.after until take has accepted p.limit
// messages. If no message is available, it waits for one. It returns the last
// sequence read and whether the scan reached the end of the stream.
func (p streamScan) run(ctx context.Context, take func(jetstream.Msg, uint64) (bool, error)) (next uint64, end bool, err error) {
	if p.after == math.MaxUint64 {
		return p.after, true, nil
	}
	reader := jetstream.ConsumerConfig{FilterSubject: p.filter, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: p.after + 1,
		AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: 2 * maxLongPoll, MemoryStorage: true, Replicas: 1}
	if p.after == 0 && !p.since.IsZero() {
		reader.DeliverPolicy, reader.OptStartSeq, reader.OptStartTime = jetstream.DeliverByStartTimePolicy, 0, &p.since
	}
	cons, err := p.js.CreateConsumer(ctx, p.stream, reader)
	if err != nil {
		return p.after, false, err
	}
	defer func() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer cancel()
		_ = p.js.DeleteConsumer(last, p.stream, cons.CachedInfo().Name) // on failure, the consumer expires by itself
	}()
	next = p.after
	scanned, taken := uint64(0), 0
	began, deadline := time.Now(), time.Now().Add(p.wait)
	for ctx.Err() == nil {
		batch, cancel, err := p.fetchBatch(ctx, cons, scanned, taken, deadline)
		if err != nil {
			return next, false, err
		}
		n := 0
		for m := range batch.Messages() {
			n++
			meta, err := m.Metadata()
			if err == nil && meta.Sequence.Consumer != scanned+1 { // a message was lost in transit
				err = fmt.Errorf("a message from %s was lost in transit; try again", p.stream)
			}
			wanted := false
			if err == nil && taken < p.limit {
				wanted, err = take(m, meta.Sequence.Stream)
			}
			if err != nil || taken >= p.limit {
				cancel()
				return next, false, err
			}
			scanned, next = meta.Sequence.Consumer, meta.Sequence.Stream
			if wanted {
				taken++
			}
		}
		cancel()
		if err := batch.Error(); err != nil && ctx.Err() == nil && !errors.Is(err, context.DeadlineExceeded) {
			return next, false, err
		}
		switch {
		case n == 0 && (taken > 0 || time.Until(deadline) <= 0):
			return next, true, nil
		case n > 0 && (scanned >= maxScanMessages || time.Since(began) > maxScanDuration):
			return next, false, nil
		}
	}
	return next, false, nil
}

// fetchBatch returns the available messages. It waits only if there are none at all.
func (p streamScan) fetchBatch(ctx context.Context, cons jetstream.Consumer, scanned uint64, taken int, deadline time.Time) (jetstream.MessageBatch, context.CancelFunc, error) {
	if wait := time.Until(deadline); taken == 0 && wait > 10*time.Millisecond && cons.CachedInfo().NumPending <= scanned {
		waits, cancel := context.WithTimeout(ctx, wait)
		batch, err := cons.Fetch(1, jetstream.FetchContext(waits))
		return batch, cancel, err
	}
	batch, err := cons.FetchNoWait(scanBatchSize)
	return batch, func() {}, err
}

func clampLongPoll(ms int64) time.Duration {
	return min(time.Duration(ms)*time.Millisecond, maxLongPoll)
}

// acquireLongPoll takes a slot for a request that may wait; release returns it. It
// fails if too many requests are waiting, so that they cannot starve others.
func (s *Service) acquireLongPoll(who Principal, wait time.Duration) (release func(), err error) {
	if wait <= 0 {
		return func() {}, nil
	}
	if release, ok := s.longPolls.tryAcquire(who.Kind + ":" + who.Name); ok {
		return release, nil
	}
	return nil, busyErrorf(1000, "too many requests from %s are waiting for new data (the limit is %d per caller and %d in total); retry later or without waiting", who.Name, maxWaitersPerPrincipal, maxWaitersTotal)
}

func (s *Service) readTaskOutput(ctx context.Context, who Principal, req events.ReadOutput) (*events.Output, error) {
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	done := line.Status == run.StatusDone
	out := events.Output{Chunks: []events.OutputChunk{}, Next: req.After}
	p := streamScan{js: s.workJS, stream: events.StreamOutput, filter: "penstock.output." + events.Token(line.ID) + ".>", after: req.After,
		limit: min(cmp.Or(req.Limit, 200), 1000), wait: clampLongPoll(req.Wait)}
	if done {
		p.wait = 0
	}
	release, err := s.acquireLongPoll(who, p.wait)
	if err != nil {
		return nil, err
	}
	defer release()
	size := 0
	var end bool
	out.Next, end, err = p.run(ctx, func(m jetstream.Msg, _ uint64) (bool, error) {
		tokens := strings.Split(m.Subject(), ".")
		state, err := events.Untoken(tokens[3])
		if err != nil || req.State != "" && state != req.State && !strings.HasPrefix(state, req.State+".") {
			return false, nil
		}
		if size += len(m.Data()); size > maxPageBytes && len(out.Chunks) > 0 {
			return false, errPageFull
		}
		c := events.OutputChunk{State: state}
		c.Task, _ = events.Untoken(tokens[4])
		if err := json.Unmarshal(m.Data(), &c.Chunk); err != nil {
			return false, nil // skip malformed messages
		}
		out.Chunks = append(out.Chunks, c)
		return true, nil
	})
	if errors.Is(err, errPageFull) {
		return &out, nil
	}
	out.Done = done && end && len(out.Chunks) == 0
	if out.Done && req.After == 0 && err == nil {
		out.RemovedAfter, err = s.outputExpiredAfterDays(ctx, line.ID)
	}
	return &out, err
}

// outputExpiredAfterDays returns the retention period in days if a run's output has
// expired, and 0 otherwise.
func (s *Service) outputExpiredAfterDays(ctx context.Context, id string) (days int, err error) {
	st, v, _, err := s.loadRun(ctx, id)
	if err != nil {
		return 0, err
	}
	ended := run.View(st, v).EndedAt
	if ended == nil || time.Since(*ended) < broker.OutputAge {
		return 0, nil
	}
	return int(broker.OutputAge.Hours() / 24), nil
}

// errPageFull stops a scan when the next message would make the page too large.
var errPageFull = errors.New("the page is full")

func (s *Service) readEvents(ctx context.Context, who Principal, req events.ReadEvents) (*events.EventPage, error) {
	if req.End {
		return s.latestEventCursor(ctx)
	}
	if req.Whole {
		return s.readRunEvents(ctx, who, req)
	}
	out := events.EventPage{Events: []events.Event{}}
	p := streamScan{js: s.notifyJS, stream: events.StreamOut, filter: "penstock.out.>", after: req.After,
		limit: min(cmp.Or(req.Limit, 100), 500), wait: clampLongPoll(req.Wait)}
	if line, ok := s.o.Index.Run(req.Run); ok {
		if p.since = line.StartedAt.Add(-maxEventClockSkew); !s.readAccess(who).Event("", line.Workflow) {
			return nil, s.readDeniedError(who, workflows.KindWorkflow, line.Workflow, "events of "+line.Workflow)
		}
	}
	release, err := s.acquireLongPoll(who, p.wait)
	if err != nil {
		return nil, err
	}
	defer release()
	size := 0
	may := s.eventSubjectFilter(who)
	out.Next, _, err = p.run(ctx, func(m jetstream.Msg, seq uint64) (bool, error) {
		if !may(m.Subject()) {
			return false, nil
		}
		var e events.Event
		if err := json.Unmarshal(m.Data(), &e); err != nil || req.Run != "" && e.Subject != req.Run || !events.MatchTypes(req.Types, e.Type) {
			return false, nil
		}
		if size += len(m.Data()); size > maxPageBytes && len(out.Events) > 0 {
			return false, errPageFull
		}
		out.Events, out.Cursors = append(out.Events, e), append(out.Cursors, seq)
		return true, nil
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return &out, err
}

// latestEventCursor returns an empty page with the cursor of the newest event.
func (s *Service) latestEventCursor(ctx context.Context) (*events.EventPage, error) {
	stream, err := s.notifyJS.Stream(ctx, events.StreamOut)
	if err != nil {
		return nil, err
	}
	info, err := stream.Info(ctx)
	if err != nil {
		return nil, err
	}
	return &events.EventPage{Events: []events.Event{}, Next: info.State.LastSeq}, nil
}
