// Package service implements the engine's API for users, bots and workers, on the
// bus and over HTTP.
//
// The caller's identity never comes from the request body. On the bus it comes from
// the subject token, under which the server lets nobody else publish, and from the
// account that the server reports. Over HTTP it comes from the bearer token. Access
// is denied by default: every change is checked against the active roles.
package service

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-playground/validator/v10"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/service/secrets"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// Principal is an authenticated caller.
type Principal struct {
	Kind   string   // "user", "admin", "worker", "publisher"
	Name   string   //
	Pool   string   // set for workers
	Groups []string // groups from the identity provider
	Via    string   // "bus" or "http"
}

// Owner routes requests to the engine that owns an aggregate's partition, which may
// be this engine or another one.
type Owner interface {
	Do(ctx context.Context, agg, id string, in record.Input) events.Answer
	Go(ctx context.Context, agg, id string, in record.Input, reply func(events.Answer))
	State(ctx context.Context, agg, id string) (state any, v int64, err error)
	Heartbeat(ctx context.Context, hb events.HeartbeatRequest) events.Answer
	Progress(ctx context.Context, run string, tasks ...string) map[string]string
	Now() int64
}

// Options configures a Service.
type Options struct {
	Owner       Owner
	Definitions *definitions.Store
	Index       *index.Index
	Flags       *flags.Flags
	Journal     journal.Journal
	Audit       audit.Store
	Partitions  Partitions
	Notes       *audit.Notes // audits actions that have no record; may be nil
	Broker      *broker.Broker
	Secrets     *secrets.Store
	Connections *connect.Store                                             // may be nil
	Mirrors     jetstream.KeyValue                                         // stores the status of each connection
	Tell        func(source, typ string, at time.Time, h events.Happening) // publishes an event that is not part of a record
	Changed     func(ctx context.Context) error                            // called after definitions changed
	// Info returns the engine's status, without runs and workers.
	Info func(ctx context.Context) events.ServerInfo
	// OtherEpochs runs Epochs on the other engines. It may be nil if there are none. If
	// some do not respond, it returns the other results with an error.
	OtherEpochs func(ctx context.Context, by string, req events.NewEpoch) ([]events.Epoch, error)
	// AcceptClock makes all engines trust their clocks.
	AcceptClock func(ctx context.Context) ([]events.EngineClock, error)
	// TimersHeld returns why the timers of a run are paused, or "".
	TimersHeld func(run string) string
	// Hello forwards a worker's periodic announcement to the other engines. It may be
	// nil.
	Hello func(pool string, h events.Hello)
	// CredentialsChanged is called after a credential is created, renewed or revoked;
	// renewed is set for a renewal. It returns once all engines have seen the change.
	CredentialsChanged func(ctx context.Context, renewed *bus.Credential)
	// Key signs evidence.
	Key ed25519.PrivateKey
	Log *slog.Logger
}

// Service handles API requests.
type Service struct {
	o          Options
	engineJS   jetstream.JetStream
	workJS     jetstream.JetStream
	notifyJS   jetstream.JetStream
	extJS      jetstream.JetStream
	validate   *validator.Validate
	workers    *workerRegistry
	longPolls  *longPollLimiter
	applyCalls singleflight[*events.Applied]
	epochCalls singleflight[*events.Epochs]

	verifications         verificationRunner
	artifacts             *bus.Artifacts
	ciIssuers             sync.Map // issuer URL → *ciIssuer
	createdConsumers      sync.Map // set of [2]string{pool, kind}
	lastAuditDay          sync.Map // [3]string{kind, name, verb} → date of the last note; see auditOncePerDay
	backtestRollbacks     cache[backtestPageKey, map[string][]events.BacktestRollback]
	reportOpenRuns        openRunCache
	measuresCache         *measuresCache
	searchTermCache       cache[string, searchTerms]     // keyed by run ID
	waitingRunCache       cache[string, waitingRun]      // keyed by run ID
	workflowByArtifact    sync.Map                       // artifact digest → a workflow with a run that refers to it
	deployedDigestCache   cache[string, deployedDigests] // keyed by environment
	approversCache        cache[approversKey, []string]
	evidenceCache         cache[string, *runEvidence]               // keyed by run ID
	commitHistoryCache    cache[[2]string, *events.CommitHistory]   // keyed by run ID and commit
	noHistoryCache        cache[[2]string, int64]                   // same keys; how many records the run had when no history was found
	eventSourceCache      cache[string, events.RunSource]           // keyed by event ID
	grantCache            cache[*workflows.Catalog, []events.Grant] // only the active definitions
	definitionEffectCache cache[definitionChangeKey, []events.Meaning]
	staleFlags            staleFlagCache
	flagNames             atomic.Pointer[flagNames]
	instances             instanceCache
}

