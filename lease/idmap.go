package lease

import (
	"hash/maphash"
	"iter"
)

const (
	// chunkLen is the number of items per allocation. Growth never copies more than one chunk.
	chunkLen = 1024
	// minSlots is the smallest size of an index.
	minSlots = 8
)

// idMap maps lease IDs to values in less than half the memory of a Go map of pointers. Items are stored
// densely, and an open-addressing index holds their positions. If V has no pointers, the garbage collector
// scans neither. Both shrink as items are removed. The zero value is an empty map.
//
// A pointer to a value is valid until the next put or remove.
type idMap[V any] struct {
	// chunks hold the items at positions 0 to n-1. One empty chunk may follow them.
	chunks [][]item[V]
	n      uint32
	// slots is the index, with linear probing. A slot holds a position plus one, or 0 if it is free.
	//
	// Invariant: its length is 0 or a power of two, and at least a third of the slots are free.
	slots []uint32
	// seed keeps clients from choosing IDs that collide. It does not affect the order of the items.
	seed maphash.Seed
}

type item[V any] struct {
	id    int64
	value V
}

func (m *idMap[V]) len() int { return int(m.n) }

// at returns the item at a position below len.
func (m *idMap[V]) at(pos uint32) *item[V] { return &m.chunks[pos/chunkLen][pos%chunkLen] }

// find returns the position of id.
func (m *idMap[V]) find(id int64) (pos uint32, ok bool) {
	if m.n == 0 {
		return 0, false
	}
	stored := m.slots[m.slot(id)]
	return stored - 1, stored != 0
}

// get returns the value of id, or nil.
func (m *idMap[V]) get(id int64) *V {
	if pos, ok := m.find(id); ok {
		return &m.at(pos).value
	}
	return nil
}

// put returns the value of id. A missing one is added as the zero value, at the last position.
func (m *idMap[V]) put(id int64) *V {
	if v := m.get(id); v != nil {
		return v
	}
	m.reserve(m.len() + 1)
	last := int(m.n / chunkLen)
	if last == len(m.chunks) {
		// The first chunk starts empty, so that a shard with few leases stays small.
		m.chunks = append(m.chunks, make([]item[V], 0, min(last, 1)*chunkLen))
	}
	m.chunks[last] = append(m.chunks[last], item[V]{id: id})
	m.n++
	m.slots[m.slot(id)] = m.n
	return &m.at(m.n - 1).value
}

// reserve grows the index for count items.
func (m *idMap[V]) reserve(count int) {
	size := len(m.slots)
	for 3*count > 2*size {
		size = max(minSlots, 2*size)
	}
	if size > len(m.slots) {
		m.reindex(size)
	}
}

// remove deletes id if it is present. The last item moves to its position.
func (m *idMap[V]) remove(id int64) {
	pos, ok := m.find(id)
	if !ok {
		return
	}
	m.free(m.slot(id))
	m.n--
	last := m.at(m.n)
	if pos != m.n {
		m.slots[m.slot(last.id)] = pos + 1
		*m.at(pos) = *last
	}
	*last = item[V]{}
	chunk := int(m.n / chunkLen)
	m.chunks[chunk] = m.chunks[chunk][:m.n%chunkLen]
	// The empty chunk stays for a while, so that a size near a chunk's end does not allocate over and over.
	if m.n%chunkLen < chunkLen/2 {
		clear(m.chunks[chunk+1:])
		m.chunks = m.chunks[:chunk+1]
	}
	if len(m.slots) > minSlots && 8*m.len() < len(m.slots) {
		m.reindex(len(m.slots) / 2)
	}
}

// all yields the items by position. The map must not change meanwhile.
func (m *idMap[V]) all() iter.Seq2[int64, *V] {
	return func(yield func(int64, *V) bool) {
		for pos := range m.n {
			if it := m.at(pos); !yield(it.id, &it.value) {
				return
			}
		}
	}
}

// startSlot returns the slot at which the search for id starts.
func (m *idMap[V]) startSlot(id int64) int {
	return int(maphash.Comparable(m.seed, id) & uint64(len(m.slots)-1))
}

// slot returns the slot of id, or the free slot that it would take.
func (m *idMap[V]) slot(id int64) int {
	i := m.startSlot(id)
	for m.slots[i] != 0 && m.at(m.slots[i]-1).id != id {
		i = (i + 1) & (len(m.slots) - 1)
	}
	return i
}

// free empties a slot, and shifts back the following ones that a search would no longer reach.
func (m *idMap[V]) free(hole int) {
	mask := len(m.slots) - 1
	for i := (hole + 1) & mask; m.slots[i] != 0; i = (i + 1) & mask {
		if start := m.startSlot(m.at(m.slots[i] - 1).id); (i-start)&mask >= (i-hole)&mask {
			m.slots[hole], hole = m.slots[i], i
		}
	}
	m.slots[hole] = 0
}

// reindex rebuilds the index with the given number of slots.
func (m *idMap[V]) reindex(size int) {
	m.slots, m.seed = make([]uint32, size), maphash.MakeSeed()
	for pos := range m.n {
		i := m.startSlot(m.at(pos).id)
		for m.slots[i] != 0 {
			i = (i + 1) & (size - 1)
		}
		m.slots[i] = pos + 1
	}
}
