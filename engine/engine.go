// Package engine is Penstock's engine: embed it with New and Run, or start it with
// penstock server.
//
// It is the imperative shell around the pure core (engine/run, engine/env). It
// connects to NATS or starts an embedded server, takes over its partitions, reads
// incoming events, serves requests on the bus and over HTTP, and publishes tasks and
// events. Every transition is stored as one record before it becomes visible. All
// decisions are made in the core; the stored formats are in engine/record.
package engine

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/console"
	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/tracing"
	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/definitions/sources"
	"github.com/penstock-cd/penstock/engine/internal/index"
	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/engine/internal/intake"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/partition"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/internal/service/secrets"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Options configures an Engine. A zero field means its default.
type Options struct {
	// Dir is the data directory. It holds credentials, keys and, with the embedded
	// server, all stored data. Required.
	Dir string
	// Listen is the address of the embedded NATS server. The default is 127.0.0.1:4222.
	// Port 0 picks a free port and reuses it on the next start if possible.
	Listen string
	// HTTP is the address of the HTTP API. The default is DefaultHTTP. Port 0 works as
	// in Listen, and "none" disables the API.
	HTTP string
	// URL is the external URL of the HTTP API if it differs from the listen address,
	// such as behind a proxy or in a container. It is shown to users and written to
	// credentials.
	URL string
	// OIDC is the OpenID provider for signing in to the web console.
	OIDC OIDC
	// NATS is the external URL of the NATS server if it differs from the listen address.
	// It is written to credentials.
	NATS string
	// TLSCert and TLSKey are the certificate and key files for the HTTP API and the
	// embedded NATS server. They are reloaded when they change. TLSCA is the file of the
	// issuing CA, which is written to credentials; set it if systems do not trust that
	// CA by default.
	TLSCert, TLSKey, TLSCA string
	// Sync is "always" (the default: data is on disk before the response) or "lazy".
	Sync string
	// MaxStore is how many bytes the embedded server may store.
	MaxStore int64
	// KeepRecords is how long the records of a finished run stay in the store. The
	// default is 24h, and a negative value keeps them forever. After that they are read
	// from the audit log, which never deletes them.
	KeepRecords time.Duration
	// External, Creds and Context select an external NATS server instead of the embedded
	// one, and how to log in to it. External is a URL or a file path, Creds is a
	// directory of credentials files, and Context is the name of the nats CLI contexts.
	// The environment variables of that CLI supply the rest.
	External, Creds, Context string
	// Replicas is the number of replicas of every stream. If it is 0, existing streams
	// keep their count, and new ones get 3 on a three-server cluster and 1 otherwise.
	Replicas int
	// Strict rejects an external server that could lose acknowledged writes.
	Strict bool
	// Workflows lists the sources of definitions to apply and watch: directories, or
	// branches of Git repositories (git+https://host/repository#branch:path).
	Workflows []string
	// Owned gives a new installation an owner from the start, so that users can read and
	// apply only what Roles allow; see docs/permissions-reference.md. penstock server sets it.
	Owned bool
	// WorkflowsPoll is how often Git repositories are polled. The default is 1m.
	WorkflowsPoll time.Duration
	// WebhookSecret verifies push webhooks from Git servers, which trigger an immediate
	// poll. If it is empty, these webhooks are rejected.
	WebhookSecret string
	// Heartbeat is how often workers report. HeartbeatTimeout is how long a worker may
	// be silent before it counts as lost.
	Heartbeat, HeartbeatTimeout time.Duration
	Instance                    string // name of this engine; defaults to the host name and process ID
	Version                     string
	Log                         *slog.Logger
}

// OIDC configures the OpenID provider that authenticates users.
type OIDC = console.OIDC

// DefaultHTTP is the default listen address of the HTTP API.
const DefaultHTTP = "127.0.0.1:8420"

