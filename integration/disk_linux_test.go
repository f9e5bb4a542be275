package integration_test

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// requireStrace skips the test if processes cannot be traced. These tests use strace
// to inject disk faults.
func requireStrace(t testing.TB) {
	t.Helper()
	if out, err := exec.Command("strace", "-f", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		skipMissingDependency(t, "strace", fmt.Sprintf("%v %s (a container needs --cap-add SYS_PTRACE)", err, out))
	}
}

// injectFsyncFault attaches strace to a process and disrupts its fsync calls until
// the process exits or stop is called.
func injectFsyncFault(t testing.TB, pid int, inject string) (stop func()) {
	t.Helper()
	cmd := exec.Command("strace", "-f", "-o", os.DevNull, "-p", strconv.Itoa(pid), "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+inject)
	stderr, err := cmd.StderrPipe()
	requireNoError(t, err)
	requireNoError(t, cmd.Start())
	s := bufio.NewScanner(stderr)
	for s.Scan() && !strings.Contains(s.Text(), "attached") {
		t.Log(s.Text())
	}
	go func() {
		for s.Scan() {
		}
	}()
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGINT) // SIGINT makes strace detach; it may have exited already
		_ = cmd.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// snapshotAndBreakDisk suspends the server, copies its data directory, and makes
// every later fsync fail. Data that is not in the copy never reaches the disk.
func (s *server) snapshotAndBreakDisk(inject string) (copied string) {
	s.t.Helper()
	pid := s.proc.cmd.Process.Pid
	requireNoError(s.t, syscall.Kill(pid, syscall.SIGSTOP))
	waitForSuspend(s.t, pid)
	copied = filepath.Join(s.t.TempDir(), "data")
	runCommand(s.t, ".", nil, "cp", "-a", s.config.Dir, copied)
	injectFsyncFault(s.t, pid, inject)
	requireNoError(s.t, syscall.Kill(pid, syscall.SIGCONT))
	return copied
}

// waitForSuspend waits until every thread of a process is suspended. A thread first
// completes any write or rename in progress, which can be slow on a busy machine.
func waitForSuspend(t testing.TB, pid int) {
	t.Helper()
	still := func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		return !slices.ContainsFunc(threads, func(path string) bool {
			stat, err := os.ReadFile(path)
			_, state, _ := strings.Cut(string(stat), ") ")
			return err == nil && !strings.HasPrefix(state, "T")
		})
	}
	for deadline := time.Now().Add(testTimeout); !still(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the server does not stand still")
		}
	}
}

// The test makes fsync fail while clients send commands. None may be acknowledged,
// because a power cut would lose it. After a restart, the server must work both from
// the data on disk at the time of the failure and from the data in the page cache.
func TestFailingFsync_NothingIsAcknowledged(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	requireStrace(t)
	random, rounds := seededRand(t, 2)
	for range rounds {
		s := newServer(t, serverConfig{Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second}, rolesYAML+taskKindsYAML+workflowsYAML)
		s.start()
		c := newClient(s)
		wp := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
		w := spawn(t, "worker", wp)
		c.driveChange("before")
		waits := c.startWaitingRun("waits")
		content := c.waitForApprovalRequest(waits)                     // read the content digest now, because requests may fail once the disk is broken
		time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond) // fail at a random time
		copied := s.snapshotAndBreakDisk("error=EIO:when=1+")
		c.assertNothingAcked(waits, content)
		s.proc.kill()
		w.kill()

		// Check both outcomes: the cached writes reached the disk, or they did not.
		before, err := os.ReadFile(wp.Ledger)
		requireNoError(t, err)
		for _, dir := range []string{s.config.Dir, copied} {
			s.config.Dir = dir
			wp.Ledger = filepath.Join(t.TempDir(), "ledger")
			requireNoError(t, os.WriteFile(wp.Ledger, before, 0o600))
			s.start()
			w := spawn(t, "worker", wp)
			c.driveChange("after in " + filepath.Base(filepath.Dir(dir)))
			c.checkLedger(wp.Ledger)
			w.kill()
			s.proc.kill()
			// The copy does not contain the runs created after the snapshot.
			c.drivenRuns, c.canceledRuns = c.drivenRuns[:1], c.canceledRuns[:1]
		}
		t.Log(c.totals)
	}
}

// startWaitingRun starts a run that waits for an approval and returns its ID.
func (c *client) startWaitingRun(id string) string {
	c.t.Helper()
	var v events.RunView
	c.mustRequest(c.li, events.VerbStart, events.StartRun{ID: id, Workflow: "hold"}, &v)
	c.recordAck(v.ID, id)
	c.waitForApprovalRequest(v.ID)
	return v.ID
}

