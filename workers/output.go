package workers

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/blank"
)

const (
	chunkSize      = 32 << 10               // maximum bytes of text in a chunk
	flushDelay     = 200 * time.Millisecond // how long output is buffered before it is sent
	chunkQueue     = 16                     // chunks queued before writers block
	maxNotes       = 64 << 10               // bytes of the worker's own messages that are allowed beyond the output limit
	enqueueTimeout = 10 * time.Second       // how long writers wait for space in the queue
	closeTimeout   = 20 * time.Second       // how long sending the final output may take
)

// output splits what is written to its writers into chunks of valid UTF-8, at
// line boundaries where possible, in the order in which lines were completed.
// If the output exceeds the cap, both the beginning and the end are kept,
// because the end usually shows what went wrong. An attempt that prints nothing
// publishes nothing.
type output struct {
	sink        Output
	log         *slog.Logger
	reconnected bool // see events.Chunk.Reconnected

	mu            sync.Mutex
	remaining     int64             // bytes still allowed for stdout and stderr combined
	noteRemaining int64             // bytes still allowed for the worker's own lines
	cap           int64             // total output limit
	tail          tailBuffer        // the end of the output that exceeded the limit
	partial       map[string][]byte // incomplete last line, by stream
	pending       []segment         // complete lines
	size          int               // bytes in pending
	timer         *time.Timer       // triggers a flush; nil when nothing is buffered
	seq           int64
	maskers       map[string]*blank.Stream // by stream; nil if there are no secrets to mask
	stalled       bool                     // the bus is not accepting output; drop chunks immediately if the queue is full
	closed        bool

	chunks chan events.Chunk
	sent   chan struct{} // closed when the sender has ended
}

// segment is a run of consecutive text from one stream.
type segment struct {
	stream string
	text   []byte
}

func newOutput(sink Output, limit int64, log *slog.Logger) *output {
	end := limit / 4
	return &output{sink: sink, log: log, remaining: limit - end, cap: limit, tail: tailBuffer{limit: end}, noteRemaining: maxNotes, partial: map[string][]byte{}}
}

type streamWriter struct {
	o      *output
	stream string
}

// streams lists an attempt's streams in the order in which they are flushed.
var streams = []string{"stdout", "stderr", "worker"}

// setMasker masks b's secrets in all later output.
func (o *output) setMasker(b *blank.Blanker) {
	if b == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.releaseBuffered(func(b *blank.Stream) []byte { return b.Rest(nil) }) // flush the previous maskers, which have different secrets
	o.maskers = map[string]*blank.Stream{}
	for _, stream := range streams {
		o.maskers[stream] = b.Stream()
	}
}

func (o *output) writer(stream string) io.Writer { return streamWriter{o, stream} }

func (s streamWriter) Write(p []byte) (int, error) {
	o := s.o
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return 0, io.ErrClosedPipe
	}
	text, held := p, false
	if b := o.maskers[s.stream]; b != nil {
		text = b.Add(p)
		held = b.Holds()
	}
	o.add(s.stream, o.applyLimit(s.stream, text))
	if o.size >= chunkSize {
		o.flush()
	} else if o.timer == nil && (o.size > 0 || len(o.partial[s.stream]) > 0 || held) {
		o.timer = time.AfterFunc(flushDelay, o.flushAged)
	}
	return len(p), nil
}

// applyLimit returns the part of p that fits within the limit, and adds the
// rest to the tail buffer.
func (o *output) applyLimit(stream string, p []byte) []byte {
	room := &o.remaining
	if stream == "worker" {
		room = &o.noteRemaining
	}
	n := min(int64(len(p)), *room)
	*room -= n
	if n < int64(len(p)) {
		o.tail.add(stream, p[n:])
	}
	return p[:n]
}

// add moves complete lines, and any line too long for one chunk, to the pending
// text. It buffers the rest.
func (o *output) add(stream string, p []byte) {
	line := append(o.partial[stream], p...)
	end := bytes.LastIndexByte(line, '\n') + 1
	if end == 0 && len(line) >= chunkSize {
		end = wholeRunes(line)
	}
	o.push(stream, line[:end])
	o.partial[stream] = bytes.Clone(line[end:])
}

func (o *output) push(stream string, text []byte) {
	if len(text) == 0 {
		return
	}
	o.size += len(text)
	if last := len(o.pending) - 1; last >= 0 && o.pending[last].stream == stream {
		o.pending[last].text = append(o.pending[last].text, text...)
		return
	}
	o.pending = append(o.pending, segment{stream, bytes.Clone(text)})
}

// flushAged sends buffered output after flushDelay. That includes incomplete
// lines, because a prompt or progress bar may never end in a newline.
func (o *output) flushAged() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return
	}
	o.releaseBuffered((*blank.Stream).Aged)
	o.pushPartial(wholeRunes)
	o.flush()
}

// releaseBuffered adds the text that the maskers held back as a possible start
// of a secret. The text function decides how much can be released.
func (o *output) releaseBuffered(text func(*blank.Stream) []byte) {
	for _, stream := range streams {
		if b := o.maskers[stream]; b != nil {
			o.add(stream, o.applyLimit(stream, text(b)))
		}
	}
}

func (o *output) pushPartial(upTo func([]byte) int) {
	for _, stream := range streams {
		line := o.partial[stream]
		n := upTo(line)
		o.push(stream, line[:n])
		o.partial[stream] = bytes.Clone(line[n:])
	}
}

