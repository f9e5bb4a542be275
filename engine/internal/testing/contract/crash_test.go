package contract_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func init() {
	childRoles["acknowledges"] = ackThenCrash
	childRoles["publishes always"] = func(dir string) error { return publishAndPrintAcks(dir, true) }
	childRoles["publishes lazily"] = func(dir string) error { return publishAndPrintAcks(dir, false) }
}

// startChildServer starts a server in a child process, where no testing.T is
// available.
func startChildServer(dir string, sync bool) (*nats.Conn, jetstream.JetStream, error) {
	o := serverOptions(dir)
	o.DontListen, o.SyncAlways = true, sync
	s, err := server.NewServer(o)
	if err != nil {
		return nil, nil, err
	}
	go s.Start()
	if !s.ReadyForConnections(testTimeout) {
		return nil, nil, errors.New("the server does not get ready")
	}
	nc, err := nats.Connect("", nats.InProcessServer(s))
	if err != nil {
		return nil, nil, err
	}
	js, err := jetstream.New(nc)
	return nc, js, err
}

// ackThenCrash publishes five tasks, acks them with confirmation, publishes an
// atomic batch of three, and kills its process.
func ackThenCrash(dir string) error {
	nc, js, err := startChildServer(dir, false)
	if err != nil {
		return err
	}
	ctx, cancel := childContext()
	defer cancel()
	s, err := js.CreateStream(ctx, logStream)
	if err != nil {
		return err
	}
	cons, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		return err
	}
	for range 5 {
		if _, err := js.Publish(ctx, "log.a", []byte("single")); err != nil {
			return err
		}
	}
	got, err := cons.Fetch(5)
	if err != nil {
		return err
	}
	for m := range got.Messages() {
		if err := m.DoubleAck(ctx); err != nil {
			return err
		}
	}
	for i := 1; i <= 3; i++ {
		m := newMessage("log.a", "batch", "Nats-Batch-Id", "b", "Nats-Batch-Sequence", fmt.Sprint(i))
		if i < 3 {
			if err := nc.PublishMsg(m); err != nil {
				return err
			}
			continue
		}
		m.Header.Set("Nats-Batch-Commit", "1")
		if _, err := js.PublishMsg(ctx, m); err != nil {
			return err
		}
	}
	fmt.Println("done")
	return syscall.Kill(os.Getpid(), syscall.SIGKILL)
}

// crashedStoreDir returns the store directory that ackThenCrash leaves behind.
func crashedStoreDir(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	lines, wait := startChild(t, "acknowledges", dir)
	if !lines.Scan() || lines.Text() != "done" {
		t.Fatalf("the process said %q", lines.Text())
	}
	wait()
	return dir
}

// reopenStore starts a server on dir and returns its LOG stream.
func reopenStore(t *testing.T, dir string) (jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	js := newJetStream(t, connect(t, startServer(t, serverOptions(dir))))
	s, err := js.Stream(t.Context(), "LOG")
	requireNoError(t, err)
	return js, s
}

// Probe 4. A killed server keeps every message that it acknowledged, but may lose
// consumer acknowledgments, even confirmed ones.
func TestKilledServer_KeepsMessagesButLosesConsumerAcks(t *testing.T) {
	t.Parallel()
	for range 20 { // acks are flushed ten times a second, so the kill usually comes first
		_, s := reopenStore(t, crashedStoreDir(t))
		if n := countMessages(t, s, "log.a"); n != 8 {
			t.Fatalf("%d messages are stored, want 8", n)
		}
		c, err := s.Consumer(t.Context(), "c")
		requireNoError(t, err)
		if c.CachedInfo().AckFloor.Stream < 5 {
			return
		}
	}
	t.Error("20 killed servers kept every confirmed acknowledgement: they seem to be durable now")
}

// Probe 4, power cut. If the server responds before it syncs, a power cut can leave
// part of an acknowledged batch, and the lost sequences are reused.
func TestLostTail_TearsBatchAndReusesSequences(t *testing.T) {
	t.Parallel()
	dir := crashedStoreDir(t)
	blocks, err := filepath.Glob(filepath.Join(dir, "jetstream", "*", "streams", "LOG", "msgs", "*.blk"))
	requireNoError(t, err)
	if len(blocks) != 1 {
		t.Fatalf("the blocks are %v", blocks)
	}
	p, err := os.ReadFile(blocks[0])
	requireNoError(t, err)
	end := 0
	for range 7 {
		end += recordLength(p[end:])
	}
	requireNoError(t, os.Truncate(blocks[0], int64(end)))
	js, s := reopenStore(t, dir)
	if n := countMessages(t, s, "log.a"); n != 7 {
		t.Errorf("%d messages are left, want 7: a batch of three is torn", n)
	}
	if seq := mustPublish(t, js, "log.a", "after").Sequence; seq != 8 {
		t.Errorf("the next message is %d, want 8 once more", seq)
	}
}

