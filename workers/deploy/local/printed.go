package local

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/files"
)

const (
	firstOutput = 64 << 10  // bytes of what was printed before somebody asks
	mostOutput  = 256 << 10 // bytes of one answer
	outputPause = 200 * time.Millisecond
)

// Output gives what the instances of an environment have printed: the last of
// it, or what came after a cursor, for which it waits a while. ok is false where
// the environment is not here.
func (d *Driver) Output(q events.ReadDeployed) (out events.DeployedOutput, ok bool) {
	dir, err := existing(d.Dir(q.Environment))
	if err != nil || ownerOf(dir) != d.owner() {
		return out, false
	}
	for until := time.Now().Add(time.Duration(q.Wait) * time.Millisecond); ; time.Sleep(outputPause) {
		out = printed(dir, q.After)
		if len(out.Chunks) > 0 || !time.Now().Before(until) {
			return out, true
		}
	}
}

// printed reads the log files of dir from a cursor on: how far each was read.
func printed(dir, after string) events.DeployedOutput {
	read := map[string]int64{}
	first := json.Unmarshal([]byte(after), &read) != nil
	logs := files.Glob(filepath.Join(dir, logsDir), "*.log") // the names begin with the time
	if first {
		left := int64(firstOutput)
		for _, path := range slices.Backward(logs) {
			size := sizeOf(path)
			read[filepath.Base(path)] = max(0, size-left)
			left = max(0, left-size)
		}
	}
	next, most := map[string]int64{}, mostOutput
	var out events.DeployedOutput
	for _, path := range logs {
		name := filepath.Base(path)
		from := read[name]
		if from > sizeOf(path) { // it was full, and another one has begun
			text, _ := readFrom(path+".1", from, most)
			out.Chunks, most, from = add(out.Chunks, name, text), most-len(text), 0
		}
		text, err := readFrom(path, from, most)
		if err != nil {
			continue
		}
		out.Chunks, most = add(out.Chunks, name, text), most-len(text)
		next[name] = from + int64(len(text))
	}
	cursor, _ := json.Marshal(next) // texts and numbers always encode
	out.Next = string(cursor)
	return out
}

func add(list []events.DeployedChunk, name, text string) []events.DeployedChunk {
	if text == "" {
		return list
	}
	_, instance, _ := strings.Cut(strings.TrimSuffix(name, ".log"), "-")
	return append(list, events.DeployedChunk{Instance: instance, Text: text})
}

func sizeOf(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// readFrom reads at most so many bytes of a file.
func readFrom(path string, from int64, most int) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.NewSectionReader(f, from, int64(max(0, most))))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return string(text), err
}