// New returns a Service.
func New(o Options) (*Service, error) {
	s := &Service{o: o, validate: newValidator(), workers: newWorkerRegistry(), longPolls: newLongPollLimiter(), epochCalls: singleflight[*events.Epochs]{noResultCache: true}, measuresCache: newMeasuresCache()}
	var errs [5]error
	s.workJS, errs[0] = jetstream.New(o.Broker.Work)
	s.notifyJS, errs[1] = jetstream.New(o.Broker.Notify)
	s.extJS, errs[2] = jetstream.New(o.Broker.Ext)
	s.artifacts, errs[3] = bus.NewArtifacts(o.Broker.Work)
	s.engineJS, errs[4] = jetstream.New(o.Broker.Engine)
	return s, errors.Join(errs[:]...)
}

// answerError is an error that carries a rejected or failed response.
type answerError struct{ answer events.Answer }

func (p *answerError) Error() string { return p.answer.Reason }

// Code returns the error code, for callers that build their own responses.
func (p *answerError) Code() string { return p.answer.Code }

func requestErrorf(code, format string, args ...any) error {
	return &answerError{events.Answer{Status: events.StatusError, Code: code, Reason: fmt.Sprintf(format, args...)}}
}

// notFoundErrorf returns the error for a missing object. kind is one of the values of
// events.NotFound.Missing.
func notFoundErrorf(kind, format string, args ...any) error {
	return &answerError{withResult(events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: fmt.Sprintf(format, args...)}, events.NotFound{Missing: kind})}
}

// withResult adds the typed details of an error to a response.
func withResult[T events.NotFound | events.InputErrors | events.SecretsNeeded](a events.Answer, result T) events.Answer {
	a.Result, _ = json.Marshal(result) // cannot fail: these types contain only strings
	return a
}

// busyErrorf returns an error that asks the client to retry after retryAfterMs
// milliseconds.
func busyErrorf(retryAfterMs int64, format string, args ...any) error {
	return &answerError{events.Answer{Status: events.StatusBusy, RetryAfter: retryAfterMs, Reason: fmt.Sprintf(format, args...)}}
}

// errorUnlessApplied returns an error if a command was not carried out.
func errorUnlessApplied(a events.Answer) error {
	if a.Status == events.StatusApplied || a.Status == events.StatusAlready {
		return nil
	}
	return &answerError{a}
}

// deferredAnswer is a function that calls reply with the response once the request's
// record is stored. Neither the function nor reply may block.
type deferredAnswer func(ctx context.Context, reply func(events.Answer))

// Handle handles one request and returns its response.
func (s *Service) Handle(ctx context.Context, who Principal, verb string, body []byte) events.Answer {
	reply := make(chan events.Answer, 1)
	s.handleAsync(ctx, who, verb, body, func(a events.Answer) { reply <- a })
	select {
	case a := <-reply:
		return a
	case <-ctx.Done():
	}
	select {
	case a := <-reply: // prefer a response that arrived just as ctx was canceled
		return a
	default:
		return errorToAnswer(ctx.Err())
	}
}

// handleAsync handles one request and calls reply exactly once: before it returns,
// unless the response is deferred.
func (s *Service) handleAsync(ctx context.Context, who Principal, verb string, body []byte, reply func(events.Answer)) {
	a, deferred := s.dispatch(ctx, who, verb, body)
	if deferred == nil {
		s.auditRequest(ctx, who, verb, body, a)
		reply(a)
		return
	}
	deferred(ctx, func(a events.Answer) {
		s.auditRequest(ctx, who, verb, body, a)
		reply(a)
	})
}

// dispatch authorizes a request, calls its handler and returns either a response or
// a deferred one. A panic in the handler becomes an error response, so that other
// requests are unaffected.
func (s *Service) dispatch(ctx context.Context, who Principal, verb string, body []byte) (a events.Answer, deferred deferredAnswer) {
	defer func() {
		if p := recover(); p != nil {
			s.o.Log.Error("a request handler panicked", "verb", verb, "by", who.Name, "panic", p, "stack", string(debug.Stack()))
			a = events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: fmt.Sprintf("internal error while handling %s: %v", verb, p)}
			deferred = nil
		}
	}()
	o := operationsByVerb[verb]
	if o == nil {
		return errorToAnswer(notFoundErrorf(events.MissingVerb, "unknown verb %q", verb)), nil
	}
	who = s.withGroups(who)
	if err := s.authorizeOperation(who, o); err != nil {
		return errorToAnswer(err), nil
	}
	result, err := o.handle(s, ctx, who, body)
	if err != nil {
		return errorToAnswer(err), nil
	}
	switch r := result.(type) {
	case events.Answer:
		return r, nil
	case deferredAnswer:
		return a, r
	}
	a = events.Answer{Status: events.StatusApplied}
	if a.Result, err = json.Marshal(result); err != nil {
		return errorToAnswer(err), nil
	}
	return a, nil
}