// Engine is a Penstock engine. Create it with New and call Run once.
type Engine struct {
	o         Options
	ready     chan struct{}
	readyOnce sync.Once

	broker           *broker.Broker
	js               jetStreams
	kv               jetstream.KeyValue // definitions and the event router's position
	log              journal.Journal
	audit            *audit.Stream
	auditNotes       *audit.Notes
	secrets          *secrets.Store
	connections      *connect.Store
	tracer           *tracing.Tracer    // nil if tracing is disabled
	mirrorState      jetstream.KeyValue // what was published to Git providers and chats
	defs             *definitions.Store
	index            *index.Index
	flags            *flags.Flags
	flagSwitches     *flags.Queue // flags that were turned off while their partition was stopped
	stopped          stoppedPartitions
	logFollower      *logFollower // feeds the index from the log; nil if the partition owner feeds it directly
	owner            *partition.Owner
	peers            *cluster.Peers
	membership       cluster.Keeper
	svc              *service.Service
	sources          *sources.Sources
	sourcesSingleton string // name of the singleton job that watches sources, shared by engines with the same sources
	taskKey          ed25519.PrivateKey
	httpListener     net.Listener
	tlsConfig        *tls.Config       // nil without TLS
	info             events.ServerInfo // snapshot taken at startup
	singletons       *cluster.Work     // jobs that only one engine in a cluster runs

	stopWithError     func(error)   // makes Run return
	sourcesLoaded     chan struct{} // closed after the first attempt to load definitions
	sourcesLoadedOnce sync.Once
	ownsSchedules     atomic.Bool   // this engine runs the schedules job
	connectionFailure atomic.Value  // string that describes a persistently failing connection
	replayMismatches  sync.Map      // partition ID → a non-fatal problem that verification found
	resyncSchedules   chan struct{} // signals that the schedules must be synced again
	channelsChanged   chan struct{} // signals that channel subscriptions may have changed

	createdConsumers      sync.Map       // task kinds whose consumer was created since startup
	taskRelay, eventRelay *journal.Relay // publishers of tasks and outgoing events
	counters              *eventCounters
	waitStats             waitStats

	onEntry func(partition.Entry) // called with each stored entry, for benchmarks; may be nil

	// Clock overrides for tests; nil means the system clock.
	wallClock      func() time.Time
	monotonicClock func() time.Duration

	// wrapJournal lets tests wrap the journal after it is opened. It may be nil.
	wrapJournal func(journal.Journal) journal.Journal
}

// defaultHeartbeat is the default interval between worker heartbeats. A worker keeps
// running its tasks for 10s after its last acknowledged heartbeat, and engine
// failover takes 6 to 7s, so the interval must fit within the difference.
const defaultHeartbeat = 2 * time.Second

