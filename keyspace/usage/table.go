// Package usage ranks prefixes and users by stored bytes and recent writes, in fixed memory.
//
// It must work in a full store, so it writes nothing. Clients choose how many names there are, so all counting uses fixed
// tables, whose sets are Space-Saving summaries. A name's figures start when it enters its set, so they are lower bounds
// after an eviction.
//
// The gateway counts each completed write by user, and by prefix for a key's first four segments. A segment ends with "/"
// or ":", or after 96 bytes. The counts stay in memory for a day. Bytes are those of the request, so they omit a value that
// ignore_value keeps. A range delete counts at its start key, and a failed comparison as one write without bytes.
//
// For sizes, the gateway has one replica of each shard, preferably the leader, scan its current keys, stored versions and
// journal. A node runs one scan at a time, which works for a quarter of the time and ends with its call. A scan pins
// nothing between its steps, so compaction proceeds, and the result is not a snapshot. In an idle store that has finished
// its physical compaction, live and historical bytes add up to the size that the quota limits.
//
// A suggested split key is the one that the shard's leader reports (docs/design/placement.md#split-keys). Without automatic
// sharding, a leader samples only a shard that takes a quarter of --split-load.
//
// A warning names each node whose writes are missing, and each shard that no replica has scanned in time.
//
// This package is not a public API.
package usage

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"slices"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// maxName is the length at which a segment or a user name is cut.
	maxName = 96
	// ways is the number of names in a set.
	ways = 16
	// countWeight is the weight of one write or version in bytes, so that many small ones also keep their name in a table.
	countWeight = 1024
)

var seed = maphash.MakeSeed()

// segment returns the start of a key, up to and including the first separator after its first byte.
func segment(key []byte) []byte {
	key = key[:min(len(key), maxName)]
	for i := 1; i < len(key); i++ {
		if key[i] == '/' || key[i] == ':' {
			return key[:i+1]
		}
	}
	return key
}

// idOf identifies a name under a parent. The empty prefix has the ID 0.
func idOf(parent uint64, name []byte) uint64 {
	return parent*0x9e3779b97f4a7c15 + maphash.Bytes(seed, name) + 1
}

// amount is a number of writes or versions, and their size.
type amount struct{ count, bytes int64 }

func (a *amount) add(b amount) { a.count, a.bytes = a.count+b.count, a.bytes+b.bytes }

// entry is the amount of a name since it entered its set.
type entry struct {
	amount

	parent uint64
	length int
	name   [maxName]byte
}

// set is a Space-Saving summary: a new name replaces the lightest one, and inherits its weight but not its amount.
type set struct {
	ids     [ways]uint64
	weights [ways]int64
	entries [ways]entry
}

// table keeps the heaviest names of a stream. It is not safe for concurrent use.
type table struct {
	sets  []set
	total amount
	// lossy is set once a name has been evicted.
	lossy bool
}

func newTable(names int) table { return table{sets: make([]set, names/ways)} }

// add counts an amount for a name, and returns the name's ID.
func (t *table) add(parent uint64, name []byte, a amount) uint64 {
	id := idOf(parent, name)
	s := &t.sets[id%uint64(len(t.sets))]
	i := slices.Index(s.ids[:], id)
	if i < 0 {
		i = slices.Index(s.weights[:], slices.Min(s.weights[:]))
		t.lossy = t.lossy || s.weights[i] > 0
		e := &s.entries[i]
		s.ids[i], e.parent, e.amount, e.length = id, parent, amount{}, copy(e.name[:], name)
	}
	s.weights[i] += a.count*countWeight + a.bytes
	s.entries[i].add(a)
	t.total.add(a)
	return id
}

// entries iterates over the entries in use.
func (t *table) entries(yield func(*entry) bool) {
	for i := range t.sets {
		for j := range ways {
			if e := &t.sets[i].entries[j]; e.count > 0 && !yield(e) {
				return
			}
		}
	}
}

func (t *table) reset() {
	clear(t.sets)
	t.total, t.lossy = amount{}, false
}

func (t *table) merge(from *table) {
	total := t.total
	for e := range from.entries {
		t.add(e.parent, e.name[:e.length], e.amount)
	}
	total.add(from.total)
	t.total, t.lossy = total, t.lossy || from.lossy
}

func (t *table) mergeRanking(from *latchkeyv1.UsageRanking) {
	total := t.total
	for _, row := range from.GetRows() {
		t.add(0, row.GetName(), amount{row.GetCount(), row.GetBytes()})
	}
	total.add(amount{from.GetCount(), from.GetBytes()})
	t.total, t.lossy = total, t.lossy || from.GetEstimated()
}

// under returns the names under a parent, unordered.
func (t *table) under(parent uint64) *latchkeyv1.UsageRanking {
	r := &latchkeyv1.UsageRanking{Estimated: t.lossy}
	for e := range t.entries {
		if e.parent == parent {
			r.Rows = append(r.Rows, &latchkeyv1.UsageRow{Name: bytes.Clone(e.name[:e.length]), Count: e.count, Bytes: e.bytes})
			r.Count, r.Bytes = r.Count+e.count, r.Bytes+e.bytes
		}
	}
	if parent == 0 { // such a table has no other parents, so the evicted names belong to this one
		r.Count, r.Bytes = t.total.count, t.total.bytes
	}
	return r
}

// top returns the heaviest names, each with a prefix.
func (t *table) top(prefix []byte, q Query) *latchkeyv1.UsageRanking {
	r := t.under(0)
	slices.SortFunc(r.Rows, func(a, b *latchkeyv1.UsageRow) int {
		first, second := cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Count, a.Count)
		if q.ByCount {
			first, second = second, first
		}
		return cmp.Or(first, second, bytes.Compare(a.Name, b.Name))
	})
	r.Rows = r.Rows[:min(len(r.Rows), q.Limit)]
	for _, row := range r.Rows {
		row.Name = slices.Concat(prefix, row.Name)
	}
	return r
}
