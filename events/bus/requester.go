package bus

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events/bus/funnel"
)

// requester sends requests and matches responses to them, using one inbox, one
// subscription and a token per request. It is like nats.Conn.Request, but scales to
// hundreds of concurrent goroutines and immediately fails requests that can no longer
// get a response.
type requester struct {
	nc  *nats.Conn
	out *funnel.Funnel[outgoing]

	mu      sync.Mutex
	sub     *nats.Subscription
	inbox   string
	next    uint64
	pending map[string]*pendingRequest
}

// pendingRequest is a request that is waiting for its response.
type pendingRequest struct {
	subject string
	done    chan response // buffered, capacity 1
}

type response struct {
	msg *nats.Msg
	err error
}

// outgoing is a queued message. token is set if the message is a request.
type outgoing struct {
	msg   nats.Msg
	token string
}

// newRequester returns a requester. It can be notified of connection errors before its
// connection is set.
func newRequester() *requester {
	a := &requester{pending: map[string]*pendingRequest{}}
	a.out = funnel.New(a.send)
	return a
}

// request sends body and waits for one response. It fails if the server denies the
// publish (errDenied), the connection is lost (errReconnected) or closed, or ctx is
// done. If pause is not 0, body is resent at that interval until a response arrives;
// the first response wins.
func (a *requester) request(ctx context.Context, subject string, body []byte, pause time.Duration) (*nats.Msg, error) {
	r := &pendingRequest{subject: subject, done: make(chan response, 1)}
	token, inbox, err := a.register(r)
	if err != nil {
		return nil, err
	}
	var late *time.Timer
	var again <-chan time.Time
	if pause > 0 {
		late = time.NewTimer(pause)
		defer late.Stop()
		again = late.C
	}
	for {
		a.out.Add(outgoing{nats.Msg{Subject: subject, Reply: inbox + token, Data: body}, token})
		select {
		case got := <-r.done:
			return got.msg, got.err
		case <-again:
			late.Reset(pause)
		case <-ctx.Done():
			a.take(token)
			return nil, ctx.Err()
		}
	}
}

// publish sends a message that expects no response.
func (a *requester) publish(subject string, body []byte) error {
	if a.nc.IsClosed() {
		return nats.ErrConnectionClosed
	}
	a.out.Add(outgoing{msg: nats.Msg{Subject: subject, Data: body}})
	return nil
}

func (a *requester) register(r *pendingRequest) (token, inbox string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.sub == nil {
		a.inbox = a.nc.NewInbox() + "."
		if a.sub, err = a.nc.Subscribe(a.inbox+"*", a.handleReply); err != nil {
			return "", "", fmt.Errorf("subscribe to responses: %w", err)
		}
		// Disable the subscription's buffer limits. Responses are small, and a dropped
		// response would force a retry of its request.
		if err := a.sub.SetPendingLimits(-1, -1); err != nil {
			return "", "", err
		}
	}
	a.next++
	token = strconv.FormatUint(a.next, 36)
	a.pending[token] = r
	return token, a.inbox, nil
}

// take removes and returns a pending request. The caller must complete it.
func (a *requester) take(token string) *pendingRequest {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.pending[token]
	delete(a.pending, token)
	return r
}

func (a *requester) send(batch []outgoing) {
	for i := range batch {
		if err := a.nc.PublishMsg(&batch[i].msg); err != nil {
			if r := a.take(batch[i].token); r != nil {
				r.done <- response{err: err}
			}
		}
	}
}

func (a *requester) handleReply(m *nats.Msg) {
	r := a.take(m.Subject[len(a.inbox):])
	switch {
	case r == nil: // the caller is no longer waiting
	case len(m.Data) == 0 && m.Header.Get("Status") == "503":
		r.done <- response{err: nats.ErrNoResponders}
	default:
		r.done <- response{msg: m}
	}
}

// failPending fails the pending requests on subject, or all of them if it is empty.
func (a *requester) failPending(subject string, err error) {
	a.mu.Lock()
	var over []*pendingRequest
	for token, r := range a.pending {
		if subject == "" || r.subject == subject {
			delete(a.pending, token)
			over = append(over, r)
		}
	}
	a.mu.Unlock()
	for _, r := range over {
		r.done <- response{err: err}
	}
}