// New validates the options and returns an Engine. It starts nothing.
func New(o Options) (*Engine, error) {
	if o.Dir == "" {
		return nil, errors.New("engine: a data directory is required")
	}
	o.HTTP = cmp.Or(o.HTTP, DefaultHTTP)
	o.Heartbeat = cmp.Or(o.Heartbeat, defaultHeartbeat)
	o.HeartbeatTimeout = cmp.Or(o.HeartbeatTimeout, run.HeartbeatTimeout)
	if o.HeartbeatTimeout < 2*o.Heartbeat {
		return nil, fmt.Errorf("engine: the heartbeat timeout %v must be at least twice the heartbeat interval %v", o.HeartbeatTimeout, o.Heartbeat)
	}
	o.KeepRecords = cmp.Or(o.KeepRecords, 24*time.Hour)
	if o.WorkflowsPoll = cmp.Or(o.WorkflowsPoll, time.Minute); o.WorkflowsPoll < time.Second {
		return nil, fmt.Errorf("engine: the poll interval for repositories of definitions must be at least 1s, not %v", o.WorkflowsPoll)
	}
	if _, err := sources.New(sources.Options{Places: o.Workflows}); err != nil {
		return nil, err
	}
	if (o.OIDC.Issuer == "") != (o.OIDC.Client == "") {
		return nil, errors.New("engine: an OpenID provider requires both an issuer and a client ID")
	}
	if (o.TLSCert == "") != (o.TLSKey == "") || o.TLSCA != "" && o.TLSCert == "" {
		return nil, errors.New("engine: TLS requires both a certificate and its key")
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Instance == "" {
		host, _ := os.Hostname()
		o.Instance = fmt.Sprintf("%s-%d", cmp.Or(host, "engine"), os.Getpid())
	}
	o.Version = o.version()
	return &Engine{o: o, counters: newEventCounters(), ready: make(chan struct{}), sourcesLoaded: make(chan struct{}), resyncSchedules: make(chan struct{}, 1), channelsChanged: make(chan struct{}, 1)}, nil
}

func (o Options) version() string { return cmp.Or(o.Version, Version()) }

// Version returns the version of this program from its build information.
func Version() string {
	if bi, ok := debug.ReadBuildInfo(); ok && bi.Main.Version != "" {
		return bi.Main.Version
	}
	return "(devel)"
}

// Ready returns a channel that is closed when the engine serves requests.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

// Info returns the engine's addresses and status. It is complete once Ready is
// closed.
func (e *Engine) Info() events.ServerInfo {
	select {
	case <-e.ready:
		return e.serverInfo(context.Background())
	default:
		return e.info
	}
}

// Run runs the engine until ctx is done, and then returns nil after a clean
// shutdown.
func (e *Engine) Run(ctx context.Context) error {
	if err := e.open(ctx); err != nil {
		e.close()
		return err
	}
	err := e.serve(ctx)
	e.close()
	return err
}

// open initializes everything that the engine needs to serve requests.
func (e *Engine) open(ctx context.Context) (err error) {
	before, web := previousAddresses(e.o.Dir)
	e.o.Listen, e.o.HTTP = reusePreviousPort(e.o.Listen, before), reusePreviousPort(e.o.HTTP, web)
	o := e.o
	if e.broker, err = openBroker(ctx, o); err != nil {
		return err
	}
	if err := e.broker.EnsureStreams(ctx); err != nil {
		return err
	}
	if e.taskKey, err = loadOrCreateTaskKey(o.Dir); err != nil {
		return err
	}
	if e.js, err = newJetStreams(e.broker); err != nil {
		return err
	}
	if err := e.upgradeStore(ctx); err != nil {
		return err
	}
	if e.log, err = journal.Open(ctx, e.js.engine, journal.Options{Sync: o.Sync}); err != nil {
		return err
	}
	if err := e.repairCheckpoints(ctx); err != nil {
		return err
	}
	if err := e.loadStoppedPartitions(ctx); err != nil {
		return err
	}
	if e.wrapJournal != nil {
		e.log = e.wrapJournal(e.log)
	}
	e.audit = audit.Open(e.js.engine)
	e.auditNotes = audit.NewNotes(e.audit, o.Instance, o.Log)
	if e.secrets, err = secrets.Open(ctx, e.js.engine); err != nil {
		return err
	}
	if e.kv, err = broker.Bucket(ctx, e.js.engine, events.BucketDefs); err != nil {
		return err
	}
	if e.connections, err = connect.Open(ctx, e.kv, e.secrets); err != nil {
		return err
	}
	if e.flagSwitches, err = flags.OpenQueue(ctx, e.kv); err != nil {
		return err
	}
	if e.mirrorState, err = broker.Bucket(ctx, e.js.engine, events.BucketMirrors); err != nil {
		return err
	}
	if e.defs, err = definitions.Open(ctx, e.kv, o.Log, o.Owned); err != nil {
		return err
	}
	e.defs.Before(e.updateLivePermissions)
	if err := e.listenHTTP(); err != nil {
		return err
	}
	if err := e.initComponents(ctx); err != nil {
		return err
	}
	return nil
}

// initComponents creates the engine's components. The engine owns no partitions yet.
func (e *Engine) initComponents(ctx context.Context) error {
	var traces func(*record.Record) []string
	if e.tracer = e.newTracer(); e.tracer != nil {
		traces = e.tracer.Tasks
	}
	if err := e.openPublishers(ctx); err != nil {
		return err
	}
	e.index = index.New()
	e.flags = flags.New(flags.Source{Definitions: e.defs.Current, Place: e.index.Environment, Changed: e.index.Flagged, Stopped: e.stoppedNow, Queue: e.flagSwitches})
	if e.wallClock == nil {
		e.wallClock = time.Now
	}
	skew, err := measureServerSkew(ctx, e.js.engine, e.wallClock)
	if err != nil {
		return err
	}
	deps := partitionDeps{e}
	e.owner = partition.New(partition.Options{Journal: e.log, Tasks: e.taskRelay, Out: e.eventRelay, Key: e.taskKey, Catalogs: e.defs, Instance: e.o.Instance, URL: e.o.URL,
		Beat: e.o.Heartbeat, BeatOut: e.o.HeartbeatTimeout, Clock: partition.Clock{Wall: e.wallClock, Mono: e.monotonicClock, Skew: skew}, Log: e.o.Log,
		Index: deps, Versions: e.index, Workers: deps, Audit: deps, Send: e.sendToOwner, Full: e.broker.Full,
		Lost: e.onPartitionLost, Traces: traces,
		Happened: func(rec *record.Record, ev record.Emitted) {
			e.broker.Tell(ev.Data.Workflow)
			e.countAndLogEvent(rec, ev)
		}})
	if err := e.ensureConsumers(ctx); err != nil {
		return err
	}
	if err := e.initCluster(ctx); err != nil {
		return err
	}
	e.svc, err = service.New(service.Options{Owner: e.peers, Definitions: e.defs, Index: e.index, Flags: e.flags, Journal: e.log, Audit: e.audit, Notes: e.auditNotes, Partitions: e.owner,
		Broker: e.broker, Secrets: e.secrets, Connections: e.connections, Mirrors: e.mirrorState, Tell: e.owner.Tell, Changed: e.propagateDefinitions, Info: e.serverInfo, Hello: e.broadcastWorkerHello, CredentialsChanged: e.propagateCredentialChange, AcceptClock: e.acceptAllClocks, TimersHeld: e.timerHoldReason, OtherEpochs: e.broadcastEpochRequest, Key: e.taskKey, Log: e.o.Log})
	if err != nil {
		return err
	}
	e.broker.SetClock(func() time.Time { return time.UnixMilli(e.owner.AtLatest()) })
	e.sources, err = sources.New(sources.Options{Places: e.o.Workflows, Poll: e.o.WorkflowsPoll, Cache: filepath.Join(e.o.Dir, "git"), Alone: e.isStandalone(),
		Service: e.svc, Store: e.defs, Log: e.o.Log})
	if err != nil {
		return err
	}
	e.defs.Hold(e.sources.Names()...)
	return e.listenToPeers()
}

// updateLivePermissions restricts the live events that each user receives to those
// that the user may read.
func (e *Engine) updateLivePermissions(cat *workflows.Catalog, owner string) {
	may := func(user string, groups []string) func(environment, workflow string) bool {
		return cat.Reader(cat.RolesOf(user, groups...), owner == "").Event
	}
	if err := e.broker.Hear(may, slices.Collect(maps.Keys(cat.Workflows))); err != nil {
		e.o.Log.Error("a client that may no longer read live events is still connected; restart the server", "error", err)
	}
}

// jetStreams holds a JetStream context for each NATS account.
type jetStreams struct{ engine, work, notify, ext jetstream.JetStream }

func newJetStreams(b *broker.Broker) (js jetStreams, err error) {
	for conn, dst := range map[*nats.Conn]*jetstream.JetStream{b.Engine: &js.engine, b.Work: &js.work, b.Notify: &js.notify, b.Ext: &js.ext} {
		if *dst, err = jetstream.New(conn); err != nil {
			return js, err
		}
	}
	return js, nil
}

// eventBatchDelay is how long outgoing events wait to be batched under load. No run
// waits for them, and batching saves disk syncs.
const eventBatchDelay = 20 * time.Millisecond

// openPublishers opens the publishers of tasks and events.
func (e *Engine) openPublishers(ctx context.Context) (err error) {
	opts := journal.Options{Sync: e.o.Sync}
	if e.taskRelay, err = journal.NewPublisher(ctx, e.js.work, events.StreamTasks, opts); err != nil {
		return err
	}
	opts.Gather = eventBatchDelay
	e.eventRelay, err = journal.NewPublisher(ctx, e.js.notify, events.StreamOut, opts)
	return err
}

// syncSchedules updates every schedule from the active definitions, including
// schedules that are no longer defined.
func (e *Engine) syncSchedules(ctx context.Context) error {
	ids := append(env.ScheduleIDs(e.defs.Current()), e.index.Schedules()...)
	slices.Sort(ids)
	var errs []error
	var stopped error
	for _, id := range slices.Compact(ids) {
		a := e.peers.Do(ctx, record.Schedule, id, record.Input{ID: "set", Kind: record.InScheduleSet, By: "engine"})
		switch {
		case a.Code == events.CodeStopped:
			stopped = errSchedulesStopped
		case !a.Final():
			errs = append(errs, fmt.Errorf("cannot update schedule %s: %s", id, a.Reason))
		}
	}
	return cmp.Or(errors.Join(errs...), stopped)
}

// errSchedulesStopped means that only schedules in stopped partitions were not updated.
var errSchedulesStopped = errors.New("schedules in stopped partitions keep their previous times until the partitions resume")

// ensureConsumers creates a consumer for every task kind, so that workers can wait
// for the first task.
func (e *Engine) ensureConsumers(ctx context.Context) error {
	for kind := range e.defs.Current().Kinds {
		if _, made := e.createdConsumers.Load(kind); made { // avoid a redundant disk write on the server
			continue
		}
		if err := e.broker.EnsureTaskConsumer(ctx, events.DefaultPool, kind); err != nil {
			return err
		}
		e.createdConsumers.Store(kind, true)
	}
	return nil
}

// listenHTTP opens the HTTP listener and fills in e.info.
func (e *Engine) listenHTTP() (err error) {
	e.info = events.ServerInfo{Version: e.o.Version, Instance: e.o.Instance, StartedAt: time.Now().UTC(), NATS: cmp.Or(e.o.NATS, e.broker.URL()),
		Data: e.o.Dir, TaskKeys: []string{base64.StdEncoding.EncodeToString(e.taskKey.Public().(ed25519.PublicKey))}}
	if e.tlsConfig, err = e.o.serverTLS(); err != nil {
		return err
	}
	if e.o.HTTP == "none" {
		return e.checkCertHostnames(e.tlsConfig)
	}
	if e.httpListener, err = net.Listen("tcp", e.o.HTTP); err != nil {
		return fmt.Errorf("the HTTP API cannot listen on %s: %w (choose another address with --http, or none)", e.o.HTTP, err)
	}
	scheme := "http://"
	if e.tlsConfig != nil {
		scheme = "https://"
	}
	e.info.HTTP = cmp.Or(e.o.URL, scheme+e.httpListener.Addr().String())
	return e.checkCertHostnames(e.tlsConfig)
}

// serve serves requests until parent is done or a fatal error occurs.
func (e *Engine) serve(parent context.Context) error {
	ctx, stop := context.WithCancelCause(parent)
	defer stop(nil)
	var work sync.WaitGroup
	fail := func(what string, err error) {
		if err != nil {
			stop(fmt.Errorf("%s: %w", what, err))
		}
	}
	e.stopWithError = stop
	// Partitions are handed over during shutdown, so their context must outlive ctx.
	holding, release := context.WithCancel(context.WithoutCancel(parent))
	defer release()
	var held sync.WaitGroup
	if e.logFollower != nil {
		held.Go(func() { fail("follow the log", e.logFollower.run(holding)) })
		work.Go(func() { e.defs.Follow(ctx, e.onDefinitionsChanged) })
		work.Go(func() { e.sources.Compare(ctx) })
		work.Go(func() { e.connections.Follow(ctx, e.o.Log) })
	}
	held.Go(func() { fail("partitions", e.membership.Run(holding)) })
	if e.awaitStartup(ctx) {
		listening := make(chan struct{})
		work.Go(func() { fail("bus API", e.svc.Serve(ctx, func() { close(listening) })) })
		work.Go(func() { e.broker.Watch(ctx, e.reportFrozenStream) })
		work.Go(func() { e.runBackgroundVerifier(ctx) })
		work.Go(func() { e.runTaskRepublisher(ctx) })
		work.Go(func() { e.watchHealth(ctx) })
		work.Go(func() { e.watchWaits(ctx) })
		work.Go(func() { e.flagSwitches.Run(ctx, e.peers.Do, e.o.Log) })
		work.Go(func() { e.runSlackSockets(ctx) })
		if e.httpListener != nil {
			work.Go(func() { fail("http", e.serveHTTP(ctx)) })
		}
		if err := e.writeCredentials(); err != nil {
			stop(err)
		}
		select {
		case <-listening:
			if ctx.Err() == nil {
				e.readyOnce.Do(func() { close(e.ready) })
			}
		case <-ctx.Done():
		}
	}
	work.Go(func() {
		select {
		case <-e.broker.Lost().Done():
			stop(context.Cause(e.broker.Lost()))
		case <-ctx.Done():
		}
	})
	<-ctx.Done()
	e.leaveCluster(release)
	held.Wait()
	work.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Cause(parent)) {
		return cause
	}
	return nil // a requested shutdown is not an error, whatever its cause
}