func errorToAnswer(err error) events.Answer {
	var p *answerError
	if errors.As(err, &p) {
		return p.answer
	}
	if owner := new(cluster.Unanswered); errors.As(err, &owner) {
		return persistentBusyToError(owner.Answer)
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return events.Answer{Status: events.StatusBusy, Reason: "the request timed out; retry with the same ID"}
	}
	if isTransient(err) {
		return events.Answer{Status: events.StatusBusy, Reason: "the store is not responding; retry with the same ID: " + err.Error(), RetryAfter: 1000}
	}
	return events.Answer{Status: events.StatusError, Code: events.CodeInternal, Reason: err.Error()}
}

// transientStoreErrors are the store errors that may go away on retry.
var transientStoreErrors = []error{nats.ErrTimeout, nats.ErrNoResponders, nats.ErrDisconnected, nats.ErrConnectionClosed, nats.ErrConnectionReconnecting,
	jetstream.ErrNoStreamResponse}

// isTransient reports whether a store error may go away on retry.
func isTransient(err error) bool {
	return bus.StoreErrorOf(err) == bus.StoreNoLeader || slices.ContainsFunc(transientStoreErrors, func(why error) bool { return errors.Is(err, why) })
}

// wrapStoreFull converts a "store full" error to a CodeFull response that states the
// consequence. It returns other errors unchanged.
func (s *Service) wrapStoreFull(consequence string, err error) error {
	if bus.StoreErrorOf(err) != bus.StoreFull {
		return err
	}
	if why := s.o.Broker.Full(); why != nil {
		err = why
	}
	return requestErrorf(events.CodeFull, "the store is full, so %s: %v", consequence, err)
}

// parseRequest decodes and validates a request, and resolves its environment name.
func (s *Service) parseRequest(who Principal, body []byte, req any) error {
	switch req := req.(type) {
	case *emptyRequest:
		return nil
	case *json.RawMessage:
		*req = body
		return nil
	}
	if err := s.decodeAndValidate(body, req); err != nil || who.Kind == bus.KindWorker { // tolerate duplicate JSON keys from workers, so that finished work is not lost
		return err
	}
	if err := events.KeysOnce(body); err != nil {
		return requestErrorf(events.CodeInvalid, "the request is ambiguous: %v", err)
	}
	if at := reflect.ValueOf(req).Elem().FieldByName("Environment"); at.Kind() == reflect.String { // map a renamed environment's current or former name to its stable name
		at.SetString(s.o.Definitions.Current().Known(at.String()))
	}
	return nil
}

// displayName returns the current name of an environment, which users see.
func (s *Service) displayName(environment string) string {
	return s.o.Definitions.Current().Called(environment)
}

// decodeAndValidate decodes a JSON request and checks its validate tags.
func (s *Service) decodeAndValidate(body []byte, req any) error {
	if len(body) == 0 {
		body = []byte("{}")
	}
	if err := events.DecodeJSON(body, req); err != nil {
		return requestErrorf(events.CodeInvalid, "invalid JSON in the request: %v", err)
	}
	err := s.validate.Struct(req)
	var fields validator.ValidationErrors
	if errors.As(err, &fields) {
		return requestErrorf(events.CodeInvalid, "%s", describeFieldError(fields[0]))
	}
	return nil
}

func prefixIfSet(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

// setSender records the principal in an input.
func (s *Service) setSender(in *record.Input, who Principal) {
	in.By, in.Groups, in.Admin, in.Via = who.Name, who.Groups, who.Kind == "admin", who.Via
	in.Named = in.Admin && s.o.Definitions.Owner() != ""
}

// sendCommand sends an input to an aggregate on behalf of a principal and returns
// the response.
func (s *Service) sendCommand(ctx context.Context, who Principal, agg, id string, in record.Input) events.Answer {
	s.setSender(&in, who)
	a := persistentBusyToError(s.o.Owner.Do(ctx, agg, id, in))
	if a.Code == events.CodeDenied {
		a.Reason = s.explainDenial(ctx, who, id, in, a.Reason)
	}
	if kind := missingKindByInput[in.Kind]; a.Code == events.CodeNotFound && kind != "" {
		a = withResult(a, events.NotFound{Missing: kind})
	}
	return a
}

// missingKindByInput maps a kind of command to the kind of object that is missing if
// it fails with CodeNotFound. The run or environment that it is sent to has already
// been found.
var missingKindByInput = map[string]string{
	record.InStart:      events.MissingWorkflow,
	record.InDecide:     events.MissingUser,
	record.InBreakGlass: events.MissingEnvironment,
	record.InReview:     events.MissingOverride,
	record.InUnmark:     events.MissingMark,
}

// persistentBusyToError turns a "busy" response into an error if it will last until
// an operator acts, so that users see it instead of waiting.
func persistentBusyToError(a events.Answer) events.Answer {
	if a.Code == events.CodeFull || a.Code == events.CodeStopped {
		a.Status = events.StatusError
	}
	return a
}
