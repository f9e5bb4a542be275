package broker

import (
	"context"
	"crypto/subtle"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// authenticator authenticates connections to the embedded server and assigns their
// account and permissions.
type authenticator struct {
	principals *principals
	log        *slog.Logger
	server     *server.Server

	mu     sync.RWMutex
	engine map[string]engineLogin // this process's own logins, by user name
	kinds  map[string][]string    // by pool: custom task kinds that have a consumer

	liveMu     sync.RWMutex    // guards livePolicy and workflows; held until a new client is registered with its denied subjects
	livePolicy Hearing         // nil allows all live events
	workflows  map[string]bool // workflows that live events may refer to

	clients     map[uint64]client // authenticated clients, by connection ID
	kindsLoaded chan struct{}     // closed once kinds is loaded at startup; authenticating a principal blocks until then
}

// client is an authenticated connection, with the hash of its secret and the live
// subjects that it is denied.
type client struct {
	user, secret string
	deniedLive   []string
}

// engineLogin is a login for this process. It is regenerated at each start.
type engineLogin struct{ hash, account string }

func newAuthenticator(p *principals, log *slog.Logger) *authenticator {
	return &authenticator{principals: p, log: log, engine: map[string]engineLogin{}, kinds: map[string][]string{}, workflows: map[string]bool{}, clients: map[uint64]client{}, kindsLoaded: make(chan struct{})}
}

// addEngineLogin gives a user of this process unrestricted access to an account.
func (a *authenticator) addEngineLogin(user, secret, account string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.engine[user] = engineLogin{hashSecret(secret), account}
}

// Check is called by the server to authenticate each connection.
func (a *authenticator) Check(c server.ClientAuthentication) bool {
	o := c.GetOpts()
	// Any other identity sent along with the password would replace the authenticated name
	// in the server's request info.
	if c.Kind() != server.CLIENT || o.Nkey != "" || o.JWT != "" || o.Token != "" || o.Username == "" {
		return false
	}
	a.mu.RLock()
	login, ok := a.engine[o.Username]
	a.mu.RUnlock()
	if ok {
		return subtle.ConstantTimeCompare([]byte(login.hash), []byte(hashSecret(o.Password))) == 1 &&
			a.register(c, &server.User{Username: o.Username}, login.account)
	}
	<-a.kindsLoaded
	h, now := hashSecret(o.Password), a.principals.now()
	// Hold the lock until the client is registered, so that a revocation either happens
	// first or finds the client and disconnects it.
	a.principals.mu.RLock()
	defer a.principals.mu.RUnlock()
	p := a.principals.known[o.Username]
	if p == nil || p.Kind == bus.KindClient || !p.acceptsSecret(h, now) {
		return false
	}
	a.principals.recordUse(p, h)
	a.liveMu.RLock()
	defer a.liveMu.RUnlock()
	denied := a.deniedLiveSubjects(p)
	a.mu.Lock()
	a.clients[c.GetID()] = client{o.Username, h, denied}
	a.mu.Unlock()
	perms := permissions(p, a.allowedKinds(p))
	perms.Subscribe.Deny = denied
	return a.register(c, &server.User{Username: o.Username, Permissions: perms}, accountOf(p.Kind))
}

func (a *authenticator) register(c server.ClientAuthentication, u *server.User, account string) bool {
	acc, err := a.server.LookupAccount(account)
	if err != nil {
		a.log.Error("account not found on the embedded nats server", "account", account, "error", err)
		return false
	}
	u.Account = acc
	c.RegisterUser(u)
	return true
}

// allowedKinds returns the task kinds that a worker may take. For an unrestricted
// worker, these are the built-in kinds plus the custom kinds that its pool has tasks
// for.
func (a *authenticator) allowedKinds(p *principal) []string {
	if p.Kind != bus.KindWorker {
		return nil
	}
	if len(p.Kinds) > 0 {
		return p.Kinds
	}
	kinds := slices.Collect(maps.Keys(workflows.ShippedKinds()))
	a.mu.RLock()
	defer a.mu.RUnlock()
	return slices.Concat(kinds, a.kinds[p.Pool])
}

// addTaskKind records that a pool has tasks of a kind. The pool's connected workers
// have outdated permissions, so they are disconnected and reconnect automatically with
// the new ones.
func (a *authenticator) addTaskKind(pool, kind string) error {
	if _, shipped := workflows.ShippedKinds()[kind]; shipped {
		return nil
	}
	a.mu.Lock()
	known := slices.Contains(a.kinds[pool], kind)
	if !known {
		a.kinds[pool] = append(a.kinds[pool], kind)
	}
	a.mu.Unlock()
	if known {
		return nil
	}
	return a.disconnect(func(c client) bool {
		p := a.principals.find(c.user)
		return p != nil && p.Kind == bus.KindWorker && p.Pool == pool && len(p.Kinds) == 0
	})
}

// loadTaskKinds loads the task kinds whose consumers exist from before this start or
// are about to be recreated, so that workers that reconnect immediately get the right
// permissions.
func (a *authenticator) loadTaskKinds(ctx context.Context, work *nats.Conn, recreated []poolKind) error {
	for _, p := range recreated {
		if err := a.addTaskKind(p.pool, p.kind); err != nil {
			return err
		}
	}
	js, err := jetstream.New(work)
	if err != nil {
		return err
	}
	s, err := js.Stream(ctx, events.StreamTasks)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	list := s.ListConsumers(ctx)
	for c := range list.Info() {
		tokens := strings.Split(c.Config.FilterSubject, ".") // penstock.task.<pool>.<kind>.*
		if len(tokens) != 5 {
			continue
		}
		pool, poolErr := events.Untoken(tokens[2])
		kind, kindErr := events.Untoken(tokens[3])
		if poolErr == nil && kindErr == nil {
			err = errors.Join(err, a.addTaskKind(pool, kind))
		}
	}
	return errors.Join(err, list.Err())
}

// disconnect closes the connection of every client for which match returns true.
func (a *authenticator) disconnect(match func(client) bool) error {
	a.mu.RLock()
	all := maps.Clone(a.clients)
	a.mu.RUnlock()
	for id, c := range all {
		if !match(c) {
			continue
		}
		if err := a.server.DisconnectClientByID(id); err != nil && !strings.Contains(err.Error(), "no such client") {
			return err
		}
	}
	return nil
}

// expiryCheckInterval is how often connections are checked even if none is about to
// expire, because the clock may have jumped or the machine may have slept.
const expiryCheckInterval = 10 * time.Second

// disconnectExpired closes each connection when its secret expires. It runs until ctx
// is done.
func (a *authenticator) disconnectExpired(ctx context.Context) {
	for ctx.Err() == nil {
		changed, now := a.principals.changed(), a.principals.now()
		err := a.disconnect(func(c client) bool {
			p := a.principals.find(c.user)
			if p == nil || p.Revoked { // revoked clients are disconnected at the time of revocation
				return false
			}
			return !p.acceptsSecret(c.secret, now)
		})
		if err != nil {
			a.log.Error("a client with an expired credential is still connected; restart the server", "error", err)
		}
		a.pruneClients()
		timer := time.NewTimer(min(a.principals.untilNextExpiry(now), expiryCheckInterval))
		select {
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// pruneClients removes the entries of closed connections.
func (a *authenticator) pruneClients() {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.clients, func(id uint64, _ client) bool { return a.server.GetClient(id) == nil })
}
