package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events/bus"
)

// natsConfig configures a child process that runs only a NATS server.
type natsConfig struct {
	Conf, Store, Password string
	Port                  int
}

func natsProcess(plan []byte) error {
	var p natsConfig
	if err := json.Unmarshal(plan, &p); err != nil {
		return err
	}
	for _, who := range natsUsers {
		os.Setenv("PENSTOCK_"+who+"_PASSWORD", p.Password)
	}
	os.Setenv("PENSTOCK_SERVER_NAME", "apart")
	os.Setenv("PENSTOCK_STORE_DIR", p.Store)
	o, err := natsd.ProcessConfigFile(p.Conf)
	if err != nil {
		return err
	}
	o.Host, o.Port, o.NoSigs = "127.0.0.1", p.Port, true
	s, err := natsd.NewServer(o)
	if err != nil {
		return err
	}
	s.ConfigureLogger()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	go s.Start()
	if !s.ReadyForConnections(testTimeout) {
		return errors.New("the NATS server does not get ready")
	}
	fmt.Println("ready", s.ClientURL())
	<-ctx.Done()
	s.Shutdown()
	s.WaitForShutdown()
	return nil
}

// natsUsers lists the users that have a password in deployments/nats.conf.
var natsUsers = []string{"SYS", "ENGINE", "WORKER", "PUBLISHER", "ADMIN", "MARTA", "LI", "BOT"}

// natsServer is a NATS server in a child process, with the shipped configuration.
type natsServer struct {
	t      testing.TB
	config natsConfig
	proc   *process
}

func startExternalNATS(t testing.TB) *natsServer {
	t.Helper()
	var port int
	_, err := fmt.Sscanf(freeAddress(t), "127.0.0.1:%d", &port)
	requireNoError(t, err)
	dir := t.TempDir()
	p, err := os.ReadFile(filepath.Join(repoRoot(t), "deployments", "nats.conf"))
	requireNoError(t, err)
	// The test worker uses its own task kinds.
	conf := strings.NewReplacer("default-build", "default-make", "default-test", "default-ship", "default-scan", "default-blast").Replace(string(p))
	n := &natsServer{t: t, config: natsConfig{Conf: filepath.Join(dir, "nats.conf"), Store: filepath.Join(dir, "store"), Password: "p" + randomName(), Port: port}}
	requireNoError(t, os.WriteFile(n.config.Conf, []byte(conf), 0o600))
	n.start()
	return n
}

func (n *natsServer) url() string { return fmt.Sprintf("nats://127.0.0.1:%d", n.config.Port) }

func (n *natsServer) start() {
	n.proc = spawn(n.t, "nats", n.config)
	if _, alive := n.proc.waitForLine(n.t, "ready"); !alive {
		n.t.Errorf("the NATS server ended: %s", n.proc.log)
	}
}

// killAndRestart simulates a crash of the NATS server, followed by a restart.
func (n *natsServer) killAndRestart() {
	n.proc.kill()
	n.start()
}

func (n *natsServer) credential(kind, name string) *bus.Credential {
	return &bus.Credential{URL: n.url(), User: name, Password: n.config.Password, InboxPrefix: bus.InboxPrefix(name), Kind: kind, Name: name}
}

// writeExternalConfig writes the file that points an engine at this server and
// returns its path.
func (n *natsServer) writeExternalConfig() string {
	n.t.Helper()
	p, err := os.ReadFile(filepath.Join(repoRoot(n.t), "deployments", "external.json"))
	requireNoError(n.t, err)
	path := filepath.Join(n.t.TempDir(), "external.json")
	text := strings.NewReplacer("nats://127.0.0.1:4222", n.url(), "$PENSTOCK_ENGINE_PASSWORD", n.config.Password).Replace(string(p))
	requireNoError(n.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// newServerWithExternalNATS is like newServer, but runs NATS in a separate process.
func newServerWithExternalNATS(t testing.TB, plan serverConfig, definitions string) *server {
	t.Helper()
	n := startExternalNATS(t)
	plan.External = n.writeExternalConfig()
	s := newServer(t, plan, definitions)
	s.externalNATS = n
	return s
}

// workerCredentialFile returns the path of a credential for a worker.
func (s *server) workerCredentialFile() string {
	s.t.Helper()
	if s.externalNATS == nil {
		return filepath.Join(s.config.Dir, engine.WorkerFile)
	}
	cred := s.externalNATS.credential(bus.KindWorker, "worker")
	cred.Pool = "default"
	path := filepath.Join(s.t.TempDir(), "worker.json")
	requireNoError(s.t, cred.Write(path))
	return path
}
