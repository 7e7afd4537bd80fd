package router

import (
	"bytes"
	"fmt"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// CrossShardError is ErrSeveralShards with the keys involved. A write returns it if cross-shard transactions are disabled.
type CrossShardError struct {
	// from and to are spans of the write on different shards. They are equal if one span crosses shards.
	from, to keys.Span
	// split is a split key between them.
	split []byte
}

// Error names the keys and the split key.
func (e *CrossShardError) Error() string { return ErrSeveralShards.Error() + ": " + e.Where() }

// Unwrap returns ErrSeveralShards.
func (*CrossShardError) Unwrap() error { return ErrSeveralShards }

// Where names two keys of the write and the split between them.
func (e *CrossShardError) Where() string {
	switch {
	case !bytes.Equal(e.from.Start, e.to.Start):
		return fmt.Sprintf("%s and %s are split at %s", quoted(e.from.Start), quoted(e.to.Start), quoted(e.split))
	case len(e.from.End) == 0:
		return fmt.Sprintf("the keys from %s on are split at %s", quoted(e.from.Start), quoted(e.split))
	default:
		return fmt.Sprintf("the keys from %s to %s are split at %s", quoted(e.from.Start), quoted(e.from.End), quoted(e.split))
	}
}

// maxShown bounds how much of a key an error shows.
const maxShown = 100

// quoted returns a key as errors show it.
func quoted(key []byte) string {
	if len(key) <= maxShown {
		return fmt.Sprintf("%q", key)
	}
	return fmt.Sprintf("%q…", key[:maxShown])
}

// crossShardError returns the error for a write whose spans a and b are on different shards. a equals b if one span crosses shards.
func (r *routing) crossShardError(a, b keys.Span) error {
	if bytes.Compare(a.Start, b.Start) > 0 {
		a, b = b, a
	}
	at := keys.Positions(keys.Span{Start: a.Start, End: b.End})
	if !bytes.Equal(a.Start, b.Start) {
		at.End = keys.Positions(keys.Point(b.Start)).End
	}
	pieces := r.shardMap.Locate(at.Start, at.End)
	if split := firstSplit(pieces); split != nil {
		return &CrossShardError{from: a, to: b, split: split}
	}
	return ErrSeveralShards // no split key lies between the spans
}

// firstSplit returns the first key that belongs to a different shard than pieces[0], or nil.
func firstSplit(pieces []shardmap.Span) []byte {
	for i, p := range pieces {
		if p.Shard != pieces[0].Shard {
			return keys.AtPosition(pieces[i].Start)
		}
	}
	return nil
}
