package bus

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// Conn is a connection to the bus as one principal. It reconnects indefinitely, and
// its methods are safe for concurrent use.
type Conn struct {
	nc         *nats.Conn
	js         jetstream.JetStream
	cred       Credential
	log        *slog.Logger
	requests   *requester
	reconnects *Reconnects

	denied  keyedNotifier // signaled by subject when the server denies a publish
	resyncs notifier      // signaled after a reconnect and after dropped messages

	keyMu       sync.RWMutex
	keys        *events.Verifier // verifies task signatures
	refreshKeys func(context.Context) error

	unknownKeyLogged sync.Once    // logs a task signed with a key that the credential lacks
	expiryLoggedDay  atomic.Int64 // day of the last warning that the credential expires soon
}

// Option changes how Connect connects.
type Option func(*options)

type options struct {
	role      string
	log       *slog.Logger
	inProcess nats.InProcessConnProvider
	wait      bool
	reload    func() (*Credential, error)
}

// WithRole sets the connection name that server operators see to
// penstock/<role>/<host>. The default role is the credential's kind.
func WithRole(role string) Option { return func(o *options) { o.role = role } }

// WithLogger sets the logger for connection events. By default nothing is logged.
func WithLogger(log *slog.Logger) Option { return func(o *options) { o.log = log } }

// InProcess connects to a server in this process instead of the credential's URL.
func InProcess(server nats.InProcessConnProvider) Option {
	return func(o *options) { o.inProcess = server }
}

// Wait makes Connect retry an unreachable server until its context is done.
func Wait() Option { return func(o *options) { o.wait = true } }

// ReadAgain reloads the password with read on every connection attempt, so that a
// renewed credential takes effect without a restart. A credential that cannot be read
// or belongs to another principal is ignored.
func ReadAgain(read func() (*Credential, error)) Option { return func(o *options) { o.reload = read } }

const connectTimeout = 5 * time.Second

// Connect connects to the bus with a credential. It fails if the server is unreachable
// (see Wait) or rejects the credential. Once connected, it reconnects automatically
// whenever the connection is lost.
func Connect(ctx context.Context, credential *Credential, opts ...Option) (*Conn, error) {
	o := options{log: slog.New(slog.DiscardHandler)}
	for _, opt := range opts {
		opt(&o)
	}
	c := &Conn{cred: *credential, log: o.log, requests: newRequester(), reconnects: NewReconnects(o.log)}
	if c.cred.URL == "" && o.inProcess == nil {
		return nil, fmt.Errorf("the credential of %s %q has no NATS server URL, so it works only over HTTP", cmp.Or(c.cred.Kind, "user"), c.cred.Name)
	}
	if err := c.TrustTaskKeys(c.cred.TaskKeys); err != nil {
		return nil, err
	}
	secure, err := c.cred.TLS()
	if err != nil && c.cred.CA == "" { // if a CA file is set, leave it to nats.Connect to report the error
		return nil, err
	}
	for pause := newBackoff(); ; {
		if c.nc, err = nats.Connect(c.cred.URL, c.natsOptions(o, secure)...); err == nil {
			break
		}
		err = explainConnect(&c.cred, err)
		if ctx.Err() != nil || !o.wait || !errors.Is(err, errUnreachable) {
			return nil, err
		}
		o.log.Info("waiting for the bus", "url", redactURLs(c.cred.URL), "error", err)
		if pause.sleep(ctx, 0) != nil {
			return nil, err
		}
	}
	if c.js, err = jetstream.New(c.nc, jetstream.WithPublishAsyncTimeout(publishTimeout)); err != nil {
		c.nc.Close()
		return nil, err
	}
	c.requests.nc = c.nc
	return c, nil
}