// assertNothingAcked sends each type of command while nothing can be stored, and
// checks that none succeeds.
func (c *client) assertNothingAcked(runID, content string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 12*time.Second) // longer than the engine's disk timeout
	defer cancel()
	acked := make(chan string)
	for name, ask := range map[string]func() error{
		"a start": func() error {
			_, err := c.marta.Request(ctx, events.VerbStart, events.StartRun{ID: "lost", Workflow: "hold"}, nil)
			return err
		},
		"a decision": func() error {
			_, err := c.marta.Request(ctx, events.VerbDecide, events.Decide{ID: "lost", Run: runID, Decision: events.Approve, Content: content}, nil)
			return err
		},
		"a cancel": func() error {
			_, err := c.li.Request(ctx, events.VerbCancel, events.CancelRun{ID: "lost", Run: runID}, nil)
			return err
		},
		"an event": func() error {
			return c.git.Publish(ctx, &events.Event{ID: "lost", Source: c.source, Type: "com.example.change.merged", Data: []byte(`{"change": "lost"}`)})
		},
	} {
		go func() {
			if ask() == nil {
				acked <- name
			}
			acked <- ""
		}()
	}
	for range 4 {
		if what := <-acked; what != "" {
			c.t.Errorf("%s was acknowledged though it cannot be on disk", what)
			<-acked
		}
	}
}

// The test slows down every fsync. Some exceed the engine's timeout, so the engine
// does not know whether the write was stored.
func TestSlowDisk_NoDataLoss(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	requireStrace(t)
	for _, inject := range []string{"delay_enter=100000", "delay_enter=7000000:when=6+60"} {
		t.Run(inject, func(t *testing.T) {
			t.Parallel()
			s := newServer(t, serverConfig{Heartbeat: time.Second, HeartbeatLimit: 30 * time.Second}, rolesYAML+taskKindsYAML+workflowsYAML)
			s.start()
			c := newClient(s)
			wp := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
			spawn(t, "worker", wp)
			stop := injectFsyncFault(t, s.proc.cmd.Process.Pid, inject)
			for i := range 2 {
				c.driveChange(fmt.Sprint("slow-", i))
			}
			stop()
			c.checkLedger(wp.Ledger)
			t.Log(c.totals)
		})
	}
}

// The test kills the server at a random time and discards data that a power cut
// could lose. All acknowledged data must survive, and the server must keep working.
func TestPowerCut_KeepsAcknowledgedData(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	requireStrace(t)
	random, rounds := seededRand(t, 3)
	s := newServer(t, serverConfig{Heartbeat: 500 * time.Millisecond, HeartbeatLimit: 5 * time.Second}, rolesYAML+taskKindsYAML+workflowsYAML)
	d := s.startTraced()
	c := newClient(s)
	wp := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
	spawn(t, "worker", wp)
	leave := c.startBackgroundLoad(8)
	cuts := make(chan struct{})
	go func() {
		defer close(cuts)
		for range rounds {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond) // cut the power at a random time
			s.proc.kill()
			d.simulatePowerCut(s, random)
			d = s.startTraced()
			cuts <- struct{}{}
		}
	}()
	for range cuts {
		c.driveChange(fmt.Sprintf("change-%d", c.changeCount()))
	}
	leave()
	c.checkLedger(wp.Ledger)
	t.Logf("%d power cuts; %s", rounds, c.totals)
}

// diskModel replays a server's system calls to find how much of each file was synced
// when the server was killed.
type diskModel struct {
	tracePath       string
	files           map[string]*diskFile
	unsyncedRenames []string // rename targets that did not exist before
	openFiles       map[string]openFile
}

type diskFile struct{ size, synced int64 }

type openFile struct {
	offset     int64
	syncWrites bool
}

// startTraced starts the server under strace. Existing files count as synced.
func (s *server) startTraced() *diskModel {
	s.t.Helper()
	d := &diskModel{tracePath: filepath.Join(s.t.TempDir(), "trace"), files: map[string]*diskFile{}, openFiles: map[string]openFile{}}
	_ = filepath.WalkDir(s.config.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return nil // the directory does not exist yet
		}
		if info, err := e.Info(); err == nil {
			d.files[path] = &diskFile{info.Size(), info.Size()}
		}
		return nil
	})
	s.proc = spawnWrapped(s.t, []string{"strace", "-D", "-f", "-y", "--seccomp-bpf", "-s", "0", "-o", d.tracePath, "-e", "signal=SIGKILL",
		"-e", "trace=openat,lseek,write,writev,pwrite64,ftruncate,fsync,fdatasync,rename,renameat,renameat2,unlink,unlinkat"}, "server", s.config)
	if alive, err := s.waitReady(); err != nil || !alive {
		s.t.Errorf("the server ended before it was ready: %v\n%s", err, s.proc.log)
	}
	return d
}

var (
	syscallPattern = regexp.MustCompile(`^(\d+) +(\w+)\((.*)\) += (-?\d+)`)
	fdPathPattern  = regexp.MustCompile(`^(\d+)<([^>]*)>`)
	quotedPattern  = regexp.MustCompile(`"([^"]*)"`)
	resumedPattern = regexp.MustCompile(`^(\d+) +<\.\.\. \w+ resumed>(.*)`)
)

