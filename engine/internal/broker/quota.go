package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// A full external NATS server also rejects lease renewals, which stops everything. Its
// streams therefore get size limits like those on the embedded server, and so do the
// log and audit streams. A full stream rejects writes or drops its oldest messages,
// while the data that an engine depends on (leases, checkpoints, definitions) still has
// room.
const (
	reservedPercent = 5         // percent of the store that no stream may fill
	smallStoreSize  = 256 << 20 // a smaller store triggers a warning

	sizingStream     = "PENSTOCK_ROOM"        // temporary stream for measuring the available storage
	sizingLockStream = "PENSTOCK_ROOM_BEFORE" // the engine that creates this stream holds the sizing lock until it has created the other streams
)

// sizingLockTimeout is how long an engine may take to measure the storage and create
// the streams. After that, it is assumed to have died.
const sizingLockTimeout = 15 * time.Second

// recordShares are the storage percentages of the log and audit streams on an external
// server. The embedded server needs none: it has no lease, and lets them use the
// remaining space.
var recordShares = map[string]int64{events.StreamLog: 10, events.StreamAudit: 15}

// codeNoPlacement is the server's error code for a stream that a cluster cannot place,
// for lack of storage or any other reason.
const codeNoPlacement = 10005

func isOutOfStorage(err error) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return bus.StoreErrorOf(err) == bus.StoreFull ||
		ok && api.ErrorCode == codeNoPlacement && strings.Contains(api.Description, "insufficient storage") && !strings.Contains(api.Description, "offline")
}

// isClusterIncomplete reports whether a cluster has too few servers for a stream, or
// has not discovered them yet.
func isClusterIncomplete(err error) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && api.ErrorCode == codeNoPlacement && !isOutOfStorage(err)
}

// streamStatus pairs a stream's spec with its current state on the server.
type streamStatus struct {
	streamSpec
	have  *jetstream.StreamInfo // nil if the stream does not exist
	limit int64                 // target size limit
}

// discoverMaxStore determines how much an external server can store for Penstock,
// unless a limit is configured. It measures only if a stream has no limit or is near
// it. The server reveals its limit only to administrators, but any user can test how
// large a stream it allows.
func (b *Broker) discoverMaxStore(ctx context.Context) error {
	if b.maxStore > 0 {
		return nil
	}
	list, err := b.streamStatuses(ctx)
	if err != nil {
		return err
	}
	granted, used, settled := sumLimits(list)
	if !settled {
		if err := b.acquireSizingLock(ctx); err != nil {
			return b.warnUnlessRetryable(ctx, err)
		}
		if list, err = b.streamStatuses(ctx); err != nil {
			return err
		}
		granted, used, settled = sumLimits(list) // another engine may have created the streams while this one waited for the lock
	}
	if settled {
		b.maxStore = granted / (100 - reservedPercent) * 100
		return nil
	}
	free, err := b.largestStream(ctx)
	if err != nil {
		return b.warnUnlessRetryable(ctx, err)
	}
	if b.Engine.ConnectedClusterName() != "" {
		granted = max(granted, used) // a cluster also counts stored data against its storage limit
	}
	b.maxStore = free + granted
	if b.maxStore < smallStoreSize {
		b.log.Warn("the external nats server is low on storage: output and events will be deleted early, and builds will soon be rejected; increase max_file_store",
			"MiB", b.maxStore>>20, "atLeastMiB", smallStoreSize>>20)
	}
	return nil
}

// sumLimits returns the streams' total limits and usage, and whether every stream that
// needs a limit exists and has a sufficient one.
func sumLimits(list []streamStatus) (granted, used int64, settled bool) {
	settled = true
	for _, s := range list {
		if s.have == nil {
			settled = settled && s.share == 0
			continue
		}
		granted += max(s.have.Config.MaxBytes, 0)
		used += int64(s.have.State.Bytes)
		settled = settled && (s.share == 0 || s.have.Config.MaxBytes > 0 && !s.nearLimit())
	}
	return granted, used, settled
}

// warnUnlessRetryable returns err if ctx is done or the cluster has no leader. It logs
// any other error and returns nil.
func (b *Broker) warnUnlessRetryable(ctx context.Context, err error) error {
	if ctx.Err() != nil || isLeaderless(err) {
		return err
	}
	b.warnUnknownLimit(err)
	return nil
}

