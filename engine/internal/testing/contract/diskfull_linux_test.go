package contract_test

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// mountSmallDisk mounts a 24 MB tmpfs with a ballast file that a test can remove to
// free space.
func mountSmallDisk(t *testing.T) (dir, ballast string) {
	t.Helper()
	dir = t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=24m"); err != nil {
		skipMissingDependency(t, "root", fmt.Sprintf("a small disk cannot be mounted here (%v); unshare -rm helps", err))
	}
	t.Cleanup(func() { requireNoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	ballast = filepath.Join(dir, "ballast")
	requireNoError(t, os.WriteFile(ballast, make([]byte, 8<<20), 0o600))
	return dir, ballast
}

// startServerOnDisk starts a server with two streams that have no size limit of
// their own.
func startServerOnDisk(t *testing.T, dir string, maxStore int64) (*server.Options, *server.Server, *nats.Conn) {
	t.Helper()
	o := serverOptions(filepath.Join(dir, "store"))
	o.JetStreamMaxStore = maxStore
	s := startServer(t, o)
	nc := connect(t, s)
	for _, name := range []string{"A", "B"} {
		createStream(t, newJetStream(t, nc), jetstream.StreamConfig{Name: name, Subjects: []string{"disk." + name}, Discard: jetstream.DiscardNew})
	}
	return o, s, nc
}

// tryPublish publishes 64 KiB and reports whether it was stored. It returns an error
// if there is no response.
func tryPublish(t *testing.T, nc *nats.Conn, subject string, wait time.Duration) (stored bool, err error) {
	t.Helper()
	reply, err := nc.Request(subject, make([]byte, 64<<10), wait)
	if err != nil {
		return false, err
	}
	return parsePubAck(t, reply.Data).code() == 0, nil
}

// Probe 7. A stream that hits a full disk freezes: publishes get no response, even
// after space is freed. Other streams keep working, and a restart fixes it. No
// acknowledged message is lost.
func TestFullDisk_FreezesStreamUntilRestart(t *testing.T) {
	t.Parallel()
	dir, ballast := mountSmallDisk(t)
	o, s, nc := startServerOnDisk(t, dir, 1<<30)
	acknowledged := 0
	var refused error
	for i := 0; refused == nil; i++ {
		if i == 1000 {
			t.Fatal("the disk never became full")
		}
		ok, err := tryPublish(t, nc, "disk.A", 2*time.Second)
		if refused = err; ok {
			acknowledged++
		} else if err == nil {
			t.Fatal("the stream refuses: it used to give no answer")
		}
	}
	requireNoError(t, os.Remove(ballast))
	if ok, err := tryPublish(t, nc, "disk.A", 2*time.Second); ok || err == nil {
		t.Errorf("with space again: stored %t, %v; the stream used to stay frozen", ok, err)
	}
	if ok, err := tryPublish(t, nc, "disk.B", testTimeout); !ok || err != nil {
		t.Errorf("the other stream: stored %t, %v", ok, err)
	}
	s = restartServer(t, s, o)
	nc = connect(t, s)
	if ok, err := tryPublish(t, nc, "disk.A", testTimeout); !ok || err != nil {
		t.Errorf("after a restart: stored %t, %v", ok, err)
	}
	a, err := newJetStream(t, nc).Stream(t.Context(), "A")
	requireNoError(t, err)
	if n := countMessages(t, a, ">"); n < acknowledged+1 {
		t.Errorf("%d messages are there, %d were acknowledged", n, acknowledged+1)
	}
}

// Probe 7, as shipped. With a store limit below the disk size, the server rejects
// writes with an error code before the disk fills.
func TestStoreLimit_RejectsInsteadOfFreezing(t *testing.T) {
	t.Parallel()
	dir, _ := mountSmallDisk(t)
	_, _, nc := startServerOnDisk(t, dir, 4<<20)
	requireNoError(t, publishUntilFull(nc, "disk.A", 64<<10))
	if a := requestAck(t, nc, newMessage("disk.A", string(make([]byte, 64<<10)))); a.code() != 10023 {
		t.Errorf("the answer is %+v", a.Error)
	}
	requireNoError(t, newJetStream(t, nc).DeleteStream(t.Context(), "A"))
	if ok, err := tryPublish(t, nc, "disk.B", testTimeout); !ok || err != nil {
		t.Errorf("with space again: stored %t, %v", ok, err)
	}
}
