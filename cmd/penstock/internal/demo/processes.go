package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// processManager starts and stops the demo's server and worker, and the processes
// that they deploy.
type processManager struct {
	dirLayout
	executable         string
	onUnexpectedExit   func(error) // called when a process exits without being stopped
	server, worker     *childProcess
	natsAddr, httpAddr string // the server's addresses, reused after a restart
	detach             bool   // new processes outlive the demo
}

// childProcess is a server or worker subprocess.
type childProcess struct {
	*exec.Cmd
	logFile      string        // receives the process's stderr
	done         chan struct{} // closed when the process exits
	exitExpected atomic.Bool
}

// adminCredentialFile returns the path of the administrator's credential.
func (s *processManager) adminCredentialFile() string {
	return filepath.Join(s.dataDir(), engine.AdminFile)
}

// startServer starts the server and waits until it is ready. The first start picks
// free ports, and restarts reuse them.
func (s *processManager) startServer(ctx context.Context) error {
	for deadline := time.Now().Add(15 * time.Second); ; {
		err := s.tryStartServer(ctx)
		if err == nil || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		// After the server is killed, another socket, such as a client connection, may
		// briefly hold its port. Wait and retry.
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (s *processManager) tryStartServer(ctx context.Context) error {
	out, in, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	defer context.AfterFunc(ctx, func() { out.Close() })()
	nats, http := "127.0.0.1:0", "127.0.0.1:0"
	if s.natsAddr != "" {
		nats, http = s.natsAddr, s.httpAddr
	}
	s.server, err = s.startProcess("server", in, "server", "--data", s.dataDir(), "--workflows", s.workflowsDir(),
		"--listen", nats, "--http", http, "--no-remember", "--output", "json")
	in.Close()
	if err != nil {
		return err
	}
	var info struct{ NATS, HTTP string }
	s.server.exitExpected.Store(true) // an exit before the server is ready is reported below
	if err := json.NewDecoder(out).Decode(&info); err != nil {
		s.server.kill()
		return fmt.Errorf("the server did not start (%w); its log ends with: %s", err, s.server.logTail())
	}
	s.server.exitExpected.Store(false)
	s.natsAddr, s.httpAddr = hostOf(info.NATS), hostOf(info.HTTP)
	return nil
}

func hostOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return u.Host
}

func (s *processManager) startWorker() {
	s.worker = must(s.startProcess("worker", nil, "worker", "--credential", filepath.Join(s.dataDir(), engine.WorkerFile),
		"--targets", s.targetsDir(), "--work-dir", s.workDir(), "--name", "demo", "--slots", "4", "--drain", "2s"))
}

// startProcess runs this executable with args in its own process group, so that it
// does not receive Ctrl-C from the terminal. out, if not nil, receives its stdout.
func (s *processManager) startProcess(name string, out *os.File, args ...string) (*childProcess, error) {
	p := &childProcess{Cmd: exec.Command(s.executable, args...), logFile: filepath.Join(s.logDir(), name+".log"), done: make(chan struct{})}
	log, err := os.OpenFile(p.logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p.Env, p.Stderr, p.SysProcAttr = isolatedEnv(os.Environ()), log, childAttr()
	if out != nil {
		p.Stdout = out
	}
	if s.detach {
		p.SysProcAttr = detachedAttr()
	}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // on Linux, the child is killed when the thread that started it exits
		err := p.Start()
		started <- err
		if err != nil {
			return
		}
		err = p.Wait()
		close(p.done)
		if !p.exitExpected.Load() {
			s.onUnexpectedExit(fmt.Errorf("the %s exited unexpectedly (%v); its log ends with: %s", name, err, p.logTail()))
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start the %s: %w", name, err)
	}
	return p, nil
}

// runCLI runs a penstock command and returns its output.
func (s *processManager) runCLI(ctx context.Context, args ...string) string {
	cmd := exec.CommandContext(ctx, s.executable, args...)
	cmd.Env = isolatedEnv(os.Environ())
	out, err := cmd.CombinedOutput()
	if err != nil {
		abortOnError(fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out))
	}
	return string(out)
}

// isolatedEnv returns env without the variables that could point a child process at
// another server or repository, or make the go command use the network.
func isolatedEnv(env []string) []string {
	var out []string
	for _, v := range env {
		name, _, _ := strings.Cut(v, "=")
		if !strings.HasPrefix(name, "PENSTOCK_") && !strings.HasPrefix(name, "NATS_") && !strings.HasPrefix(name, "GIT_") && name != "GOFLAGS" && name != "GOPROXY" {
			out = append(out, v)
		}
	}
	return append(out, "GOFLAGS=-mod=mod", "GOPROXY=off")
}

// kill sends SIGKILL to the process group and waits for the process to exit.
func (p *childProcess) kill() {
	p.exitExpected.Store(true)
	killGroup(p.Process.Pid)
	<-p.done
}

// stop sends SIGTERM to the process and kills it if it has not exited after ten
// seconds.
func (p *childProcess) stop() {
	if p == nil {
		return
	}
	p.exitExpected.Store(true)
	_ = p.Process.Signal(syscall.SIGTERM) // an error means that the process has already exited
	select {
	case <-p.done:
	case <-time.After(10 * time.Second):
	}
	p.kill() // also kills any remaining children
}

// logTail returns the end of the process's log.
func (p *childProcess) logTail() string {
	f, err := os.Open(p.logFile)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > 2000 {
		f.Seek(-2000, io.SeekEnd)
	}
	text, _ := io.ReadAll(f)
	return strings.TrimSpace(string(text))
}

// close stops all processes: first the worker, which could start more, then the
// server, then the deployed applications.
func (s *processManager) close() error {
	s.worker.stop()
	s.server.stop()
	var errs []error
	for _, dir := range local.Dirs(s.targetsDir()) {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		errs = append(errs, local.Down(ctx, dir))
		cancel()
	}
	return errors.Join(errs...)
}
