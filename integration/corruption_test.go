package integration_test

import (
	"cmp"
	little "encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// corruption is a change made to a store file while the server is stopped.
type corruption struct {
	name              string
	stream            string
	apply             func(t testing.TB, random *rand.Rand, messages string)
	mustStopPartition bool
}

var corruptions = []corruption{
	{"bit flip in the log", events.StreamLog, flipRandomBit, false},
	{"bit flip in the last record of a run", events.StreamLog, flipBitInLastRecord, true},
	{"bit flip in a sequence number", events.StreamLog, flipBitInSequence, true},
	{"truncated log", events.StreamLog, truncateRandomly, true},
	{"bit flip in the index", events.StreamLog, func(t testing.TB, random *rand.Rand, messages string) {
		flipRandomBit(t, random, indexFilePath(messages))
	}, false},
	{"truncated index", events.StreamLog, func(t testing.TB, random *rand.Rand, messages string) {
		truncateRandomly(t, random, indexFilePath(messages))
	}, false},
	{"missing index", events.StreamLog, func(t testing.TB, _ *rand.Rand, messages string) {
		requireNoError(t, os.Remove(indexFilePath(messages)))
	}, false},
	{"bit flip in the checkpoints", events.StreamCkpt, flipRandomBit, false},
	{"truncated checkpoints", events.StreamCkpt, truncateRandomly, false},
}

// The test flips bits in the store's files and truncates them while the server is
// stopped. Afterward, all acknowledged data must exist, or its partition must be
// stopped with a reason. Other partitions keep working, and a stopped partition
// resumes once an operator confirms the loss.
func TestCorruptFiles_StopOnlyAffectedPartitions(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	random, rounds := seededRand(t, 1)
	b := populateStore(t, serverConfig{Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second})
	b.server.waitForAuditLog()
	requireNoError(t, b.server.proc.stop(t))
	for round := range rounds {
		for _, d := range corruptions {
			t.Run(fmt.Sprintf("%s/%d", d.name, round), func(t *testing.T) {
				x := b.clone(t)
				d.apply(t, random, x.server.blockFilePath(d.stream))
				x.server.start()
				stopped := x.checkIntegrity(slices.Concat(b.drivenRuns, b.canceledRuns, b.waitingRuns))
				if d.mustStopPartition && len(stopped) == 0 {
					t.Error("no partition is stopped")
				}
				x.checkRecovery(stopped)
			})
		}
	}
}

// The test truncates the log of a server that used lazy sync and was killed under
// load. The loss of any record that reached the audit log must be detected.
func TestLostTailWithLazySync_StopsAffectedPartitions(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	random, rounds := seededRand(t, 2)
	b := populateStore(t, serverConfig{Sync: "lazy", Heartbeat: 300 * time.Millisecond, HeartbeatLimit: 3 * time.Second})
	b.server.waitForAuditLog()
	known := readBlockFile(t, b.server.blockFilePath(events.StreamLog))
	before := slices.Concat(b.drivenRuns, b.canceledRuns, b.waitingRuns)
	leave := b.startBackgroundLoad(4)
	for range 30 {
		b.waitingRuns = append(b.waitingRuns, b.client.startWaitingRun(fmt.Sprint("late-", len(b.waitingRuns))))
	}
	leave()
	b.server.proc.kill()
	for round := range rounds {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			x := b.clone(t)
			path := x.server.blockFilePath(events.StreamLog)
			info, err := os.Stat(path)
			requireNoError(t, err)
			first := known[len(known)*2/3].offset
			keep := int64(first) + random.Int64N(info.Size()-int64(first))
			t.Logf("of %d bytes %d are left; the audit log has what lay before %d", info.Size(), keep, known[len(known)-1].offset)
			requireNoError(t, os.Truncate(path, keep))
			x.server.start()
			stopped := x.checkIntegrity(before)
			for _, r := range known {
				if vp := events.LogPartition(r.subject); int64(r.offset+r.size) > keep && strings.HasPrefix(r.subject, "penstock.log.") && stopped[vp] == "" {
					t.Errorf("%s has lost the record with sequence %d, and partition %d is not stopped", r.subject, r.seq, vp)
				}
			}
			x.checkRecovery(stopped)
		})
	}
}