// simulatePowerCut discards a random part of each file's unsynced data. It may also
// remove files and directories that were renamed into place after the last sync.
func (d *diskModel) simulatePowerCut(s *server, random *rand.Rand) {
	s.t.Helper()
	d.replayTrace(s)
	for _, path := range d.unsyncedRenames {
		if strings.HasPrefix(path, s.config.Dir) && random.IntN(2) == 0 {
			if err := os.RemoveAll(path); err != nil { // a directory is lost with its contents
				s.t.Error(err)
			}
			s.t.Logf("power cut: %s is not there, it had been renamed after the last sync", strings.TrimPrefix(path, s.config.Dir))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(d.files)) {
		file := d.files[path]
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() || !strings.HasPrefix(path, s.config.Dir) || info.Size() <= file.synced {
			continue
		}
		keep := file.synced + random.Int64N(info.Size()-file.synced+1)
		s.t.Logf("power cut: %s had %d bytes, %d of them synced, and keeps %d", strings.TrimPrefix(path, s.config.Dir), info.Size(), file.synced, keep)
		if err := os.Truncate(path, keep); err != nil {
			s.t.Error(err)
		}
	}
}

// replayTrace applies the strace output of a killed server to the model.
func (d *diskModel) replayTrace(s *server) {
	s.t.Helper()
	end := regexp.MustCompile(fmt.Sprintf(`(?m)^%d +\+\+\+ killed by SIGKILL`, s.proc.cmd.Process.Pid))
	var p []byte
	eventually(s.t, "the trace is whole", func() (_ bool, err error) {
		p, err = os.ReadFile(d.tracePath)
		return end.Match(p), err
	})
	unfinished := map[string]string{}
	for line := range strings.Lines(string(p)) {
		line = strings.TrimSuffix(line, "\n")
		thread, _, _ := strings.Cut(line, " ")
		if before, ok := strings.CutSuffix(line, " <unfinished ...>"); ok {
			unfinished[thread] = before
			continue
		}
		if m := resumedPattern.FindStringSubmatch(line); m != nil {
			line = unfinished[thread] + m[2]
		}
		if m := syscallPattern.FindStringSubmatch(line); m != nil {
			if result, err := strconv.ParseInt(m[4], 10, 64); err == nil && result >= 0 {
				d.applySyscall(m[2], m[3], result)
			}
		}
	}
}

func (d *diskModel) file(path string) *diskFile {
	if d.files[path] == nil {
		d.files[path] = &diskFile{}
	}
	return d.files[path]
}

// applySyscall updates the model for one line of strace output.
func (d *diskModel) applySyscall(name, args string, result int64) {
	fd, path := "", ""
	if m := fdPathPattern.FindStringSubmatch(args); m != nil {
		fd, path = m[1], m[2]
	}
	switch name {
	case "openat":
		m := quotedPattern.FindStringSubmatch(args)
		o := openFile{syncWrites: strings.Contains(args, "SYNC")}
		if m != nil && (strings.Contains(args, "O_RDWR") || strings.Contains(args, "O_WRONLY")) {
			f := d.file(m[1])
			if strings.Contains(args, "O_TRUNC") {
				*f = diskFile{}
			}
			if strings.Contains(args, "O_APPEND") {
				o.offset = f.size
			}
		}
		d.openFiles[strconv.FormatInt(result, 10)] = o
	case "lseek":
		o := d.openFiles[fd]
		o.offset = result
		d.openFiles[fd] = o
	case "write", "writev":
		o := d.openFiles[fd]
		o.offset += result
		d.openFiles[fd] = o
		d.recordWrite(path, o.offset, o.syncWrites)
	case "pwrite64":
		at, _ := strconv.ParseInt(strings.TrimSpace(args[strings.LastIndexByte(args, ',')+1:]), 10, 64)
		d.recordWrite(path, at+result, d.openFiles[fd].syncWrites)
	case "ftruncate":
		size, _ := strconv.ParseInt(strings.TrimSpace(args[strings.LastIndexByte(args, ',')+1:]), 10, 64)
		f := d.file(path)
		f.size, f.synced = size, min(f.synced, size)
	case "fsync", "fdatasync":
		f := d.file(path)
		f.synced = f.size
		d.unsyncedRenames = nil // a file system journal commits in order, so a sync also persists earlier renames
	case "rename", "renameat", "renameat2":
		if m := quotedPattern.FindAllStringSubmatch(args, 2); len(m) == 2 {
			if d.files[m[1][1]] == nil {
				d.unsyncedRenames = append(d.unsyncedRenames, m[1][1])
			}
			d.files[m[1][1]] = d.file(m[0][1])
			delete(d.files, m[0][1])
		}
	case "unlink", "unlinkat":
		if m := quotedPattern.FindStringSubmatch(args); m != nil {
			delete(d.files, m[1])
		}
	}
}

func (d *diskModel) recordWrite(path string, end int64, sync bool) {
	f := d.file(path)
	f.size = max(f.size, end)
	if sync {
		f.synced = max(f.synced, end)
	}
}