func (c *Conn) natsOptions(o options, secure *tls.Config) []nats.Option {
	host, _ := os.Hostname()
	list := append(c.reconnects.Options(),
		nats.Name("penstock/"+cmp.Or(o.role, c.cred.Kind, "user")+"/"+host),
		nats.Timeout(connectTimeout),
		nats.CustomInboxPrefix(cmp.Or(c.cred.InboxPrefix, InboxPrefix(c.cred.Name))),
		nats.ErrorHandler(c.onError),
		nats.DisconnectErrHandler(func(nc *nats.Conn, err error) {
			c.reconnects.Watch(nc)
			if err != nil {
				c.log.Warn("lost the connection to the bus; reconnecting", "error", err)
			}
		}),
		nats.ReconnectHandler(func(nc *nats.Conn) {
			c.reconnects.Connected()
			c.log.Info("reconnected to the bus", "url", nc.ConnectedUrlRedacted())
			c.requests.failPending("", errReconnected) // the responses were lost with the connection
			c.resyncs.notify()
		}))
	if c.cred.User != "" {
		user, password := c.cred.User, c.cred.Password // copied because other goroutines read c.cred
		list = append(list, nats.UserInfoHandler(func() (string, string) {
			if o.reload != nil {
				if newer, err := o.reload(); err == nil && newer.User == user {
					password = newer.Password
				}
			}
			return user, password
		}))
	}
	if c.cred.Creds != "" {
		list = append(list, nats.UserCredentials(c.cred.Creds))
	}
	if c.cred.CA != "" {
		list = append(list, nats.RootCAs(c.cred.CA))
	} else if c.cred.CACerts != "" {
		list = append(list, nats.Secure(secure))
	}
	if o.inProcess != nil {
		list = append(list, nats.InProcessServer(o.inProcess))
	}
	return list
}

// InboxPrefix returns the subject prefix on which the named principal receives responses.
func InboxPrefix(name string) string { return "_INBOX." + events.Token(name) }

// Credential returns a copy of the credential without its secrets.
func (c *Conn) Credential() Credential {
	cred := c.cred
	cred.Password, cred.Token = "", ""
	return cred
}

// Connected reports whether the connection is up at this moment.
func (c *Conn) Connected() bool { return c.nc.IsConnected() }

// LockedOut returns an error if the server has been rejecting the credential since the
// connection was lost. It returns nil if the server accepts the credential or is
// unreachable. See NotAccepted.
func (c *Conn) LockedOut() error {
	if c.nc.IsConnected() || !c.reconnects.isRefused() {
		return nil
	}
	return explainConnect(&c.cred, nats.ErrAuthorization)
}

// Close flushes queued messages and closes the connection.
func (c *Conn) Close() {
	c.requests.out.Wait()
	if c.nc.IsConnected() {
		_ = c.nc.FlushTimeout(connectTimeout) // anything still unsent is dropped on close
	}
	c.nc.Close()
	c.requests.failPending("", nats.ErrConnectionClosed)
}

// TrustTaskKeys replaces the keys that may sign tasks: the credential's,
// or those of a ServerInfo. Each is a base64 ed25519 public key.
func (c *Conn) TrustTaskKeys(keys []string) error {
	parsed := make([]ed25519.PublicKey, 0, len(keys))
	for _, k := range keys {
		p, err := decodeKey(k)
		if err != nil || len(p) != ed25519.PublicKeySize {
			return fmt.Errorf("task key %q: not a base64 ed25519 public key", k)
		}
		parsed = append(parsed, p)
	}
	c.keyMu.Lock()
	defer c.keyMu.Unlock()
	c.keys = events.NewVerifier(parsed)
	return nil
}

// LearnTaskKeys sets a function to call when a task arrives signed with an untrusted
// key. The function may call TrustTaskKeys with newer keys. Without it, such a task is
// rejected immediately.
func (c *Conn) LearnTaskKeys(learn func(context.Context) error) {
	c.keyMu.Lock()
	defer c.keyMu.Unlock()
	c.refreshKeys = learn
}

func decodeKey(s string) ([]byte, error) {
	return base64.RawStdEncoding.DecodeString(strings.TrimRight(s, "="))
}