// populatedStore is a store with finished and waiting runs.
type populatedStore struct {
	*client
	server      *server
	waitingRuns []string
	credentials map[string]*bus.Credential
}

// populateStore starts a server and creates runs. They reach the audit log and the
// checkpoints within a second, or when the server stops.
func populateStore(t *testing.T, plan serverConfig) *populatedStore {
	t.Helper()
	s := newServer(t, plan, rolesYAML+taskKindsYAML+workflowsYAML)
	s.start()
	b := &populatedStore{server: s, credentials: map[string]*bus.Credential{}, client: &client{t: t, server: s, source: "git", loadInterval: 5 * time.Millisecond, admin: s.connect(s.credential(engine.AdminFile))}}
	for _, name := range []string{"marta", "li"} {
		b.credentials[name] = b.addPrincipal(events.AddPrincipal{Kind: bus.KindUser, Name: name})
	}
	b.marta, b.li, b.git = s.connect(b.credentials["marta"]), s.connect(b.credentials["li"]), b.login(bus.KindPublisher, "git")
	wp := workerConfig{Credential: s.workerCredentialFile(), Ledger: filepath.Join(t.TempDir(), "ledger"), Dir: t.TempDir()}
	w := spawn(t, "worker", wp)
	b.driveChange("one")
	leave := b.startBackgroundLoad(4)
	b.driveChange("two")
	leave()
	for i := range 12 {
		b.waitingRuns = append(b.waitingRuns, b.client.startWaitingRun(fmt.Sprint("w", i)))
	}
	b.checkLedger(wp.Ledger)
	w.kill()
	return b
}

// clone returns a copy of the store without starting its server.
func (b *populatedStore) clone(t *testing.T) *damagedStore {
	t.Helper()
	x := &server{t: t, config: b.server.config}
	x.config.Dir = filepath.Join(t.TempDir(), "data [copy]") // the brackets must not be treated as a glob pattern
	runCommand(t, ".", nil, "cp", "-a", b.server.config.Dir, x.config.Dir)
	return &damagedStore{client: &client{t: t, server: x, ackedInputs: maps.Clone(b.ackedInputs)}, credentials: b.credentials}
}

// damagedStore is a copy of a store that a test corrupts.
type damagedStore struct {
	*client
	credentials map[string]*bus.Credential
}

// checkIntegrity connects and checks each run: its acknowledged data exists, its
// partition is stopped, or verification reports the loss. It returns the reason for
// each stopped partition.
func (x *damagedStore) checkIntegrity(runs []string) map[int]string {
	x.t.Helper()
	x.admin, x.marta, x.li = x.server.connect(x.server.credential(engine.AdminFile)), x.server.connect(x.credentials["marta"]), x.server.connect(x.credentials["li"])
	stopped := map[int]string{}
	var list events.Epochs
	x.mustRequest(x.admin, events.VerbNewEpoch, events.NewEpoch{}, &list)
	for _, e := range list.Epochs {
		stopped[e.Partition] = e.Stopped
		if len(stopped) <= 3 {
			x.t.Logf("%s; lost: %v", e.Stopped, e.Lost)
		}
		if e.Stopped == "" {
			x.t.Errorf("partition %d does not say why it is stopped", e.Partition)
		}
	}
	lost := 0
	for _, run := range runs {
		vp := events.Partition(record.Run, run)
		var v events.RunView
		_, err := x.request(x.admin, events.VerbGet, events.GetRun{Run: run}, &v)
		var refusal *bus.Refusal
		switch {
		case stopped[vp] != "":
			if lost++; !errors.As(err, &refusal) || refusal.Code != events.CodeStopped {
				x.t.Errorf("run %s of the stopped partition %d is answered %+v, %v", run, vp, v.Status, err)
			}
			continue
		case err != nil:
			x.t.Errorf("run %s, in partition %d, which is not stopped: %v", run, vp, err)
			continue
		}
		var verified events.Verification
		x.mustRequest(x.admin, events.VerbVerify, events.GetRun{Run: run}, &verified)
		if !verified.OK { // the run no longer needs the lost record, but verification reports the gap
			x.t.Logf("run %s: %v", run, verified.Problems)
			continue
		}
		x.verifyRun(run)
	}
	x.t.Logf("%d partitions are stopped with %d runs; of the others: %s", len(stopped), lost, x.totals)
	return stopped
}

