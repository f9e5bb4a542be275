// Package broker provides the engine's NATS connections, one per account, to an
// embedded or external server. It also controls who else may connect and what they may
// do.
//
// The security model is the same for both. Accounts are the boundary: only the engine
// is in ENGINE, NOTIFY holds what users may see, workers and publishers have their own
// accounts with JetStream, and people and bots are in USERS, which has no JetStream.
// The engine's API crosses accounts through service imports. Each principal has its own
// subject prefix, so the token in the subject identifies the requester.
//
// With the embedded server, principals are data: AddPrincipal and RevokePrincipal take
// effect immediately. With an external server they are part of that server's
// configuration (see Configuration), and only HTTP tokens are stored here, in a bucket
// shared by all engines of the installation. The engine calls Admit before it acts for
// a principal that the server has authenticated.
//
// Only one process at a time can use a data directory.
package broker

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Sync modes of the embedded server.
const (
	SyncAlways = "always" // sync to disk before acknowledging
	SyncLazy   = "lazy"   // sync every two minutes; a power failure loses acknowledged writes
)

// DefaultListen is the embedded server's default listen address.
const DefaultListen = "127.0.0.1:4222"

// ListenNot disables the embedded server's listener, so that only this process can
// reach it.
const ListenNot = "none"

// Options configure Start.
type Options struct {
	// Dir is the data directory, which is created if needed. It must be on a local disk.
	Dir string
	// Listen is the embedded server's host:port, DefaultListen if empty. Port 0 picks a
	// free port. See also ListenNot.
	Listen string
	// TLS secures connections to the embedded server; nil disables TLS. CA holds the
	// certificates of a private CA, which are included in credentials.
	TLS *tls.Config
	CA  string
	// Sync is SyncAlways (when empty) or SyncLazy.
	Sync string
	// MaxStore is the embedded server's storage limit in bytes. If 0, it is set to 80% of
	// the free space at the first start and keeps that value.
	MaxStore int64
	// Replicas is the replica count of every stream. If 0, an external server keeps its
	// existing count, a new cluster of three or more servers uses 3, and everything else
	// uses 1.
	Replicas int
	// External is the server to use instead of the embedded one.
	External *External
	// Strict rejects an external server that could lose acknowledged writes, or whose
	// settings cannot be checked. Otherwise this is only a warning.
	Strict bool
	// Log receives messages from the server and the connections.
	Log *slog.Logger
}

// Broker holds the engine's connections. Lost connections are retried indefinitely. A
// permanently closed connection cancels Lost.
type Broker struct {
	Engine *nats.Conn // account ENGINE
	Work   *nats.Conn // account WORK_default
	Notify *nats.Conn // account NOTIFY
	Ext    *nats.Conn // account EXT_default

	opts            Options
	log             *slog.Logger
	lock            *os.File
	principals      *principals
	watcher         jetstream.KeyWatcher // watches the principals bucket of an external server
	auth            *authenticator       // nil when external
	server          *server.Server       // nil when external
	url             string
	accountKeys     map[string]string // account public keys, for a server in operator mode
	maxStore        int64
	holdsSizingLock bool       // whether this broker holds the lock from acquireSizingLock
	consumers       []poolKind // task consumers to recreate; nil when external
	disk            *diskGuard // nil when external
	brokenMu        sync.Mutex
	broken          map[string]error // streams whose writes fail
	full            map[string]error // streams that reject writes because they are full
	store           atomic.Pointer[Store]
	lost            context.Context
	markLost        context.CancelCauseFunc
	closing         atomic.Bool
	closeOnce       sync.Once
	closeErr        error
}

const readyTimeout = 30 * time.Second

// Start starts the embedded server, if there is no external one, and connects. It does
// not create streams; see EnsureStreams.
func Start(ctx context.Context, o Options) (*Broker, error) {
	o.Listen = cmp.Or(o.Listen, DefaultListen)
	o.Sync = cmp.Or(o.Sync, SyncAlways)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Sync != SyncAlways && o.Sync != SyncLazy {
		return nil, fmt.Errorf("invalid sync mode %q: must be %q or %q", o.Sync, SyncAlways, SyncLazy)
	}
	if o.Dir == "" {
		return nil, errors.New("a data directory is required")
	}
	b := &Broker{opts: o, log: o.Log}
	b.lost, b.markLost = context.WithCancelCause(context.Background())
	if err := b.start(ctx); err != nil {
		return nil, errors.Join(err, b.Close(context.WithoutCancel(ctx)))
	}
	return b, nil
}

func (b *Broker) start(ctx context.Context) (err error) {
	if err := os.MkdirAll(b.opts.Dir, 0o700); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if b.lock, err = lockDir(b.opts.Dir); err != nil {
		return err
	}
	if err := b.checkFormatFile(); err != nil {
		return err
	}
	if b.principals, err = openPrincipals(b.opts.Dir); err != nil {
		return err
	}
	go b.storeUsesLoop()
	if b.opts.External != nil {
		return b.connectExternal(ctx)
	}
	b.opts.Replicas = 1
	return b.startEmbedded(ctx)
}

