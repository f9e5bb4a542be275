package broker

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// When a stream has an index, the server trusts the message headers and counts up to
// each sequence one by one, so a flipped bit in a header makes it loop practically
// forever. Without the index, it verifies every message and truncates the file at the
// damage.

// maxSequenceGap is the largest plausible gap between consecutive sequences in a file,
// no matter how many messages were removed between them.
const maxSequenceGap = 1 << 26

// removeCorruptIndexes removes the index of each stream whose newest file contains an
// impossible sequence.
func (b *Broker) removeCorruptIndexes() {
	streams, _ := fs.Glob(os.DirFS(b.opts.Dir), "jetstream/*/streams/*/msgs") // the pattern is valid
	for _, stream := range streams {
		dir := filepath.Join(b.opts.Dir, stream)
		path := newestFile(dir)
		err := checkSequences(path)
		if err == nil {
			continue
		}
		index := filepath.Join(dir, "index.db")
		if removeErr := os.Remove(index); removeErr != nil {
			if !errors.Is(removeErr, fs.ErrNotExist) {
				b.log.Error("a store file is damaged, and its index could not be removed", "file", path, "damage", err, "error", removeErr)
			}
			continue // the server verifies every message of a stream that has no index
		}
		b.log.Error("a store file is damaged; the server keeps the data that precedes the damage", "file", path, "damage", err)
	}
}

// newestFile returns the most recently written message file in dir. The server reads no
// other file at startup, and the journal's older files are compressed and have their
// own checksums.
func newestFile(dir string) (path string) {
	files, _ := fs.Glob(os.DirFS(dir), "*.blk")
	highest := -1
	for _, f := range files {
		n, err := strconv.Atoi(strings.TrimSuffix(f, ".blk"))
		if err == nil && n > highest {
			highest, path = n, filepath.Join(dir, f)
		}
	}
	return path
}

// checkSequences walks the message headers in a file and returns an error if the
// sequence jumps by more than maxSequenceGap.
func checkSequences(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return nil // the server reports an unreadable file itself
	}
	defer f.Close()
	const header = 22
	var h [header]byte
	last := uint64(0)
	r := bufio.NewReaderSize(f, 256<<10)
	for at := int64(0); ; {
		if _, err := io.ReadFull(r, h[:]); err != nil || at == 0 && strings.HasPrefix(string(h[:]), "cmp") {
			return nil // the server itself detects a partially written last message
		}
		size := int64(binary.LittleEndian.Uint32(h[:]) &^ (1 << 31))
		seq := binary.LittleEndian.Uint64(h[4:])
		const removed, tombstone = 1 << 63, 1 << 62
		if size < header {
			return nil // the server itself detects an invalid message size
		}
		if seq &^= removed; seq&tombstone == 0 && seq > 0 {
			if last > 0 && seq > last+maxSequenceGap {
				return fmt.Errorf("at byte %d, sequence %d follows sequence %d", at, seq, last)
			}
			last = max(last, seq)
		}
		if _, err := r.Discard(int(size - header)); err != nil {
			return nil
		}
		at += size
	}
}
