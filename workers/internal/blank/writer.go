package blank

import (
	"io"
	"sync"
	"time"
)

// flushDelay is how long a Writer holds back a possible start of a secret that
// is too short to reveal anything.
const flushDelay = 200 * time.Millisecond

// Writer returns a writer that masks secrets and writes to w. Closing it closes
// w. If there are no secrets, it returns w itself.
func (b *Blanker) Writer(w io.WriteCloser) io.WriteCloser {
	if b == nil {
		return w
	}
	return &writer{w: w, text: b.Stream()}
}

type writer struct {
	mu     sync.Mutex
	w      io.WriteCloser
	text   *Stream
	timer  *time.Timer
	closed bool
}

func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return 0, io.ErrClosedPipe
	}
	if _, err := w.w.Write(w.text.Add(p)); err != nil {
		return 0, err
	}
	if w.text.Holds() && w.timer == nil {
		w.timer = time.AfterFunc(flushDelay, w.release)
	}
	return len(p), nil
}

func (w *writer) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = nil
	if !w.closed {
		w.w.Write(w.text.Aged())
	}
}

// Close flushes the held bytes and closes the underlying writer.
func (w *writer) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return nil
	}
	w.closed = true
	w.w.Write(w.text.Rest(nil))
	return w.w.Close()
}
