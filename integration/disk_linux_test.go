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
func needsStrace(t testing.TB) {
	t.Helper()
	if out, err := exec.Command("strace", "-f", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		missing(t, "strace", fmt.Sprintf("%v %s (a container needs --cap-add SYS_PTRACE)", err, out))
	}
}

// injectFsyncFault attaches strace to a process and disrupts its fsync calls until
// the process exits or stop is called.
func tamper(t testing.TB, pid int, inject string) (stop func()) {
	t.Helper()
	cmd := exec.Command("strace", "-f", "-o", os.DevNull, "-p", strconv.Itoa(pid), "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+inject)
	said, err := cmd.StderrPipe()
	require(t, err)
	require(t, cmd.Start())
	s := bufio.NewScanner(said)
	for s.Scan() && !strings.Contains(s.Text(), "attached") {
		t.Log(s.Text())
	}
	go func() {
		for s.Scan() {
		}
	}()
	stop = func() {
		_ = cmd.Process.Signal(syscall.SIGINT) // detaches; strace may have exited already
		_ = cmd.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// snapshotAndBreakDisk suspends the server, copies its data directory, and makes
// every later fsync fail. Data that is not in the copy never reaches the disk.
func (s *server) onDiskNow(inject string) (copied string) {
	s.t.Helper()
	pid := s.proc.cmd.Process.Pid
	require(s.t, syscall.Kill(pid, syscall.SIGSTOP))
	stopped(s.t, pid)
	copied = filepath.Join(s.t.TempDir(), "data")
	output(s.t, ".", nil, "cp", "-a", s.plan.Dir, copied)
	tamper(s.t, pid, inject)
	require(s.t, syscall.Kill(pid, syscall.SIGCONT))
	return copied
}

// waitForSuspend waits until every thread of a process is suspended. A thread first
// completes any write or rename in progress, which can be slow on a busy machine.
func stopped(t testing.TB, pid int) {
	t.Helper()
	still := func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		return !slices.ContainsFunc(threads, func(path string) bool {
			stat, err := os.ReadFile(path)
			_, state, _ := strings.Cut(string(stat), ") ")
			return err == nil && !strings.HasPrefix(state, "T")
		})
	}
	for deadline := time.Now().Add(patience); !still(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the server does not stand still")
		}
	}
}

// The test makes fsync fail while clients send commands. None may be acknowledged,
// because a power cut would lose it. After a restart, the server must work both from
// the data on disk at the time of the failure and from the data in the page cache.
func TestFailingFsyncIsNeverAcknowledged(t *testing.T) {
	long(t)
	t.Parallel()
	needsStrace(t)
	random, rounds := drawn(t, 2)
	for range rounds {
		s := newServer(t, serverPlan{Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second}, people+kinds+road)
		s.start()
		c := newClient(s)
		wp := workerPlan{Credential: s.workerCredential(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
		w := spawn(t, "worker", wp)
		c.drive("before")
		waits := c.waiting("waits")
		content := c.asked(waits)                                      // read it now; requests may fail once the disk does
		time.Sleep(time.Duration(random.IntN(300)) * time.Millisecond) // fail at a random time
		copied := s.onDiskNow("error=EIO:when=1+")
		c.unacknowledged(waits, content)
		s.proc.kill()
		w.kill()

		// Check both outcomes: the cached writes reached the disk, or they did not.
		before, err := os.ReadFile(wp.Ledger)
		require(t, err)
		for _, dir := range []string{s.plan.Dir, copied} {
			s.plan.Dir = dir
			wp.Ledger = filepath.Join(t.TempDir(), "ledger")
			require(t, os.WriteFile(wp.Ledger, before, 0o600))
			s.start()
			w := spawn(t, "worker", wp)
			c.drive("after in " + filepath.Base(filepath.Dir(dir)))
			c.reckon(wp.Ledger)
			w.kill()
			s.proc.kill()
			// The copy does not contain the runs created after the snapshot.
			c.driven, c.cancelled = c.driven[:1], c.cancelled[:1]
		}
		t.Log(c.sum)
	}
}

// startWaitingRun starts a run that waits for an approval and returns its ID.
func (c *client) waiting(id string) string {
	c.t.Helper()
	var v events.RunView
	c.must(c.li, events.VerbStart, events.StartRun{ID: id, Workflow: "hold"}, &v)
	c.note(v.ID, id)
	c.asked(v.ID)
	return v.ID
}

// assertNothingAcked sends each type of command while nothing can be stored, and
// checks that none succeeds.
func (c *client) unacknowledged(waits, content string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 12*time.Second) // longer than the engine's disk timeout
	defer cancel()
	told := make(chan string)
	for name, ask := range map[string]func() error{
		"a start": func() error {
			_, err := c.marta.Request(ctx, events.VerbStart, events.StartRun{ID: "lost", Workflow: "hold"}, nil)
			return err
		},
		"a decision": func() error {
			_, err := c.marta.Request(ctx, events.VerbDecide, events.Decide{ID: "lost", Run: waits, Decision: events.Approve, Content: content}, nil)
			return err
		},
		"a cancel": func() error {
			_, err := c.li.Request(ctx, events.VerbCancel, events.CancelRun{ID: "lost", Run: waits}, nil)
			return err
		},
		"an event": func() error {
			return c.git.Publish(ctx, &events.Event{ID: "lost", Source: c.source, Type: "com.example.change.merged", Data: []byte(`{"change": "lost"}`)})
		},
	} {
		go func() {
			if ask() == nil {
				told <- name
			}
			told <- ""
		}()
	}
	for range 4 {
		if what := <-told; what != "" {
			c.t.Errorf("%s was acknowledged though it cannot be on disk", what)
			<-told
		}
	}
}

// The test slows down every fsync. Some exceed the engine's timeout, so the engine
// does not know whether the write was stored.
func TestSlowDiskLosesNothing(t *testing.T) {
	long(t)
	t.Parallel()
	needsStrace(t)
	for _, inject := range []string{"delay_enter=100000", "delay_enter=7000000:when=6+60"} {
		t.Run(inject, func(t *testing.T) {
			t.Parallel()
			s := newServer(t, serverPlan{Heartbeat: time.Second, HeartbeatLimit: 30 * time.Second}, people+kinds+road)
			s.start()
			c := newClient(s)
			wp := workerPlan{Credential: s.workerCredential(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
			spawn(t, "worker", wp)
			stop := tamper(t, s.proc.cmd.Process.Pid, inject)
			for i := range 2 {
				c.drive(fmt.Sprint("slow-", i))
			}
			stop()
			c.reckon(wp.Ledger)
			t.Log(c.sum)
		})
	}
}

// The test kills the server at a random time and discards data that a power cut
// could lose. All acknowledged data must survive, and the server must keep working.
func TestPowerCutKeepsWhatWasAcknowledged(t *testing.T) {
	long(t)
	t.Parallel()
	needsStrace(t)
	random, rounds := drawn(t, 3)
	s := newServer(t, serverPlan{Heartbeat: 500 * time.Millisecond, HeartbeatLimit: 5 * time.Second}, people+kinds+road)
	d := s.startTraced()
	c := newClient(s)
	wp := workerPlan{Credential: s.workerCredential(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
	spawn(t, "worker", wp)
	leave := c.crowd(8)
	cuts := make(chan struct{})
	go func() {
		defer close(cuts)
		for range rounds {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond) // cut the power at a random time
			s.proc.kill()
			d.cutTail(s, random)
			d = s.startTraced()
			cuts <- struct{}{}
		}
	}()
	for range cuts {
		c.drive(fmt.Sprintf("change-%d", c.changes()))
	}
	leave()
	c.reckon(wp.Ledger)
	t.Logf("%d power cuts; %s", rounds, c.sum)
}

// diskModel replays a server's system calls to find how much of each file was synced
// when the server was killed.
type disk struct {
	trace   string
	files   map[string]*diskFile
	renamed []string // rename targets that did not exist before
	open    map[string]openFile
}

type diskFile struct{ size, synced int64 }

type openFile struct {
	at   int64
	sync bool
}

// startTraced starts the server under strace. Existing files count as synced.
func (s *server) startTraced() *disk {
	s.t.Helper()
	d := &disk{trace: filepath.Join(s.t.TempDir(), "trace"), files: map[string]*diskFile{}, open: map[string]openFile{}}
	_ = filepath.WalkDir(s.plan.Dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return nil // the directory does not exist yet
		}
		if info, err := e.Info(); err == nil {
			d.files[path] = &diskFile{info.Size(), info.Size()}
		}
		return nil
	})
	s.proc = spawnIn(s.t, []string{"strace", "-D", "-f", "-y", "--seccomp-bpf", "-s", "0", "-o", d.trace, "-e", "signal=SIGKILL",
		"-e", "trace=openat,lseek,write,writev,pwrite64,ftruncate,fsync,fdatasync,rename,renameat,renameat2,unlink,unlinkat"}, "server", s.plan)
	if alive, err := s.ready(); err != nil || !alive {
		s.t.Errorf("the server ended before it was ready: %v\n%s", err, s.proc.log)
	}
	return d
}

var (
	traced  = regexp.MustCompile(`^(\d+) +(\w+)\((.*)\) += (-?\d+)`)
	fdPath  = regexp.MustCompile(`^(\d+)<([^>]*)>`)
	quoted  = regexp.MustCompile(`"([^"]*)"`)
	resumed = regexp.MustCompile(`^(\d+) +<\.\.\. \w+ resumed>(.*)`)
)

// simulatePowerCut discards a random part of each file's unsynced data. It may also
// remove files and directories that were renamed into place after the last sync.
func (d *disk) cutTail(s *server, random *rand.Rand) {
	s.t.Helper()
	d.read(s)
	for _, path := range d.renamed {
		if strings.HasPrefix(path, s.plan.Dir) && random.IntN(2) == 0 {
			if err := os.RemoveAll(path); err != nil { // a directory is lost with its contents
				s.t.Error(err)
			}
			s.t.Logf("power cut: %s is not there, it had been renamed after the last sync", strings.TrimPrefix(path, s.plan.Dir))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(d.files)) {
		file := d.files[path]
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() || !strings.HasPrefix(path, s.plan.Dir) || info.Size() <= file.synced {
			continue
		}
		keep := file.synced + random.Int64N(info.Size()-file.synced+1)
		s.t.Logf("power cut: %s had %d bytes, %d of them synced, and keeps %d", strings.TrimPrefix(path, s.plan.Dir), info.Size(), file.synced, keep)
		if err := os.Truncate(path, keep); err != nil {
			s.t.Error(err)
		}
	}
}

// replayTrace applies the strace output of a killed server to the model.
func (d *disk) read(s *server) {
	s.t.Helper()
	end := regexp.MustCompile(fmt.Sprintf(`(?m)^%d +\+\+\+ killed by SIGKILL`, s.proc.cmd.Process.Pid))
	var p []byte
	eventually(s.t, "the trace is whole", func() (_ bool, err error) {
		p, err = os.ReadFile(d.trace)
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
		if m := resumed.FindStringSubmatch(line); m != nil {
			line = unfinished[thread] + m[2]
		}
		if m := traced.FindStringSubmatch(line); m != nil {
			if result, err := strconv.ParseInt(m[4], 10, 64); err == nil && result >= 0 {
				d.call(m[2], m[3], result)
			}
		}
	}
}

func (d *disk) file(path string) *diskFile {
	if d.files[path] == nil {
		d.files[path] = &diskFile{}
	}
	return d.files[path]
}

// applySyscall updates the model for one line of strace output.
func (d *disk) call(name, args string, result int64) {
	fd, path := "", ""
	if m := fdPath.FindStringSubmatch(args); m != nil {
		fd, path = m[1], m[2]
	}
	switch name {
	case "openat":
		m := quoted.FindStringSubmatch(args)
		o := openFile{sync: strings.Contains(args, "SYNC")}
		if m != nil && (strings.Contains(args, "O_RDWR") || strings.Contains(args, "O_WRONLY")) {
			f := d.file(m[1])
			if strings.Contains(args, "O_TRUNC") {
				*f = diskFile{}
			}
			if strings.Contains(args, "O_APPEND") {
				o.at = f.size
			}
		}
		d.open[strconv.FormatInt(result, 10)] = o
	case "lseek":
		o := d.open[fd]
		o.at = result
		d.open[fd] = o
	case "write", "writev":
		o := d.open[fd]
		o.at += result
		d.open[fd] = o
		d.wrote(path, o.at, o.sync)
	case "pwrite64":
		at, _ := strconv.ParseInt(strings.TrimSpace(args[strings.LastIndexByte(args, ',')+1:]), 10, 64)
		d.wrote(path, at+result, d.open[fd].sync)
	case "ftruncate":
		size, _ := strconv.ParseInt(strings.TrimSpace(args[strings.LastIndexByte(args, ',')+1:]), 10, 64)
		f := d.file(path)
		f.size, f.synced = size, min(f.synced, size)
	case "fsync", "fdatasync":
		f := d.file(path)
		f.synced = f.size
		d.renamed = nil // a file system journal commits in order
	case "rename", "renameat", "renameat2":
		if m := quoted.FindAllStringSubmatch(args, 2); len(m) == 2 {
			if d.files[m[1][1]] == nil {
				d.renamed = append(d.renamed, m[1][1])
			}
			d.files[m[1][1]] = d.file(m[0][1])
			delete(d.files, m[0][1])
		}
	case "unlink", "unlinkat":
		if m := quoted.FindStringSubmatch(args); m != nil {
			delete(d.files, m[1])
		}
	}
}

func (d *disk) wrote(path string, end int64, sync bool) {
	f := d.file(path)
	f.size = max(f.size, end)
	if sync {
		f.synced = max(f.synced, end)
	}
}
