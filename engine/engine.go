// Package engine is Penstock's engine: embed it with New and Run, or start it
// with penstock server.
//
// It is the imperative shell around the pure core (engine/run, engine/env):
// it connects to NATS, or starts a server in this process; takes its
// partitions over; reads incoming events; answers requests on the bus and
// over HTTP; publishes tasks and events; and stores every transition as one
// record before anybody hears of it. What decides anything is in the core;
// what is stored is in engine/record.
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

// Options say what to run. The zero value of a field is its default.
type Options struct {
	// Dir is the data directory: credentials, keys and, with the embedded
	// server, everything that is stored. Required.
	Dir string
	// Listen is where the embedded NATS server listens; 127.0.0.1:4222. Port 0
	// takes a free one, and the same one again at the next start if it can.
	Listen string
	// HTTP is where the HTTP API listens; DefaultHTTP. Port 0 takes a free one
	// likewise, "none" keeps it from listening.
	HTTP string
	// URL is what others reach the HTTP API by, where it is not the address at
	// which it listens: behind a proxy, in a container. It is told to people
	// and stands in credentials.
	URL string
	// OIDC is the OpenID provider by which people sign in to the web console.
	OIDC OIDC
	// NATS is what others reach the NATS server by, where it is not the address
	// at which it listens. It stands in credentials.
	NATS string
	// TLSCert and TLSKey are files with the certificate of the HTTP API and the
	// embedded NATS server, and its key. They are read again when they change.
	// TLSCA is a file with the CA behind it, for credentials, where it is not one
	// that systems trust by themselves.
	TLSCert, TLSKey, TLSCA string
	// Sync is "always" (the default: an answer means on disk) or "lazy".
	Sync string
	// MaxStore is how many bytes the embedded server may store.
	MaxStore int64
	// KeepRecords is how long the records of a run stay in the store after it
	// has ended; 24h. The audit log has them for ever, and they are read from
	// there. For ever when negative.
	KeepRecords time.Duration
	// External, Creds and Context say which NATS server to use instead of the
	// embedded one, and how to log in there: External is a URL or the path of a
	// file, Creds a folder of credentials files, Context a name of contexts of
	// the nats client. Environment variables of that client fill in the rest.
	External, Creds, Context string
	// Replicas of every stream. When 0 they are as many as there are already,
	// else 3 on a cluster of three servers, else 1.
	Replicas int
	// Strict refuses an external server that could lose what it has acknowledged.
	Strict bool
	// Workflows are folders of definitions, or branches of Git repositories
	// (git+https://host/repository#branch:path), that are put in force and watched.
	Workflows []string
	// Owned gives a new installation an owner from the beginning, so that people
	// read and bring only what Roles allow them; see docs/permissions.md. A server
	// that is started by the command has one.
	Owned bool
	// WorkflowsPoll is how often Git repositories are asked for something new; 1m.
	WorkflowsPoll time.Duration
	// WebhookSecret signs webhooks of Git servers, upon which these repositories
	// are asked at once. Without one no such webhook is taken.
	WebhookSecret string
	// Heartbeat and HeartbeatTimeout say how often workers report, and when
	// one that does not is lost.
	Heartbeat, HeartbeatTimeout time.Duration
	Instance                    string // name of this engine; host and process when empty
	Version                     string
	Log                         *slog.Logger
}

// OIDC says which OpenID provider proves who people are.
type OIDC = console.OIDC

// DefaultHTTP is where the HTTP API listens.
const DefaultHTTP = "127.0.0.1:8420"

