package values

import "weak"

// WeakMap stores a V for each Identity, without keeping the data alive. The zero value is an empty map.
type WeakMap[V any] struct{ entries map[weakKey]weakEntry[V] }

type weakKey struct {
	address uintptr
	length  int
}

type weakEntry[V any] struct {
	data  weak.Pointer[byte] // nil once the data is freed, after which other data may have the same address
	value V
}

func (id Identity) weakKey() weakKey { return weakKey{uintptr(id.Address), id.length} }

// Get returns the value for id, or the zero V.
func (m *WeakMap[V]) Get(id Identity) (v V) {
	if e, has := m.entries[id.weakKey()]; has && e.data.Value() != nil {
		return e.value
	}
	return v
}

func (m *WeakMap[V]) Put(id Identity, v V) {
	if m.entries == nil {
		m.entries = map[weakKey]weakEntry[V]{}
	}
	m.entries[id.weakKey()] = weakEntry[V]{weak.Make((*byte)(id.Address)), v}
}

func (m *WeakMap[V]) Delete(id Identity) { delete(m.entries, id.weakKey()) }
