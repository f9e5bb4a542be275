package docker

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// Main runs the hidden "supervise docker" subcommand in the supervisor's container,
// with the arguments that follow it. It returns the exit code.
func Main(args []string) int {
	flags := flag.NewFlagSet("supervise docker", flag.ContinueOnError)
	var s envScope
	flags.StringVar(&s.installation, "installation", "", "ID of the installation that owns the environment")
	flags.StringVar(&s.environment, "environment", "", "name of the environment")
	talk := flags.Bool("talk", false, "connect stdin and stdout to the supervisor")
	if flags.Parse(args) != nil {
		return 2
	}
	err := error(nil)
	if *talk {
		err = proxyToSupervisor(&handshakeReader{Reader: os.Stdin, out: os.Stdout}, os.Stdout)
	} else {
		err = runSupervisor(context.Background(), s)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// runSupervisor serves the environment until it is idle, then removes its own
// container. The volume with the deployment state is kept.
func runSupervisor(ctx context.Context, s envScope) error {
	engine, err := client.New(client.WithHost("unix://" + socketPath))
	if err != nil {
		return err
	}
	err = local.SuperviseOn(ctx, dataDir, "", func(dir string, log *slog.Logger) (host.Instances, error) {
		limits, err := rotatingLogConfig(ctx, engine)
		return &containerRuntime{envScope: s, engine: engine, dir: dir, log: log, logConfig: limits}, err
	})
	if err != nil {
		return err
	}
	return removeSelf(ctx, s, engine)
}

// removeSelf removes the supervisor's network and the container that this process
// runs in.
func removeSelf(ctx context.Context, s envScope, engine *client.Client) error {
	id, err := os.Hostname() // Docker sets the hostname to the container ID
	if err != nil {
		return err
	}
	if _, err := engine.NetworkDisconnect(ctx, s.resourceName(), client.NetworkDisconnectOptions{Container: id, Force: true}); err != nil {
		return err
	}
	if _, err := engine.NetworkRemove(ctx, s.resourceName(), client.NetworkRemoveOptions{}); err != nil {
		fmt.Fprintln(os.Stderr, err) // only log the error, because another container may still use the network
	}
	_, err = engine.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
	return err
}

// supervisorStartTimeout is how long a supervisor may take to create its socket.
const supervisorStartTimeout = 20 * time.Second

// proxyToSupervisor connects in and out to the supervisor once it is listening.
func proxyToSupervisor(in *handshakeReader, out io.Writer) error {
	for until := time.Now().Add(supervisorStartTimeout); ; time.Sleep(20 * time.Millisecond) {
		err := local.Talk(dataDir, in, out)
		if err == nil || in.started.Load() || time.Now().After(until) {
			return err
		}
	}
}

// handshakeByte is the first byte that a worker receives on a connection. Any other
// byte starts an error from the engine, which could not run the command.
const handshakeByte = '\x06'

// handshakeReader writes handshakeByte on the first Read, which happens only once
// the supervisor is listening.
type handshakeReader struct {
	io.Reader
	out     io.Writer
	started atomic.Bool
}

func (i *handshakeReader) Read(p []byte) (int, error) {
	if !i.started.Swap(true) {
		if _, err := i.out.Write([]byte{handshakeByte}); err != nil {
			return 0, err
		}
	}
	return i.Reader.Read(p)
}
