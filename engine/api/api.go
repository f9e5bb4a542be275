// Package api is Penstock's HTTP API. It serves the requests of package events,
// streams events as server-sent events, receives CloudEvents and responds to health
// probes. The bus offers the same requests, handled by the same service with the
// same permissions. Only the probes and the OpenAPI description are available
// without a token.
//
// The middleware is in guard.go, and every error is an RFC 9457 problem
// (problem.go). The available requests are listed in service.Operations. Both the
// routes (operations.go) and the description at /openapi.json (describe.go) are
// generated from that table and from the comments of the types, so the description
// always matches the behavior.
package api

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Service handles requests. *service.Service implements it.
type Service interface {
	Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer
	Ingest(ctx context.Context, publisher string, ev *events.Event) error
}

// Stats holds the values that the engine reports for metrics.
type Stats struct {
	Ready   error            // nil if ready, otherwise the reason
	Frozen  map[string]error // streams that are not accepting writes
	Applied uint64           // records stored by this process
	Runs    int
	Waiting int
	Workers []events.WorkerInfo
	Sources []events.DefinitionSource // sources that this engine watches
	Differ  []string                  // definition directories whose local copies differ from the active definitions
	Engines []events.EngineInfo       // live engines, this one first

	Degraded      map[string]string // failures of a ready engine, by component (see Degradations)
	Store         Store
	Stuck         int            // environments locked by finished runs
	Needed        map[string]int // number of live workers for each task kind that the active workflows use
	Ended         map[string]int // finished runs by outcome, since startup
	Undelivered   int            // undelivered notifications since startup
	OldestWaiting time.Time      // start time of the oldest run that waits for users
	Queues        []Queue        // queued tasks in this engine's partitions
	Asked         time.Time      // when the oldest open approval in this engine's partitions was requested; zero if none
	Held          int            // runs in this engine's partitions that are blocked until a user intervenes
	Full          bool           // the store rejects new data
	Ending        []events.EndingCredential
	LateReviews   int // runs with an emergency override whose review is overdue
}

// Queue describes the queued tasks of one kind.
type Queue struct {
	Kind    string
	Workers string // worker availability: WorkersNone, WorkersBusy or WorkersFree
	Tasks   int
	Since   time.Time // when the oldest task was queued
}

// Availability of the workers for a queue.
const (
	WorkersNone = "none"
	WorkersBusy = "busy"
	WorkersFree = "free" // workers have free slots, so tasks that stay queued are not reaching them
)

// Degradations lists the components that can fail while an engine stays ready.
var Degradations = []string{"partitions", "record", "timers", "store", "definitions", "environments", "connections"}

// Store is the most recently observed storage usage.
type Store struct {
	Used, Limit int64 // bytes in all streams; Limit is 0 if unknown
	DiskFree    int64 // free bytes on the embedded server's disk; -1 with an external server
	Streams     []Fill
}

// Fill is the storage usage of one stream.
type Fill struct {
	Stream      string
	Used, Limit int64
	Drops       bool // when full, the stream drops its oldest messages instead of rejecting writes
}

// Options configures the API.
type Options struct {
	Service Service
	// Authenticate is called for each request, and before each write to a stream.
	Authenticate func(token string) (events.Principal, bool)
	// WhyNot returns why a previously valid token is no longer accepted, or nil if the
	// reason is unknown. The field may be nil.
	WhyNot func(token string) error
	Stats  func() Stats
	// PushSecret verifies push webhooks from Git servers; if it is empty, they are
	// rejected. For each one, Pushed polls the repositories of definitions and returns
	// their number.
	PushSecret string
	Pushed     func() int
	// LoginCI exchanges the ID token of a CI job for a credential. It may be nil.
	LoginCI func(ctx context.Context, idToken string) (*bus.Credential, error)
	// Webhooks receives the webhooks of connections. It may be nil.
	Webhooks Webhooks
	// Flags evaluates feature flags for applications.
	Flags Flags
	// Tickets authorizes subscriptions to flag changes. It may be nil.
	Tickets Tickets
	// Backup writes a backup of the installation. It is nil if backups are unavailable.
	Backup func(ctx context.Context, w io.Writer) error
	// Console serves the web console at every path that the API does not use, and does
	// its own authentication. It may be nil.
	Console http.Handler
	// URL is the external URL of the API if it is behind a proxy.
	URL     string
	Version string
	Log     *slog.Logger
}

// New returns the handler for the whole API.
func New(o Options) http.Handler { return newServer(o).newHandler() }

// Timeouts and intervals that are not configurable.
const (
	requestTimeout    = 30 * time.Second // the same as on the bus
	heartbeatInterval = 15 * time.Second // for an idle event stream
	readTimeout       = 10 * time.Second // for a request's body
)

// server implements the API. Its fields do not change after newHandler is called.
type server struct {
	o                 Options
	mux               *http.ServeMux
	metrics           *metrics
	originCheck       *http.CrossOriginProtection
	heartbeatInterval time.Duration
	largeWebhookSlots chan struct{} // limits concurrent large webhooks

	evaluationSlots chan struct{} // limits concurrent flag evaluations
	flagStreamSlots chan struct{} // limits concurrent streams of flag changes
	openAPIDocument []byte        // encoded as JSON
}

func newServer(o Options) *server {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &server{o: o, mux: http.NewServeMux(), metrics: newMetrics(o), originCheck: newOriginCheck(o.URL), heartbeatInterval: heartbeatInterval, largeWebhookSlots: make(chan struct{}, maxConcurrentLargeWebhooks), evaluationSlots: make(chan struct{}, maxConcurrentEvaluations()), flagStreamSlots: make(chan struct{}, maxFlagStreams)}
}

// newHandler registers every route and wraps them in the middleware.
func (s *server) newHandler() http.Handler {
	s.registerOperations()
	s.mux.HandleFunc("GET /v1/events", s.streamEvents)
	s.mux.HandleFunc("POST /v1/events", s.receiveEvents)
	s.mux.HandleFunc(handshakeRoute, s.serveHandshake)
	s.mux.HandleFunc(ciLoginRoute, s.serveCILogin)
	s.mux.HandleFunc(gitRoute, s.serveGitWebhook)
	s.mux.HandleFunc(webhookRoute, s.serveConnectionWebhook)
	s.mux.HandleFunc(backupRoute, s.serveBackup)
	s.mux.HandleFunc(flagRoute, s.evaluateFlag)
	s.mux.HandleFunc(flagsRoute, s.evaluateFlags)
	s.mux.HandleFunc(preflightRoute, s.servePreflight)
	s.mux.HandleFunc(flagChangesRoute, s.streamFlagChanges)
	s.mux.HandleFunc("GET /openapi.json", s.serveOpenAPI)
	s.mux.HandleFunc("GET /livez", s.serveLiveness)
	s.mux.HandleFunc("GET /readyz", s.serveReadiness)
	s.mux.Handle("GET /metrics", s.metrics.handler())
	return s.middleware()
}
