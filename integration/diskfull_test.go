package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// The test fills the disk under a running server's data directory and then frees the
// space.
func TestFullDisk_RejectsWritesAndRecovers(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=160m"); err != nil {
		t.Skipf("a small disk cannot be mounted here (%v): it takes root, as in unshare -rm", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
			t.Errorf("unmount %s: %v", disk, err)
		}
	})
	s := newServer(t, serverConfig{Dir: filepath.Join(disk, "data")}, rolesYAML+taskKindsYAML+workflowsYAML)
	s.start()
	c := newClient(s)
	ledger := filepath.Join(t.TempDir(), "ledger")
	spawn(t, "worker", workerConfig{Credential: filepath.Join(s.config.Dir, engine.WorkerFile), Ledger: ledger, Dir: t.TempDir()}).waitForLine(t, "ready")
	run, held := c.driveChange("before")
	c.waitDone(run)
	c.publishChange("waits")
	waits := c.waitForTriggeredRun("waits")
	content := c.waitForApprovalRequest(waits)

	ballast := fillDisk(t, disk)
	yes := events.Decide{ID: "m", Run: waits, Decision: events.Approve, Content: content}
	n := 0
	eventually(t, "writes are refused", func() (bool, error) {
		n++
		_, err := c.request(c.marta, events.VerbStart, events.StartRun{ID: fmt.Sprint("full-", n), Workflow: "hold"}, nil)
		return err != nil, errNotYet
	})
	var refusal *bus.Refusal
	if _, err := c.request(c.marta, events.VerbDecide, yes, nil); !errors.As(err, &refusal) {
		t.Fatalf("the decision was not refused: %v", err)
	}
	if refusal.Code != events.CodeFull {
		t.Errorf("the code is %q", refusal.Code)
	}
	assertContains(t, refusal.Error(), "nothing was stored", "is nearly full", "MiB free", "free up space")
	b := &badInputFixture{client: c}
	b.assertRejected(t, c.li, events.VerbStart, events.StartRun{ID: "x", Workflow: "hold"}, events.CodeFull, "nothing was stored", "is nearly full")
	b.assertRejected(t, c.admin, events.VerbApply, events.Apply{ID: "x", Files: []events.SourceFile{{Name: "x.yaml",
		Content: "apiVersion: penstock/v1\nkind: TaskKind\nmetadata: {name: new}\nspec: {runs: once}\n"}}}, events.CodeFull, "the active definitions were not changed", "is nearly full")
	b.assertRejected(t, c.marta, events.VerbPublish, events.Event{ID: "x", Source: "marta", Type: "com.example.change.merged"}, events.CodeFull, "was not stored")
	err := c.git.Publish(t.Context(), &events.Event{ID: "y", Source: "git", Type: "com.example.change.merged"})
	if err == nil {
		t.Error("an event was taken though the disk is full")
	} else {
		assertContains(t, err.Error(), "was not stored", "the event store is full")
	}

	var info events.ServerInfo
	c.mustRequest(c.admin, events.VerbServer, struct{}{}, &info)
	assertContains(t, info.NotReady, "is nearly full")

	// Reads must still work while the disk is full.
	if v := c.getRun(run); v.Outcome != events.Succeeded {
		t.Errorf("run %s is shown as %+v", run, v)
	}
	c.verifyRun(run)
	var why events.WhyView
	c.mustRequest(c.admin, events.VerbWhy, events.GetRun{Run: waits}, &why)
	if len(why.Waiting) != 1 || !slices.Equal(why.Waiting[0].Seats, []events.SeatView{{Role: "releaser", Count: 2}}) {
		t.Errorf("the run is waiting for %+v, want 2 approvals from releaser", why.Waiting)
	}
	var page events.EventPage
	c.mustRequest(c.admin, events.VerbEvents, events.ReadEvents{Run: run}, &page)
	if len(page.Events) == 0 {
		t.Error("no events can be read")
	}

	// Writes work again once space is available.
	requireNoError(t, os.Remove(ballast))
	eventually(t, "the decision counts", func() (bool, error) {
		_, err := c.request(c.marta, events.VerbDecide, yes, nil)
		return err == nil, err
	})
	info = events.ServerInfo{}
	c.mustRequest(c.admin, events.VerbServer, struct{}{}, &info)
	if info.NotReady != "" {
		t.Errorf("it takes work, and says that it is not ready: %s", info.NotReady)
	}
	c.recordAck(waits, "marta:m")
	c.sendTracked(c.li, events.VerbDecide, waits, "li:l", events.Decide{ID: "l", Run: waits, Decision: events.Approve, Content: content})
	if v := c.waitDone(waits); v.Outcome != events.Succeeded {
		t.Errorf("the run that waited ended %s: %+v", v.Outcome, v.Path)
	}
	after, _ := c.driveChange("after")
	if v := c.waitDone(after); v.Outcome != events.Succeeded {
		t.Errorf("the next run ended %s", v.Outcome)
	}

	// Fill the disk again and kill the server. All acknowledged data must survive.
	ballast = fillDisk(t, disk)
	s.proc.kill()
	x := spawn(t, "server", s.config)
	if ok, _ := s.waitProcessReady(x); ok {
		t.Error("a server started on a full disk")
	}
	assertContains(t, x.log.String(), "is nearly full")
	requireNoError(t, os.Remove(ballast))
	s.start()
	for _, r := range []string{run, held, waits, after} {
		c.verifyRun(r)
		assertRanOnce(t, ledger, run, "ship")
	}
}

