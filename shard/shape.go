package shard

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// Shape is the shard descriptor: the positions that a data shard owns, and the source of its revisions.
type Shape struct {
	// Ordered is set, permanently, once revisions come from the oracle. Until then the shard is the only data shard and
	// counts its own.
	Ordered bool
	// Owned has the shard map positions of the shard's keys and leases. It is empty before the initial descriptor.
	Owned keys.Set
}

// HasShape reports whether the shard has received its initial descriptor.
func (s *Shape) HasShape() bool { return len(s.Owned) > 0 }

const (
	// shapeTag is the Pebble key of the descriptor, after the replica's prefix.
	shapeTag byte = 'b'
	// shapeVersion is the first byte of an encoded Shape. An unknown version stops the node.
	shapeVersion byte = 1
)

func shapeKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), shapeTag)
}

var errBadShape = errors.New("malformed shape")

// appendShape encodes a descriptor for both Pebble and the log.
func appendShape(dst []byte, s Shape) []byte {
	ordered := byte(0)
	if s.Ordered {
		ordered = 1
	}
	return keys.AppendSet(append(dst, shapeVersion, ordered), s.Owned)
}

func decodeShape(v []byte) (Shape, error) {
	if len(v) > 0 && v[0] != shapeVersion {
		return Shape{}, fmt.Errorf("shape of form %d: %w", v[0], keys.ErrNewer)
	}
	if len(v) < 2 || v[1] > 1 {
		return Shape{}, errBadShape
	}
	owned, rest, err := keys.CutSet(v[2:])
	if err != nil || len(rest) != 0 {
		return Shape{}, errBadShape
	}
	return Shape{Ordered: v[1] == 1, Owned: owned}, nil
}

// readShape loads the descriptor, which is zero if the shard has none.
func readShape(r pebble.Reader, prefix []byte) (s Shape, err error) {
	v, closer, err := r.Get(shapeKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return Shape{}, nil
	}
	if err != nil {
		return Shape{}, fmt.Errorf("read shape: %w", err)
	}
	s, err = decodeShape(v)
	return s, errors.Join(err, closer.Close())
}

// Shape returns the descriptor that this replica has applied. The caller must not modify it.
func (d *Data) Shape() *Shape { return d.shape.Load() }

// GiveShape sets the shard's initial descriptor, unless it has one. Errors are those of Replica.Propose.
func (d *Data) GiveShape(ctx context.Context, s Shape) error {
	_, err := d.replica.Propose(ctx, raft.Kind(kindFirstShape), appendShape(nil, s))
	return err
}

// Past holds a shard's revisions at the moment it becomes ordered.
type Past struct {
	// Rev is the current revision. Compacted is the compaction revision, or -1 if there is none.
	Rev, Compacted int64
}

// Order switches the shard to revisions from the oracle, and returns its revisions so far. A repeated call may return
// higher ones. Errors are those of Replica.Propose.
func (d *Data) Order(ctx context.Context) (Past, error) {
	result, err := d.replica.Propose(ctx, raft.Kind(kindOrder), nil)
	past, _ := result.(Past)
	return past, err
}
