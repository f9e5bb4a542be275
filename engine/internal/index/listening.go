package index

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/workflows"
)

// listeners tracks which runs listen for which event types. It is derived from run
// records and rebuilt at startup.
type listeners struct {
	mu        sync.Mutex
	patterns  map[string][]string        // by run
	listening map[string]map[string]bool // runs by pattern; definitions have few patterns
}

func newListeners() *listeners {
	return &listeners{patterns: map[string][]string{}, listening: map[string]map[string]bool{}}
}

// set replaces what a run listens for.
func (l *listeners) set(run string, patterns []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.Equal(l.patterns[run], patterns) {
		return
	}
	for _, p := range l.patterns[run] {
		if delete(l.listening[p], run); len(l.listening[p]) == 0 {
			delete(l.listening, p)
		}
	}
	if l.patterns[run] = patterns; len(patterns) == 0 {
		delete(l.patterns, run)
	}
	for _, p := range patterns {
		if l.listening[p] == nil {
			l.listening[p] = map[string]bool{}
		}
		l.listening[p][run] = true
	}
}

// matching returns the sorted IDs of the runs that listen for event, a CloudEvent
// in JSON. The result is never nil.
func (l *listeners) matching(event []byte) []string {
	var head struct {
		Type string `json:"type"`
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.patterns) == 0 || json.Unmarshal(event, &head) != nil {
		return []string{}
	}
	found := map[string]bool{}
	for pattern, runs := range l.listening {
		if workflows.Match(pattern, head.Type) {
			maps.Copy(found, runs)
		}
	}
	return append([]string{}, slices.Sorted(maps.Keys(found))...)
}
