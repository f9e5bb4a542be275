package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus/funnel"
)

// busyResponse is the encoded response to a request that exceeds the concurrency
// limits.
var busyResponse, _ = json.Marshal(events.Answer{Status: events.StatusBusy, RetryAfter: 500, // strings and numbers always encode
	Reason: "the engine is handling too many requests; retry with the same ID"})

// Serve handles requests on the bus until ctx is done. Accepting a request never
// blocks: if no slot is free, the response is "busy". listening is called once the
// subscriptions are active.
func (s *Service) Serve(ctx context.Context, listening func()) error {
	slots := newRequestSlots()
	answers := funnel.New(s.publishResponses)
	var work sync.WaitGroup
	take := func(m *nats.Msg) {
		if m.Reply == "" {
			return // without a reply subject, the client could not receive the result
		}
		release := slots.tryAcquire(m.Subject)
		if release == nil {
			answers.Add(nats.Msg{Subject: m.Reply, Data: busyResponse})
			return
		}
		do := func() {
			s.handleBusRequest(ctx, m, func(data []byte) {
				release()
				answers.Add(nats.Msg{Subject: m.Reply, Data: data})
			})
		}
		if operationForSubject(m.Subject).Queued { // queued operations do not block, so they need no goroutine
			do()
		} else {
			work.Go(do)
		}
	}
	subs := make([]*nats.Subscription, runtime.GOMAXPROCS(0))
	for i := range subs {
		sub, err := s.o.Broker.Engine.QueueSubscribe("penstock.api.>", "penstock-engine", take)
		if err == nil {
			err = sub.SetPendingLimits(-1, 256<<20)
		}
		if err != nil {
			return fmt.Errorf("serve the API on the bus: %w", err)
		}
		work.Add(1) // wait for the subscription's delivery goroutine at shutdown
		sub.SetClosedHandler(func(string) { work.Done() })
		subs[i] = sub
	}
	if err := s.flushSubscriptions(ctx); err != nil && ctx.Err() == nil {
		s.o.Log.Warn("the server has not confirmed that it forwards requests; it will after reconnecting", "error", err)
	}
	listening()
	<-ctx.Done()
	var errs []error
	for _, sub := range subs {
		errs = append(errs, sub.Unsubscribe())
	}
	work.Wait()
	answers.Wait()
	return errors.Join(errs...)
}

// flushSubscriptions waits until the server has registered the subscriptions. Before
// that, clients get a "no responders" error.
func (s *Service) flushSubscriptions(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return s.o.Broker.Engine.FlushWithContext(ctx)
}

// publishResponses sends a batch of responses.
func (s *Service) publishResponses(answers []nats.Msg) {
	for i := range answers {
		if err := s.o.Broker.Engine.PublishMsg(&answers[i]); err != nil {
			s.o.Log.Warn("could not send a response", "subject", answers[i].Subject, "error", err)
		}
	}
}