func (c *Conn) taskKeys() *events.Verifier {
	c.keyMu.RLock()
	defer c.keyMu.RUnlock()
	return c.keys
}

// onError handles asynchronous errors, most importantly a denied publish, which would
// otherwise never get a response.
func (c *Conn) onError(_ *nats.Conn, _ *nats.Subscription, err error) {
	switch {
	case IsRefused(err): // Reconnects already logs rejected credentials
	case errors.Is(err, nats.ErrPermissionViolation):
		_, rest, _ := strings.Cut(err.Error(), `"`)
		subject, _, _ := strings.Cut(rest, `"`)
		c.log.Warn("the bus denied an operation that this credential does not permit", "error", err)
		c.requests.failPending(subject, errDenied)
		c.denied.notify(subject)
	case errors.Is(err, nats.ErrSlowConsumer):
		c.log.Warn("messages arrived faster than they were read; fetching the missed ones")
		c.resyncs.notify()
	default:
		c.log.Warn("the bus reported an error", "error", err)
	}
}

// warnExpiring logs, at most once a day, that the credential expires soon.
func (c *Conn) warnExpiring(at time.Time) {
	if day := time.Now().Unix() / 86400; c.expiryLoggedDay.Swap(day) != day {
		c.log.Warn("this credential expires soon; an administrator can renew it: penstock auth "+cmp.Or(c.cred.Kind, KindUser)+" renew "+c.cred.Name, "ends", at.UTC())
	}
}

var errUnreachable = errors.New("is unreachable")

// explainConnect wraps a connection error with its likely cause and fix.
func explainConnect(c *Credential, err error) error {
	url := redactURLs(c.URL)
	var dns *net.DNSError
	switch {
	case IsRefused(err) && c.User != "" && c.Password == "":
		return fmt.Errorf("nats server %s rejected user %q, which has no password: on a self-hosted NATS server, copy the password from the server's configuration to \"password\" in the credential, or to NATS_PASSWORD: %w", url, c.User, err)
	case IsRefused(err) && !c.Expires.IsZero() && time.Now().After(c.Expires):
		return fmt.Errorf("nats server %s rejected user %q: the credential expired on %s; an administrator can renew it: penstock auth %s renew %s: %w",
			url, c.User, c.Expires.UTC().Format("2006-01-02 15:04:05Z"), cmp.Or(c.Kind, "user"), c.Name, err)
	case IsRefused(err):
		return fmt.Errorf("nats server %s rejected user %q: the password is wrong, or the credential was revoked or has expired; ask an administrator for a new one (penstock auth %s add): %w", url, c.User, cmp.Or(c.Kind, "user"), err)
	case errors.As(err, &dns):
		return fmt.Errorf("nats server %s %w: cannot resolve host %q; check the URL in the credential or NATS_URL: %w", url, errUnreachable, dns.Name, err)
	case errors.Is(err, nats.ErrNoServers), errors.Is(err, nats.ErrTimeout), errors.Is(err, io.EOF), isNetworkError(err): // EOF: the server shut down during the handshake
		return fmt.Errorf("nats server %s %w: check that penstock server (or NATS) is running there, the port is correct and no firewall blocks it: %w", url, errUnreachable, err)
	default:
		return fmt.Errorf("nats server %s: %w", url, err)
	}
}

func isNetworkError(err error) bool {
	var n net.Error
	return errors.As(err, &n)
}

// redactURLs removes the user and password from a comma-separated list of server URLs.
func redactURLs(urls string) string {
	list := strings.Split(urls, ",")
	for i, u := range list {
		scheme, rest, ok := strings.Cut(u, "://")
		if !ok {
			scheme, rest = "nats", u
		}
		list[i] = strings.TrimSpace(scheme) + "://" + rest[strings.LastIndexByte(rest, '@')+1:]
	}
	return strings.Join(list, ",")
}
