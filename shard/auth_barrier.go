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
// barrier (AuthBarrier) rejects a request whose authorization is outdated by the time it applies: each data shard stores the
// lowest auth epoch that it accepts.
//
// A node uses a new auth state only after all data shards have raised their barriers to its epoch. So no client can
// observe an auth change, through a new permission or a denial, and then see a request succeed that the change forbids.

var (
	// ErrOutdated is returned for a command that was authorized at an epoch below the shard's auth epoch barrier. Nothing
	// was applied. The sender may authorize the request again and send a new command.
	ErrOutdated = errors.New("shard: checked against users that have changed since")
	// ErrForbidden is returned for a command on a lease that has a key outside Precondition.Writable. Nothing was applied.
	ErrForbidden = errors.New("shard: lease has keys that must not be written")
)

// AuthBarrier is the auth epoch barrier: the lowest auth epoch at which a data shard accepts users' writes.
type AuthBarrier struct {
	// Epoch counts the auth changes after which requests must be authorized again. It never decreases.
	Epoch uint64
	// Closed is set if the barrier is enforced: a user's write then needs a Precondition with at least Epoch. If unset, all writes pass.
	Closed bool
}

// Precondition is a command's authorization precondition, which the gateway builds and apply checks.
type Precondition struct {
	// Epoch is the auth epoch at which the request was authorized.
	Epoch uint64
	// Leases lists the command's leases that need a permission check: all their keys must be in Writable at apply.
	Leases   []int64
	Writable keys.Set
}

// needsAuthBarrier reports whether the auth epoch barrier covers a kind of command. Transaction steps have their own check
// (dataRun.checked). The other kinds are internal or need no key permissions.
func needsAuthBarrier(k Kind) bool {
	return k == KindPut || k == KindDeleteRange || k == KindTxn || k == KindLock || k == KindLeaseRevoke || k == KindLeaseRevokeHere || k == kindAttached
}

const (
	// authBarrierTag is the Pebble key of the auth epoch barrier, after the replica's prefix.
	authBarrierTag byte = 'f'
	// authBarrierVersion is the first byte of an encoded AuthBarrier. An unknown version stops the node.
	authBarrierVersion byte = 1
)

func authBarrierKey(prefix []byte) []byte {
	return append(append([]byte(nil), prefix...), authBarrierTag)
}

var errBadAuthBarrier = errors.New("malformed auth epoch barrier")

// encodeAuthBarrier encodes an AuthBarrier for both Pebble and the log.
func encodeAuthBarrier(f AuthBarrier) []byte {
	closed := byte(0)
	if f.Closed {
		closed = 1
	}
	return append(binary.AppendUvarint([]byte{authBarrierVersion}, f.Epoch), closed)
}

func decodeAuthBarrier(v []byte) (AuthBarrier, error) {
	if len(v) == 0 {
		return AuthBarrier{}, errBadAuthBarrier
	}
	// Data directory format 1 stored only the epoch and one byte, without a version.
	if _, n := binary.Uvarint(v); len(v) != n+1 {
		if v[0] != authBarrierVersion {
			return AuthBarrier{}, fmt.Errorf("auth epoch barrier of form %d: %w", v[0], keys.ErrNewer)
		}
		v = v[1:]
	}
	epoch, n := binary.Uvarint(v)
	if n <= 0 || len(v) != n+1 || v[n] > 1 {
		return AuthBarrier{}, errBadAuthBarrier
	}
	return AuthBarrier{Epoch: epoch, Closed: v[n] == 1}, nil
}

// readAuthBarrier loads the auth epoch barrier, which is zero if it was never raised.
func readAuthBarrier(r pebble.Reader, prefix []byte) (f AuthBarrier, err error) {
	v, closer, err := r.Get(authBarrierKey(prefix))
	if errors.Is(err, pebble.ErrNotFound) {
		return AuthBarrier{}, nil
	}
	if err != nil {
		return AuthBarrier{}, fmt.Errorf("read auth epoch barrier: %w", err)
	}
	f, err = decodeAuthBarrier(v)
	return f, errors.Join(err, closer.Close())
}

