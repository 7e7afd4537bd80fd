package shard

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// The users and their rights are the system shard's, and requests are checked
// against them before they come here. The fence is what keeps a request out whose
// check is outdated by the time it applies: every data shard knows up to which
// epoch of the users' state requests must have been checked, and turns away what
// was checked earlier.
//
// A node uses a new state of the users only when all data shards are fenced at its
// epoch. So nobody can learn of a change, be it by a right gained or a refusal, and
// then see a request pass that the change forbids.

var (
	// ErrOutdated is returned for a command that was checked against an older state
	// of the users than the shard is fenced at. Nothing was applied; the sender may
	// check again and send a new command.
	ErrOutdated = errors.New("shard: checked against users that have changed since")
	// ErrForbidden is returned for a command on a lease with a key that the guard
	// does not let it write. Nothing was applied.
	ErrForbidden = errors.New("shard: lease has keys that must not be written")
)

// Fence says which commands a data shard takes from users.
type Fence struct {
	// Epoch is that of the users' state. It only grows.
	Epoch uint64
	// Closed is set while only commands with a guard of this epoch or a later one
	// are taken; otherwise all are.
	Closed bool
}

// Guard is what the sender of a command has checked, and what is left to check
// where it applies.
type Guard struct {
	// Epoch is that of the users' state that the request was checked against.
	Epoch uint64
	// Leases are those that the command uses, as far as it matters whose keys hang
	// on them: each must lie in Writable when the command applies.
	Leases   []int64
	Writable keys.Set
}

// fenced lists the kinds of commands that the fence is for. What carries another
// kind was not sent by a user, or needs no right to any key.
func fenced(k Kind) bool {
	return k == KindPut || k == KindDeleteRange || k == KindTxn || k == KindLock || k == KindLeaseRevoke || k == KindLeaseRevokeHere || k == kindAttached
}

const (
	// fenceTag is the key of a data shard's fence below its replica's prefix.
	fenceTag byte = 'f'
	// fenceVersion opens a fence. What a later form has stops this version.
	fenceVersion byte = 1
)

func fenceKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), fenceTag)
}

var errBadFence = errors.New("malformed fence")

// encodeFence encodes a fence, as it is in the record and in the command.
func encodeFence(f Fence) []byte {
	closed := byte(0)
	if f.Closed {
		closed = 1
	}
	return append(binary.AppendUvarint([]byte{fenceVersion}, f.Epoch), closed)
}

func decodeFence(v []byte) (Fence, error) {
	if len(v) == 0 {
		return Fence{}, errBadFence
	}
	// Data directory format 1 stored only the epoch and one byte, without a form.
	if _, n := binary.Uvarint(v); len(v) != n+1 {
		if v[0] != fenceVersion {
			return Fence{}, fmt.Errorf("fence of form %d: %w", v[0], keys.ErrNewer)
		}
		v = v[1:]
	}
	epoch, n := binary.Uvarint(v)
	if n <= 0 || len(v) != n+1 || v[n] > 1 {
		return Fence{}, errBadFence
	}
	return Fence{Epoch: epoch, Closed: v[n] == 1}, nil
}

// readFence returns the zero fence for a shard that never had one.
func readFence(r pebble.Reader, prefix []byte) (f Fence, err error) {
	v, closer, err := r.Get(fenceKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return Fence{}, nil
	}
	if err != nil {
		return Fence{}, fmt.Errorf("read fence: %w", err)
	}
	f, err = decodeFence(v)
	return f, errors.Join(err, closer.Close())
}

// appendGuard writes what goes before a guarded command's own kind and payload.
func appendGuard(dst []byte, g *Guard) []byte {
	dst = binary.AppendUvarint(dst, g.Epoch)
	dst = binary.AppendUvarint(dst, uint64(len(g.Leases)))
	if len(g.Leases) == 0 {
		return dst
	}
	for _, id := range g.Leases {
		dst = binary.AppendVarint(dst, id)
	}
	return keys.AppendSet(dst, g.Writable)
}

var errBadGuard = errors.New("malformed guarded command")

