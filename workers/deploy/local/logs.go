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
	initialOutputBytes = 64 << 10  // earlier output included in the first response
	maxOutputBytes     = 256 << 10 // per response
	outputPollInterval = 200 * time.Millisecond
)

// Output returns the output of an environment's instances: the most recent part, or
// what follows a cursor. It waits up to q.Wait for output. ok is false if the
// environment is not on this host.
func (d *Driver) Output(q events.ReadDeployed) (out events.DeployedOutput, ok bool) {
	dir, err := canonicalDir(d.Dir(q.Environment))
	if err != nil || ownerOf(dir) != d.owner() {
		return out, false
	}
	for until := time.Now().Add(time.Duration(q.Wait) * time.Millisecond); ; time.Sleep(outputPollInterval) {
		out = readLogs(dir, q.After)
		if len(out.Chunks) > 0 || !time.Now().Before(until) {
			return out, true
		}
	}
}

// readLogs reads the log files of dir from a cursor, which holds an offset for each
// file.
func readLogs(dir, after string) events.DeployedOutput {
	read := map[string]int64{}
	first := json.Unmarshal([]byte(after), &read) != nil
	logs := files.Glob(filepath.Join(dir, logsDir), "*.log") // the names begin with the time
	if first {
		left := int64(initialOutputBytes)
		for _, path := range slices.Backward(logs) {
			size := sizeOf(path)
			read[filepath.Base(path)] = max(0, size-left)
			left = max(0, left-size)
		}
	}
	next, limit := map[string]int64{}, maxOutputBytes
	var out events.DeployedOutput
	for _, path := range logs {
		name := filepath.Base(path)
		from := read[name]
		if from > sizeOf(path) { // the file was rotated
			text, _ := readFrom(path+".1", from, limit)
			out.Chunks, limit, from = appendChunk(out.Chunks, name, text), limit-len(text), 0
		}
		text, err := readFrom(path, from, limit)
		if err != nil {
			continue
		}
		out.Chunks, limit = appendChunk(out.Chunks, name, text), limit-len(text)
		next[name] = from + int64(len(text))
	}
	cursor, _ := json.Marshal(next) // strings and numbers always encode
	out.Next = string(cursor)
	return out
}

func appendChunk(list []events.DeployedChunk, name, text string) []events.DeployedChunk {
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

// readFrom reads up to limit bytes of a file, starting at offset from.
func readFrom(path string, from int64, limit int) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.NewSectionReader(f, from, int64(max(0, limit))))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return string(text), err
}
