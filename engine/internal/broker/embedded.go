package broker

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/events/atomicfile"
)

const (
	maxPayload = 4 << 20  // sized for API responses; events and records are much smaller
	maxMemory  = 64 << 20 // Penstock stores no data in memory streams
)

func (b *Broker) startEmbedded(ctx context.Context) (err error) {
	if b.maxStore, err = resolveMaxStore(b.opts.Dir, b.opts.MaxStore); err != nil {
		return err
	}
	b.auth = newAuthenticator(b.principals, b.log)
	defer close(b.auth.kindsLoaded)
	options, err := b.serverOptions()
	if err != nil {
		return err
	}
	if b.consumers, err = b.dropTasksAfterCrash(); err != nil {
		return err
	}
	b.removeCorruptIndexes()
	if b.server, err = server.NewServer(options); err != nil {
		return fmt.Errorf("embedded nats server: %w", err)
	}
	b.auth.server = b.server
	log := &serverLog{log: b.log.With("from", "nats"), fatal: make(chan string, 1),
		onFrozen: func(reason string) { b.markLost(fmt.Errorf("%w: %s", ErrFrozen, reason)) }}
	b.server.SetLoggerV2(log, false, false, false)
	started := make(chan struct{})
	go func() { defer close(started); b.server.Start() }()
	if err := b.waitReady(ctx, started, log); err != nil {
		return err
	}
	if !options.DontListen {
		b.url = b.server.ClientURL()
	}
	for account, nc := range b.conns() {
		user, secret := engineUser(account), rand.Text()
		b.auth.addEngineLogin(user, secret, account)
		*nc, err = nats.Connect("", append(b.connOptions(account), nats.InProcessServer(b.server), nats.UserInfo(user, secret))...)
		if err != nil {
			return fmt.Errorf("embedded nats server: account %s: %w", account, err)
		}
	}
	if err := b.checkStoreFormat(ctx); err != nil { // check the store itself too, because FormatFile may have been deleted
		return err
	}
	recall, cancel := context.WithTimeout(ctx, time.Second) // keep this short: clients that are waiting to authenticate time out after two seconds
	defer cancel()
	if err := b.auth.loadTaskKinds(recall, b.Work, b.consumers); err != nil {
		b.log.Warn("cannot read the previous task kinds yet; workers may have to reconnect", "error", err)
	}
	go b.auth.disconnectExpired(b.lost)
	return b.startDiskGuard()
}

func (b *Broker) serverOptions() (*server.Options, error) {
	o := &server.Options{}
	if err := o.ProcessConfigString(embeddedConf()); err != nil {
		return nil, fmt.Errorf("embedded nats server: accounts: %w", err)
	}
	o.ServerName = "penstock"
	o.NoSigs = true // the process handles signals itself
	o.CustomClientAuthentication = b.auth
	o.MaxPayload = maxPayload
	o.TLSConfig = b.opts.TLS
	o.JetStream = true
	o.StoreDir = b.opts.Dir // the server creates a "jetstream" subdirectory here
	o.JetStreamMaxStore = b.maxStore
	o.JetStreamMaxMemory = maxMemory
	o.SyncAlways = b.opts.Sync == SyncAlways
	if b.opts.Listen == ListenNot {
		o.DontListen = true
		return o, nil
	}
	host, port, err := net.SplitHostPort(b.opts.Listen)
	if err != nil {
		return nil, fmt.Errorf("invalid nats listen address %q: must be host:port: %w", b.opts.Listen, err)
	}
	o.Host = host
	if o.Port, err = strconv.Atoi(port); err != nil || o.Port < 0 || o.Port > 65535 {
		return nil, fmt.Errorf("invalid nats listen address %q: the port must be a number from 0 to 65535", b.opts.Listen)
	}
	if o.Port == 0 {
		o.Port = server.RANDOM_PORT
	}
	return o, nil
}

// waitReady waits until the server accepts connections, or returns the reason that it
// does not.
func (b *Broker) waitReady(ctx context.Context, started <-chan struct{}, log *serverLog) error {
	deadline := time.Now().Add(readyTimeout)
	select { // wait for the start signal first, because ReadyForConnections polls only every 25 ms
	case <-started:
	case <-time.After(readyTimeout):
	case <-ctx.Done():
	}
	for !b.server.ReadyForConnections(50 * time.Millisecond) {
		select {
		case why := <-log.fatal:
			return fmt.Errorf("embedded nats server: %s", why)
		case <-ctx.Done():
			return fmt.Errorf("embedded nats server: %w", context.Cause(ctx))
		default:
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("embedded nats server: not ready after %v; see its log for the cause", readyTimeout)
		}
	}
	return nil
}

// settings holds the embedded server settings chosen at the first start.
type settings struct {
	MaxStore int64     `json:"maxStore"` // storage limit in bytes
	Chosen   time.Time `json:"chosen"`
}

// resolveMaxStore returns and saves the storage limit: wanted if it is set, otherwise
// the saved limit. By default the server would take a share of the free space at each
// start, so its limit would shrink as the store fills.
func resolveMaxStore(dir string, wanted int64) (int64, error) {
	path := filepath.Join(dir, "broker.json")
	var s settings
	p, err := os.ReadFile(path)
	switch {
	case err == nil:
		if err := json.Unmarshal(p, &s); err != nil {
			return 0, fmt.Errorf("%s: invalid JSON: %w", path, err)
		}
	case !errors.Is(err, fs.ErrNotExist):
		return 0, err
	}
	if s.MaxStore > 0 && (wanted == 0 || wanted == s.MaxStore) {
		return s.MaxStore, nil
	}
	if wanted == 0 {
		free, err := freeBytes(dir)
		if err != nil {
			return 0, err
		}
		if wanted = free / 10 * 8; wanted <= 0 {
			return 0, fmt.Errorf("data directory %s: the disk is full", dir)
		}
	}
	p, err = json.MarshalIndent(settings{MaxStore: wanted, Chosen: time.Now().UTC()}, "", "  ")
	if err != nil {
		return 0, err
	}
	return wanted, WriteFile(path, append(p, '\n'))
}

// WriteFile atomically and durably replaces the file at path, with mode 0600.
func WriteFile(path string, content []byte) error { return atomicfile.WriteFile(path, content, 0o600) }
