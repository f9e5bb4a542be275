package service

import "sync"

// cache holds immutable values that are expensive to compute. It drops all entries
// when it exceeds its size limit.
type cache[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]V
	size    int
}

// get returns the value for a key and whether it is cached.
func (m *cache[K, V]) get(key K) (v V, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, known = m.entries[key]
	return v, known
}

// put stores a value of the given size. If the total would exceed maxSize, it clears
// the cache first.
func (m *cache[K, V]) put(key K, v V, size, maxSize int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.size += size; m.entries == nil || m.size > maxSize {
		m.entries, m.size = map[K]V{}, size
	}
	m.entries[key] = v
}