// Engine is an engine. Make it with New; Run runs it once.
type Engine struct {
	o     Options
	ready chan struct{}
	once  sync.Once

	broker  *broker.Broker
	js      jetStreams
	kv      jetstream.KeyValue // definitions, and the router's mark
	log     journal.Journal
	audit   *audit.Stream
	notes   *audit.Notes
	secrets *secrets.Store
	conns   *connect.Store
	tracer  *tracing.Tracer    // nil where no traces are sent
	mirrors jetstream.KeyValue // what forges and chats were shown
	defs    *definitions.Store
	index   *index.Index
	flags   *flags.Flags
	tail    *follower // of the log, for the index; nil where the owner tells it
	owner   *partition.Owner
	peers   *cluster.Peers
	keeper  cluster.Keeper
	svc     *service.Service
	sources *sources.Sources
	watch   string // the name of watching them, which only one of the engines with the same sources does
	key     ed25519.PrivateKey
	http    net.Listener
	tls     *tls.Config       // of the listeners; nil without
	info    events.ServerInfo // as it was at the start
	work    *cluster.Work     // of this engine alone

	fail        func(error)   // ends the engine
	begun       chan struct{} // closed when definitions were looked for once
	looked      sync.Once
	scheduling  atomic.Bool   // this engine keeps the schedules
	unconnected atomic.Value  // string: which connection has failed for long, and why
	differ      sync.Map      // partition → a problem that the verification found and that stops nothing
	again       chan struct{} // they are to be set again
	channels    chan struct{} // definitions have changed: channels may be about other runs

	consumers  sync.Map       // task kinds whose consumer was made since the start
	tasks, out *journal.Relay // what is published to
	tally      *tally
	patience   patience

	observe func(partition.Entry) // for Bench; may be nil

	// The clocks, for tests; those of the machine when nil.
	wall func() time.Time
	mono func() time.Duration

	// logged gives the log to use in place of the one that was opened, for
	// tests; nil takes it as it is.
	logged func(journal.Journal) journal.Journal
}

// heartbeat is how often workers report. A worker goes on for 10 s after the
// last report that was answered, and others need 6 to 7 s to take over the
// runs of an engine that died, so the last answer must not be old by then.
const heartbeat = 2 * time.Second

