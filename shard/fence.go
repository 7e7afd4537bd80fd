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
	"github.com/latchkey-db/latchkey/internal/raft"
)

// Users and permissions live in the system shard, and the gateway authorizes each request against them. The auth epoch
// barrier (Fence) rejects a request whose authorization is outdated by the time it applies: each data shard stores the
// lowest auth epoch that it accepts.
//
// A node uses a new auth state only after all data shards have raised their barriers to its epoch. So no client can
// observe an auth change, through a new permission or a denial, and then see a request succeed that the change forbids.

var (
	// ErrOutdated is returned for a command that was authorized at an epoch below the shard's auth epoch barrier. Nothing
	// was applied. The sender may authorize the request again and send a new command.
	ErrOutdated = errors.New("shard: checked against users that have changed since")
	// ErrForbidden is returned for a command on a lease that has a key outside Guard.Writable. Nothing was applied.
	ErrForbidden = errors.New("shard: lease has keys that must not be written")
)

// Fence is the auth epoch barrier: the lowest auth epoch at which a data shard accepts users' writes.
type Fence struct {
	// Epoch counts the auth changes after which requests must be authorized again. It never decreases.
	Epoch uint64
	// Closed is set if the barrier is enforced: a user's write then needs a Guard with at least Epoch. If unset, all writes pass.
	Closed bool
}

// Guard is a command's authorization precondition, which the gateway builds and apply checks.
type Guard struct {
	// Epoch is the auth epoch at which the request was authorized.
	Epoch uint64
	// Leases lists the command's leases that need a permission check: all their keys must be in Writable at apply.
	Leases   []int64
	Writable keys.Set
}

// fenced reports whether the auth epoch barrier covers a kind of command. Transaction steps have their own check
// (dataRun.checked). The other kinds are internal or need no key permissions.
func fenced(k Kind) bool {
	return k == KindPut || k == KindDeleteRange || k == KindTxn || k == KindLock || k == KindLeaseRevoke || k == KindLeaseRevokeHere || k == kindAttached
}

const (
	// fenceTag is the Pebble key of the auth epoch barrier, after the replica's prefix.
	fenceTag byte = 'f'
	// fenceVersion is the first byte of an encoded Fence. An unknown version stops the node.
	fenceVersion byte = 1
)

func fenceKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), fenceTag)
}

var errBadFence = errors.New("malformed fence")

// encodeFence encodes a Fence for both Pebble and the log.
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
	// Data directory format 1 stored only the epoch and one byte, without a version.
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

// readFence loads the auth epoch barrier, which is zero if it was never raised.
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

// appendGuard encodes the header of a kindGuarded command. The inner command's kind and payload follow it.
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

// cutGuard decodes the output of appendGuard, and returns the remaining bytes.
func cutGuard(src []byte) (g Guard, rest []byte, err error) {
	if g, rest, err = cutGuardLeases(src, nil); len(g.Leases) > 0 {
		g.Writable, rest, err = keys.CutSet(rest)
	}
	return g, rest, err
}

// guardReader reads the guards of consecutive commands, which often come from one user and have the same writable keys.
type guardReader struct {
	leases []int64
	// writable caches the last decoded Guard.Writable. encoded is a copy of the bytes from which it was decoded.
	writable keys.Set
	encoded  []byte
}

// cut decodes a Guard and returns the remaining bytes. It reuses memory, so the Guard is valid only until the next call.
func (r *guardReader) cut(src []byte) (Guard, []byte, error) {
	g, src, err := cutGuardLeases(src, r.leases[:0])
	if len(g.Leases) == 0 {
		return g, src, err
	}
	// Decode the key set only if it differs from the cached one. Encodings are prefix-free, so a prefix match means equality.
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

// cutGuardLeases decodes a Guard's epoch and appends its lease IDs to leases. If it has any, Writable follows in rest.
func cutGuardLeases(src []byte, leases []int64) (g Guard, rest []byte, err error) {
	var n int
	g.Epoch, n = binary.Uvarint(src)
	if n <= 0 {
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

// Fence returns this replica's auth epoch barrier. It is at least as new as any state of the shard that the caller has
// already read.
func (d *Data) Fence() Fence { return *d.fence.Load() }

// checkEpoch returns ErrOutdated if the auth epoch barrier is enforced and epoch is below it. This catches a gateway
// with stale permissions, because a serving leader has applied every acknowledged barrier.
func (d *Data) checkEpoch(epoch AuthEpoch) error {
	if f := d.Fence(); f.Closed && uint64(epoch) < f.Epoch {
		return ErrOutdated
	}
	return nil
}

// Raise raises the auth epoch barrier, unless it is already that high. A replica that has applied the returned index
// has the barrier. Errors are those of Replica.Propose.
func (d *Data) Raise(ctx context.Context, f Fence) (index uint64, err error) {
	if _, err := d.replica.Propose(ctx, raft.Kind(kindFence), encodeFence(f)); err != nil {
		return 0, err
	}
	return d.replica.Applied(), nil
}

// guarded wraps a command with g, unless g is nil.
func guarded(g *Guard, kind Kind, payload []byte) (Kind, []byte) {
	if g == nil {
		return kind, payload
	}
	var buf [128]byte
	return kindGuarded, slices.Concat(appendGuard(buf[:0], g), []byte{byte(kind)}, payload)
}

// EveryKey reports whether ok is true for every key attached to a lease on this replica. After Confirm, that covers all
// earlier attachments. ok must not call the shard.
func (d *Data) EveryKey(id int64, ok func(key []byte) bool) (every bool) {
	return d.EveryKeyExcept(id, nil, ok)
}

// EveryKeyExcept reports whether ok is true for every local key of a lease, skipping the keys in except. See EveryKey.
func (d *Data) EveryKeyExcept(id int64, except keys.Set, ok func(key []byte) bool) (every bool) {
	// Wait for any snapshot load, during which leases briefly appear to have no keys.
	d.reloading.RLock()
	defer d.reloading.RUnlock()
	return d.leases.EveryExcept(id, except, ok)
}