// recordLength returns the length of the first record in p, a block that is neither
// compressed nor encrypted.
func recordLength(p []byte) int { return int(binary.LittleEndian.Uint32(p) &^ (1 << 31)) }

const publishCount = 20

// publishAndPrintAcks sends single messages and batches, and prints a line for each
// acknowledgment.
func publishAndPrintAcks(dir string, sync bool) error {
	nc, js, err := startChildServer(dir, sync)
	if err != nil {
		return err
	}
	ctx, cancel := childContext()
	defer cancel()
	if _, err := js.CreateStream(ctx, logStream); err != nil {
		return err
	}
	for i := range publishCount {
		if i%2 == 1 { // send every other message as part of a two-message batch
			if err := nc.PublishMsg(newMessage("log.a", fmt.Sprintf("<first-%d>", i), "Nats-Batch-Id", fmt.Sprint(i), "Nats-Batch-Sequence", "1")); err != nil {
				return err
			}
		}
		m := newMessage("log.a", fmt.Sprintf("<message-%d>", i))
		if i%2 == 1 {
			m.Header.Set("Nats-Batch-Id", fmt.Sprint(i))
			m.Header.Set("Nats-Batch-Sequence", "2")
			m.Header.Set("Nats-Batch-Commit", "1")
		}
		if _, err := js.PublishMsg(ctx, m); err != nil {
			return err
		}
		fmt.Printf("acknowledged <message-%d>\n", i)
	}
	return nil
}

var (
	blockWritePattern = regexp.MustCompile(`(?:write|pwrite64|writev|pwritev)\(\d+<[^>]*/LOG/msgs/[^>]*\.blk>.*<message-(\d+)>`)
	blockSyncPattern  = regexp.MustCompile(`(?:fsync|fdatasync)\(\d+<[^>]*/LOG/msgs/[^>]*\.blk>`)
	ackPrintPattern   = regexp.MustCompile(`write\(1<[^>]*>, "acknowledged <message-(\d+)>`)
)

// With SyncAlways, the server syncs a message or batch before it acknowledges it.
// Without SyncAlways, it does not.
func TestSyncAlways_SyncsBeforeAck(t *testing.T) {
	t.Parallel()
	for role, want := range map[string]int{"publishes always": publishCount, "publishes lazily": 0} {
		if n := countSyncedBeforeAck(t, role); n != want {
			t.Errorf("a server that %s: %d of %d messages were on disk when they were acknowledged, want %d", role, n, publishCount, want)
		}
	}
}

// countSyncedBeforeAck traces the server's system calls and counts the messages that
// were synced before they were acknowledged.
func countSyncedBeforeAck(t *testing.T, role string) (n int) {
	t.Helper()
	if out, err := exec.Command("strace", "-f", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		skipMissingDependency(t, "strace", fmt.Sprintf("%v %s", err, out))
	}
	trace := filepath.Join(t.TempDir(), "trace")
	lines, wait := startChild(t, role, t.TempDir(), "strace", "-f", "-y", "-s", "4096", "-o", trace,
		"-e", "trace=write,pwrite64,writev,pwritev,fsync,fdatasync", "-e", "signal=none")
	for lines.Scan() {
	}
	wait()
	p, err := os.ReadFile(trace)
	requireNoError(t, err)
	dirty, durable, answers := map[string]bool{}, map[string]bool{}, 0
	syncing := map[string]bool{} // threads that are currently syncing the block
	for line := range strings.Lines(string(p)) {
		thread, call, _ := strings.Cut(line, " ")
		switch {
		case blockSyncPattern.MatchString(call) && strings.Contains(call, "<unfinished"):
			syncing[thread] = true
		case blockSyncPattern.MatchString(call), syncing[thread] && strings.Contains(call, "sync resumed>"):
			delete(syncing, thread)
			for m := range dirty {
				durable[m] = true
			}
			clear(dirty)
		case blockWritePattern.MatchString(call):
			dirty[blockWritePattern.FindStringSubmatch(call)[1]] = true
		case ackPrintPattern.MatchString(call):
			answers++
			if durable[ackPrintPattern.FindStringSubmatch(call)[1]] {
				n++
			}
		}
	}
	if answers != publishCount {
		t.Fatalf("the trace has %d answers, want %d", answers, publishCount)
	}
	return n
}
