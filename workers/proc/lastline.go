package proc

import (
	"bytes"

	"github.com/penstock-cd/penstock/events"
)

// maxLine is the maximum length in bytes of a last line that is parsed as an
// object.
const maxLine = 48 << 10

// LastLine is a writer that keeps the last nonblank line, complete or not,
// which is where a program reports its result. The zero value is ready to use.
type LastLine struct {
	line    []byte // the last complete line
	partial []byte // the incomplete line after it
	skip    bool   // the current line is too long
}

// Write implements io.Writer. It never fails.
func (l *LastLine) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		if !l.skip {
			l.partial = append(l.partial, part...)
		}
		if len(l.partial) > maxLine {
			l.partial, l.skip = nil, true
		}
		if part[len(part)-1] == '\n' {
			l.line = l.text()
			l.partial, l.skip = nil, false
		}
	}
	return len(p), nil
}

func (l *LastLine) text() []byte {
	if l.skip {
		return nil
	}
	if rest := bytes.TrimSpace(l.partial); len(rest) > 0 {
		return rest
	}
	return l.line
}

// Object returns the line parsed as a JSON object, or nil if it is not one.
func (l *LastLine) Object() map[string]any {
	var object map[string]any
	if line := l.text(); len(line) == 0 || events.DecodeJSON(bytes.ToValidUTF8(line, []byte("\uFFFD")), &object) != nil {
		return nil
	}
	return object
}
