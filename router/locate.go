package router

import (
	"errors"
	"fmt"
	"sort"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// Lookups in the shard map. Every request makes several, so they do not allocate.

// spanOf returns the index of the piece that has a key, or -1 if there is none.
func (r *routing) spanOf(key []byte) int {
	return sort.Search(len(r.shardMap), func(i int) bool { return keys.ComparePosition(r.shardMap[i].Start, key) > 0 }) - 1
}

// locate returns the pieces that a span of keys touches. An empty span touches the piece of its start key.
func (r *routing) locate(s keys.Span) []shardmap.Span {
	first := r.spanOf(s.Start)
	if first < 0 {
		return nil
	}
	last := first + 1
	for last < len(r.shardMap) && (s.Unbounded() || keys.ComparePosition(r.shardMap[last].Start, s.End) < 0) {
		last++
	}
	return r.shardMap[first:last]
}

// key returns the shard that owns a key.
func (r *routing) key(key []byte) (dataShard, error) {
	i := r.spanOf(key)
	if i < 0 {
		return nil, errUnplaced
	}
	return r.only(r.shardMap[i : i+1])
}

// span returns the shard that owns all keys of s, or ErrSeveralShards. An empty span goes to the owner of its start key.
func (r *routing) span(s keys.Span) (dataShard, error) {
	if d := r.sole(); d != nil {
		return d, nil
	}
	d, err := r.only(r.locate(s))
	if errors.Is(err, ErrSeveralShards) {
		err = r.crossShardError(s, s)
	}
	return d, err
}

// lease returns the owning shard of a lease.
func (r *routing) lease(id int64) (dataShard, error) {
	at := keys.LeasePositions(id)
	return r.only(r.shardMap.Locate(at.Start, at.End))
}

func (r *routing) only(pieces []shardmap.Span) (dataShard, error) {
	if len(pieces) == 0 {
		return nil, errUnplaced
	}
	for _, p := range pieces[1:] {
		if p.Shard != pieces[0].Shard {
			return nil, ErrSeveralShards
		}
	}
	d := r.shards[pieces[0].Shard]
	if d == nil {
		return nil, fmt.Errorf("%w: shard %d", errUnplaced, pieces[0].Shard)
	}
	return d, nil
}

// sole returns the shard of an unsplit keyspace, or nil.
func (r *routing) sole() dataShard {
	if len(r.shardMap) != 1 {
		return nil
	}
	return r.shards[r.shardMap[0].Shard]
}

// whole returns the shard that owns the whole keyspace.
func (r *routing) whole() (dataShard, error) { return r.only(r.shardMap) }