// acquireSizingLock waits until no other engine is measuring the storage, because each
// would count the other's trial stream as used space. The lock is a stream, which also
// keeps the account from being empty. The server removes an account's directory some
// time after its last stream is deleted, and a stream that is being created at that
// moment fails.
func (b *Broker) acquireSizingLock(ctx context.Context) error {
	js, err := jetstream.New(b.Engine)
	if err != nil || b.holdsSizingLock {
		return err
	}
	lockConfig := jetstream.StreamConfig{Name: sizingLockStream, Description: rand.Text(), Subjects: []string{"penstock.room.before"}, Storage: jetstream.FileStorage, MaxBytes: 1}
	for deadline := time.Now().Add(2 * sizingLockTimeout); ; repeat.Pause(ctx, 50*time.Millisecond) {
		_, err := js.CreateStream(ctx, lockConfig)
		if err == nil || isOutOfStorage(err) {
			b.holdsSizingLock = err == nil
			return nil
		}
		if ctx.Err() != nil || time.Now().After(deadline) || !errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) && !isBeingRemoved(err) {
			return err
		}
		other, err := streamInfo(ctx, b.Engine, sizingLockStream)
		if err == nil && other != nil && other.TimeStamp.Sub(other.Created) > sizingLockTimeout {
			err = removeStream(ctx, js, sizingLockStream)
		}
		if err != nil {
			return err
		}
	}
}

// releaseSizingLock lets the next engine measure the storage.
func (b *Broker) releaseSizingLock(ctx context.Context) error {
	js, err := jetstream.New(b.Engine)
	if err == nil {
		err = removeStream(ctx, js, sizingLockStream)
	}
	b.holdsSizingLock = b.holdsSizingLock && err != nil
	return err
}

// codeStreamCreateFailed is the server's error code for a stream that it could not
// create, which happens while it removes the account's last stream.
const codeStreamCreateFailed = 10049

func isBeingRemoved(err error) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && api.ErrorCode == codeStreamCreateFailed
}

// warnUnknownLimit logs that the storage limit is unknown. The next start tries again.
func (b *Broker) warnUnknownLimit(err error) {
	b.log.Warn("the storage limit of the external nats server is unknown, so its streams have no limits; set --max-store", "error", err)
}

// nearLimit reports whether a stream that never drops messages is close to its limit.
func (s streamStatus) nearLimit() bool {
	return s.have != nil && s.config.Discard == jetstream.DiscardNew && s.have.Config.MaxBytes > 0 && int64(s.have.State.Bytes) > s.have.Config.MaxBytes/5*4
}

func (b *Broker) streamStatuses(ctx context.Context) ([]streamStatus, error) {
	var list []streamStatus
	for _, w := range b.layout() {
		have, err := streamInfo(ctx, *b.conns()[w.account], w.config.Name)
		if err != nil {
			return nil, err
		}
		list = append(list, streamStatus{streamSpec: w, have: have})
	}
	return list, nil
}

// largestStream returns the largest size that the server allows for one more stream. It
// finds it by creating and immediately deleting an empty stream.
func (b *Broker) largestStream(ctx context.Context) (int64, error) {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return 0, err
	}
	fits := func(size int64) (bool, error) {
		config := jetstream.StreamConfig{Name: sizingStream, Subjects: []string{"penstock.room"}, Storage: jetstream.FileStorage, Replicas: max(b.opts.Replicas, 1), MaxBytes: size}
		_, err := js.CreateStream(ctx, config)
		if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // left over from an engine that died
			if err = removeStream(ctx, js, sizingStream); err == nil {
				_, err = js.CreateStream(ctx, config)
			}
		}
		if err != nil {
			if isOutOfStorage(err) {
				err = nil
			}
			return false, err
		}
		err = removeStream(ctx, js, sizingStream)
		if b.Engine.ConnectedClusterName() != "" {
			repeat.Pause(ctx, propagationDelay)
		}
		return true, err
	}
	power := func() (int64, error) {
		for size := int64(1) << 46; size >= 1<<20; size /= 2 {
			if ok, err := fits(size); ok || err != nil {
				return size, err
			}
		}
		return 0, nil
	}
	size, err := power()
	for tries := 0; err == nil && size == 0 && tries < 5 && b.Engine.ConnectedClusterName() != ""; tries++ {
		repeat.Pause(ctx, propagationDelay) // another engine's trial stream may still count as used
		size, err = power()
	}
	if err != nil || size == 0 {
		return 0, err
	}
	for eighths := int64(15); eighths > 8; eighths-- {
		if ok, err := fits(size / 8 * eighths); err != nil {
			return 0, err
		} else if ok {
			return size / 8 * eighths, nil
		}
	}
	return size, nil
}

func removeStream(ctx context.Context, js jetstream.JetStream, name string) error {
	if err := js.DeleteStream(ctx, name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return fmt.Errorf("stream %s: %w", name, err)
	}
	return nil
}

// propagationDelay is how long the servers in a cluster may take to learn that one of
// them has freed space.
const propagationDelay = 1200 * time.Millisecond

