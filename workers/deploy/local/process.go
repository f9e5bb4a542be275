package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// markerVariable is in the environment of every instance: the directory of
// its supervisor.
const markerVariable = "PENSTOCK_SUPERVISOR"

const defaultStopTimeout = 5 * time.Second

// stopTimeout returns how long an instance of r may take to exit after SIGTERM.
func stopTimeout(r deploy.Release) time.Duration {
	text, _ := r.Options["stopTimeout"].(string)
	if d, err := time.ParseDuration(text); err == nil {
		return d
	}
	return defaultStopTimeout
}

// inheritedVariables are the variables that an instance gets from the supervisor.
// Others are withheld, because a worker's environment may hold credentials.
var inheritedVariables = []string{"PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR"}

// processes implements host.Instances with processes on this machine.
type processes struct {
	dir     string // of the environment
	log     *slog.Logger
	spawner spawner
}

func newProcesses(dir string, log *slog.Logger) *processes {
	return &processes{dir: dir, log: log, spawner: newSpawner()}
}

var _ host.Instances = (*processes)(nil)

// Verify implements host.Instances.
func (h *processes) Verify(_ context.Context, r deploy.Release) error {
	return verifyArtifact(h.dir, r.Artifact)
}

// Adopt implements host.Instances. Processes die with their supervisor, so it only
// kills any that survived.
func (h *processes) Adopt(context.Context, []deploy.Release, func(string) (io.WriteCloser, error)) (map[string][]host.Instance, error) {
	if n := killOrphans(h.dir); n > 0 {
		h.log.Warn("killed processes left behind by the previous supervisor", "processes", n)
	}
	return nil, nil
}

// Prune implements host.Instances.
func (h *processes) Prune(inUse []string) { pruneArtifacts(h.dir, inUse...) }

// Secrets implements host.Instances.
func (h *processes) Secrets() host.Secrets {
	dir := secretsDir(h.dir)
	return host.Secrets{Dir: dir, Seen: dir, Perm: 0o600}
}

// process is one started program.
type process struct {
	name        string
	cmd         *exec.Cmd
	pid         int
	port        int
	started     time.Time
	done        chan struct{} // closed once it has exited and its output is complete
	exit        string        // how it exited; read after done is closed
	work        string
	stopTimeout time.Duration
}

// Start implements host.Instances.
func (h *processes) Start(_ context.Context, r deploy.Release, name string, out io.WriteCloser) (host.Instance, error) {
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	p := &process{name: name, port: port, work: filepath.Join(h.dir, workDir, name), done: make(chan struct{}), stopTimeout: stopTimeout(r)}
	if err := os.MkdirAll(p.work, 0o700); err != nil {
		return nil, err
	}
	if err := h.spawn(p, r, out); err != nil {
		os.RemoveAll(p.work)
		return nil, startFailure(r, err)
	}
	p.pid, p.started = p.cmd.Process.Pid, time.Now()
	go p.wait(out)
	return p, nil
}

// spawn starts the program. It retries on ETXTBSY: a process that is being forked
// concurrently may briefly hold a newly written file open.
func (h *processes) spawn(p *process, r deploy.Release, out io.Writer) error {
	for try := 0; ; try++ {
		env := h.environ(r, p.port)
		cmd := exec.Command(artifactPath(h.dir, r.Artifact), host.ExpandArgs(r.Settings.Args, env)...)
		cmd.Dir, cmd.Env = p.work, env
		cmd.Stdout, cmd.Stderr = out, out
		cmd.WaitDelay = time.Second // a grandchild may keep the output open
		cmd.SysProcAttr = instanceAttr()
		err := h.spawner.start(cmd)
		if err == nil {
			p.cmd = cmd
			return nil
		}
		if !isTextBusy(err) || try == 50 {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func startFailure(r deploy.Release, err error) error {
	return &deploy.Failure{Code: "start_failed", Message: fmt.Sprintf("cannot start artifact %s: %v; check that it is an executable for %s/%s",
		r.Artifact, err, runtime.GOOS, runtime.GOARCH)}
}

// environ returns an instance's environment variables. In increasing precedence, they
// are the inherited ones, Penstock's, the definition's, and the reserved ones.
func (h *processes) environ(r deploy.Release, port int) []string {
	env := map[string]string{}
	for _, name := range inheritedVariables {
		if v, ok := os.LookupEnv(name); ok {
			env[name] = v
		}
	}
	maps.Copy(env, r.Environ)
	maps.Copy(env, r.Settings.Env)
	env["PORT"], env[markerVariable] = strconv.Itoa(port), h.dir
	var list []string
	for _, name := range slices.Sorted(maps.Keys(env)) {
		list = append(list, name+"="+env[name])
	}
	return list
}

func (p *process) wait(out io.Closer) {
	err := p.cmd.Wait()
	signalGroup(p.pid, true) // kill its children too
	out.Close()
	os.RemoveAll(p.work)
	p.exit = p.cmd.ProcessState.String()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		p.exit = exit.String()
	}
	close(p.done)
}

// The methods of host.Instance.

func (p *process) Name() string          { return p.name }
func (p *process) String() string        { return fmt.Sprintf("pid %d on :%d", p.pid, p.port) }
func (p *process) PID() int              { return p.pid }
func (p *process) Address() string       { return loopback(p.port) }
func (p *process) Started() time.Time    { return p.started }
func (p *process) Done() <-chan struct{} { return p.done }
func (p *process) Exit() string          { return p.exit }

// Unlucky implements host.Instance. It reports whether another process took the port
// first.
func (p *process) Unlucky() bool { return hasExited(p) && portTaken(p.port) }

// Check implements host.Instance. The command runs with the instance's working
// directory and environment.
func (p *process) Check(ctx context.Context, command []string) error {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.Env = p.work, p.cmd.Env
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w %s", command[0], err, lastLines(string(out), 3))
	}
	return nil
}

// Stop implements host.Instance. It sends the process group SIGTERM, then SIGKILL.
func (p *process) Stop() {
	if hasExited(p) { // its PID may have been reused
		return
	}
	signalGroup(p.pid, false)
	select {
	case <-p.done:
	case <-time.After(p.stopTimeout):
		signalGroup(p.pid, true)
		<-p.done
	}
}

// hasExited reports whether an instance has exited.
func hasExited(in host.Instance) bool {
	select {
	case <-in.Done():
		return true
	default:
		return false
	}
}

// spawner starts programs from one thread that lives as long as the process. On Linux
// the kernel kills an instance when the thread that started it exits, and the Go
// runtime may end other threads at any time.
type spawner chan func()

func newSpawner() spawner {
	s := make(spawner)
	go func() {
		runtime.LockOSThread()
		for f := range s {
			f()
		}
	}()
	return s
}

func (s spawner) start(cmd *exec.Cmd) error {
	result := make(chan error)
	s <- func() { result <- cmd.Start() }
	return <-result
}