// checkRecovery checks that the healthy partitions work, and that the stopped ones
// work after a new epoch and a restart.
func (x *damagedStore) checkRecovery(stopped map[int]string) {
	x.t.Helper()
	x.completeNewRun("beside")
	for _, vp := range slices.Sorted(maps.Keys(stopped)) {
		// Do not fail on an error here. If the request times out after it took effect, its
		// retry fails because the partition has already resumed.
		_, asked := x.request(x.admin, events.VerbNewEpoch, events.NewEpoch{Partition: &vp, Reason: "the disk was replaced", Confirm: true}, nil)
		eventually(x.t, fmt.Sprintf("partition %d resumes", vp), func() (bool, error) {
			var still events.Epochs
			_, err := x.request(x.admin, events.VerbNewEpoch, events.NewEpoch{}, &still)
			return err == nil && !slices.ContainsFunc(still.Epochs, func(e events.Epoch) bool { return e.Partition == vp }), cmp.Or(err, asked)
		})
	}
	// Stop gracefully. After a kill, the server would scan the whole file on startup and
	// truncate it at the corruption, causing a second loss.
	requireNoError(x.t, x.server.proc.stop(x.t))
	x.server.start()
	var again events.Epochs
	eventually(x.t, "the server answers again", func() (bool, error) {
		_, err := x.request(x.admin, events.VerbNewEpoch, events.NewEpoch{}, &again)
		return err == nil, err
	})
	for _, e := range again.Epochs {
		x.t.Errorf("partition %d is stopped again: %s", e.Partition, e.Stopped)
	}
	noted := map[int]bool{}
	var page events.AuditPage
	x.mustRequest(x.admin, events.VerbAuditLog, events.ReadAudit{}, &page)
	for _, e := range page.Entries {
		if e.Kind == "epoch" && e.Partition != nil && strings.Contains(e.Reason, "the disk was replaced") {
			noted[*e.Partition] = true
		}
	}
	for vp := range stopped {
		if !noted[vp] {
			x.t.Errorf("the audit log does not tell that partition %d resumes", vp)
		}
	}
	x.completeNewRun("afterwards")
}

// completeNewRun starts a run in a healthy partition and checks that it succeeds.
func (x *damagedStore) completeNewRun(name string) {
	x.t.Helper()
	var v events.RunView
	for i := 0; ; i++ {
		_, err := x.request(x.marta, events.VerbStart, events.StartRun{ID: fmt.Sprint(name, "-", i), Workflow: "hold"}, &v)
		var refusal *bus.Refusal
		if errors.As(err, &refusal) && refusal.Code == events.CodeStopped {
			continue
		}
		requireNoError(x.t, err)
		break
	}
	content := x.waitForApprovalRequest(v.ID)
	x.mustRequest(x.li, events.VerbDecide, events.Decide{ID: name, Run: v.ID, Decision: events.Approve, Content: content}, nil)
	if v := x.waitDone(v.ID); v.Outcome != events.Succeeded {
		x.t.Errorf("the run %s ended %s", name, v.Outcome)
	}
}

// flipRandomBit changes one bit in a file.
func flipRandomBit(t testing.TB, random *rand.Rand, path string) {
	t.Helper()
	info, err := os.Stat(path)
	requireNoError(t, err)
	flipBitInRange(t, random, path, 0, int(info.Size()))
}

