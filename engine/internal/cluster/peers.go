package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus/funnel"
)

// Owner handles commands and queries for the partitions that this process holds.
// *partition.Owner implements it.
type Owner interface {
	Do(ctx context.Context, agg, id string, in record.Input) events.Answer
	Go(agg, id string, in record.Input, reply func(events.Answer))
	State(ctx context.Context, agg, id string) (state any, v int64, err error)
	Heartbeat(ctx context.Context, hb events.HeartbeatRequest) events.Answer
	Progress(run, task string) string
	Now() int64
	Owns(vp int) bool
}

// PeerOptions configure Peers.
type PeerOptions struct {
	Conn     *nats.Conn // connection to the ENGINE account; nil if there are no other engines
	Instance string
	Owner    Owner
	Code     func(error) string // maps an error from Owner.State to a response code
	Valid    func() bool        // reports whether the lease is valid; nil means always
	Log      *slog.Logger
}

// Peers reaches the owner of any partition: the one in this process, or
// that of another engine over the bus.
//
// An engine serves "penstock.vp.<n>" for each partition that it holds, in the ENGINE
// account. Only engines use that account, and it exports only the API. Every request
// therefore comes from an engine that has already checked the original caller.
//
// While a partition moves between engines, a request may get no response or reach the
// former owner. It is then retried with jittered backoff until the caller's context
// ends or ten seconds have passed, and finally returns busy. Retries are safe because
// commands are deduplicated by ID. Any other response, including busy, comes from the
// owner and is passed through.
//
// An owner checks its lease both before and after handling a request, so that a paused
// engine that may have been taken over does not respond from stale state. A response
// backed by a stored record is valid regardless of who owns the partition by then.
//
// Peers offers the methods of an Owner for all partitions.
type Peers struct {
	o       PeerOptions
	ctx     context.Context
	cancel  context.CancelFunc
	slots   chan struct{}
	answers *funnel.Funnel[nats.Msg]
	work    sync.WaitGroup

	mu   sync.Mutex
	subs map[int]*nats.Subscription // by partition
	all  []*nats.Subscription       // broadcast subscriptions
}

// Timeouts and retry delays for reaching an owner.
const (
	requestTimeout    = 10 * time.Second
	attemptTimeout    = 3 * time.Second
	initialRetryDelay = 20 * time.Millisecond
	maxRetryDelay     = 640 * time.Millisecond
)

// maxConcurrentRequests limits how many requests from other engines are handled at a
// time.
const maxConcurrentRequests = 8192

