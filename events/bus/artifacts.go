package bus

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
)

// Artifacts stores and fetches files by the sha256 digest of their content,
// written "sha256:<64 hex digits>", in the workers' object store.
//
// Each artifact is an ordinary object named by its digest, so the nats CLI can read
// it. Reads use the only JetStream API call that lets the caller choose neither a
// consumer nor the body and headers of the response. Any other read API would let a
// worker make the server publish arbitrary messages in the server's name.
type Artifacts struct {
	nc          *nats.Conn
	js          jetstream.JetStream
	requests    *requester                                     // nil on the engine's connection
	watchDenied func(subject string) (<-chan struct{}, func()) // signals denied publishes; may be nil

	mu       sync.Mutex
	lastSeqs map[string]uint64 // sequence of each artifact's last chunk, by chunk set ID
}

// ErrNoArtifact means that no artifact with this digest is stored.
var ErrNoArtifact = errors.New("artifact not found")

const (
	artifactStream = "OBJ_" + events.BucketBlobs
	artifactChunk  = 256 << 10
	artifactWindow = 16 // maximum chunks in flight

	// renewAfter is the age at which Put rewrites the metadata of an existing artifact
	// to keep it from being deleted. It is well below one hour, the minimum age at which
	// the engine deletes an artifact.
	renewAfter = 20 * time.Minute
)

// Artifacts returns the artifact store of the workers' account.
func (c *Conn) Artifacts() *Artifacts {
	return &Artifacts{nc: c.nc, js: c.js, requests: c.requests, watchDenied: c.denied.subscribe}
}

// NewArtifacts returns the artifact store for the engine's connection to the workers' account.
func NewArtifacts(nc *nats.Conn) (*Artifacts, error) {
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncTimeout(publishTimeout))
	if err != nil {
		return nil, err
	}
	return &Artifacts{nc: nc, js: js}, nil
}

// Put reads r to EOF, stores the content, and returns its digest and size in bytes.
// Content that already exists is not stored again. name is a description for people
// who browse the store.
func (a *Artifacts) Put(ctx context.Context, name string, r io.Reader) (digest string, size int64, err error) {
	tmp, err := os.CreateTemp("", "penstock-artifact-*")
	if err != nil {
		return "", 0, fmt.Errorf("artifact %s: %w", name, err)
	}
	defer os.Remove(tmp.Name())
	defer tmp.Close()
	h := sha256.New()
	if size, err = io.Copy(io.MultiWriter(tmp, h), r); err != nil {
		return "", 0, fmt.Errorf("artifact %s: %w", name, err)
	}
	sum := h.Sum(nil)
	digest = "sha256:" + hex.EncodeToString(sum)
	switch there, err := a.info(ctx, digest); {
	case err == nil && there.Size == uint64(size):
		return digest, size, a.renew(ctx, there)
	case err != nil && !errors.Is(err, ErrNoArtifact):
		return "", 0, err
	}
	for pause, try := newBackoff(), 1; ; try++ {
		if err = a.store(ctx, name, digest, sum, size, tmp); err == nil {
			return digest, size, nil
		}
		if try == 3 || isPermanent(err) || pause.sleep(ctx, 0) != nil {
			return "", 0, fmt.Errorf("artifact %s (%s): %w", name, digest, err)
		}
	}
}

// renew rewrites an existing artifact's entry so that it counts as new and the engine
// does not delete it just as it is reused.
func (a *Artifacts) renew(ctx context.Context, info *jetstream.ObjectInfo) error {
	if age := time.Since(info.ModTime); age >= 0 && age < renewAfter {
		return nil
	}
	info.ModTime = time.Now().UTC()
	entry, err := json.Marshal(info)
	if err != nil {
		return err
	}
	denied, done := a.subscribeDenied(entrySubject(info.Name))
	defer done()
	f, err := a.js.PublishMsgAsync(&nats.Msg{Subject: entrySubject(info.Name), Data: entry})
	if err != nil {
		return err
	}
	if err := awaitAck(ctx, f, denied); err != nil && !isPermanent(err) { // ignore permanent errors such as a full store, because the artifact is still stored
		return fmt.Errorf("artifact %s: %w", info.Name, err)
	}
	return nil
}

// isPermanent reports whether a retry would fail the same way.
func isPermanent(err error) bool {
	var r *Refusal
	return errors.As(err, &r)
}

// store writes an artifact's chunks and then the metadata entry that makes them an
// object. A failed attempt leaves orphaned chunks.
func (a *Artifacts) store(ctx context.Context, name, digest string, sum []byte, size int64, content io.ReadSeeker) error {
	if _, err := content.Seek(0, io.SeekStart); err != nil {
		return err
	}
	info := jetstream.ObjectInfo{
		ObjectMeta: jetstream.ObjectMeta{Name: digest, Description: name, Opts: &jetstream.ObjectMetaOptions{ChunkSize: artifactChunk}},
		Bucket:     events.BucketBlobs, NUID: rand.Text(), Size: uint64(size), ModTime: time.Now().UTC(),
		Digest: "SHA-256=" + base64.URLEncoding.EncodeToString(sum),
	}
	chunks, err := a.sendChunks(ctx, chunkSubject(info.NUID), content)
	if err != nil {
		return err
	}
	info.Chunks = chunks
	entry, err := json.Marshal(info)
	if err != nil {
		return err
	}
	denied, done := a.subscribeDenied(entrySubject(digest))
	defer done()
	f, err := a.js.PublishMsgAsync(&nats.Msg{Subject: entrySubject(digest), Data: entry})
	if err != nil {
		return err
	}
	return awaitAck(ctx, f, denied)
}

