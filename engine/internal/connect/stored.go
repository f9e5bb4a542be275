package connect

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events/render"
)

// storedConnection is the part of a connection that backups include.
type storedConnection struct {
	Connection
	// SecretRefs has an entry for each secret: its env: or file: reference, or "" if its
	// value is stored encrypted. It is nil in entries that earlier versions wrote.
	SecretRefs map[string]string `json:"secretRefs"`
}

func encodeConnection(c Connection) ([]byte, error) {
	stored := storedConnection{c, map[string]string{}}
	for _, name := range c.Lost {
		stored.SecretRefs[name] = ""
	}
	for name, value := range c.Secrets {
		switch {
		case strings.HasPrefix(value, "env:"), strings.HasPrefix(value, "file:"):
			stored.SecretRefs[name] = value
		case value != "":
			stored.SecretRefs[name] = ""
		}
	}
	return json.Marshal(stored)
}

// decodeConnection combines a connection's entry with its decrypted secrets. sealed
// is nil if they are missing, as after a restore.
func decodeConnection(entry, sealed []byte) (Connection, error) {
	var stored storedConnection
	if err := json.Unmarshal(entry, &stored); err != nil {
		return Connection{}, err
	}
	c := stored.Connection
	if sealed != nil {
		if err := json.Unmarshal(sealed, &c.Secrets); err != nil {
			return c, fmt.Errorf("cannot read its secrets: %w", err)
		}
	} else if stored.SecretRefs == nil { // its secrets are unknown, so assume the one that its kind depends on
		c.Lost = []string{SecretWebhook}
		if c.Kind == Slack {
			c.Lost = []string{SecretToken}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(stored.SecretRefs)) {
		switch ref := stored.SecretRefs[name]; {
		case c.Secrets[name] != "":
		case ref == "":
			c.Lost = append(c.Lost, name)
		case c.Secrets == nil:
			c.Secrets = map[string]string{name: ref}
		default:
			c.Secrets[name] = ref
		}
	}
	return c, nil
}

// upgradeEntry adds the secret references to an entry that an earlier version wrote,
// so that the next backup has them.
func (s *Store) upgradeEntry(ctx context.Context, e jetstream.KeyValueEntry) {
	var stored storedConnection
	if json.Unmarshal(e.Value(), &stored) != nil || stored.SecretRefs != nil {
		return
	}
	if c, err := s.Get(stored.Name); err == nil {
		if p, err := encodeConnection(c); err == nil {
			_, _ = s.kv.Update(ctx, e.Key(), p, e.Revision()) // the old entry still works, and the next start tries again
		}
	}
}

// Restored returns the connections in a bucket as they are without their encrypted
// secrets. It changes nothing.
func Restored(ctx context.Context, kv jetstream.KeyValue) (list []Connection, err error) {
	err = Entries(ctx, kv, keyPrefix+"*", func(e jetstream.KeyValueEntry) error {
		c, err := decodeConnection(e.Value(), nil)
		list = append(list, c)
		return err
	})
	slices.SortFunc(list, func(a, b Connection) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

// RepairCommand returns the command that gives a connection its lost secrets again.
func (c *Connection) RepairCommand() string {
	flags := map[string]string{SecretWebhook: "--secret", SecretToken: "--token", SecretApp: "--app-token"}
	if c.Kind == Slack {
		flags[SecretWebhook] = "--signing-secret"
	}
	command := fmt.Sprintf("penstock connect %s --name %s", c.Kind, c.Name)
	for _, name := range c.Lost {
		command += " " + flags[name] + " FILE"
	}
	return command
}

// LostProblem describes the lost secrets of a connection and how to replace them. It
// returns "" if none is lost.
func (c *Connection) LostProblem() string {
	if len(c.Lost) == 0 {
		return ""
	}
	descriptions := map[string]string{SecretWebhook: "signing secret", SecretToken: "token", SecretApp: "app token"}
	var lost []string
	for _, name := range c.Lost {
		lost = append(lost, descriptions[name])
	}
	return fmt.Sprintf("connection %s lost its %s, which backups do not include; run %s", c.Name, render.And(lost), c.RepairCommand())
}