// cutGuard reads what appendGuard wrote and returns what follows.
func cutGuard(src []byte) (g Guard, rest []byte, err error) {
	if g, rest, err = cutGuardLeases(src, nil); len(g.Leases) > 0 {
		g.Writable, rest, err = keys.CutSet(rest)
	}
	return g, rest, err
}

// guardReader reads the guards of consecutive commands, which often come from one user and have the same writable keys.
type guardReader struct {
	leases []int64
	// writable is the last set that was read, and encoded is a copy of its encoding.
	writable keys.Set
	encoded  []byte
}

// cut is cutGuard, but the guard is valid only until the next call.
func (r *guardReader) cut(src []byte) (Guard, []byte, error) {
	g, src, err := cutGuardLeases(src, r.leases[:0])
	if len(g.Leases) == 0 {
		return g, src, err
	}
	// The encoding of a set is never a prefix of that of another.
	if len(r.encoded) == 0 || !bytes.HasPrefix(src, r.encoded) {
		set, rest, err := keys.CutSet(src)
		if err != nil {
			return Guard{}, nil, err
		}
		r.writable, r.encoded = set, append(r.encoded[:0], src[:len(src)-len(rest)]...)
	}
	r.leases, g.Writable = g.Leases, r.writable
	return g, src[len(r.encoded):], nil
}

// cutGuardLeases reads a guard up to its writable keys, which follow if it has leases. It appends those to leases.
func cutGuardLeases(src []byte, leases []int64) (g Guard, rest []byte, err error) {
	var n int
	if g.Epoch, n = binary.Uvarint(src); n <= 0 {
		return Guard{}, nil, errBadGuard
	}
	src = src[n:]
	count, n := binary.Uvarint(src)
	if n <= 0 || count > uint64(len(src)) {
		return Guard{}, nil, errBadGuard
	}
	src = src[n:]
	g.Leases = leases
	for range count {
		id, n := binary.Varint(src)
		if n <= 0 {
			return Guard{}, nil, errBadGuard
		}
		g.Leases = append(g.Leases, id)
		src = src[n:]
	}
	return g, src, nil
}

// Fence returns the fence that this replica has applied. Whoever has read the
// shard's state before finds here at least the fence that state was under.
func (d *Data) Fence() Fence { return *d.fence.Load() }

// checkEpoch returns ErrOutdated if the request was authorized before the epoch of a closed barrier. A serving
// leader has every barrier that was acknowledged, even if the request's gateway lags.
func (d *Data) checkEpoch(epoch contract.AuthEpoch) error {
	if f := d.Fence(); f.Closed && uint64(epoch) < f.Epoch {
		return ErrOutdated
	}
	return nil
}

// Raise fences the shard, unless it is fenced at a later epoch already. A replica that
// has applied the entry at index knows of it. Errors are those of Replica.Propose.
func (d *Data) Raise(ctx context.Context, f Fence) (index uint64, err error) {
	if _, err := d.replica.Propose(ctx, raft.Kind(kindFence), encodeFence(f)); err != nil {
		return 0, err
	}
	return d.replica.Applied(), nil
}

// guarded puts a guard, if there is one, before a command.
func guarded(g *Guard, kind Kind, payload []byte) (Kind, []byte) {
	if g == nil {
		return kind, payload
	}
	var buf [128]byte
	return kindGuarded, slices.Concat(appendGuard(buf[:0], g), []byte{byte(kind)}, payload)
}

// EveryKey reports whether ok holds for every key of a lease, as this replica has
// applied them: behind a Confirm those are all that were attached before. ok must not call
// the shard.
func (d *Data) EveryKey(id int64, ok func(key []byte) bool) (every bool) {
	return d.EveryKeyExcept(id, nil, ok)
}

// EveryKeyExcept is EveryKey for the keys outside a set.
func (d *Data) EveryKeyExcept(id int64, except keys.Set, ok func(key []byte) bool) (every bool) {
	// While a snapshot takes the place of the state, the leases are there before their keys.
	d.reloading.RLock()
	defer d.reloading.RUnlock()
	return d.leases.EveryExcept(id, except, ok)
}