// fillDisk uses up all but 16 MiB of a disk and returns the path of the filler file.
func fillDisk(t *testing.T, disk string) string {
	t.Helper()
	path := filepath.Join(disk, "ballast")
	f, err := os.Create(path)
	requireNoError(t, err)
	defer f.Close()
	var st syscall.Statfs_t
	requireNoError(t, syscall.Statfs(disk, &st))
	block := make([]byte, 1<<20)
	for range int64(st.Bavail)*int64(st.Bsize)>>20 - 16 {
		_, err := f.Write(block)
		requireNoError(t, err)
	}
	return path
}

// The test reaches the store's configured size limit, which freeing disk space does
// not change.
func TestFullStore_RejectsWritesUntilLimitIsRaised(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	s := newServer(t, serverConfig{MaxStore: 3 << 20}, rolesYAML+taskKindsYAML+workflowsYAML+`
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: large}
spec:
  inputs: {text: {type: string}}
  initial: ask
  states:
    ask: {approval: {quorum: [{role: releaser, count: 1}], expires: 1h}, next: done, onFail: done}
    done: {final: succeeded}
`)
	s.start()
	c := newClient(s)
	var started []string
	var refusal *bus.Refusal
	for i := 0; refusal == nil; i++ {
		if i == 500 {
			t.Fatal("the store never became full")
		}
		var v events.RunView
		text := make([]byte, 24<<10)
		for j := range text { // fill the text with data that does not compress
			text[j] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"[(i*7919+j*j*31+j*i)%62]
		}
		_, err := c.request(c.marta, events.VerbStart, events.StartRun{ID: fmt.Sprint(i), Workflow: "large", Inputs: map[string]any{"text": string(text)}}, &v)
		if !errors.As(err, &refusal) {
			requireNoError(t, err)
			started = append(started, v.ID)
		}
	}
	if refusal.Code != events.CodeFull {
		t.Errorf("the code is %q: %v", refusal.Code, refusal)
	}
	assertContains(t, refusal.Error(), "nothing was stored", "the store has reached its size limit", "--max-store")
	for _, r := range started {
		c.verifyRun(r)
	}
	requireNoError(t, s.proc.stop(t))
	s.config.MaxStore = 1 << 30
	s.start()
	var v events.RunView
	c.mustRequest(c.marta, events.VerbStart, events.StartRun{ID: "more", Workflow: "hold"}, &v)
	for _, r := range append(started, v.ID) {
		c.verifyRun(r)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		_, err := c.li.Request(ctx, events.VerbDecide, events.Decide{ID: "yes-" + r, Run: r, Decision: events.Approve, Content: c.waitForApprovalRequest(r)}, nil)
		cancel()
		requireNoError(t, err)
		if v := c.waitDone(r); v.Outcome != events.Succeeded {
			t.Errorf("run %s ended %s", r, v.Outcome)
		}
	}
}