// ErrFrozen is returned by Run when a stream of the embedded server stops accepting
// writes. Restarting the engine recovers the stream once the disk is writable again.
var ErrFrozen = broker.ErrFrozen

// reportFrozenStream logs and publishes that a stream has stopped or resumed
// accepting writes.
func (e *Engine) reportFrozenStream(f broker.Frozen) {
	if f.Err == nil {
		e.o.Log.Info("a stream accepts writes again", "stream", f.Stream)
		e.svc.Emit(events.StoreRecovered, events.Happening{By: f.Stream})
		return
	}
	e.o.Log.Error("a stream is not accepting writes; all work is paused until it does", "stream", f.Stream, "error", f.Err)
	e.svc.Emit(events.StoreFrozen, events.Happening{By: f.Stream, Reason: f.Err.Error()})
}

// partitionAssignTimeout is how long a starting engine waits for its partitions
// before it serves requests.
const partitionAssignTimeout = 15 * time.Second

// awaitStartup waits until the engine holds its initial partitions and, if it
// watches the sources, has loaded the definitions once; an unreadable directory is
// fatal. It returns false if ctx is done first.
func (e *Engine) awaitStartup(ctx context.Context) bool {
	timeout := time.NewTimer(partitionAssignTimeout)
	defer timeout.Stop()
	select {
	case <-e.membership.Settled():
	case <-timeout.C: // other engines have not released them, or the registry is unreachable
		if e.logFollower == nil {
			return e.awaitStartup(ctx)
		}
	case <-ctx.Done():
		return false
	}
	if e.logFollower != nil && e.logFollower.isLoading() { // another engine took the partitions that this one would have loaded
		if err := e.logFollower.loadInitial(ctx, nil, nil); err != nil {
			e.stopWithError(fmt.Errorf("read the log: %w", err))
			return false
		}
	}
	if e.logFollower != nil { // catch up, so that a flag that was just turned off is not served as on
		known, cancel := context.WithTimeout(ctx, catchUpTimeout)
		if err := e.logFollower.awaitCatchUp(known); err != nil && ctx.Err() == nil {
			e.o.Log.Warn("serving requests before reading the newest records", "error", err)
		}
		cancel()
	}
	for e.membership.Held().Has(e.sourcesSingleton) { // stop waiting if another engine takes over the sources
		select {
		case <-e.sourcesLoaded:
			return ctx.Err() == nil
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return false
		}
	}
	return ctx.Err() == nil
}

