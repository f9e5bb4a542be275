package engine

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Files that the engine keeps in its data directory, mode 0600.
const (
	AdminFile   = "admin.json"   // credential of the administrator
	WorkerFile  = "worker.json"  // credential of workers on this host
	taskKeyFile = "task-key.pem" // task signing key
	pemType     = "PENSTOCK TASK KEY"

	localWorker = "local" // principal name of the workers on this host
)

// loadOrCreateTaskKey returns the task signing key, and creates it if it does not
// exist.
func loadOrCreateTaskKey(dir string) (ed25519.PrivateKey, error) {
	path := filepath.Join(dir, taskKeyFile)
	p, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		_, key, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			return nil, err
		}
		block := pem.EncodeToMemory(&pem.Block{Type: pemType, Bytes: key.Seed()})
		return key, broker.WriteFile(path, block)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the task signing key: %w", err)
	}
	block, _ := pem.Decode(p)
	if block == nil || block.Type != pemType || len(block.Bytes) != ed25519.SeedSize {
		return nil, fmt.Errorf("%s is not a valid task signing key; restore the file, or delete it to generate a new key", path)
	}
	return ed25519.NewKeyFromSeed(block.Bytes), nil
}

// reusePreviousPort returns the address to listen on. If listen has port 0, it uses
// the port of the previous start if that is free, so that existing workers and
// clients can reconnect.
func reusePreviousPort(listen, previousURL string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil || port != "0" {
		return listen
	}
	u, err := url.Parse(previousURL)
	if err != nil || u.Port() == "" {
		return listen
	}
	address := net.JoinHostPort(host, u.Port())
	l, err := net.Listen("tcp", address)
	if err != nil {
		return listen
	}
	l.Close()
	return address
}

// previousAddresses returns the addresses of the previous start, or empty strings on
// the first start.
func previousAddresses(dir string) (nats, http string) {
	c, err := bus.ReadCredential(filepath.Join(dir, AdminFile))
	if err != nil {
		return "", ""
	}
	return c.URL, c.HTTP
}

// writeCredentials saves the credentials of the administrator and of local workers
// in the data directory, with the current addresses.
func (e *Engine) writeCredentials() error {
	if err := e.writeCredential(AdminFile, bus.KindAdmin, "admin"); err != nil {
		return err
	}
	if e.usesExternalNATS() {
		return nil // workers are users of the external server
	}
	return e.writeCredential(WorkerFile, bus.KindWorker, localWorker)
}

// usesExternalNATS reports whether the engine connects to an external NATS server
// instead of the embedded one.
func (e *Engine) usesExternalNATS() bool { return e.o.usesExternalNATS() }

func (o Options) usesExternalNATS() bool { return o.External != "" || o.Creds != "" || o.Context != "" }

func (e *Engine) writeCredential(file, kind, name string) error {
	if e.usesExternalNATS() && !e.broker.Revoked(name).IsZero() { // do not recreate a credential that an administrator has revoked
		return nil
	}
	path := filepath.Join(e.o.Dir, file)
	known := slices.ContainsFunc(e.broker.ListPrincipals(), func(p events.Principal) bool { return p.Kind == kind && p.Name == name })
	c, err := bus.ReadCredential(path)
	lost := err != nil || c.Name != name
	if known && lost && !e.usesExternalNATS() { // the credential file is lost, so replace the principal
		if err := e.broker.RevokePrincipal(kind, name); err != nil {
			return err
		}
		known = false
	}
	if !known {
		added, err := e.broker.AddPrincipal(kind, name, "")
		switch {
		case err == nil:
			c, lost = &added, false
		case !e.usesExternalNATS() || !errors.Is(err, broker.ErrExists): // ErrExists means that another engine created it concurrently
			return err
		}
	}
	switch {
	case lost: // another engine of the installation may have its secret
		e.o.Log.Info("this engine has no administrator credential: copy "+file+" from the data directory of the engine that created it, or create one there with penstock auth admin add", "file", path)
		return nil
	case !e.usesExternalNATS() && !e.broker.Works(c.Token): // the token is invalid, for example after an older backup was restored
		renewed, err := e.broker.RenewPrincipal(events.RenewPrincipal{Kind: kind, Name: name})
		if err != nil {
			return err
		}
		c.Renew(&renewed)
	}
	if e.usesExternalNATS() && c.Password == c.Token && c.Password != "" { // left over from the embedded server, which the installation no longer uses
		c.URL, c.Password = "", ""
	}
	if !e.usesExternalNATS() || c.URL == "" {
		c.URL = e.info.NATS
	}
	c.HTTP, c.TaskKeys, c.CACerts = e.info.HTTP, e.membership.TaskKeys(), e.broker.CA()
	return c.Write(path)
}

// propagateCredentialChange notifies all engines that a credential was created,
// renewed or revoked, and waits for them to confirm. It also updates a renewed
// credential in the data directory.
func (e *Engine) propagateCredentialChange(ctx context.Context, renewed *bus.Credential) {
	for _, file := range []string{AdminFile, WorkerFile} {
		path := filepath.Join(e.o.Dir, file)
		own, err := bus.ReadCredential(path)
		if err != nil || renewed == nil || own.Kind != renewed.Kind || own.Name != renewed.Name {
			continue
		}
		own.Renew(renewed)
		if err := own.Write(path); err != nil {
			e.o.Log.Error("a credential in the data directory still has its previous secret; restart the server before that secret expires", "file", path, "error", err)
		}
	}
	e.broadcastAndWait(ctx, topicCredentials, e.broker.CredentialsAt(), "a credential change")
}

// awaitCredentials responds to a peer once this engine has seen the peer's
// credential change.
func (e *Engine) awaitCredentials(ctx context.Context, body []byte) (any, error) {
	var newest uint64
	if err := json.Unmarshal(body, &newest); err != nil {
		return nil, err
	}
	return newest, e.broker.AwaitCredentials(ctx, newest)
}
