package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
)

const (
	day = 24 * time.Hour

	outAge     = 7 * day
	taskAge    = 7 * day
	ingressAge = 14 * day
	// OutputAge is how long the output of tasks is kept.
	OutputAge = 14 * day
	// MeasuresAge is how long a run's data for DORA metrics is kept.
	MeasuresAge = 400 * day

	// mirrorsAge is how long the mirrored status of a run is kept after its last change.
	mirrorsAge = 90 * day

	// headerRoom is the space that a message may use in addition to its event.
	headerRoom = 8 << 10
	// dupeWindow is how long the server drops messages with duplicate IDs. It is only an
	// optimization: duplicates are also recognized by their content.
	dupeWindow = 2 * time.Minute
)

// streamSpec is the required configuration of a stream or bucket, and its account.
// share is the percentage of the store that it may use; the remainder is for the
// journal.
type streamSpec struct {
	account string
	share   int64
	config  jetstream.StreamConfig
	// former lists configurations created by earlier versions. A stream on the embedded
	// server that matches one is upgraded, since only Penstock manages it.
	former []jetstream.StreamConfig
}

// layout returns all of Penstock's streams and buckets, in creation order.
func layout(replicas int, maxStore int64) []streamSpec {
	audit := jetstream.StreamConfig{
		Name: events.StreamAudit, Description: "the audit log",
		Subjects: []string{"penstock.audit.>"},
		Discard:  jetstream.DiscardNew, AllowAtomicPublish: true, DenyDelete: true, DenyPurge: true, Compression: journal.Compression(replicas),
	}
	reserved := audit // the audit stream as earlier versions created it, before the audit log was in use
	reserved.Subjects, reserved.AllowAtomicPublish = []string{"penstock.audit.*"}, false
	list := []streamSpec{
		{account: events.AccountExt, share: 10, config: jetstream.StreamConfig{
			Name: events.StreamIngress, Description: "incoming events from other services, kept until they are recorded",
			Subjects: []string{"penstock.ev." + events.DefaultTenant + ".>"},
			Discard:  jetstream.DiscardNew, MaxAge: ingressAge, Duplicates: dupeWindow, DenyDelete: true,
			MaxMsgSize: events.MaxEventSize + headerRoom,
		}},
		{account: events.AccountWork, share: 10, config: jetstream.StreamConfig{
			Name: events.StreamTasks, Description: "tasks for workers",
			Subjects: []string{"penstock.task.>"},
			Discard:  jetstream.DiscardNew, MaxAge: taskAge, AllowAtomicPublish: true, DenyDelete: true,
		}},
		{account: events.AccountWork, share: 15, config: jetstream.StreamConfig{
			Name: events.StreamOutput, Description: "task output",
			Subjects: []string{"penstock.output.>"},
			Discard:  jetstream.DiscardOld, MaxAge: OutputAge, DenyDelete: true, Compression: journal.Compression(replicas),
		}},
		{account: events.AccountWork, share: 25, config: jetstream.StreamConfig{
			// An object store without rollup, which would let any worker wipe the store with one
			// message. Objects are named by their digest, so they never need to be replaced.
			Name: artifactStream, Description: "artifacts by digest",
			Subjects: []string{"$O." + events.BucketBlobs + ".C.>", "$O." + events.BucketBlobs + ".M.>"},
			Discard:  jetstream.DiscardNew, DenyDelete: true,
		}},
		{account: events.AccountNotify, share: 10, config: jetstream.StreamConfig{
			Name: events.StreamOut, Description: "outgoing events",
			Subjects: []string{"penstock.out.>"},
			Discard:  jetstream.DiscardOld, MaxAge: outAge, AllowAtomicPublish: true, DenyDelete: true,
			RePublish: &jetstream.RePublish{Source: "penstock.out.>", Destination: "penstock.live.>"},
		}},
		{account: events.AccountEngine, config: audit, former: []jetstream.StreamConfig{reserved}},
	}
	for _, config := range journal.Streams(replicas) {
		list = append(list, streamSpec{account: events.AccountEngine, config: config})
	}
	list = append(list,
		bucketSpec(events.BucketDefs, "definitions by digest, and the active definitions", definitionHistory),
		bucketSpec(events.BucketAuth, "principals with HTTP tokens, and hashes of their secrets", 1),
		bucketSpec(events.BucketLive, "running engines and their leases", 1),
		secretBucket(),
		measuresBucket(),
		mirrorsBucket())
	for i := range list {
		c := &list[i].config
		c.Retention, c.Storage, c.Replicas = jetstream.LimitsPolicy, jetstream.FileStorage, max(replicas, 1)
		if list[i].share > 0 && maxStore > 0 {
			c.MaxBytes = maxStore / 100 * list[i].share
		}
		for j := range list[i].former {
			f := &list[i].former[j]
			f.Retention, f.Storage, f.Replicas = c.Retention, c.Storage, c.Replicas
		}
	}
	return list
}

