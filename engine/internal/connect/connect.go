// Package connect stores connections to external services, such as Git providers
// and chat, and keeps the run status shown there up to date (see Mirror).
package connect

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workflows"
)

// Connection describes an external service, with the credentials for calling it and
// for verifying its requests.
type Connection struct {
	Name         string    `json:"name"`
	Kind         string    `json:"kind"`                   // one of Kinds
	URL          string    `json:"url,omitempty"`          // URL of a self-hosted server, such as https://git.acme.example
	Repositories []string  `json:"repositories,omitempty"` // Git providers only: repositories with an installed webhook
	NoComments   bool      `json:"noComments,omitempty"`   // Git providers only: do not comment on merge requests
	By           string    `json:"by"`                     // the user who created the connection
	At           time.Time `json:"at"`

	// Secrets holds the connection's secrets, keyed by the Secret constants below. A
	// value may be a reference of the form env:NAME or file:PATH, which the Secret
	// method resolves on the server.
	Secrets map[string]string `json:"-"`
	// Lost lists the secrets that the connection had and that are now missing, because
	// backups do not include their values.
	Lost []string `json:"-"`
}

// Secrets of a connection.
const (
	SecretWebhook = "webhook" // verifies requests from the service
	SecretToken   = "token"   // authenticates requests to the service's API
	SecretApp     = "app"     // opens a socket to the service, as an alternative to webhooks
)

// Kinds of connections.
const (
	GitHub    = forgeapi.GitHub
	GitLab    = forgeapi.GitLab
	Gitea     = forgeapi.Gitea
	Bitbucket = forgeapi.Bitbucket
	Standard  = "webhook" // any sender that signs with Standard Webhooks
	Slack     = "slack"
	CDEvents  = "cdevents" // receives CDEvents at its URL
)

// Kinds returns all connection kinds.
func Kinds() []string { return []string{GitHub, GitLab, Gitea, Bitbucket, Standard, Slack, CDEvents} }

// Secret resolves a secret. It returns "" if the connection does not have it.
func (c *Connection) Secret(name string) (string, error) {
	value := c.Secrets[name]
	scheme, rest, _ := strings.Cut(value, ":")
	switch scheme {
	case "env":
		if value = os.Getenv(rest); value == "" {
			return "", fmt.Errorf("connection %s: environment variable %s is not set on the server", c.Name, rest)
		}
	case "file":
		p, err := os.ReadFile(rest)
		if err != nil {
			return "", fmt.Errorf("connection %s: %w", c.Name, err)
		}
		text, err := events.Text(p)
		if err != nil {
			return "", fmt.Errorf("connection %s: %s: %w", c.Name, rest, err)
		}
		value = string(text)
	}
	return strings.TrimSpace(value), nil
}

// namePattern matches valid connection names, which appear in URLs and as event
// publishers.
var namePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)

// ErrUnknown means that no connection has the given name.
var ErrUnknown = errors.New("connection not found")

// Sealed stores encrypted values. *secrets.Store implements it.
type Sealed interface {
	PutNamed(ctx context.Context, name string, value []byte) error
	GetNamed(ctx context.Context, name string) ([]byte, error) // returns nil if no value has that name
	RemoveNamed(ctx context.Context, name string) error
}

// Store holds the connections of an installation. Settings are stored with the
// definitions and included in backups, as are references to secrets; the values of
// secrets are not.
type Store struct {
	kv     jetstream.KeyValue
	sealed Sealed

	mu      sync.Mutex
	all     map[string]Connection
	changed chan struct{} // closed at the next change
}

const keyPrefix = "connection."

// Open loads the stored connections.
func Open(ctx context.Context, kv jetstream.KeyValue, sealed Sealed) (*Store, error) {
	s := &Store{kv: kv, sealed: sealed, all: map[string]Connection{}, changed: make(chan struct{})}
	return s, Entries(ctx, kv, keyPrefix+"*", func(e jetstream.KeyValueEntry) error {
		err := s.read(ctx, e)
		if err == nil {
			s.upgradeEntry(ctx, e)
		}
		return err
	})
}

