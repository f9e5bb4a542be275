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

// noPlace is the answer to a request for which there is no place.
var noPlace, _ = json.Marshal(events.Answer{Status: events.StatusBusy, RetryAfter: 500, // texts and numbers always encode
	Reason: "the engine answers as many requests as it can; repeat it with the same id"})

// Serve answers requests on the bus until ctx ends. Taking a request never
// waits: one for which there is no place is answered at once. listening is
// called once requests get here.
func (s *Service) Serve(ctx context.Context, listening func()) error {
	places := newSlots()
	answers := funnel.New(s.send)
	var work sync.WaitGroup
	take := func(m *nats.Msg) {
		if m.Reply == "" {
			return // nobody would hear the answer, and nothing unanswered is done
		}
		release := places.take(m.Subject)
		if release == nil {
			answers.Add(nats.Msg{Subject: m.Reply, Data: noPlace})
			return
		}
		do := func() {
			s.respond(ctx, m, func(data []byte) {
				release()
				answers.Add(nats.Msg{Subject: m.Reply, Data: data})
			})
		}
		if askedFor(m.Subject).Queued { // nothing is waited for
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
		work.Add(1) // for the goroutine that brings its messages
		sub.SetClosedHandler(func(string) { work.Done() })
		subs[i] = sub
	}
	if err := s.heard(ctx); err != nil && ctx.Err() == nil {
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

// heard waits for the server to know what is subscribed to: before it does, it
// tells whoever asks that nobody answers.
func (s *Service) heard(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return s.o.Broker.Engine.FlushWithContext(ctx)
}

// send sends answers.
func (s *Service) send(answers []nats.Msg) {
	for i := range answers {
		if err := s.o.Broker.Engine.PublishMsg(&answers[i]); err != nil {
			s.o.Log.Warn("could not send an answer", "subject", answers[i].Subject, "error", err)
		}
	}
}

// respond has reply called once with the answer to a request, as JSON.
func (s *Service) respond(ctx context.Context, m *nats.Msg, reply func([]byte)) {
	var ends *time.Time // of the credential, where that is soon
	send := func(a events.Answer) {
		a.CredentialEnds = ends
		reply(encode(a, s.o.Broker.Engine.MaxPayload()))
	}
	who, verb, err := caller(m, s.o.Broker.AccountName)
	if err == nil {
		ends, err = s.admit(who)
	}
	if err != nil {
		a := failure(err)
		s.o.Log.Warn("refused a request", "subject", m.Subject, "reason", err)
		s.note(ctx, Principal{Name: m.Subject, Via: "bus"}, verb, m.Data, a)
		send(a)
		return
	}
	o := operation(verb)
	if o.Queued {
		s.begin(ctx, who, verb, m.Data, send)
		return
	}
	limit := 30 * time.Second
	if o.Long {
		limit = longestVerification
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	a := s.Handle(ctx, who, verb, m.Data)
	if o.Waits { // the credential may have ended while it waited
		if _, err := s.admit(who); err != nil {
			a = failure(err)
		}
	}
	send(a)
}

// admit refuses whom the NATS server has let in and who may do nothing any more.
func (s *Service) admit(who Principal) (ends *time.Time, err error) {
	end, err := s.o.Broker.Admit(who.Kind, who.Name)
	if err != nil {
		return nil, refuse(events.CodeDenied, "%v", err)
	}
	if end.IsZero() {
		return nil, nil
	}
	return &end, nil
}

// encode gives an answer as JSON. One that the server would not take is an
// answer that says so.
func encode(a events.Answer, most int64) []byte {
	p, err := a.AppendJSON(make([]byte, 0, 64+len(a.Result)))
	if err == nil && int64(len(p)) > most {
		err = refuse(events.CodeInvalid, "the answer has %d bytes, and the server passes on %d at most: ask for less at once", len(p), most)
	}
	if err != nil {
		p, _ = json.Marshal(failure(err)) // texts always encode
	}
	return p
}

// requestInfo is what the server says of the client behind a request that
// came through a service import with sharing. Its user field is not read: a
// client can forge it.
type requestInfo struct {
	Account string `json:"acc"`
	Kind    string `json:"kind"`
}

// caller tells who asks for what: the token below which only the principal
// may publish, in the account that such principals are in. named is what the
// server calls an account.
func caller(m *nats.Msg, named func(account string) string) (Principal, string, error) {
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
		return who, "", refuse(events.CodeInvalid, "there is no API at %s", m.Subject)
	}
	var err error
	if who.Name, err = events.Untoken(who.Name); err != nil {
		return who, "", refuse(events.CodeInvalid, "%v", err)
	}
	if who.Pool != "" {
		if who.Pool, err = events.Untoken(who.Pool); err != nil {
			return who, "", refuse(events.CodeInvalid, "%v", err)
		}
	}
	info, ok := requestInfoOf(m)
	if !ok {
		return who, "", refuse(events.CodeDenied, "the server does not say where the request comes from; the account's import must share it")
	}
	if info.Account != named(account) || info.Kind != "Client" {
		return who, "", refuse(events.CodeDenied, "the request comes from account %s as %s, where it must not", info.Account, info.Kind)
	}
	who.Via = "bus"
	return who, strings.Join(verb, "."), nil
}

// infos keeps what was read of headers: a client's is the same for some time.
var infos memory[string, requestInfo]

// maxInfos is how many are kept.
const maxInfos = 4096

// requestInfoOf reads what the server says of the client.
func requestInfoOf(m *nats.Msg) (requestInfo, bool) {
	text := m.Header.Get("Nats-Request-Info")
	info, known := infos.get(text)
	if known {
		return info, true
	}
	if json.Unmarshal([]byte(text), &info) != nil {
		return info, false
	}
	infos.keep(text, info, 1, maxInfos)
	return info, true
}

// How many requests are answered at once. Workers have places of their own, so
// that nothing that people ask keeps results and heartbeats waiting; so have
// those who wait for something new. Who finds no place is told to come again.
const (
	workersAtOnce = 16384
	peopleAtOnce  = 4096
	readersAtOnce = 1024

	readersOfAll = 512 // who wait at a time
	readersOfOne = 32  // of one principal
)

// slots are places for requests, by what they ask.
type slots struct {
	workers, readers, people chan struct{}
}

func newSlots() *slots {
	return &slots{make(chan struct{}, workersAtOnce), make(chan struct{}, readersAtOnce), make(chan struct{}, peopleAtOnce)}
}

// take takes a place for a request; nil when there is none.
func (s *slots) take(subject string) (release func()) {
	places := s.people
	switch {
	case strings.HasPrefix(subject, events.WorkerPrefix):
		places = s.workers
	case askedFor(subject).Waits:
		places = s.readers
	}
	select {
	case places <- struct{}{}:
		return func() { <-places }
	default:
		return nil
	}
}

// readers counts who waits for something new, over the bus or HTTP.
type readers struct {
	mu  sync.Mutex
	all int
	of  map[string]int // by principal
}

func newReaders() *readers { return &readers{of: map[string]int{}} }

// enter counts one more; false when there are too many already.
func (r *readers) enter(principal string) (leave func(), ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all >= readersOfAll || r.of[principal] >= readersOfOne {
		return nil, false
	}
	r.all++
	r.of[principal]++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.all--
		if r.of[principal]--; r.of[principal] == 0 {
			delete(r.of, principal)
		}
	}, true
}