// layout returns the streams and buckets for this server.
func (b *Broker) layout() []streamSpec {
	list := layout(b.opts.Replicas, b.maxStore)
	if b.opts.External == nil {
		// A task lost in a power failure is republished from its record, so its message does
		// not need to be on disk before a worker receives it.
		i := slices.IndexFunc(list, func(w streamSpec) bool { return w.config.Name == events.StreamTasks })
		tasks := &list[i]
		tasks.former = append(tasks.former, tasks.config)
		tasks.config.PersistMode, tasks.config.AllowAtomicPublish = jetstream.AsyncPersistMode, false
		return list
	}
	for i := range list {
		if share := recordShares[list[i].config.Name]; share > 0 {
			list[i].share = share
			if b.maxStore > 0 {
				list[i].config.MaxBytes = b.maxStore / 100 * share
			}
		}
	}
	return list
}

// bucketSpec returns the stream that backs a key-value bucket, as the NATS client would
// create it.
func bucketSpec(name, description string, history int64) streamSpec {
	return streamSpec{account: events.AccountEngine, config: jetstream.StreamConfig{
		Name: bucketStream(name), Description: description,
		Subjects: []string{"$KV." + name + ".>"},
		Discard:  jetstream.DiscardNew, Duplicates: dupeWindow,
		MaxMsgsPerSubject: history, AllowRollup: true, DenyDelete: true, AllowDirect: true,
	}}
}

// secretBucket returns the bucket for secrets, whose values are overwritten when they
// are deleted.
func secretBucket() streamSpec {
	w := bucketSpec(events.BucketSecrets, "encrypted secret inputs, kept until their runs end", 1)
	w.config.DenyDelete = false
	return w
}

// measuresBucket returns a cache bucket. Missing entries are rebuilt from the records.
func measuresBucket() streamSpec {
	w := bucketSpec(events.BucketMeasures, "summaries of finished runs, for DORA metrics", 1)
	w.config.MaxAge = MeasuresAge
	return w
}

// mirrorsBucket returns the cache bucket that stores what was published about each
// run to external services. If an entry is missing, the run gets a new chat message.
func mirrorsBucket() streamSpec {
	w := bucketSpec(events.BucketMirrors, "run status published to Git providers and chat", 1)
	w.config.MaxAge = mirrorsAge
	return w
}

func bucketStream(name string) string { return "KV_" + name }

// definitionHistory is the number of revisions of each key that are kept for users to
// review.
const definitionHistory = 16

// Stream is a stream's required configuration and how the server's stream compares to
// it.
type Stream struct {
	Account string
	Config  jetstream.StreamConfig
	Missing bool
	Drift   []string // differences from the required configuration
}

// Streams returns all of Penstock's streams and buckets.
func Streams(replicas int) []Stream {
	var list []Stream
	for _, w := range layout(replicas, 0) {
		list = append(list, Stream{Account: w.account, Config: w.config})
	}
	return list
}

// Consumers returns the task consumer configurations for a pool and its kinds.
func Consumers(pool string, kinds ...string) []jetstream.ConsumerConfig {
	var list []jetstream.ConsumerConfig
	for _, kind := range kinds {
		list = append(list, taskConsumer(pool, kind))
	}
	return list
}

