package bench

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
)

// serverOptions configures a child process that runs a NATS server.
type serverOptions struct {
	Dir      string `json:"dir"`
	Lazy     bool   `json:"lazy"`     // sync to disk every two minutes instead of on each write
	Password string `json:"password"` // password shared by all of the engine's NATS users
}

// natsConfigFormat is the server configuration, with the engine's accounts and
// users.
const natsConfigFormat = `
server_name: "bench"
listen: "127.0.0.1:-1"
max_payload: 4MB
jetstream { store_dir: %q, sync_interval: %s, max_memory_store: 64MB, max_file_store: 1TB }
accounts {
  ENGINE { jetstream: enabled, users: [ { user: "engine", password: %[3]q } ] }
  WORK_default { jetstream: enabled, users: [ { user: "engine-work", password: %[3]q } ] }
  NOTIFY { jetstream: enabled, users: [ { user: "engine-notify", password: %[3]q } ] }
  EXT_default { jetstream: enabled, users: [ { user: "engine-ext", password: %[3]q } ] }
}
`

// userByAccount lists the user names in natsConfigFormat.
var userByAccount = map[string]string{events.AccountEngine: "engine", events.AccountWork: "engine-work",
	events.AccountNotify: "engine-notify", events.AccountExt: "engine-ext"}

// logins returns the engine's credentials for each account.
func (o serverOptions) logins() map[string]broker.Login {
	logins := map[string]broker.Login{}
	for account, user := range userByAccount {
		logins[account] = broker.Login{User: user, Password: o.Password}
	}
	return logins
}

// run runs the server until ctx is canceled. Once the server is ready, it prints its
// address as a line of JSON.
func (o serverOptions) run(ctx context.Context, out io.Writer) error {
	sync := "always"
	if o.Lazy {
		sync = "2m"
	}
	file := filepath.Join(o.Dir, "nats.conf")
	if err := os.WriteFile(file, fmt.Appendf(nil, natsConfigFormat, o.Dir, sync, o.Password), 0o600); err != nil {
		return err
	}
	options, err := server.ProcessConfigFile(file)
	if err != nil {
		return fmt.Errorf("invalid NATS server configuration: %w", err)
	}
	options.NoLog, options.NoSigs = true, true
	s, err := server.NewServer(options)
	if err != nil {
		return fmt.Errorf("cannot create the NATS server: %w", err)
	}
	go s.Start()
	defer func() { s.Shutdown(); s.WaitForShutdown() }()
	if !s.ReadyForConnections(time.Minute) {
		return errors.New("timed out waiting for the NATS server to start")
	}
	if err := json.NewEncoder(out).Encode(serverAddress{s.ClientURL()}); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// serverAddress is the status message of a NATS child process.
type serverAddress struct {
	URL string `json:"url"`
}

// newServerOptions returns options with a random password.
func newServerOptions(dir string, lazy bool) serverOptions {
	return serverOptions{Dir: dir, Lazy: lazy, Password: "p" + rand.Text()} // the prefix keeps the NATS configuration parser from reading the password as a number
}

// natsProcess is a NATS server running in a child process.
type natsProcess struct {
	*Process
	url    string
	logins map[string]broker.Login
}

func (o Options) startNATS(ctx context.Context, dir string, lazy bool) (*natsProcess, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	options := newServerOptions(dir, lazy)
	p, err := o.startChild(ctx, processNATS, options)
	if err != nil {
		return nil, err
	}
	var at serverAddress
	if err := p.Hear(statusTimeout, &at); err != nil {
		p.Kill()
		return nil, fmt.Errorf("cannot start the NATS server: %w", err)
	}
	return &natsProcess{p, at.URL, options.logins()}, nil
}

// writeExternalConfig writes the file that points an engine at this server and
// returns its path.
func (s *natsProcess) writeExternalConfig(dir string) (string, error) {
	p, err := json.Marshal(broker.External{URL: s.url, Accounts: s.logins})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "external.json")
	return path, os.WriteFile(path, p, 0o600)
}

// connect connects this process to the server.
func (s *natsProcess) connect(ctx context.Context, dir string) (*broker.Broker, error) {
	return broker.Start(ctx, broker.Options{Dir: dir, External: &broker.External{URL: s.url, Accounts: s.logins}})
}