// Replicas returns the replica count of every stream.
func (b *Broker) Replicas() int { return b.opts.Replicas }

// CA returns the certificates that clients use to verify the engine, if any.
func (b *Broker) CA() string { return b.opts.CA }

// URL returns the NATS URL for clients, or "" if the server does not listen.
func (b *Broker) URL() string { return b.url }

// Lost returns a context that is canceled, with the cause, when a connection is
// permanently closed. Closing the broker also cancels it.
func (b *Broker) Lost() context.Context { return b.lost }

// InProcess returns the provider of in-process connections to the embedded server, or
// nil if the server is external.
func (b *Broker) InProcess() nats.InProcessConnProvider {
	if b.server == nil {
		return nil
	}
	return b.server
}

// conns returns the connections by account.
func (b *Broker) conns() map[string]**nats.Conn {
	return map[string]**nats.Conn{
		events.AccountEngine: &b.Engine,
		events.AccountWork:   &b.Work,
		events.AccountNotify: &b.Notify,
		events.AccountExt:    &b.Ext,
	}
}

// connOptions returns the options shared by all of the engine's connections.
func (b *Broker) connOptions(account string) []nats.Option {
	host, _ := os.Hostname()
	log := b.log.With("account", account)
	back := bus.NewReconnects(log)
	return append(back.Options(),
		nats.Name("penstock/engine/"+host),
		nats.ErrorHandler(func(_ *nats.Conn, sub *nats.Subscription, err error) {
			if bus.IsRefused(err) { // the Reconnects handler already logs rejected logins
				return
			}
			subject := ""
			if sub != nil {
				subject = sub.Subject
			}
			log.Error("nats connection error", "error", err, "subject", subject)
		}),
		nats.DisconnectErrHandler(func(nc *nats.Conn, err error) {
			back.Watch(nc)
			if err != nil {
				log.Warn("lost the connection to nats; reconnecting", "error", err)
			}
		}),
		// A closed connection never reconnects, and the engine cannot work without it. The
		// engine exits so that it can be restarted.
		nats.ClosedHandler(func(nc *nats.Conn) {
			if b.closing.Load() {
				return
			}
			err := fmt.Errorf("the nats connection for account %s was closed: %w", account, cmp.Or(nc.LastError(), nats.ErrConnectionClosed))
			log.Error("the engine cannot continue", "error", err)
			b.markLost(err)
		}),
		nats.ReconnectHandler(func(nc *nats.Conn) {
			back.Connected()
			log.Info("reconnected to nats", "url", nc.ConnectedUrlRedacted())
		}))
}

// Close flushes and closes the connections, stops the embedded server, and waits until
// it has written everything. All users of the connections must have stopped first.
func (b *Broker) Close(ctx context.Context) error {
	b.closeOnce.Do(func() { b.closeErr = b.close(ctx) })
	return b.closeErr
}

func (b *Broker) close(ctx context.Context) error {
	b.closing.Store(true)
	b.markLost(nil)
	if b.disk != nil {
		b.disk.close()
	}
	if b.principals != nil {
		last, cancel := context.WithTimeout(ctx, 2*time.Second)
		if err := b.principals.storeUses(last); err != nil {
			b.log.Warn("could not store last-used times of credentials", "error", err)
		}
		cancel()
	}
	if b.watcher != nil {
		_ = b.watcher.Stop() // if Stop fails, the watcher ends when its connection closes
	}
	if b.holdsSizingLock { // the lock is still held if startup failed or the broker was only used for inspection
		last, cancel := context.WithTimeout(ctx, 2*time.Second)
		_ = b.releaseSizingLock(last) // on failure, the next engine waits for the lock to expire
		cancel()
	}
	for _, nc := range b.conns() {
		if *nc == nil {
			continue
		}
		if (*nc).IsConnected() {
			flush, cancel := context.WithTimeout(ctx, 2*time.Second)
			_ = (*nc).FlushWithContext(flush) // callers that need an acknowledgment have already waited for it
			cancel()
		}
		(*nc).Close()
	}
	var err error
	if b.server != nil {
		stopped := make(chan struct{})
		go func() {
			b.server.Shutdown()
			b.server.WaitForShutdown()
			close(stopped)
		}()
		select {
		case <-stopped:
			if !errors.Is(context.Cause(b.lost), ErrFrozen) { // a frozen server may not have written everything
				err = b.markCleanStop()
			}
		case <-ctx.Done():
			err = fmt.Errorf("embedded nats server: did not stop in time: %w", context.Cause(ctx))
		}
	}
	if b.lock != nil {
		err = errors.Join(err, unlockDir(b.lock))
	}
	return err
}