// handleBusRequest handles a request and calls reply exactly once with the JSON
// response.
func (s *Service) handleBusRequest(ctx context.Context, m *nats.Msg, reply func([]byte)) {
	var expiresAt *time.Time // set if the credential expires soon
	send := func(a events.Answer) {
		a.CredentialEnds = expiresAt
		reply(encodeAnswer(a, s.o.Broker.Engine.MaxPayload()))
	}
	who, verb, err := parseCaller(m, s.o.Broker.AccountName)
	if err == nil {
		expiresAt, err = s.checkCredential(who)
	}
	if err != nil {
		a := errorToAnswer(err)
		s.o.Log.Warn("rejected a request", "subject", m.Subject, "reason", err)
		s.auditRequest(ctx, Principal{Name: m.Subject, Via: "bus"}, verb, m.Data, a)
		send(a)
		return
	}
	o := lookupOperation(verb)
	if o.Queued {
		s.handleAsync(ctx, who, verb, m.Data, send)
		return
	}
	limit := 30 * time.Second
	if o.Long {
		limit = verificationTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	a := s.Handle(ctx, who, verb, m.Data)
	if o.Waits { // a long poll may outlast the caller's credential
		if _, err := s.checkCredential(who); err != nil {
			a = errorToAnswer(err)
		}
	}
	send(a)
}

// checkCredential rejects a principal that the NATS server admitted but whose
// credential is no longer valid. It returns the expiry time if that is near.
func (s *Service) checkCredential(who Principal) (expiresAt *time.Time, err error) {
	end, err := s.o.Broker.Admit(who.Kind, who.Name)
	if err != nil {
		return nil, requestErrorf(events.CodeDenied, "%v", err)
	}
	if end.IsZero() {
		return nil, nil
	}
	return &end, nil
}

// encodeAnswer encodes a response as JSON. A response larger than maxBytes is
// replaced by an error.
func encodeAnswer(a events.Answer, maxBytes int64) []byte {
	p, err := a.AppendJSON(make([]byte, 0, 64+len(a.Result)))
	if err == nil && int64(len(p)) > maxBytes {
		err = requestErrorf(events.CodeInvalid, "the response is %d bytes, but the NATS server's limit is %d; request less data at a time", len(p), maxBytes)
	}
	if err != nil {
		p, _ = json.Marshal(errorToAnswer(err)) // strings always encode
	}
	return p
}

// requestInfo is what the NATS server reports about the client of a request that
// came through a shared service import. Its user field is ignored, because a client
// can forge it.
type requestInfo struct {
	Account string `json:"acc"`
	Kind    string `json:"kind"`
}

// parseCaller returns the principal and verb of a request. The principal's name
// comes from a subject token that no other principal may publish under, and the
// request must come from the NATS account for that kind of principal. accountName
// maps an account to its name on the server.
func parseCaller(m *nats.Msg, accountName func(account string) string) (Principal, string, error) {
	var who Principal
	var verb []string
	tokens := strings.Split(m.Subject, ".")
	account := events.AccountUsers
	switch {
	case len(tokens) >= 5 && tokens[2] == "u":
		who.Kind, who.Name, verb = "user", tokens[3], tokens[4:]
	case len(tokens) >= 5 && tokens[2] == "a":
		who.Kind, who.Name, verb = "admin", tokens[3], tokens[4:]
	case len(tokens) >= 7 && tokens[2] == "w":
		who.Kind, who.Pool, who.Name, verb = "worker", tokens[4], tokens[5], tokens[6:]
		account = events.AccountWork
	default:
		return who, "", requestErrorf(events.CodeInvalid, "%s is not an API subject", m.Subject)
	}
	var err error
	if who.Name, err = events.Untoken(who.Name); err != nil {
		return who, "", requestErrorf(events.CodeInvalid, "%v", err)
	}
	if who.Pool != "" {
		if who.Pool, err = events.Untoken(who.Pool); err != nil {
			return who, "", requestErrorf(events.CodeInvalid, "%v", err)
		}
	}
	info, ok := parseRequestInfo(m)
	if !ok {
		return who, "", requestErrorf(events.CodeDenied, "the NATS server did not report the origin of the request; enable share on the account's import")
	}
	if info.Account != accountName(account) || info.Kind != "Client" {
		return who, "", requestErrorf(events.CodeDenied, "requests from account %s as %s are not allowed on this subject", info.Account, info.Kind)
	}
	who.Via = "bus"
	return who, strings.Join(verb, "."), nil
}

// requestInfoCache caches parsed headers, which rarely change for a client.
var requestInfoCache cache[string, requestInfo]

// maxCachedRequestInfos is the capacity of requestInfoCache.
const maxCachedRequestInfos = 4096

// parseRequestInfo parses the header in which the server describes the client.
func parseRequestInfo(m *nats.Msg) (requestInfo, bool) {
	text := m.Header.Get("Nats-Request-Info")
	info, known := requestInfoCache.get(text)
	if known {
		return info, true
	}
	if json.Unmarshal([]byte(text), &info) != nil {
		return info, false
	}
	requestInfoCache.put(text, info, 1, maxCachedRequestInfos)
	return info, true
}

// Concurrency limits. Workers have their own slots, so that user requests never
// delay results and heartbeats. Long polls also have their own slots. A request that
// finds no free slot gets a "busy" response, and the client retries.
const (
	maxWorkerRequests   = 16384
	maxUserRequests     = 4096
	maxLongPollRequests = 1024

	maxWaitersTotal        = 512 // long polls that are actually waiting
	maxWaitersPerPrincipal = 32
)

// requestSlots limits concurrent requests, with a semaphore for each class.
type requestSlots struct {
	workers, longPolls, users chan struct{}
}

func newRequestSlots() *requestSlots {
	return &requestSlots{make(chan struct{}, maxWorkerRequests), make(chan struct{}, maxLongPollRequests), make(chan struct{}, maxUserRequests)}
}

// tryAcquire takes a slot for a request. It returns nil if none is free.
func (s *requestSlots) tryAcquire(subject string) (release func()) {
	sem := s.users
	switch {
	case strings.HasPrefix(subject, events.WorkerPrefix):
		sem = s.workers
	case operationForSubject(subject).Waits:
		sem = s.longPolls
	}
	select {
	case sem <- struct{}{}:
		return func() { <-sem }
	default:
		return nil
	}
}

// longPollLimiter counts the requests that are waiting for new data, on the bus and
// over HTTP.
type longPollLimiter struct {
	mu          sync.Mutex
	total       int
	byPrincipal map[string]int
}

func newLongPollLimiter() *longPollLimiter { return &longPollLimiter{byPrincipal: map[string]int{}} }

// tryAcquire registers a long poll for a principal and returns a function that
// unregisters it. ok is false if a limit has been reached.
func (r *longPollLimiter) tryAcquire(principal string) (release func(), ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.total >= maxWaitersTotal || r.byPrincipal[principal] >= maxWaitersPerPrincipal {
		return nil, false
	}
	r.total++
	r.byPrincipal[principal]++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.total--
		if r.byPrincipal[principal]--; r.byPrincipal[principal] == 0 {
			delete(r.byPrincipal, principal)
		}
	}, true
}