// New checks options; it starts nothing.
func New(o Options) (*Engine, error) {
	if o.Dir == "" {
		return nil, errors.New("engine: a data directory is needed")
	}
	o.HTTP = cmp.Or(o.HTTP, DefaultHTTP)
	o.Heartbeat = cmp.Or(o.Heartbeat, heartbeat)
	o.HeartbeatTimeout = cmp.Or(o.HeartbeatTimeout, run.HeartbeatTimeout)
	if o.HeartbeatTimeout < 2*o.Heartbeat {
		return nil, fmt.Errorf("engine: the heartbeat timeout %v must be at least twice the heartbeat %v", o.HeartbeatTimeout, o.Heartbeat)
	}
	o.KeepRecords = cmp.Or(o.KeepRecords, 24*time.Hour)
	if o.WorkflowsPoll = cmp.Or(o.WorkflowsPoll, time.Minute); o.WorkflowsPoll < time.Second {
		return nil, fmt.Errorf("engine: repositories of definitions cannot be asked every %v, but every second at most", o.WorkflowsPoll)
	}
	if _, err := sources.New(sources.Options{Places: o.Workflows}); err != nil {
		return nil, err
	}
	if (o.OIDC.Issuer == "") != (o.OIDC.Client == "") {
		return nil, errors.New("engine: an OpenID provider needs both its issuer and the id of a client")
	}
	if (o.TLSCert == "") != (o.TLSKey == "") || o.TLSCA != "" && o.TLSCert == "" {
		return nil, errors.New("engine: TLS needs both a certificate and its key")
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Instance == "" {
		host, _ := os.Hostname()
		o.Instance = fmt.Sprintf("%s-%d", cmp.Or(host, "engine"), os.Getpid())
	}
	o.Version = o.version()
	return &Engine{o: o, tally: newTally(), ready: make(chan struct{}), begun: make(chan struct{}), again: make(chan struct{}, 1), channels: make(chan struct{}, 1)}, nil
}

func (o Options) version() string { return cmp.Or(o.Version, Version()) }

// Version is the version of this program, from its build.
func Version() string {
	if bi, ok := debug.ReadBuildInfo(); ok && bi.Main.Version != "" {
		return bi.Main.Version
	}
	return "(devel)"
}

// Ready is closed when the engine answers.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

// Info tells where it listens and what it holds; complete once Ready is closed.
func (e *Engine) Info() events.ServerInfo {
	select {
	case <-e.ready:
		return e.describe(context.Background())
	default:
		return e.info
	}
}

// Run runs until ctx ends, which is a clean stop and no error.
func (e *Engine) Run(ctx context.Context) error {
	if err := e.open(ctx); err != nil {
		e.close()
		return err
	}
	err := e.serve(ctx)
	e.close()
	return err
}

// open starts everything up to the point where the engine can answer.
func (e *Engine) open(ctx context.Context) (err error) {
	before, web := lastAddresses(e.o.Dir)
	e.o.Listen, e.o.HTTP = samePort(e.o.Listen, before), samePort(e.o.HTTP, web)
	o := e.o
	if e.broker, err = openBroker(ctx, o); err != nil {
		return err
	}
	if err := e.broker.EnsureStreams(ctx); err != nil {
		return err
	}
	if e.key, err = taskKey(o.Dir); err != nil {
		return err
	}
	if e.js, err = accounts(e.broker); err != nil {
		return err
	}
	if err := e.upgradeStore(ctx); err != nil {
		return err
	}
	if e.log, err = journal.Open(ctx, e.js.engine, journal.Options{Sync: o.Sync}); err != nil {
		return err
	}
	if err := e.mendCheckpoints(ctx); err != nil {
		return err
	}
	if e.logged != nil {
		e.log = e.logged(e.log)
	}
	e.audit = audit.Open(e.js.engine)
	e.notes = audit.NewNotes(e.audit, o.Instance, o.Log)
	if e.secrets, err = secrets.Open(ctx, e.js.engine); err != nil {
		return err
	}
	if e.kv, err = broker.Bucket(ctx, e.js.engine, events.BucketDefs); err != nil {
		return err
	}
	if e.conns, err = connect.Open(ctx, e.kv, e.secrets); err != nil {
		return err
	}
	if e.mirrors, err = broker.Bucket(ctx, e.js.engine, events.BucketMirrors); err != nil {
		return err
	}
	if e.defs, err = definitions.Open(ctx, e.kv, o.Log, o.Owned); err != nil {
		return err
	}
	e.defs.Before(e.hear)
	if err := e.listen(); err != nil {
		return err
	}
	if err := e.start(ctx); err != nil {
		return err
	}
	return nil
}

// start makes what the engine is made of. It owns nothing yet.
func (e *Engine) start(ctx context.Context) error {
	var traces func(*record.Record) []string
	if e.tracer = e.newTracer(); e.tracer != nil {
		traces = e.tracer.Tasks
	}
	if err := e.openPublishers(ctx); err != nil {
		return err
	}
	e.index = index.New()
	e.flags = flags.New(flags.Source{Definitions: e.defs.Current, Place: e.index.Environment, Changed: e.index.Flagged})
	if e.wall == nil {
		e.wall = time.Now
	}
	skew, err := serverSkew(ctx, e.js.engine, e.wall)
	if err != nil {
		return err
	}
	others := surroundings{e}
	e.owner = partition.New(partition.Options{Journal: e.log, Tasks: e.tasks, Out: e.out, Key: e.key, Catalogs: e.defs, Instance: e.o.Instance, URL: e.o.URL,
		Beat: e.o.Heartbeat, BeatOut: e.o.HeartbeatTimeout, Clock: partition.Clock{Wall: e.wall, Mono: e.mono, Skew: skew}, Log: e.o.Log,
		Index: others, Versions: e.index, Workers: others, Audit: others, Send: e.send, Full: e.broker.Full,
		Lost: e.lost, Traces: traces,
		Happened: func(rec *record.Record, ev record.Emitted) {
			e.broker.Tell(ev.Data.Workflow)
			e.happened(rec, ev)
		}})
	if err := e.ensureConsumers(ctx); err != nil {
		return err
	}
	if err := e.share(ctx); err != nil {
		return err
	}
	e.svc, err = service.New(service.Options{Owner: e.peers, Definitions: e.defs, Index: e.index, Flags: e.flags, Journal: e.log, Audit: e.audit, Notes: e.notes, Partitions: e.owner,
		Broker: e.broker, Secrets: e.secrets, Connections: e.conns, Mirrors: e.mirrors, Tell: e.owner.Tell, Changed: e.applied, Info: e.describe, Hello: e.tellHello, CredentialsChanged: e.credentialsChanged, AcceptClock: e.acceptClocks, TimersHeld: e.timersHeld, OtherEpochs: e.otherEpochs, Key: e.key, Log: e.o.Log})
	if err != nil {
		return err
	}
	e.broker.SetClock(func() time.Time { return time.UnixMilli(e.owner.AtLatest()) })
	e.sources, err = sources.New(sources.Options{Places: e.o.Workflows, Poll: e.o.WorkflowsPoll, Cache: filepath.Join(e.o.Dir, "git"), Alone: e.alone(),
		Service: e.svc, Store: e.defs, Log: e.o.Log})
	if err != nil {
		return err
	}
	e.defs.Hold(e.sources.Names()...)
	return e.listenToPeers()
}

// hear sees to it that users hear live what they may read, and nothing else.
func (e *Engine) hear(cat *workflows.Catalog, owner string) {
	may := func(user string, groups []string) func(environment, workflow string) bool {
		return cat.Reader(cat.RolesOf(user, groups...), owner == "").Event
	}
	if err := e.broker.Hear(may, slices.Collect(maps.Keys(cat.Workflows))); err != nil {
		e.o.Log.Error("a client that may no longer read live events is still connected; restart the server", "error", err)
	}
}

// jetStreams are the streams of each account.
type jetStreams struct{ engine, work, notify, ext jetstream.JetStream }

func accounts(b *broker.Broker) (js jetStreams, err error) {
	for conn, dst := range map[*nats.Conn]*jetstream.JetStream{b.Engine: &js.engine, b.Work: &js.work, b.Notify: &js.notify, b.Ext: &js.ext} {
		if *dst, err = jetstream.New(conn); err != nil {
			return js, err
		}
	}
	return js, nil
}

// gatherEvents is how long many events wait for more. No run waits for them, and
// the disk has fewer groups to sync.
const gatherEvents = 20 * time.Millisecond

// openPublishers opens those of tasks and events.
func (e *Engine) openPublishers(ctx context.Context) (err error) {
	opts := journal.Options{Sync: e.o.Sync}
	if e.tasks, err = journal.NewPublisher(ctx, e.js.work, events.StreamTasks, opts); err != nil {
		return err
	}
	opts.Gather = gatherEvents
	e.out, err = journal.NewPublisher(ctx, e.js.notify, events.StreamOut, opts)
	return err
}

// setSchedules tells every schedule what the definitions in force say of it,
// those that they do not have any more included.
func (e *Engine) setSchedules(ctx context.Context) error {
	ids := append(env.ScheduleIDs(e.defs.Current()), e.index.Schedules()...)
	slices.Sort(ids)
	var errs []error
	for _, id := range slices.Compact(ids) {
		a := e.peers.Do(ctx, record.Schedule, id, record.Input{ID: "set", Kind: record.InScheduleSet, By: "engine"})
		if !a.Final() {
			errs = append(errs, fmt.Errorf("schedule %s is not set: %s", id, a.Reason))
		}
	}
	return errors.Join(errs...)
}

// ensureConsumers makes the consumers of all task kinds that there are, so
// that workers can wait for the first task.
func (e *Engine) ensureConsumers(ctx context.Context) error {
	for kind := range e.defs.Current().Kinds {
		if _, made := e.consumers.Load(kind); made { // the server would write it to its disk again
			continue
		}
		if err := e.broker.EnsureTaskConsumer(ctx, events.DefaultPool, kind); err != nil {
			return err
		}
		e.consumers.Store(kind, true)
	}
	return nil
}

// listen opens the HTTP listener and fills in what the engine says of itself.
func (e *Engine) listen() (err error) {
	e.info = events.ServerInfo{Version: e.o.Version, Instance: e.o.Instance, StartedAt: time.Now().UTC(), NATS: cmp.Or(e.o.NATS, e.broker.URL()),
		Data: e.o.Dir, TaskKeys: []string{base64.StdEncoding.EncodeToString(e.key.Public().(ed25519.PublicKey))}}
	if e.tls, err = e.o.serverTLS(); err != nil {
		return err
	}
	if e.o.HTTP == "none" {
		return e.checkNames(e.tls)
	}
	if e.http, err = net.Listen("tcp", e.o.HTTP); err != nil {
		return fmt.Errorf("the HTTP API cannot listen on %s: %w (choose another address with --http, or none)", e.o.HTTP, err)
	}
	scheme := "http://"
	if e.tls != nil {
		scheme = "https://"
	}
	e.info.HTTP = cmp.Or(e.o.URL, scheme+e.http.Addr().String())
	return e.checkNames(e.tls)
}

// serve answers until ctx ends or the engine cannot go on.
func (e *Engine) serve(asked context.Context) error {
	ctx, stop := context.WithCancelCause(asked)
	defer stop(nil)
	var work sync.WaitGroup
	fail := func(what string, err error) {
		if err != nil {
			stop(fmt.Errorf("%s: %w", what, err))
		}
	}
	e.fail = stop
	// What is held is given back before it ends, so it does not end with ctx.
	holding, release := context.WithCancel(context.WithoutCancel(asked))
	defer release()
	var held sync.WaitGroup
	if e.tail != nil {
		held.Go(func() { fail("the log", e.tail.run(holding)) })
		work.Go(func() { e.defs.Follow(ctx, e.definitionsChanged) })
		work.Go(func() { e.sources.Compare(ctx) })
		work.Go(func() { e.conns.Follow(ctx, e.o.Log) })
	}
	held.Go(func() { fail("partitions", e.keeper.Run(holding)) })
	if e.settle(ctx) {
		listening := make(chan struct{})
		work.Go(func() { fail("api on the bus", e.svc.Serve(ctx, func() { close(listening) })) })
		work.Go(func() { e.broker.Watch(ctx, e.frozen) })
		work.Go(func() { e.watchRecord(ctx) })
		work.Go(func() { e.keepTasks(ctx) })
		work.Go(func() { e.watchHealth(ctx) })
		work.Go(func() { e.watchWaits(ctx) })
		work.Go(func() { e.keepSockets(ctx) })
		if e.http != nil {
			work.Go(func() { fail("http", e.serveHTTP(ctx)) })
		}
		if err := e.writeCredentials(); err != nil {
			stop(err)
		}
		select {
		case <-listening:
			if ctx.Err() == nil {
				e.once.Do(func() { close(e.ready) })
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
	e.leave(release)
	held.Wait()
	work.Wait()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Cause(asked)) {
		return cause
	}
	return nil // it was asked to, whatever for
}

// ErrFrozen is why Run ends when a stream of the embedded server takes nothing
// more. An engine that is started again takes what it can.
var ErrFrozen = broker.ErrFrozen

// frozen tells everybody of a stream that takes no writes, or does again.
func (e *Engine) frozen(f broker.Frozen) {
	if f.Err == nil {
		e.o.Log.Info("a stream accepts writes again", "stream", f.Stream)
		e.svc.Emit(events.StoreRecovered, events.Happening{By: f.Stream})
		return
	}
	e.o.Log.Error("a stream accepts no writes; all work waits until it does", "stream", f.Stream, "error", f.Err)
	e.svc.Emit(events.StoreFrozen, events.Happening{By: f.Stream, Reason: f.Err.Error()})
}

// settleIn is how long an engine waits for its share before it answers.
const settleIn = 15 * time.Second

// settle waits until the engine holds what it is to hold at its start, and
// until definitions were looked for where they are on this host: a folder that
// cannot be read is an error. False when ctx ended first.
func (e *Engine) settle(ctx context.Context) bool {
	timeout := time.NewTimer(settleIn)
	defer timeout.Stop()
	select {
	case <-e.keeper.Settled():
	case <-timeout.C: // others hold on to it, or the board does not answer
		if e.tail == nil {
			return e.settle(ctx)
		}
	case <-ctx.Done():
		return false
	}
	if e.tail != nil && e.tail.owing() { // another engine has what was to be taken here
		if err := e.tail.load(ctx, nil, nil); err != nil {
			e.fail(fmt.Errorf("the log: %w", err))
			return false
		}
	}
	if e.tail != nil { // a flag that was switched off a moment ago stays off
		known, cancel := context.WithTimeout(ctx, readIn)
		if err := e.tail.caughtUp(known); err != nil && ctx.Err() == nil {
			e.o.Log.Warn("this engine begins to answer before it knows the newest records", "error", err)
		}
		cancel()
	}
	for e.keeper.Held().Has(e.watch) { // until another engine is to look at them
		select {
		case <-e.begun:
			return ctx.Err() == nil
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return false
		}
	}
	return ctx.Err() == nil
}

// leaveIn is how long an engine that is stopped may take to hand over.
const leaveIn = 8 * time.Second

// leave hands over what the engine holds.
func (e *Engine) leave(release func()) {
	ctx, cancel := context.WithTimeout(context.Background(), leaveIn)
	defer cancel()
	e.keeper.Leave(ctx)
	release()
	e.work.StopAll()
}

// route reads events until ctx ends.
func (e *Engine) route(ctx context.Context) {
	err := intake.Run(ctx, intake.Options{Ingress: e.js.ext, Marks: e.kv, Owner: e.peers, Listening: e.listening, Lost: e.ingressLost,
		Admit: e.broker.AdmitEvent, Log: e.o.Log})
	if err != nil {
		e.o.Log.Error("stopped reading incoming events", "error", err)
	}
}

// clean makes room in the streams until ctx ends.
func (e *Engine) clean(ctx context.Context) {
	var records sync.WaitGroup
	records.Go(func() { e.removeRecords(ctx) })
	records.Go(func() { (&janitor.Artifacts{Work: e.js.work, Needed: e.neededArtifacts, Log: e.o.Log}).Run(ctx) })
	records.Go(func() { e.defs.KeepPacked(ctx) })
	records.Go(func() { e.svc.KeepMeasures(ctx) })
	records.Go(func() {
		e.secrets.Keep(ctx, e.runOver, func(err error) {
			e.o.Log.Warn("could not remove secret inputs of finished runs; retrying", "error", err)
		})
	})
	defer records.Wait()
	janitor.Run(ctx, janitor.Options{Work: e.js.work, Ext: e.js.ext, Log: e.o.Log,
		Mark: func(ctx context.Context) (uint64, error) { return intake.Mark(ctx, e.kv, e.js.ext) }})
}

// runOver reports whether a run has ended, or never began.
func (e *Engine) runOver(ctx context.Context, id string) (bool, error) {
	state, _, err := e.peers.State(ctx, record.Run, id)
	st, _ := state.(*run.State)
	return err == nil && (st == nil || st.Done()), err
}

func (e *Engine) serveHTTP(ctx context.Context) error {
	pages := console.New(console.Options{Service: e.svc, Authenticate: e.broker.AuthenticateToken, SignIn: e.svc.SignIn, Login: e.svc.Login, LoginCommand: e.svc.LoginCommand, OIDC: e.o.OIDC, URL: e.o.URL, Version: e.o.Version, Log: e.o.Log})
	srv := &http.Server{Handler: api.New(api.Options{Service: e.svc, Authenticate: e.broker.AuthenticateToken, WhyNot: e.broker.WhyNot, Console: pages, URL: e.o.URL,
		Stats: e.stats, PushSecret: e.o.WebhookSecret, Pushed: e.poke, Webhooks: newWebhooks(e), Flags: e.flags, Tickets: e.broker, Backup: e.backup, Version: e.o.Version, Log: e.o.Log}), ReadHeaderTimeout: 10 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	go func() {
		<-ctx.Done()
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		if srv.Shutdown(last) != nil {
			srv.Close()
		}
	}()
	serve := srv.Serve
	if srv.TLSConfig = e.tls; e.tls != nil {
		serve = func(l net.Listener) error { return srv.ServeTLS(l, "", "") }
	}
	if err := serve(e.http); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// close stops in the reverse order of open; every part may be missing.
func (e *Engine) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Second)
	defer cancel()
	if e.http != nil {
		e.http.Close()
	}
	if e.peers != nil {
		e.peers.Close()
	}
	if e.owner != nil {
		e.owner.Close(ctx)
	}
	if e.notes != nil {
		closeNotes(ctx, e.notes, e.o.Log)
	}
	if e.log != nil {
		e.log.Close(ctx)
	}
	if e.broker != nil { // whatever else took long: it stores what it has
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := e.broker.Close(ctx); err != nil {
			e.o.Log.Warn("could not close the connections cleanly", "error", err)
		}
	}
}

// stats are the numbers for metrics and probes.
func (e *Engine) stats() api.Stats {
	s := api.Stats{Applied: e.owner.Applied()}
	s.Runs, s.Waiting = e.index.Counts()
	s.Workers, s.Engines = e.svc.Workers(), e.engines()
	s.Differ = e.sources.Differ()
	if e.keeper.Held().Has(e.watch) {
		s.Sources = e.sources.Status()
	}
	s.Frozen = e.broker.Broken()
	s.Ready, s.Degraded = e.unready(), e.degraded()
	s.Stuck = len(e.stuck())
	store := e.broker.Store()
	s.Store = api.Store{Used: store.Used, Limit: store.Limit, DiskFree: store.DiskFree}
	for _, f := range store.Streams {
		s.Store.Streams = append(s.Store.Streams, api.Fill{Stream: f.Stream, Used: f.Used, Limit: f.Limit, Drops: f.Drops})
	}
	s.Needed = needed(e.defs.Current(), s.Workers)
	s.Ended, s.Undelivered = e.tally.read()
	s.Ending = e.broker.Ending()
	s.Queues, s.Full = queues(e.owner.Waits(), s.Workers), e.broker.Full() != nil
	s.Asked, s.Held = e.patience.read()
	s.OldestWaiting, s.LateReviews = e.index.OldestWaiting(), e.index.LateReviews()
	return s
}