// flush passes pending text to the sender. It blocks for a limited time if the
// task prints faster than the bus accepts output.
func (o *output) flush() {
	if o.timer != nil {
		o.timer.Stop()
		o.timer = nil
	}
	for _, s := range o.pending {
		for len(s.text) > 0 {
			n := len(s.text)
			if n > chunkSize {
				n = cutPoint(s.text[:chunkSize])
			}
			o.emit(events.Chunk{Stream: s.stream, Text: strings.ToValidUTF8(string(s.text[:n]), "\uFFFD")})
			s.text = s.text[n:]
		}
	}
	o.pending, o.size = nil, 0
}

func (o *output) emit(c events.Chunk) {
	if o.chunks == nil {
		o.chunks, o.sent = make(chan events.Chunk, chunkQueue), make(chan struct{})
		go o.send()
	}
	o.seq++
	c.Seq, c.At, c.Reconnected = o.seq, time.Now().UTC(), o.reconnected
	if o.enqueue(c) {
		o.stalled = false
	} else if !o.stalled {
		o.stalled = true
		o.log.Warn("the bus is not accepting the task's output; some output was dropped")
	}
}

// enqueue waits for space in the queue unless the output is already stalled. In
// that case the chunk is dropped so that the task can continue.
func (o *output) enqueue(c events.Chunk) bool {
	select {
	case o.chunks <- c:
		return true
	default:
	}
	if o.stalled {
		return false
	}
	timer := time.NewTimer(enqueueTimeout)
	defer timer.Stop()
	select {
	case o.chunks <- c:
		return true
	case <-timer.C:
		return false
	}
}

func (o *output) send() {
	defer close(o.sent)
	for c := range o.chunks {
		if err := o.sink.Write(c); err != nil {
			o.log.Warn("some output of the task did not reach the bus", "error", err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if err := o.sink.Close(ctx); err != nil {
		o.log.Warn("the end of the task's output did not reach the bus", "error", err)
	}
}

// close sends the remaining output and the final chunk. Later writes fail.
func (o *output) close() {
	o.mu.Lock()
	o.releaseBuffered(func(b *blank.Stream) []byte { return b.Rest(nil) })
	o.pushPartial(func(p []byte) int { return len(p) })
	o.closed = true
	end := o.tail.kept()
	left := o.tail.omitted
	if left > 0 {
		o.push("worker", fmt.Appendf(nil, "\n… %d bytes of output omitted …\n", left))
	}
	for _, s := range end {
		o.push(s.stream, s.text)
	}
	o.flush()
	if o.seq == 0 {
		o.mu.Unlock()
		return
	}
	text := ""
	if left > 0 {
		text = fmt.Sprintf("the output was truncated to %d bytes\n", o.cap)
	}
	o.emit(events.Chunk{Stream: "worker", Text: text, Truncated: left > 0, End: true})
	close(o.chunks)
	o.mu.Unlock()
	timer := time.NewTimer(closeTimeout)
	defer timer.Stop()
	select {
	case <-o.sent:
	case <-timer.C: // the sender exits on its own; do not delay the result
	}
}

// tailBuffer keeps the last bytes added to it.
type tailBuffer struct {
	limit    int64
	size     int64
	omitted  int64 // bytes dropped
	segments []segment
}

const joinBelow = 4 << 10 // short writes to the same stream share a segment

func (e *tailBuffer) add(stream string, p []byte) {
	e.size += int64(len(p))
	if last := len(e.segments) - 1; last >= 0 && e.segments[last].stream == stream && len(e.segments[last].text) < joinBelow {
		e.segments[last].text = append(e.segments[last].text, p...)
	} else {
		e.segments = append(e.segments, segment{stream, bytes.Clone(p)})
	}
	for len(e.segments) > 1 && e.size-int64(len(e.segments[0].text)) >= e.limit {
		e.drop(len(e.segments[0].text))
	}
}

// drop discards the first n bytes, which must be within the first segment.
func (e *tailBuffer) drop(n int) {
	first := &e.segments[0]
	first.text = first.text[n:]
	e.size, e.omitted = e.size-int64(n), e.omitted+int64(n)
	if len(first.text) == 0 {
		e.segments = e.segments[1:]
	}
}

// kept returns the retained bytes, starting at a line boundary if possible.
func (e *tailBuffer) kept() []segment {
	if over := e.size - e.limit; over > 0 {
		text := e.segments[0].text
		if line := bytes.IndexByte(text[over:], '\n') + 1; line > 0 {
			over += int64(line)
		}
		e.drop(int(over))
	}
	return e.segments
}

// cutPoint returns where to split a full chunk: after its last newline, or else
// after its last complete rune.
func cutPoint(p []byte) int {
	if i := bytes.LastIndexByte(p, '\n'); i >= 0 {
		return i + 1
	}
	if n := wholeRunes(p); n > 0 {
		return n
	}
	return len(p)
}

// wholeRunes returns the length of p, excluding an incomplete rune at its end.
func wholeRunes(p []byte) int {
	for back := 1; back < utf8.UTFMax && back <= len(p); back++ {
		if tail := p[len(p)-back:]; utf8.RuneStart(tail[0]) {
			if !utf8.FullRune(tail) {
				return len(p) - back
			}
			break
		}
	}
	return len(p)
}