// handoverTimeout is how long a stopping engine may take to hand over its
// partitions.
const handoverTimeout = 8 * time.Second

// leaveCluster hands over the engine's partitions and singleton jobs.
func (e *Engine) leaveCluster(release func()) {
	ctx, cancel := context.WithTimeout(context.Background(), handoverTimeout)
	defer cancel()
	e.membership.Leave(ctx)
	release()
	e.singletons.StopAll()
}

// routeEvents routes incoming events until ctx is done.
func (e *Engine) routeEvents(ctx context.Context) {
	err := intake.Run(ctx, intake.Options{Ingress: e.js.ext, Marks: e.kv, Owner: e.peers, Listening: e.runsListeningFor, Lost: e.reportIngressLoss,
		Admit: e.broker.AdmitEvent, AddSender: e.svc.AddSender, Log: e.o.Log})
	if err != nil {
		e.o.Log.Error("stopped reading incoming events", "error", err)
	}
}

// runJanitors runs the jobs that free space in the streams, until ctx is done.
func (e *Engine) runJanitors(ctx context.Context) {
	var records sync.WaitGroup
	records.Go(func() { e.runRecordJanitor(ctx) })
	records.Go(func() { (&janitor.Artifacts{Work: e.js.work, Needed: e.neededArtifacts, Log: e.o.Log}).Run(ctx) })
	records.Go(func() { e.defs.KeepPacked(ctx) })
	records.Go(func() { e.svc.KeepMeasures(ctx) })
	records.Go(func() {
		e.secrets.Keep(ctx, e.isRunFinished, func(err error) {
			e.o.Log.Warn("could not remove secret inputs of finished runs; retrying", "error", err)
		})
	})
	defer records.Wait()
	janitor.Run(ctx, janitor.Options{Work: e.js.work, Ext: e.js.ext, Log: e.o.Log,
		Mark: func(ctx context.Context) (uint64, error) { return intake.Mark(ctx, e.kv, e.js.ext) }})
}