// Look compares the server's streams with their required configuration. It changes
// nothing.
func (b *Broker) Look(ctx context.Context) ([]Stream, error) {
	statuses, err := b.streamStatuses(ctx)
	var list []Stream
	for _, h := range statuses {
		s := Stream{Account: h.account, Config: h.config, Missing: h.have == nil}
		if h.have != nil {
			s.Drift = streamDrift(h.have.Config, h.config)
		}
		list = append(list, s)
	}
	return list, err
}

// streamInfo returns a stream's info, or nil if the stream does not exist.
func streamInfo(ctx context.Context, nc *nats.Conn, name string) (*jetstream.StreamInfo, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	s, err := js.Stream(ctx, name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", name, err)
	}
	return s.CachedInfo(), nil
}

// EnsureStreams creates missing streams and buckets. Existing ones that differ in a
// setting Penstock relies on are left unchanged, and the error lists all differences.
// Only streams that an earlier version created on the embedded server are upgraded.
// With an external server, it also moves the principals to a bucket.
func (b *Broker) EnsureStreams(ctx context.Context) error {
	if err := b.MakeStreams(ctx); err != nil || b.opts.External == nil {
		return err
	}
	if err := b.awaitLeader(ctx, b.limitStreams); err != nil {
		return err
	}
	return b.awaitLeader(ctx, b.sharePrincipals)
}

// Restoring is the metadata key that marks the checkpoint stream while a backup is
// being restored and the data is incomplete.
const Restoring = "penstock.restoring"

// checkNotRestoring returns an error if a restore has not finished.
func (b *Broker) checkNotRestoring(ctx context.Context) error {
	s, err := streamInfo(ctx, b.Engine, events.StreamCkpt)
	if s != nil && s.Config.Metadata[Restoring] != "" {
		return errors.New("a restore is in progress or was interrupted; wait for it to finish, or run penstock admin restore again to start over")
	}
	return err
}

// MakeStreams is like EnsureStreams but does not move the principals.
func (b *Broker) MakeStreams(ctx context.Context) error {
	if err := b.awaitLeader(ctx, b.checkNotRestoring); err != nil {
		return err
	}
	var errs []error
	for _, w := range b.layout() {
		errs = append(errs, b.awaitLeader(ctx, func(ctx context.Context) error {
			err := ensureStream(ctx, *b.conns()[w.account], w, b.opts.External == nil)
			if b.opts.External != nil && isOutOfStorage(err) { // another engine may have just measured the storage
				repeat.Pause(ctx, 2*propagationDelay)
				err = ensureStream(ctx, *b.conns()[w.account], w, false)
			}
			return err
		}))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if b.opts.External == nil {
		return b.recreateConsumers(ctx)
	}
	if err := b.releaseSizingLock(ctx); err != nil {
		b.log.Warn("could not delete a leftover empty stream; it will be deleted on the next start", "error", err)
	}
	return nil
}

// ensureStream creates a stream if it does not exist. An existing stream is changed
// only if ours is set, to upgrade an earlier version's configuration or to raise its
// size limit. The limit is never lowered, because that could drop messages.
func ensureStream(ctx context.Context, nc *nats.Conn, w streamSpec, ours bool) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	want := w.config
	s, err := js.Stream(ctx, want.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		s, err = js.CreateStream(ctx, want)
	}
	if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another engine created the stream first, with a different size limit
		if s, err = js.Stream(ctx, want.Name); errors.Is(err, jetstream.ErrStreamNotFound) {
			err = errBeingCreated
		}
	}
	if err != nil {
		return fmt.Errorf("stream %s: %w", want.Name, err)
	}
	have := s.CachedInfo().Config
	wasMade := func(former jetstream.StreamConfig) bool { return len(streamDrift(have, former)) == 0 }
	if ours && slices.ContainsFunc(w.former, wasMade) {
		want.MaxBytes = have.MaxBytes
		if have.PersistMode == want.PersistMode {
			s, err = js.UpdateStream(ctx, want)
		} else {
			s, err = recreateStream(ctx, js, s, want)
		}
		if err != nil {
			return fmt.Errorf("cannot upgrade stream %s, which an earlier version created: %w", want.Name, err)
		}
		want.MaxBytes, have = w.config.MaxBytes, s.CachedInfo().Config
	}
	if list := streamDrift(have, want); len(list) > 0 {
		return fmt.Errorf("stream %s has the wrong configuration:\n  %s\nrevert it with nats stream edit, or restore it", want.Name, strings.Join(list, "\n  "))
	}
	limit := want.MaxBytes
	if have.MaxBytes <= 0 && limit > 0 { // a restored stream has no limit and may hold more than its share of the storage
		limit = max(limit, int64(s.CachedInfo().State.Bytes)/4*5)
	}
	if ours && limit > 0 && have.MaxBytes < limit {
		have.MaxBytes = limit
		if _, err := js.UpdateStream(ctx, have); err != nil {
			return fmt.Errorf("stream %s: increase size limit: %w", want.Name, err)
		}
	}
	return nil
}