// Entries calls fn for each current entry of a bucket that matches keys.
func Entries(ctx context.Context, kv jetstream.KeyValue, keys string, fn func(jetstream.KeyValueEntry) error) error {
	w, err := kv.Watch(ctx, keys, jetstream.IgnoreDeletes())
	if err != nil {
		return fmt.Errorf("%s: %w", keys, err)
	}
	defer w.Stop()
	for {
		select {
		case e := <-w.Updates():
			if e == nil { // end of the existing entries
				return nil
			}
			if err := fn(e); err != nil {
				return fmt.Errorf("%s: %w", e.Key(), err)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Follow loads changes made by other engines until ctx is done.
func (s *Store) Follow(ctx context.Context, log *slog.Logger) {
	repeat.Every(ctx, initialRetryDelay, s.follow, func(err error) { log.Warn("cannot read connections; retrying", "error", err) })
}

func (s *Store) follow(ctx context.Context) error {
	w, err := s.kv.Watch(ctx, keyPrefix+"*")
	if err != nil {
		return err
	}
	defer w.Stop()
	for {
		select {
		case e, ok := <-w.Updates():
			if !ok {
				return errors.New("the watch was closed")
			}
			if e != nil {
				if err := s.read(ctx, e); err != nil {
					return err
				}
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (s *Store) read(ctx context.Context, e jetstream.KeyValueEntry) error {
	name := strings.TrimPrefix(e.Key(), keyPrefix)
	if e.Operation() != jetstream.KeyValuePut {
		s.set(name, nil)
		return nil
	}
	sealed, err := s.sealed.GetNamed(ctx, e.Key())
	if err != nil {
		return fmt.Errorf("connection %s: cannot read its secrets: %w", name, err)
	}
	c, err := decodeConnection(e.Value(), sealed)
	if err != nil {
		return fmt.Errorf("connection %s: %w", name, err)
	}
	s.set(name, &c)
	return nil
}

// set updates a connection in memory; nil removes it.
func (s *Store) set(name string, c *Connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, known := s.all[name]
	if c == nil && !known || c != nil && known && old.same(*c) {
		return
	}
	if delete(s.all, name); c != nil {
		s.all[name] = *c
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

func (c Connection) same(o Connection) bool {
	return c.Kind == o.Kind && c.URL == o.URL && c.NoComments == o.NoComments && c.At.Equal(o.At) && slices.Equal(c.Repositories, o.Repositories) && maps.Equal(c.Secrets, o.Secrets)
}

// Changed returns a channel that is closed when a connection is created, changed
// or removed.
func (s *Store) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// All returns the connections, sorted by name.
func (s *Store) All() []Connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.all), func(a, b Connection) int { return strings.Compare(a.Name, b.Name) })
}

// Get returns the named connection.
func (s *Store) Get(name string) (Connection, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.all[name]
	if !ok {
		return c, fmt.Errorf("%w: %q", ErrUnknown, name)
	}
	return c, nil
}

// Missing explains why messages cannot reach a chat. It returns "" if the chat has
// a connection.
func (s *Store) Missing(chat *workflows.Chat) string {
	name := chat.Through()
	c, err := s.Get(name)
	if err == nil && c.Kind == Slack {
		return ""
	}
	var chats []string
	for _, c := range s.All() {
		if c.Kind == Slack {
			chats = append(chats, c.Name)
		}
	}
	switch near := workflows.Nearest(name, chats); {
	case err == nil:
		return fmt.Sprintf("connection %s is a %s connection, not a chat connection", name, c.Kind)
	case near != "":
		return fmt.Sprintf("connection %s not found; did you mean %s?", name, near)
	case name == Slack:
		return "Slack is not connected; run penstock connect slack"
	}
	return fmt.Sprintf("connection %s not found; create it with penstock connect slack --name %s", name, name)
}

// Put creates or replaces a connection.
func (s *Store) Put(ctx context.Context, c Connection) error {
	if !namePattern.MatchString(c.Name) {
		return fmt.Errorf("invalid connection name %q: use up to 63 lowercase letters, digits and hyphens, starting with a letter", c.Name)
	}
	if !slices.Contains(Kinds(), c.Kind) {
		return fmt.Errorf("unknown connection kind %q: must be one of %s", c.Kind, strings.Join(Kinds(), ", "))
	}
	hidden, err := json.Marshal(c.Secrets)
	if err != nil {
		return err
	}
	c.Lost = slices.DeleteFunc(slices.Clone(c.Lost), func(name string) bool { return c.Secrets[name] != "" })
	p, err := encodeConnection(c)
	if err != nil {
		return err
	}
	if err := s.sealed.PutNamed(ctx, keyPrefix+c.Name, hidden); err != nil {
		return err
	}
	if _, err := s.kv.Put(ctx, keyPrefix+c.Name, p); err != nil {
		return fmt.Errorf("store connection %s: %w", c.Name, err)
	}
	c.Secrets = maps.Clone(c.Secrets) // other goroutines read the stored copy
	s.set(c.Name, &c)
	return nil
}

// Remove removes a connection with its secrets.
func (s *Store) Remove(ctx context.Context, name string) error {
	if _, err := s.Get(name); err != nil {
		return err
	}
	if err := s.sealed.RemoveNamed(ctx, keyPrefix+name); err != nil {
		return err
	}
	if err := s.kv.Purge(ctx, keyPrefix+name); err != nil {
		return fmt.Errorf("remove connection %s: %w", name, err)
	}
	s.set(name, nil)
	return nil
}
