package driver

import (
	"strings"
	"testing"
	"unicode/utf8"
)

type chunkReporter struct{ chunks []string }

func (*chunkReporter) Progress(string)      {}
func (*chunkReporter) Note(string)          {}
func (r *chunkReporter) Output(text string) { r.chunks = append(r.chunks, text) }

func TestOnceOutput_KeepsCharactersWhole(t *testing.T) {
	const text = "größe: 5 € 🙂\n"
	to := &chunkReporter{}
	out := &OnceOutput{To: to}
	for _, b := range []byte(text) {
		out.Write([]byte{b})
	}
	out.Close()
	for _, chunk := range to.chunks {
		if !utf8.ValidString(chunk) {
			t.Errorf("chunk %q is not valid UTF-8", chunk)
		}
	}
	if got := strings.Join(to.chunks, ""); got != text {
		t.Errorf("got %q, want %q", got, text)
	}
}

func TestOnceOutput_LimitKeepsLastLines(t *testing.T) {
	to := &chunkReporter{}
	out := &OnceOutput{To: to}
	line := []byte(strings.Repeat("x", 1023) + "\n")
	for range 2 * maxOnceOutput / len(line) {
		out.Write(line)
	}
	out.Write([]byte("deadlock\n"))
	out.Close()
	if got := strings.Join(to.chunks, ""); len(got) > maxOnceOutput+16<<10 || !strings.HasSuffix(got, "deadlock\n") {
		t.Errorf("got %d bytes that end with %q", len(got), got[len(got)-20:])
	}
}