// errStreamCreate is the server's generic error for a stream that it could not create.
var errStreamCreate = &jetstream.APIError{ErrorCode: 10049}

// recreateStream recreates a stream and its consumers, for changes that the server
// cannot make in place. The messages are lost, so they must be reproducible, as tasks
// are.
func recreateStream(ctx context.Context, js jetstream.JetStream, s jetstream.Stream, want jetstream.StreamConfig) (jetstream.Stream, error) {
	var consumers []jetstream.ConsumerConfig
	list := s.ListConsumers(ctx)
	for c := range list.Info() {
		if c.Config.Durable != "" {
			consumers = append(consumers, c.Config)
		}
	}
	if err := list.Err(); err != nil {
		return nil, err
	}
	if err := js.DeleteStream(ctx, want.Name); err != nil {
		return nil, err
	}
	// After an account's last stream is deleted, the server removes the account's
	// directories in the background, which can make the next creation fail.
	s, err := js.CreateStream(ctx, want)
	for retries := 2; retries > 0 && errors.Is(err, errStreamCreate); retries-- {
		s, err = js.CreateStream(ctx, want)
	}
	for _, c := range consumers {
		if err == nil {
			_, err = s.CreateConsumer(ctx, c)
		}
	}
	return s, err
}

// streamDrift lists the settings in which a stream differs from what Penstock relies
// on. Operators are free to change MaxBytes and the compression.
func streamDrift(got, want jetstream.StreamConfig) []string {
	var list []string
	differ := func(name string, got, want any) {
		if fmt.Sprint(got) != fmt.Sprint(want) {
			list = append(list, fmt.Sprintf("%s is %v, must be %v", name, got, want))
		}
	}
	differ("subjects", sorted(unmarkedSubjects(got)), sorted(want.Subjects))
	differ("retention", got.Retention, want.Retention)
	differ("storage", got.Storage, want.Storage)
	differ("replicas", got.Replicas, want.Replicas)
	differ("discard policy", got.Discard, want.Discard)
	differ("discard policy per subject", got.DiscardNewPerSubject, want.DiscardNewPerSubject)
	differ("maximum age", got.MaxAge, want.MaxAge)
	differ("maximum message size", max(got.MaxMsgSize, 0), max(want.MaxMsgSize, 0))
	differ("maximum messages", max(got.MaxMsgs, 0), max(want.MaxMsgs, 0))
	differ("maximum messages per subject", max(got.MaxMsgsPerSubject, 0), max(want.MaxMsgsPerSubject, 0))
	differ("deny delete", got.DenyDelete, want.DenyDelete)
	differ("deny purge", got.DenyPurge, want.DenyPurge)
	differ("roll-up headers allowed", got.AllowRollup, want.AllowRollup)
	differ("message schedules allowed", got.AllowMsgSchedules, want.AllowMsgSchedules)
	differ("message time to live allowed", got.AllowMsgTTL, want.AllowMsgTTL)
	differ("time to live of delete markers", got.SubjectDeleteMarkerTTL, want.SubjectDeleteMarkerTTL)
	differ("direct get allowed", got.AllowDirect, want.AllowDirect)
	differ("atomic batches allowed", got.AllowAtomicPublish, want.AllowAtomicPublish)
	differ("fast batches allowed", got.AllowBatchPublish, want.AllowBatchPublish)
	differ("counters allowed", got.AllowMsgCounter, want.AllowMsgCounter)
	differ("acknowledgments disabled", got.NoAck, want.NoAck)
	differ("sealed", got.Sealed, want.Sealed)
	differ("persist mode", got.PersistMode, want.PersistMode)
	if want.Duplicates > 0 {
		differ("duplicate window", got.Duplicates, want.Duplicates)
	}
	differ("republishing", formatRepublish(got.RePublish), formatRepublish(want.RePublish))
	differ("mirror", got.Mirror != nil, false)
	differ("sources", len(got.Sources), 0)
	differ("subject transform", got.SubjectTransform != nil, false)
	return list
}

