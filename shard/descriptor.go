package shard

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// Descriptor is the shard descriptor: the positions that a data shard owns, and the source of its revisions.
type Descriptor struct {
	// Ordered is set, permanently, once revisions come from the oracle. Until then the shard is the only data shard and
	// counts its own.
	Ordered bool
	// Owned has the shard map positions of the shard's keys and leases. It is empty before the initial descriptor.
	Owned keys.Set
}

// HasDescriptor reports whether the shard has received its initial descriptor.
func (s *Descriptor) HasDescriptor() bool { return len(s.Owned) > 0 }

const (
	// descriptorTag is the Pebble key of the descriptor, after the replica's prefix.
	descriptorTag byte = 'b'
	// descriptorVersion is the first byte of an encoded Descriptor. An unknown version stops the node.
	descriptorVersion byte = 1
)

func descriptorKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), descriptorTag)
}

var errBadDescriptor = errors.New("malformed descriptor")

// appendDescriptor encodes a descriptor for both Pebble and the log.
func appendDescriptor(dst []byte, s Descriptor) []byte {
	ordered := byte(0)
	if s.Ordered {
		ordered = 1
	}
	return keys.AppendSet(append(dst, descriptorVersion, ordered), s.Owned)
}

func decodeDescriptor(v []byte) (Descriptor, error) {
	if len(v) > 0 && v[0] != descriptorVersion {
		return Descriptor{}, fmt.Errorf("descriptor of form %d: %w", v[0], keys.ErrNewer)
	}
	if len(v) < 2 || v[1] > 1 {
		return Descriptor{}, errBadDescriptor
	}
	owned, rest, err := keys.CutSet(v[2:])
	if err != nil || len(rest) != 0 {
		return Descriptor{}, errBadDescriptor
	}
	return Descriptor{Ordered: v[1] == 1, Owned: owned}, nil
}

// readDescriptor loads the descriptor, which is zero if the shard has none.
func readDescriptor(r pebble.Reader, prefix []byte) (s Descriptor, err error) {
	v, closer, err := r.Get(descriptorKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return Descriptor{}, nil
	}
	if err != nil {
		return Descriptor{}, fmt.Errorf("read descriptor: %w", err)
	}
	s, err = decodeDescriptor(v)
	return s, errors.Join(err, closer.Close())
}

// Descriptor returns the descriptor that this replica has applied. The caller must not modify it.
func (d *Data) Descriptor() *Descriptor { return d.descriptor.Load() }

// GiveDescriptor sets the shard's initial descriptor, unless it has one. Errors are those of Replica.Propose.
func (d *Data) GiveDescriptor(ctx context.Context, s Descriptor) error {
	_, err := d.replica.Propose(ctx, raft.Kind(kindFirstDescriptor), appendDescriptor(nil, s))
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
