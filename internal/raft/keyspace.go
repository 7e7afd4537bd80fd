package raft

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// After a replica's prefix, a tag byte names the component that owns a key: mvcc 'a', 'h', 'k', 'm', 't'; lease 'l';
// system 's'; a data shard's descriptor 'b', reshard stage 'e', auth epoch barrier 'f' and transactions 'c'; delta 'd';
// this package 'x'.
const (
	// replicaTag opens the prefix of every replica's keys.
	replicaTag byte = 'r'
	// progressTag is the key of a replica's progress below its prefix.
	progressTag byte = 'x'

	// ownerTags lists all known tags, including progressTag.
	ownerTags = "abcdefhklmstx"
)

// checkTags returns an error if a replica has a key whose tag this version does not know.
func checkTags(r pebble.Reader, prefix []byte) (err error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: keys.PrefixEnd(prefix)})
	if err != nil {
		return fmt.Errorf("read state: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	return keys.CheckTags(it, prefix, ownerTags)
}

// Prefix returns the Pebble prefix of one replica's keys: replicaTag, then the shard ID and the replica ID as eight
// big-endian bytes each. The replica ID hides any keys that an earlier replica of the shard has left on this node.
func Prefix(shardID, replicaID uint64) []byte {
	p := make([]byte, 0, 17)
	p = append(p, replicaTag)
	p = binary.BigEndian.AppendUint64(p, shardID)
	return binary.BigEndian.AppendUint64(p, replicaID)
}

// ReplicasIn returns the replicas that have records in a state: replica IDs by shard ID.
func ReplicasIn(db pebble.Reader) (map[uint64]uint64, error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{replicaTag}, UpperBound: []byte{replicaTag + 1}})
	if err != nil {
		return nil, err
	}
	replicas, length := make(map[uint64]uint64), len(Prefix(0, 0))
	for ok := it.First(); ok && len(it.Key()) >= length; ok = it.SeekGE(keys.PrefixEnd(it.Key()[:length])) {
		replicas[binary.BigEndian.Uint64(it.Key()[1:])] = binary.BigEndian.Uint64(it.Key()[9:])
	}
	return replicas, it.Close()
}

// progress is a replica's applied position. It is written in the same Pebble batch as the entries' changes.
type progress struct {
	// index is the Raft index of the last entry that is part of the state.
	index uint64
	// term is the term of the last accepted begin entry.
	// Invariant: it only grows.
	term uint64
	// number is the number of the last accepted batch of that term.
	// Invariant: it only grows within a term and is 0 when the term begins.
	number uint64
}

func progressKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), progressTag)
}

func (p progress) encode() []byte {
	v := []byte{1}
	v = binary.BigEndian.AppendUint64(v, p.index)
	v = binary.BigEndian.AppendUint64(v, p.term)
	return binary.BigEndian.AppendUint64(v, p.number)
}

func decodeProgress(v []byte) (progress, error) {
	if len(v) != 25 || v[0] != 1 {
		return progress{}, fmt.Errorf("malformed progress record of %d bytes", len(v))
	}
	return progress{
		index:  binary.BigEndian.Uint64(v[1:]),
		term:   binary.BigEndian.Uint64(v[9:]),
		number: binary.BigEndian.Uint64(v[17:]),
	}, nil
}

// readProgress returns the zero progress for a replica that has none yet.
func readProgress(r pebble.Reader, prefix []byte) (progress, error) {
	v, closer, err := r.Get(progressKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return progress{}, nil
	}
	if err != nil {
		return progress{}, fmt.Errorf("read progress: %w", err)
	}
	p, err := decodeProgress(v)
	if cerr := closer.Close(); err == nil {
		err = cerr
	}
	return p, err
}
