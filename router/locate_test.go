package router

import (
	"reflect"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

func routingOf(m shardmap.Map) *routing {
	r := &routing{shardMap: m, shards: make(map[uint64]dataShard)}
	for _, p := range m {
		r.shards[p.Shard] = &remoteShard{id: p.Shard}
	}
	return r
}

var splitsToLocate = [][]byte{[]byte("\x00"), []byte("a"), []byte("a\x00"), []byte("b/"), []byte("\xff")}

// The shards check ownership by positions, so the router must agree with those at every boundary.
func TestLocateAgreesWithPositions(t *testing.T) {
	bounds := []string{"", "\x00", "\x00\x00", "\x01", "a", "a\x00", "a\x00\x00", "b", "b/", "b0", "\xff", "\xff\xff"}
	for n := range len(splitsToLocate) + 1 {
		r := routingOf(shardmap.FirstMap(splitsToLocate[:n]))
		for _, start := range bounds {
			at := keys.Positions(keys.Point([]byte(start)))
			if d, err := r.key([]byte(start)); err != nil || d.ShardID() != r.shardMap.Locate(at.Start, at.End)[0].Shard {
				t.Errorf("%d splits: the key %q is on %v: %v", n, start, d, err)
			}
			for _, end := range bounds {
				s := keys.Span{Start: []byte(start), End: []byte(end)}
				at := keys.Positions(s)
				if got, want := r.locate(s), r.shardMap.Locate(at.Start, at.End); !reflect.DeepEqual(got, want) {
					t.Errorf("%d splits: [%q, %q) touches %v, want %v", n, start, end, got, want)
				}
			}
		}
	}
}

func TestLookupsDoNotAllocate(t *testing.T) {
	r := routingOf(shardmap.FirstMap(splitsToLocate))
	key, end := []byte("b/x"), []byte("b/y")
	n := testing.AllocsPerRun(10, func() {
		_, _ = r.key(key)
		_, _ = r.span(keys.Span{Start: key, End: end})
		_, _ = r.lease(7)
	})
	if n != 0 {
		t.Errorf("%v allocations", n)
	}
}