func sorted(list []string) []string { return slices.Sorted(slices.Values(list)) }

func formatRepublish(r *jetstream.RePublish) string {
	if r == nil {
		return "off"
	}
	return fmt.Sprintf("from %s to %s, headers only %t", r.Source, r.Destination, r.HeadersOnly)
}

const (
	ackWait       = 30 * time.Second
	maxAckPending = 2000
)

func taskConsumer(pool, kind string) jetstream.ConsumerConfig {
	return jetstream.ConsumerConfig{
		Durable:       events.TaskConsumer(pool, kind),
		Description:   fmt.Sprintf("tasks of kind %q for pool %q", kind, pool),
		FilterSubject: "penstock.task." + events.Token(pool) + "." + events.Token(kind) + ".*",
		DeliverPolicy: jetstream.DeliverAllPolicy,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       ackWait,
		MaxDeliver:    -1,
		MaxAckPending: maxAckPending,
	}
}

// EnsureTaskConsumer creates the durable consumer that a pool's workers share for one
// task kind, and grants them access to it. It must be called before the first task of
// that kind is published for the pool.
func (b *Broker) EnsureTaskConsumer(ctx context.Context, pool, kind string) error {
	js, err := jetstream.New(b.Work)
	if err != nil {
		return err
	}
	want := taskConsumer(pool, kind)
	_, err = js.CreateConsumer(ctx, events.StreamTasks, want)
	if errors.Is(err, jetstream.ErrConsumerExists) {
		return fmt.Errorf("consumer %s of stream %s has the wrong configuration:\n  %s\ndelete it with nats consumer rm; it will be recreated on the next start", want.Durable, events.StreamTasks,
			strings.Join(consumerDrift(ctx, js, want), "\n  "))
	}
	if err != nil {
		return fmt.Errorf("consumer %s of stream %s: %w", want.Durable, events.StreamTasks, err)
	}
	if b.auth != nil {
		return b.auth.addTaskKind(pool, kind)
	}
	return nil
}

// consumerDrift lists the settings in which a task consumer differs from want.
func consumerDrift(ctx context.Context, js jetstream.JetStream, want jetstream.ConsumerConfig) []string {
	c, err := js.Consumer(ctx, events.StreamTasks, want.Durable)
	if err != nil {
		return []string{"cannot look up the consumer: " + err.Error()}
	}
	got := c.CachedInfo().Config
	var list []string
	differ := func(name string, got, want any) {
		if fmt.Sprint(got) != fmt.Sprint(want) {
			list = append(list, fmt.Sprintf("%s is %v, must be %v", name, got, want))
		}
	}
	differ("filter", append(got.FilterSubjects, got.FilterSubject), []string{want.FilterSubject})
	differ("delivery policy", got.DeliverPolicy, want.DeliverPolicy)
	differ("acknowledgment policy", got.AckPolicy, want.AckPolicy)
	differ("acknowledgment wait", got.AckWait, want.AckWait)
	differ("maximum deliveries", got.MaxDeliver, want.MaxDeliver)
	differ("maximum unacknowledged", got.MaxAckPending, want.MaxAckPending)
	if len(list) == 0 {
		list = append(list, fmt.Sprintf("current configuration: %+v", got))
	}
	return list
}