// appendPrecondition encodes the header of a kindAuthorized command. The inner command's kind and payload follow it.
func appendPrecondition(dst []byte, g *Precondition) []byte {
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

var errBadPrecondition = errors.New("malformed precondition")

// cutPrecondition decodes the output of appendPrecondition, and returns the remaining bytes.
func cutPrecondition(src []byte) (g Precondition, rest []byte, err error) {
	if g, rest, err = cutPreconditionLeases(src, nil); len(g.Leases) > 0 {
		g.Writable, rest, err = keys.CutSet(rest)
	}
	return g, rest, err
}

// preconditionReader reads the preconditions of consecutive commands, which often come from one user and have the same writable keys.
type preconditionReader struct {
	leases []int64
	// writable caches the last decoded Precondition.Writable. encoded is a copy of the bytes from which it was decoded.
	writable keys.Set
	encoded  []byte
}

// cut decodes a Precondition and returns the remaining bytes. It reuses memory, so the Precondition is valid only until the next call.
func (r *preconditionReader) cut(src []byte) (Precondition, []byte, error) {
	g, src, err := cutPreconditionLeases(src, r.leases[:0])
	if len(g.Leases) == 0 {
		return g, src, err
	}
	// Decode the key set only if it differs from the cached one. Encodings are prefix-free, so a prefix match means equality.
	if len(r.encoded) == 0 || !bytes.HasPrefix(src, r.encoded) {
		set, rest, err := keys.CutSet(src)
		if err != nil {
			return Precondition{}, nil, err
		}
		r.writable, r.encoded = set, append(r.encoded[:0], src[:len(src)-len(rest)]...)
	}
	r.leases, g.Writable = g.Leases, r.writable
	return g, src[len(r.encoded):], nil
}

// cutPreconditionLeases decodes a Precondition's epoch and appends its lease IDs to leases. If it has any, Writable follows in rest.
func cutPreconditionLeases(src []byte, leases []int64) (g Precondition, rest []byte, err error) {
	var n int
	g.Epoch, n = binary.Uvarint(src)
	if n <= 0 {
		return Precondition{}, nil, errBadPrecondition
	}
	src = src[n:]
	count, n := binary.Uvarint(src)
	if n <= 0 || count > uint64(len(src)) {
		return Precondition{}, nil, errBadPrecondition
	}
	src = src[n:]
	g.Leases = leases
	for range count {
		id, n := binary.Varint(src)
		if n <= 0 {
			return Precondition{}, nil, errBadPrecondition
		}
		g.Leases = append(g.Leases, id)
		src = src[n:]
	}
	return g, src, nil
}

// AuthBarrier returns this replica's auth epoch barrier. It is at least as new as any state of the shard that the caller has
// already read.
func (d *Data) AuthBarrier() AuthBarrier { return *d.authBarrier.Load() }

// checkEpoch returns ErrOutdated if the auth epoch barrier is enforced and epoch is below it. This catches a gateway
// with stale permissions, because a serving leader has applied every acknowledged barrier.
func (d *Data) checkEpoch(epoch AuthEpoch) error {
	if f := d.AuthBarrier(); f.Closed && uint64(epoch) < f.Epoch {
		return ErrOutdated
	}
	return nil
}

// Raise raises the auth epoch barrier, unless it is already that high. A replica that has applied the returned index
// has the barrier. Errors are those of Replica.Propose.
func (d *Data) Raise(ctx context.Context, f AuthBarrier) (index uint64, err error) {
	if _, err := d.replica.Propose(ctx, raft.Kind(kindAuthBarrier), encodeAuthBarrier(f)); err != nil {
		return 0, err
	}
	return d.replica.Applied(), nil
}

// authorized wraps a command with g, unless g is nil.
func authorized(g *Precondition, kind Kind, payload []byte) (Kind, []byte) {
	if g == nil {
		return kind, payload
	}
	var buf [128]byte
	return kindAuthorized, slices.Concat(appendPrecondition(buf[:0], g), []byte{byte(kind)}, payload)
}

// EveryKeyExcept reports whether ok is true for every local key of a lease, skipping the keys in except.
// After Confirm, that covers all earlier attachments. ok must not call the shard.
func (d *Data) EveryKeyExcept(id int64, except keys.Set, ok func(key []byte) bool) (every bool) {
	// Wait for any snapshot load, during which leases briefly appear to have no keys.
	d.reloading.RLock()
	defer d.reloading.RUnlock()
	return d.leases.EveryExcept(id, except, ok)
}
