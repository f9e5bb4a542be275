package local

import (
	"io"
	"os"
	"sync"
	"time"
)

// outputCap is the size in bytes at which an instance's log file is rotated. The
// current file and the previous one (".1") are kept.
const outputCap = 1 << 20

// output is the rotating log file of one instance.
type output struct {
	mu   sync.Mutex
	path string
	f    *os.File
	size int64

	total       int64              // bytes written
	checkpoints []outputCheckpoint // the oldest first
	ended       time.Time          // zero while it is open
	artifact    string             // the instance's artifact; guarded by outputSet.mu
	attempt     string             // that of the instance's release; likewise
}

func openOutput(path string) (*output, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	return &output{path: path, f: f}, nil
}

// appendOutput opens an instance's existing log file for appending.
func appendOutput(path string) (*output, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	return &output{path: path, f: f, size: sizeOf(path)}, nil
}

// Write never fails, because a full disk must not stop the instance.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.addCheckpoint(time.Now())
	o.total += int64(len(p))
	if o.size+int64(len(p)) > outputCap && o.size > 0 {
		os.Rename(o.path, o.path+".1")
		if f, err := os.OpenFile(o.path, os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o600); err == nil {
			o.f.Close()
			o.f, o.size = f, 0
		}
	}
	if o.size < 2*outputCap {
		n, _ := o.f.Write(p)
		o.size += int64(n)
	}
	return len(p), nil
}

func (o *output) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = time.Now()
	return o.f.Close()
}

// tail returns up to max bytes from the end of the file at path, starting at a line
// boundary.
func tail(path string, max int64) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	cut := false
	if info, err := f.Stat(); err == nil && info.Size() > max {
		cut = true
		f.Seek(-max, io.SeekEnd)
	}
	text, _ := io.ReadAll(f)
	if cut {
		for i, c := range text {
			if c == '\n' {
				text = text[i+1:]
				break
			}
		}
	}
	return string(text)
}