// flipBitInRange changes one bit in a byte range of a file.
func flipBitInRange(t testing.TB, random *rand.Rand, path string, at, size int) {
	t.Helper()
	p, err := os.ReadFile(path)
	requireNoError(t, err)
	bit := random.IntN(8 * size)
	p[at+bit/8] ^= 1 << (bit % 8)
	requireNoError(t, os.WriteFile(path, p, 0o600))
	t.Logf("flipped bit %d of byte %d of %d", bit%8, at+bit/8, len(p))
}

// flipBitInLastRecord changes a bit in the last record of a run. It prefers a record
// that is not the newest in its partition.
func flipBitInLastRecord(t testing.TB, random *rand.Rand, path string) {
	t.Helper()
	last, newest := map[string]blockMessage{}, map[int]blockMessage{}
	for _, m := range readBlockFile(t, path) {
		if strings.HasPrefix(m.subject, "penstock.log.") {
			last[m.subject], newest[events.LogPartition(m.subject)] = m, m
		}
	}
	var choice, rest []blockMessage
	for _, subject := range slices.Sorted(maps.Keys(last)) {
		if m := last[subject]; m.seq < newest[events.LogPartition(subject)].seq {
			choice = append(choice, m)
		} else {
			rest = append(rest, m)
		}
	}
	if len(choice) == 0 {
		choice = rest
	}
	m := choice[random.IntN(len(choice))]
	t.Logf("the last record of %s, with sequence %d", m.subject, m.seq)
	flipBitInRange(t, random, path, m.offset+22+len(m.subject), m.size-22-len(m.subject))
}

// flipBitInSequence changes a high bit in a record's sequence number.
func flipBitInSequence(t testing.TB, random *rand.Rand, path string) {
	t.Helper()
	all := readBlockFile(t, path)
	flipBitInRange(t, random, path, all[len(all)/3+random.IntN(len(all)/3)].offset+4+4, 3)
}

// truncateRandomly removes a random part of the end of a file.
func truncateRandomly(t testing.TB, random *rand.Rand, path string) {
	t.Helper()
	info, err := os.Stat(path)
	requireNoError(t, err)
	keep := info.Size()/3 + random.Int64N(info.Size()/3)
	requireNoError(t, os.Truncate(path, keep))
	t.Logf("kept %d bytes of %d", keep, info.Size())
}

func indexFilePath(messages string) string { return filepath.Join(filepath.Dir(messages), "index.db") }

// blockMessage locates a message in a JetStream block file.
type blockMessage struct {
	offset, size int
	seq          uint64
	subject      string
}

// readBlockFile parses a block file that is neither compressed nor encrypted.
func readBlockFile(t testing.TB, path string) (all []blockMessage) {
	t.Helper()
	p, err := os.ReadFile(path)
	requireNoError(t, err)
	for at := 0; at+22 <= len(p); {
		size := int(little.LittleEndian.Uint32(p[at:]) &^ (1 << 31))
		subject := int(little.LittleEndian.Uint16(p[at+20:]))
		all = append(all, blockMessage{at, size, little.LittleEndian.Uint64(p[at+4:]), string(p[at+22 : at+22+subject])})
		at += size
	}
	return all
}

// blockFilePath returns the path of a stream's block file.
func (s *server) blockFilePath(stream string) string {
	s.t.Helper()
	found, err := fs.Glob(os.DirFS(s.config.Dir), "jetstream/*/streams/"+stream+"/msgs/*.blk")
	requireNoError(s.t, err)
	if len(found) == 0 {
		s.t.Fatalf("stream %s has no files", stream)
	}
	return filepath.Join(s.config.Dir, slices.MaxFunc(found, func(a, b string) int { return len(a) - len(b) }))
}

// waitForAuditLog waits until every record is in the audit log. Records newer than
// the audit log and the checkpoints exist only in the log, so their loss cannot be
// detected.
func (s *server) waitForAuditLog() {
	s.t.Helper()
	eventually(s.t, "the audit log has everything", func() (bool, error) {
		all := readBlockFile(s.t, s.blockFilePath(events.StreamLog))
		p, err := os.ReadFile(s.blockFilePath(events.StreamAudit))
		return strings.Contains(string(p), fmt.Sprintf(`"pos":%d,`, all[len(all)-1].seq)), err
	})
}
