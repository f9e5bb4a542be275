// Package host defines what an environment's supervisor, and the worker that uses it,
// need from the machine that they deploy to. Application instances on that machine are
// processes or containers.
package host

import (
	"context"
	"io"
	"io/fs"
	"net"
	"time"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Instances starts and finds the instances of one environment. A supervisor
// calls it.
type Instances interface {
	// Verify returns an error unless the artifact of r is on the host and intact.
	Verify(ctx context.Context, r deploy.Release) error
	// Start starts an instance of r. name is never reused within the environment. The
	// instance's output goes to out, which is closed after it exits. An error that should
	// be shown to users verbatim is a *deploy.Failure.
	Start(ctx context.Context, r deploy.Release, name string, out io.WriteCloser) (Instance, error)
	// Adopt is called once, before any other method. It returns the instances of the
	// releases in keep that outlived an earlier supervisor, keyed by the Attempt of their
	// release, and stops everything else that supervisor left behind.
	Adopt(ctx context.Context, keep []deploy.Release, out func(name string) (io.WriteCloser, error)) (map[string][]Instance, error)
	// Prune removes artifacts that are neither in use nor among the newest.
	Prune(inUse []string)
	// Secrets returns how instances receive their secrets.
	Secrets() Secrets
}

// Secrets describes how the instances of an environment receive their secrets: one file
// per secret, in a directory named after the instance.
type Secrets struct {
	Dir  string      // the parent of those directories, as the supervisor sees it
	Seen string      // the same directory, as instances see it
	Perm fs.FileMode // of the files
	// Only means that secrets are passed only as files, except for variables that a
	// definition asks for.
	Only bool
}

// Instance is one process or container. Its methods are safe for concurrent use.
type Instance interface {
	Name() string          // as in Start
	String() string        // for messages: "pid 4711", "container shop-production-1"
	PID() int              // 0 if it has none on this host
	Address() string       // host:port that it should listen on
	Started() time.Time    //
	Done() <-chan struct{} // closed once it has exited and all its output is written to out
	Exit() string          // how it exited; valid after Done
	// Unlucky reports whether it exited for a transient reason, such as another process
	// taking its port, so that a retry may help.
	Unlucky() bool
	// Check runs a health check in the instance; command is the program and its arguments.
	Check(ctx context.Context, command []string) error
	// Stop asks it to exit, kills it if it does not, and waits until it has exited.
	Stop()
}

// ExitCoder is an Instance that reports its exit code.
type ExitCoder interface {
	// ExitCode is valid after Done. The code is negative if a signal ended the instance.
	ExitCode() (code int, known bool)
}

// Site is how a worker reaches the supervisor of an environment.
type Site interface {
	// Dial connects to the supervisor's control socket, and starts a supervisor if none is
	// running.
	Dial(ctx context.Context) (net.Conn, error)
	// Bring ensures that the artifact of r is on the host.
	Bring(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error
}