// limitStreams sets limits on an external server's streams that have none, and raises
// those that are too low. The only data that can be lost is what a full stream drops
// anyway: task output and outgoing events.
func (b *Broker) limitStreams(ctx context.Context) error {
	if b.maxStore == 0 {
		return nil
	}
	list, err := b.streamStatuses(ctx)
	if err != nil {
		return err
	}
	spare := b.maxStore / 100 * (100 - reservedPercent)
	for i := range list {
		s := &list[i]
		if s.share == 0 || s.have == nil {
			continue
		}
		s.limit = s.config.MaxBytes
		if s.config.Discard == jetstream.DiscardNew {
			s.limit = max(s.limit, int64(s.have.State.Bytes)/4*5)
		}
		if was := s.have.Config.MaxBytes; was > 0 && b.opts.MaxStore == 0 && !s.nearLimit() {
			s.limit = was // keep the existing limit, which an operator may have chosen
		}
		s.limit = max(s.limit, s.have.Config.MaxBytes)
		spare -= s.limit
	}
	// If some streams exceed their share of the storage, make up the difference from the
	// unused space of the other streams.
	for i := range list {
		s := &list[i]
		if spare >= 0 || s.share == 0 || s.have == nil || s.have.Config.MaxBytes > 0 {
			continue
		}
		unused := s.limit
		if s.config.Discard == jetstream.DiscardNew {
			unused -= int64(s.have.State.Bytes)
		}
		reduction := min(-spare, unused/2)
		s.limit, spare = s.limit-reduction, spare+reduction
	}
	for _, s := range list {
		if s.share == 0 || s.have == nil || s.limit <= s.have.Config.MaxBytes {
			continue
		}
		js, err := jetstream.New(*b.conns()[s.account])
		if err != nil {
			return err
		}
		config := s.have.Config
		config.MaxBytes = s.limit
		if _, err := js.UpdateStream(ctx, config); err != nil {
			b.log.Warn("cannot set or increase a stream's size limit on the external nats server; all work will stop if the server fills up",
				"stream", s.config.Name, "MiB", s.limit>>20, "error", err)
		}
	}
	return nil
}

// Fill is a stream's storage usage. A full stream rejects new messages or, if Drops is
// set, drops its oldest.
type Fill struct {
	Stream      string
	Used, Limit int64 // in bytes; Limit is 0 if only the server's limit applies
	Drops       bool
}

// String returns the usage in human-readable form.
func (f Fill) String() string {
	return fmt.Sprintf("stream %s uses %d of %d MiB", f.Stream, f.Used>>20, f.Limit>>20)
}

// Nearly reports whether the stream will soon reject new messages.
func (f Fill) Nearly() bool { return !f.Drops && f.Limit > 0 && f.Used > f.Limit/20*19 }

// Store is a recent snapshot of storage usage.
type Store struct {
	Used, Limit int64 // in bytes, for all streams; Limit is 0 if unknown
	DiskFree    int64 // free bytes on the embedded server's disk; -1 for an external server
	Streams     []Fill
}

// Polling intervals for stream usage. With an external server, the result decides
// whether new work is rejected; see externalFullError.
const (
	usageInterval         = time.Minute
	externalUsageInterval = 10 * time.Second
)

// watchUsage polls stream usage until ctx is done.
func (b *Broker) watchUsage(ctx context.Context) {
	interval := usageInterval
	if b.server == nil {
		interval = externalUsageInterval
	}
	for ; ctx.Err() == nil; repeat.Pause(ctx, interval) {
		limited, cancel := context.WithTimeout(ctx, interval)
		list, err := b.streamStatuses(limited)
		cancel()
		if err != nil {
			continue // skip this poll; the code that writes to the streams reports such errors
		}
		st := &Store{Limit: b.maxStore, DiskFree: -1}
		for _, s := range list {
			if s.have == nil {
				continue
			}
			st.Used += int64(s.have.State.Bytes)
			st.Streams = append(st.Streams, Fill{Stream: s.config.Name, Used: int64(s.have.State.Bytes), Limit: max(s.have.Config.MaxBytes, 0), Drops: s.config.Discard == jetstream.DiscardOld})
		}
		b.store.Store(st)
	}
}

// Store returns the storage usage.
func (b *Broker) Store() Store {
	st := Store{DiskFree: -1}
	if seen := b.store.Load(); seen != nil {
		st = *seen
	}
	if b.server != nil {
		if free, err := freeBytes(b.opts.Dir); err == nil {
			st.DiskFree = free
		}
	}
	return st
}

// externalFullError returns an error if the external server is known to be full.
func (b *Broker) externalFullError() error {
	for _, f := range b.Store().Streams {
		if _, record := recordShares[f.Stream]; record && f.Nearly() {
			return fmt.Errorf("%s and is not accepting writes; increase the NATS server's max_file_store, or --max-store, and restart the engine", f)
		}
	}
	if err := b.Refusing(); err != nil {
		return fmt.Errorf("the NATS server is not accepting writes: %w; increase its max_file_store or free up disk space", err)
	}
	return nil
}

// Refusing returns an error if the journal's streams reject writes for lack of space.
// It returns nil if they accept writes or fail for another reason (see Broken).
func (b *Broker) Refusing() error {
	if b.disk != nil {
		if why := b.disk.fullError(); why != nil {
			return why
		}
	}
	b.brokenMu.Lock()
	defer b.brokenMu.Unlock()
	for _, err := range b.full {
		return err
	}
	return nil
}