func (a *Artifacts) sendChunks(ctx context.Context, subject string, content io.Reader) (n uint32, err error) {
	denied, done := a.subscribeDenied(subject)
	defer done()
	var waiting []jetstream.PubAckFuture
	for {
		buf := make([]byte, artifactChunk) // allocate a new buffer, because the NATS client keeps each one until it is acknowledged
		got, err := io.ReadFull(content, buf)
		if got > 0 {
			f, err := a.js.PublishMsgAsync(&nats.Msg{Subject: subject, Data: buf[:got]})
			if err != nil {
				return n, err
			}
			n++
			waiting = append(waiting, f)
		}
		end := err != nil
		if end && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return n, err
		}
		for len(waiting) > 0 && (end || len(waiting) >= artifactWindow) {
			if err := awaitAck(ctx, waiting[0], denied); err != nil {
				return n, err
			}
			waiting = waiting[1:]
		}
		if end {
			return n, nil
		}
	}
}

// awaitAck waits for the acknowledgment of one message.
func awaitAck(ctx context.Context, f jetstream.PubAckFuture, denied <-chan struct{}) error {
	select {
	case <-f.Ok():
		return nil
	case err := <-f.Err():
		var api *jetstream.APIError
		if means := StoreErrorOf(err); errors.As(err, &api) && (means == StoreFull || means == StoreInDoubt) {
			return &Refusal{Status: events.StatusError, Code: events.CodeFull,
				Reason: "the artifact store is full (" + api.Description + "). Unused artifacts are deleted automatically; the remaining ones are deployed, used by an active run, or less than an hour old. Increase the store size: penstock server --max-store BYTES"}
		}
		return err
	case <-denied:
		return &Refusal{Status: events.StatusError, Code: events.CodeDenied, Reason: "this credential is not allowed to access artifacts"}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Get writes the artifact with the given digest to w. If the content does not match
// the digest, Get returns an error after writing some or all of it.
func (a *Artifacts) Get(ctx context.Context, digest string, w io.Writer) error {
	info, err := a.info(ctx, digest)
	if err != nil {
		return err
	}
	h := sha256.New()
	out := io.MultiWriter(w, h)
	next := uint64(1)
	for i := range info.Chunks {
		m, err := a.read(ctx, messageQuery{Seq: next, NextFor: chunkSubject(info.NUID)})
		if err != nil {
			return fmt.Errorf("artifact %s: chunk %d of %d: %w", digest, i+1, info.Chunks, err)
		}
		if _, err := out.Write(m.Data); err != nil {
			return fmt.Errorf("artifact %s: %w", digest, err)
		}
		next = m.Seq + 1
	}
	if got := "sha256:" + hex.EncodeToString(h.Sum(nil)); got != digest {
		return fmt.Errorf("artifact %s is damaged or was tampered with: the stored content has digest %s", digest, got)
	}
	return nil
}

// Part returns one chunk of an artifact, for callers that relay it piece by piece.
// Pass 0 as after for the first part, then the Next value of the previous part. Part
// does not verify the content; the caller checks the digest once it has all parts.
func (a *Artifacts) Part(ctx context.Context, digest string, after uint64) (*events.ArtifactPart, error) {
	info, err := a.info(ctx, digest)
	if err != nil {
		return nil, err
	}
	part := &events.ArtifactPart{Size: info.Size, Data: []byte{}}
	if info.Chunks == 0 {
		part.Done = true
		return part, nil
	}
	m, err := a.read(ctx, messageQuery{Seq: after + 1, NextFor: chunkSubject(info.NUID)})
	if err != nil {
		return nil, fmt.Errorf("artifact %s: %w", digest, err)
	}
	part.Data, part.Next = m.Data, m.Seq
	if part.Done = info.Chunks == 1; part.Done {
		return part, nil
	}
	end, err := a.lastChunkSeq(ctx, info.NUID)
	if err != nil {
		return nil, fmt.Errorf("artifact %s: %w", digest, err)
	}
	part.Done = m.Seq >= end
	return part, nil
}

// maxCachedLastSeqs is how many artifacts can be read in parts concurrently before the
// last chunk of one has to be looked up again.
const maxCachedLastSeqs = 1000

// lastChunkSeq returns the stream sequence of an artifact's last chunk. It can be
// cached because all chunks are stored before the artifact's entry.
func (a *Artifacts) lastChunkSeq(ctx context.Context, id string) (uint64, error) {
	a.mu.Lock()
	end, ok := a.lastSeqs[id]
	a.mu.Unlock()
	if ok {
		return end, nil
	}
	m, err := a.read(ctx, messageQuery{LastFor: chunkSubject(id)})
	if err != nil {
		return 0, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.lastSeqs == nil || len(a.lastSeqs) >= maxCachedLastSeqs {
		a.lastSeqs = map[string]uint64{}
	}
	a.lastSeqs[id] = m.Seq
	return m.Seq, nil
}

// info reads an artifact's metadata from the object store.
func (a *Artifacts) info(ctx context.Context, digest string) (*jetstream.ObjectInfo, error) {
	if err := checkDigest(digest); err != nil {
		return nil, err
	}
	m, err := a.read(ctx, messageQuery{LastFor: entrySubject(digest)})
	if err != nil {
		return nil, fmt.Errorf("artifact %s: %w", digest, err)
	}
	var info jetstream.ObjectInfo
	if err := json.Unmarshal(m.Data, &info); err != nil {
		return nil, fmt.Errorf("artifact %s: its metadata is damaged: %w", digest, err)
	}
	if info.Deleted {
		return nil, fmt.Errorf("artifact %s: %w: it was deleted at %s because it was unused and either old or taking up needed space",
			digest, ErrNoArtifact, info.ModTime.UTC().Format(time.RFC3339))
	}
	if strings.ContainsAny(info.NUID, ".*> \t\r\n") || info.NUID == "" {
		return nil, fmt.Errorf("artifact %s: its metadata is damaged", digest)
	}
	return &info, nil
}

func checkDigest(digest string) error {
	h, ok := strings.CutPrefix(digest, "sha256:")
	if p, err := hex.DecodeString(h); !ok || err != nil || len(p) != sha256.Size || h != strings.ToLower(h) {
		return fmt.Errorf("invalid artifact digest %q: must be sha256: followed by 64 hex digits", digest)
	}
	return nil
}

func entrySubject(digest string) string {
	return "$O." + events.BucketBlobs + ".M." + base64.URLEncoding.EncodeToString([]byte(digest))
}

func chunkSubject(id string) string { return "$O." + events.BucketBlobs + ".C." + id }

// messageQuery selects one message in a stream.
type messageQuery struct {
	Seq     uint64 `json:"seq,omitempty"`
	NextFor string `json:"next_by_subj,omitempty"`
	LastFor string `json:"last_by_subj,omitempty"`
}

type storedMessage struct {
	Seq  uint64 `json:"seq"`
	Data []byte `json:"data"`
}

// read gets one message of the object store's stream from its leader.
func (a *Artifacts) read(ctx context.Context, q messageQuery) (*storedMessage, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	subject := "$JS.API.STREAM.MSG.GET." + artifactStream
	for pause := newBackoff(); ; {
		m, err := a.readOnce(ctx, subject, body)
		if err == nil || !isRetryable(err) || pause.sleep(ctx, 0) != nil {
			return m, err
		}
	}
}

func (a *Artifacts) readOnce(ctx context.Context, subject string, body []byte) (*storedMessage, error) {
	try, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	reply, err := a.request(try, subject, body)
	if errors.Is(err, errDenied) {
		return nil, &Refusal{Status: events.StatusError, Code: events.CodeDenied, Reason: "this credential is not allowed to access artifacts"}
	}
	if err != nil {
		return nil, err
	}
	var resp struct {
		Error   *jetstream.APIError `json:"error"`
		Message *storedMessage      `json:"message"`
	}
	rest, data := cutData(reply.Data)
	if err := json.Unmarshal(rest, &resp); err != nil {
		return nil, fmt.Errorf("invalid JSON in the object store's response: %w", err)
	}
	switch {
	case resp.Error != nil && resp.Error.ErrorCode == jetstream.JSErrCodeMessageNotFound:
		return nil, ErrNoArtifact
	case resp.Error != nil:
		return nil, resp.Error
	case resp.Message == nil:
		return nil, errors.New("the object store's response contains no message")
	case data != nil:
		resp.Message.Data = data
	}
	return resp.Message, nil
}

// cutData removes the value of the first "data" field from JSON and decodes it from
// base64. That value is nearly all of the input, and encoding/json would scan each
// byte several times. If there is no such field, text is returned unchanged.
func cutData(text []byte) (rest, data []byte) {
	field := []byte(`"data":"`)
	from := bytes.Index(text, field) + len(field)
	if from < len(field) {
		return text, nil
	}
	size := bytes.IndexByte(text[from:], '"')
	if size < 0 {
		return text, nil
	}
	data = make([]byte, base64.StdEncoding.DecodedLen(size))
	n, err := base64.StdEncoding.Decode(data, text[from:from+size])
	if err != nil {
		return text, nil
	}
	return slices.Concat(text[:from], text[from+size:]), data[:n]
}

func (a *Artifacts) request(ctx context.Context, subject string, body []byte) (*nats.Msg, error) {
	if a.requests == nil {
		return a.nc.RequestWithContext(ctx, subject, body)
	}
	return a.requests.request(ctx, subject, body, 0)
}

func (a *Artifacts) subscribeDenied(subject string) (<-chan struct{}, func()) {
	if a.watchDenied == nil {
		return nil, func() {}
	}
	return a.watchDenied(subject)
}