// NewPeers returns a Peers that serves no partitions yet.
func NewPeers(o PeerOptions) *Peers {
	if o.Valid == nil {
		o.Valid = func() bool { return true }
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	p := &Peers{o: o, slots: make(chan struct{}, maxConcurrentRequests), subs: map[int]*nats.Subscription{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.answers = funnel.New(p.send)
	return p
}

// Subject returns the subject on which a partition's owner serves other engines.
func Subject(vp int) string { return "penstock.vp." + strconv.Itoa(vp) }

// ownsLocally reports whether this process owns a partition under a valid lease.
func (p *Peers) ownsLocally(vp int) bool { return p.o.Owner.Owns(vp) && p.o.Valid() }

// isAuthoritative reports whether a response from the local owner can be trusted.
func (p *Peers) isAuthoritative(a events.Answer) bool {
	return p.o.Conn == nil || a.Code != events.CodeNotOwner && (a.Record > 0 || p.o.Valid())
}

// Now is the logical time of this engine, in milliseconds.
func (p *Peers) Now() int64 { return p.o.Owner.Now() }

// Do sends a command to the owner of an aggregate. A busy response means that the
// command is not known to have been applied; retry it with the same ID.
func (p *Peers) Do(ctx context.Context, agg, id string, in record.Input) events.Answer {
	if p.o.Conn == nil || p.ownsLocally(events.Partition(agg, id)) {
		if a := p.o.Owner.Do(ctx, agg, id, in); p.isAuthoritative(a) {
			return a
		}
	}
	return p.callOwner(ctx, &request{Op: opDo, Aggregate: agg, ID: id, Input: &in}).Answer
}

// Go is the asynchronous form of Do. reply is called once, possibly before Go returns,
// and must not block.
func (p *Peers) Go(ctx context.Context, agg, id string, in record.Input, reply func(events.Answer)) {
	elsewhere := func() { reply(p.callOwner(ctx, &request{Op: opDo, Aggregate: agg, ID: id, Input: &in}).Answer) }
	if p.o.Conn != nil && !p.ownsLocally(events.Partition(agg, id)) {
		go elsewhere()
		return
	}
	p.o.Owner.Go(agg, id, in, func(a events.Answer) {
		if !p.isAuthoritative(a) {
			go elsewhere()
			return
		}
		reply(a)
	})
}

// State returns the state of an aggregate as of its last stored record, or nil if
// there is none. The caller must not modify it.
func (p *Peers) State(ctx context.Context, agg, id string) (state any, v int64, err error) {
	if p.o.Conn == nil || p.ownsLocally(events.Partition(agg, id)) {
		state, v, err = p.o.Owner.State(ctx, agg, id)
		if err == nil && p.isAuthoritative(events.Answer{}) {
			return state, v, nil
		}
		if err != nil {
			if a := p.stateErrorAnswer(err); p.isAuthoritative(a) {
				return nil, 0, &Unanswered{a}
			}
		}
	}
	r := p.callOwner(ctx, &request{Op: opState, Aggregate: agg, ID: id})
	if r.Answer.Status != events.StatusApplied {
		return nil, 0, &Unanswered{r.Answer}
	}
	state, err = loadState(agg, r.State)
	return state, r.V, err
}

// Unanswered is the error returned when an owner could not serve a request.
type Unanswered struct{ Answer events.Answer }

func (e *Unanswered) Error() string { return e.Answer.Reason }

// Heartbeat forwards a worker's heartbeat to the owner of its run.
func (p *Peers) Heartbeat(ctx context.Context, hb events.HeartbeatRequest) events.Answer {
	if p.o.Conn == nil || p.ownsLocally(events.Partition(record.Run, hb.Run)) {
		if a := p.o.Owner.Heartbeat(ctx, hb); p.isAuthoritative(a) {
			return a
		}
	}
	return p.callOwner(ctx, &request{Op: opHeartbeat, Aggregate: record.Run, ID: hb.Run, Beat: &hb}).Answer
}

// Progress returns the latest progress line of each of a run's tasks. It is best
// effort.
func (p *Peers) Progress(ctx context.Context, run string, tasks ...string) map[string]string {
	if len(tasks) == 0 {
		return nil
	}
	if p.o.Conn == nil || p.ownsLocally(events.Partition(record.Run, run)) {
		return p.progress(run, tasks)
	}
	return p.callOwner(ctx, &request{Op: opProgress, Aggregate: record.Run, ID: run, Tasks: tasks}).Progress
}

func (p *Peers) progress(run string, tasks []string) map[string]string {
	lines := make(map[string]string, len(tasks))
	for _, task := range tasks {
		lines[task] = p.o.Owner.Progress(run, task)
	}
	return lines
}

// callOwner sends a request to the owner of its partition, and retries until it gets a
// response or times out.
func (p *Peers) callOwner(ctx context.Context, r *request) *response {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := r.encode(p.o.Conn.MaxPayload())
	if err != nil {
		return &response{Answer: events.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: err.Error()}}
	}
	for wait := initialRetryDelay; ; wait = min(2*wait, maxRetryDelay) {
		got, why := p.tryCall(ctx, r, body)
		if why == nil {
			return got
		}
		// Add jitter, so that callers that failed together do not retry together.
		t := time.NewTimer(wait/2 + rand.N(wait))
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return &response{Answer: events.Answer{Status: events.StatusBusy, Code: events.CodeNotOwner, RetryAfter: 500,
				Reason: fmt.Sprintf("no engine is serving partition %d right now (%v); retry with the same ID", r.partition(), why)}}
		}
	}
}

// tryCall makes one attempt. An error means that the request should be retried.
func (p *Peers) tryCall(ctx context.Context, r *request, body []byte) (*response, error) {
	if p.ownsLocally(r.partition()) {
		return requireOwner(p.serve(ctx, r))
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	m, err := p.o.Conn.RequestWithContext(ctx, Subject(r.partition()), body)
	if err != nil {
		return nil, err
	}
	got, err := decodeResponse(m.Data)
	if wrong := new(versionError); errors.As(err, &wrong) {
		return &response{Answer: events.Answer{Status: events.StatusBusy, Code: events.CodeInternal, Reason: err.Error(), RetryAfter: 5000}}, nil
	}
	if err != nil {
		return nil, err
	}
	return requireOwner(got)
}

func requireOwner(r *response) (*response, error) {
	if r.Answer.Code == events.CodeNotOwner {
		return nil, errors.New(r.Answer.Reason)
	}
	return r, nil
}

// serve handles a request with the local owner.
func (p *Peers) serve(ctx context.Context, r *request) *response {
	out := &response{Format: wireVersion, Answer: events.Answer{Status: events.StatusApplied}}
	switch r.Op {
	case opDo:
		out.Answer = p.o.Owner.Do(ctx, r.Aggregate, r.ID, *r.Input)
	case opHeartbeat:
		out.Answer = p.o.Owner.Heartbeat(ctx, *r.Beat)
	case opProgress:
		out.Progress = p.progress(r.ID, r.Tasks)
	case opState:
		state, v, err := p.o.Owner.State(ctx, r.Aggregate, r.ID)
		if err == nil && state != nil {
			out.V = v
			out.State, err = json.Marshal(state)
		}
		if err != nil {
			out.Answer = p.stateErrorAnswer(err)
		}
	}
	if !p.isAuthoritative(out.Answer) {
		return notOwnerResponse()
	}
	return out
}

// stateErrorAnswer converts an error from Owner.State to a busy response.
func (p *Peers) stateErrorAnswer(err error) events.Answer {
	code := ""
	if p.o.Code != nil {
		code = p.o.Code(err)
	}
	return errorResponse(events.StatusBusy, code, err.Error()).Answer
}

// Serve starts serving other engines' requests for the partitions.
func (p *Peers) Serve(vps ...int) error {
	if p.o.Conn == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, vp := range vps {
		if p.subs[vp] != nil {
			continue
		}
		sub, err := p.o.Conn.Subscribe(Subject(vp), p.handleRequest)
		if err != nil {
			return fmt.Errorf("serve requests from other engines for partition %d: %w", vp, err)
		}
		p.subs[vp] = sub
	}
	return nil
}

// Quit stops serving the partitions. Requests already received still get a response.
func (p *Peers) Quit(vps ...int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, vp := range vps {
		if sub := p.subs[vp]; sub != nil {
			p.unsubscribe(sub)
			delete(p.subs, vp)
		}
	}
}

func (p *Peers) unsubscribe(sub *nats.Subscription) {
	if err := sub.Drain(); err != nil && !errors.Is(err, nats.ErrConnectionClosed) {
		p.o.Log.Warn("could not unsubscribe", "subject", sub.Subject, "error", err)
	}
}

// Close stops serving and waits for in-flight requests.
func (p *Peers) Close() {
	p.mu.Lock()
	for vp, sub := range p.subs {
		p.unsubscribe(sub)
		delete(p.subs, vp)
	}
	for _, sub := range p.all {
		p.unsubscribe(sub)
	}
	p.all = nil
	p.mu.Unlock()
	p.cancel()
	p.work.Wait()
	p.answers.Wait()
}

// handleRequest handles another engine's request without blocking.
func (p *Peers) handleRequest(m *nats.Msg) {
	if m.Reply == "" || p.ctx.Err() != nil {
		return
	}
	select {
	case p.slots <- struct{}{}:
	default:
		p.reply(m, errorResponse(events.StatusBusy, "", "the engine is handling too many requests from other engines"))
		return
	}
	p.work.Go(func() {
		defer func() { <-p.slots }()
		p.reply(m, p.respond(m))
	})
}

func (p *Peers) respond(m *nats.Msg) *response {
	r, err := decodeRequest(m.Data)
	switch {
	case err != nil:
		p.o.Log.Error("rejected a request from another engine", "subject", m.Subject, "reason", err)
		return errorResponse(events.StatusBusy, events.CodeInternal, err.Error())
	case m.Subject != Subject(r.partition()):
		return errorResponse(events.StatusError, events.CodeInternal, fmt.Sprintf("%s %s is not in the partition for subject %s", r.Aggregate, r.ID, m.Subject))
	case !p.ownsLocally(r.partition()):
		return notOwnerResponse()
	}
	ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
	defer cancel()
	return p.serve(ctx, r)
}

// notOwnerResponse is the response of an engine that does not hold the partition.
func notOwnerResponse() *response {
	return errorResponse(events.StatusBusy, events.CodeNotOwner, "the engine that received the request no longer owns the partition")
}

func errorResponse(status, code, reason string) *response {
	return &response{Format: wireVersion, Answer: events.Answer{Status: status, Code: code, Reason: reason, RetryAfter: 500}}
}

func (p *Peers) reply(m *nats.Msg, r *response) {
	data, err := json.Marshal(r)
	if most := p.o.Conn.MaxPayload(); err == nil && int64(len(data)) > most {
		err = fmt.Errorf("the response is %d bytes, which exceeds the NATS server's limit of %d", len(data), most)
	}
	if err != nil {
		data, _ = json.Marshal(errorResponse(events.StatusError, events.CodeInternal, err.Error())) // strings always encode
	}
	p.answers.Add(nats.Msg{Subject: m.Reply, Data: data})
}

func (p *Peers) send(answers []nats.Msg) {
	for i := range answers {
		if err := p.o.Conn.PublishMsg(&answers[i]); err != nil {
			p.o.Log.Warn("could not respond to another engine", "error", err)
		}
	}
}