// isRunFinished reports whether a run has finished or never started.
func (e *Engine) isRunFinished(ctx context.Context, id string) (bool, error) {
	state, _, err := e.peers.State(ctx, record.Run, id)
	st, _ := state.(*run.State)
	return err == nil && (st == nil || st.Done()), err
}

func (e *Engine) serveHTTP(ctx context.Context) error {
	pages := console.New(console.Options{Service: e.svc, Authenticate: e.broker.AuthenticateToken, SignIn: e.svc.SignIn, Login: e.svc.Login, LoginCommand: e.svc.LoginCommand, OIDC: e.o.OIDC, URL: e.o.URL, Version: e.o.Version, Log: e.o.Log})
	srv := &http.Server{Handler: api.New(api.Options{Service: e.svc, Authenticate: e.broker.AuthenticateToken, WhyNot: e.broker.WhyNot, LoginCI: e.svc.LoginCI, Console: pages, URL: e.o.URL,
		Stats: e.collectStats, PushSecret: e.o.WebhookSecret, Pushed: e.pollSourcesNow, Webhooks: newWebhookReceiver(e), Flags: e.flags, Tickets: e.broker, Backup: e.streamBackup, Version: e.o.Version, Log: e.o.Log}), ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	go func() {
		<-ctx.Done()
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if srv.Shutdown(last) != nil {
			srv.Close()
		}
	}()
	serve := srv.Serve
	if srv.TLSConfig = e.tlsConfig; e.tlsConfig != nil {
		serve = func(l net.Listener) error { return srv.ServeTLS(l, "", "") }
	}
	if err := serve(e.httpListener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// close shuts down in the reverse order of open. Any component may be nil.
func (e *Engine) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Second)
	defer cancel()
	if e.httpListener != nil {
		e.httpListener.Close()
	}
	if e.peers != nil {
		e.peers.Close()
	}
	if e.owner != nil {
		e.owner.Close(ctx)
	}
	if e.auditNotes != nil {
		flushAuditNotes(ctx, e.auditNotes, e.o.Log)
	}
	if e.log != nil {
		e.log.Close(ctx)
	}
	if e.broker != nil { // use a fresh timeout, so that the broker can flush even if the steps above were slow
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := e.broker.Close(ctx); err != nil {
			e.o.Log.Warn("could not close the connections cleanly", "error", err)
		}
	}
}

// collectStats returns the values for metrics and probes.
func (e *Engine) collectStats() api.Stats {
	s := api.Stats{Applied: e.owner.Applied()}
	s.Runs, s.Waiting = e.index.Counts()
	s.Workers, s.Engines = e.svc.Workers(), e.liveEngines()
	s.Differ = e.sources.Differ()
	if e.membership.Held().Has(e.sourcesSingleton) {
		s.Sources = e.sources.Status()
	}
	s.Frozen = e.broker.Broken()
	s.Ready, s.Degraded = e.checkReady(), e.degradations()
	s.Stuck = len(e.stuckEnvironments())
	store := e.broker.Store()
	s.Store = api.Store{Used: store.Used, Limit: store.Limit, DiskFree: store.DiskFree}
	for _, f := range store.Streams {
		s.Store.Streams = append(s.Store.Streams, api.Fill{Stream: f.Stream, Used: f.Used, Limit: f.Limit, Drops: f.Drops})
	}
	s.Needed = workerCountsByKind(e.defs.Current(), s.Workers)
	s.Ended, s.Undelivered = e.counters.snapshot()
	s.Ending = e.broker.Ending()
	s.Queues, s.Full = summarizeQueues(e.owner.Waits(), s.Workers), e.broker.Full() != nil
	s.Asked, s.Held = e.waitStats.snapshot()
	s.OldestWaiting, s.LateReviews = e.index.OldestWaiting(), e.index.LateReviews()
	return s
}
