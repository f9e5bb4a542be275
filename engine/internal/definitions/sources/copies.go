package sources

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
)

// isStaleCopy reports whether this engine's copy of a folder should be ignored:
// the engine found it when it started watching, and it has not changed since the
// active definitions were applied from another copy.
func (s *Sources) isStaleCopy(src *source, now *snapshot, first bool) bool {
	if first && !s.o.Alone && src.memory.Print != "" && now.fingerprint != src.memory.Print && !now.changed.After(time.UnixMilli(src.memory.At)) {
		src.stalePrint = now.fingerprint
		s.o.Log.Warn("this engine's copy of a definitions folder is older than the active definitions; ignoring it until it changes", "source", src.name)
	}
	if src.stalePrint != "" && now.fingerprint == src.stalePrint {
		return true
	}
	src.stalePrint = ""
	return false
}

// compareInterval is how often engines compare their folders with the active
// definitions. A difference is reported only when seen twice in a row, because a
// change takes time to reach all hosts.
const compareInterval = 15 * time.Second

// Compare reports folders whose local copies differ from the active definitions,
// regardless of which engine watches them. It runs until ctx is done.
func (s *Sources) Compare(ctx context.Context) {
	folders, inARow := map[string]*folder{}, map[string]int{}
	for _, src := range s.list {
		if f, ok := src.backend.(*folder); ok {
			folders[src.name] = newFolder(f.path)
		}
	}
	for len(folders) > 0 && repeat.Pause(ctx, compareInterval) {
		var told []string
		for _, name := range slices.Sorted(maps.Keys(folders)) {
			if inARow[name]++; !s.differs(ctx, name, folders[name]) {
				inARow[name] = 0
			}
			if inARow[name] > 1 {
				told = append(told, name)
			}
		}
		s.reportDiffering(told)
	}
}

func (s *Sources) differs(ctx context.Context, name string, f *folder) bool {
	files, problems, err := f.Read()
	if err != nil {
		return true
	}
	m, err := s.o.Store.Recall(ctx, name)
	return err == nil && m.Print != "" && m.Print != fingerprintOf(f.path, files, problems)
}

func (s *Sources) reportDiffering(differ []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range differ {
		if !slices.Contains(s.differ, name) {
			s.o.Log.Warn("this engine's copy of a definitions folder differs from the active definitions", "source", name)
		}
	}
	for _, name := range s.differ {
		if !slices.Contains(differ, name) {
			s.o.Log.Info("this engine's copy of a definitions folder matches the active definitions again", "source", name)
		}
	}
	s.differ = differ
}

// Differ returns the folders whose local copies differ from the active
// definitions.
func (s *Sources) Differ() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.differ
}
