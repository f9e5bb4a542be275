package local

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

// exitLocked is the exit code of a supervisor that found another one running.
const exitLocked = 3

var errLocked = errors.New("another supervisor already serves this directory")

// idleTimeout is how long an idle supervisor keeps running.
const idleTimeout = 30 * time.Second

// Main runs the hidden subcommand "supervise --dir DIR", which workers start. args are
// the arguments after "supervise". It returns the exit code once the supervisor has
// stopped.
func Main(args []string) int {
	flags := flag.NewFlagSet("supervise", flag.ContinueOnError)
	dir := flags.String("dir", "", "directory of the environment")
	replace := flags.Int("replace", 0, "PID of the running supervisor to take over from")
	if flags.Parse(args) != nil {
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	var err error
	if *replace != 0 {
		err = superviseInstead(ctx, *dir, *replace)
	} else {
		err = Supervise(ctx, *dir)
	}
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errLocked):
		fmt.Fprintln(os.Stderr, err)
		return exitLocked
	default:
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
}

// Supervise owns the environment in dir until ctx is done. It starts the live release,
// routes requests to it, and runs the deployments that arrive on its control socket.
// When ctx is done it stops everything; the next supervisor of dir restarts it. It also
// returns after Down, after a period with no live release and no requests, and when dir
// is removed, and some time after a newer supervisor has taken over. A directory has only
// one supervisor; a second one fails immediately.
func Supervise(ctx context.Context, dir string) error {
	if isBeingReplaced(dir) {
		return fmt.Errorf("supervise %s: %w", dir, errLocked)
	}
	return SuperviseOn(ctx, dir, loopbackHost, func(dir string, log *slog.Logger) (host.Instances, error) {
		return newProcesses(dir, log), nil
	})
}

// SuperviseOn is like Supervise, for instances that are not local processes. The router
// listens on the local address listen, or on all addresses if it is empty.
func SuperviseOn(ctx context.Context, dir, listen string, on func(dir string, log *slog.Logger) (host.Instances, error)) error {
	dir, err := ensureDir(dir)
	if err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	lock, err := flock(filepath.Join(dir, lockFile))
	if err != nil {
		return fmt.Errorf("supervise %s: %w", dir, err)
	}
	defer lock.Close()
	st, err := loadState(dir)
	if err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	log := newSupervisorLog(dir)
	if err := makeSubdirectories(dir); err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	instances, err := on(dir, log)
	if err != nil {
		return fmt.Errorf("supervise %s: %w", dir, err)
	}
	l, err := listenControl(dir)
	if err != nil {
		return fmt.Errorf("supervise %s: control socket: %w", dir, err)
	}
	defer tuneGarbageCollector()()
	s := newSupervisor(dir, st, log, instances, listen)
	if _, ok := instances.(*processes); ok {
		s.enableHandover()
	}
	return s.serve(ctx, l, lock)
}

func newSupervisorLog(dir string) *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, nil)).With("dir", dir, "supervisor", os.Getpid())
}

func makeSubdirectories(dir string) error {
	for _, d := range []string{artifactsDir, logsDir, workDir} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// serve serves the control API until the supervisor has to stop.
func (s *supervisor) serve(ctx context.Context, l net.Listener, lock *os.File) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	api := &http.Server{Handler: s.handover.wrap(s.handler(end)), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	if s.predecessor == nil {
		s.restore() // must come first, or a new deployment could be mistaken for one that the previous supervisor lost
	}
	go func() { served <- api.Serve(l) }()
	s.log.Info("serving")
	every := time.NewTicker(time.Second)
	defer every.Stop()
	var err error
	for waiting := true; waiting; {
		select {
		case <-ctx.Done():
			waiting = false
		case err = <-served:
			waiting = false
		case successor := <-s.handover.successors():
			instances, err := s.handOver(ctx, successor, ownership{lock, l})
			if err != nil {
				successor.Close()
				s.log.Warn("cannot hand over; continuing", "error", err)
				continue
			}
			s.log.Info("handed over")
			s.serveAsPredecessor(ctx, successor, instances, api)
			s.log.Info("ended")
			return nil
		case <-every.C:
			waiting = lockFileExists(lock) && !s.idle(idleTimeout)
		}
	}
	err = errors.Join(err, s.close(false))
	short, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if api.Shutdown(short) != nil {
		api.Close()
	}
	s.log.Info("ended")
	return err
}

// Talk connects in and out to the control socket of the supervisor of dir, for a
// worker that is on another machine.
func Talk(dir string, in io.Reader, out io.Writer) error {
	a, err := addressOf(dir)
	if err != nil {
		return err
	}
	c, err := net.Dial("unix", a.Socket)
	if err != nil {
		return err
	}
	defer c.Close()
	go func() {
		io.Copy(c, in)
		c.(*net.UnixConn).CloseWrite()
	}()
	_, err = io.Copy(out, c)
	return err
}

// lockFileExists reports whether the lock file is still in place. A user who removes
// the directory wants the environment stopped.
func lockFileExists(lock *os.File) bool {
	held, err := lock.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(lock.Name())
	return err == nil && os.SameFile(held, there)
}

// ensureDir creates dir if necessary and returns its canonical path.
func ensureDir(dir string) (string, error) {
	if dir == "" {
		return "", errors.New("--dir is required")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return canonicalDir(dir)
}

// address is the content of addressFile: where a supervisor listens.
type address struct {
	PID    int    `json:"pid"`
	Socket string `json:"socket"`
}

// listenControl opens the control socket and records its path in dir. The caller holds
// the lock.
func listenControl(dir string) (net.Listener, error) {
	path, err := socketPath(dir)
	if err != nil {
		return nil, err
	}
	os.Remove(path) // left by a supervisor that died
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Chmod(path, 0o600), files.Write(filepath.Join(dir, addressFile), address{os.Getpid(), path})); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// socketMax is the longest portable socket path. The limit is 104 bytes on macOS and
// 108 on Linux, including the terminating NUL.
const socketMax = 103

// socketPath returns a socket path in dir or, if that is too long, in a directory that
// only this user can access.
func socketPath(dir string) (string, error) {
	if path := filepath.Join(dir, "control.sock"); len(path) <= socketMax {
		return path, nil
	}
	private, err := privateDir(cmp.Or(os.TempDir(), "/tmp"))
	if err != nil {
		return "", err
	}
	return filepath.Join(private, shortName(dir)+".sock"), nil
}

// shortName returns a short hash of a directory's path.
func shortName(dir string) string {
	sum := sha256.Sum256([]byte(dir))
	return hex.EncodeToString(sum[:8])
}

// privateDir returns a subdirectory of in that only this user can access.
func privateDir(in string) (string, error) {
	private := filepath.Join(in, "penstock-"+strconv.Itoa(os.Getuid()))
	if err := os.Mkdir(private, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	info, err := os.Lstat(private)
	if err != nil {
		return "", err
	}
	if !info.IsDir() || info.Mode().Perm() != 0o700 || !ownedByUs(info) {
		return "", fmt.Errorf("%s must be a directory that only this user can access (mode 0700)", private)
	}
	return private, nil
}
