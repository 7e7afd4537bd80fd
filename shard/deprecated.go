package shard

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// Block is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Block = raft.Block

// Command is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Command = raft.Command

// CommandID is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type CommandID = raft.CommandID

// Host is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Host = raft.Host

// HostConfig is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type HostConfig = raft.HostConfig

// Leader is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Leader = raft.Leader

// Leadership is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Leadership = raft.Leadership

// LogWrites is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type LogWrites = raft.LogWrites

// Machine is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Machine = raft.Machine

// Oracle is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Oracle = raft.Oracle

// Promised is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Promised = raft.Promised

// Proposal is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Proposal = raft.Proposal

// Replica is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Replica = raft.Replica

// ReplicaConfig is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type ReplicaConfig = raft.ReplicaConfig

// Run is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Run = raft.Run

// Syncer is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Syncer = raft.Syncer

// Wire is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Wire = raft.Wire

// WireConn is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type WireConn = raft.WireConn

// Writes is an alias kept for compatibility.
//
// Deprecated: The Raft layer is internal.
type Writes = raft.Writes

// These are the errors of a replica.
//
// Deprecated: The Raft layer is internal.
var (
	ErrDisagree        = raft.ErrDisagree
	ErrNotApplied      = raft.ErrNotApplied
	ErrNotLeader       = raft.ErrNotLeader
	ErrRequestTooLarge = raft.ErrRequestTooLarge
	ErrStopped         = raft.ErrStopped
	ErrTimeout         = raft.ErrTimeout
	ErrTooManyRequests = raft.ErrTooManyRequests
)

// ErrNoLeader is no longer returned.
//
// Deprecated: A call without a leader waits, and then returns ErrTimeout.
var ErrNoLeader = errors.New("shard: no leader")

// MaxPayload bounds the bytes of one command.
//
// Deprecated: The Raft layer is internal.
const MaxPayload = raft.MaxPayload

// OpenHost opens a Raft log and starts its host.
//
// Deprecated: The Raft layer is internal.
func OpenHost(c HostConfig) (*Host, error) { return raft.OpenHost(c) }

// NewSyncer returns the syncer that all replicas in db share.
//
// Deprecated: The Raft layer is internal.
func NewSyncer(db *pebble.DB) *Syncer { return raft.NewSyncer(db) }

// Prefix returns the prefix of a replica's keys.
//
// Deprecated: The Raft layer is internal.
func Prefix(shardID, replicaID uint64) []byte { return raft.Prefix(shardID, replicaID) }

// Again retries fn while its error says that nothing was applied, until ctx ends.
//
// Deprecated: The Raft layer is internal.
func Again(ctx context.Context, fn func(context.Context) error) error { return raft.Retry(ctx, fn) }

// Everything returns the set of all positions.
//
// Deprecated: Use the Owned method of placement.Map.
func Everything() keys.Set { return keys.NewSet(keys.Span{}) }

// Roads is the former name of OtherShards.
//
// Deprecated: Use OtherShards.
type Roads = OtherShards

// Born is the former name of HasShape.
//
// Deprecated: Use HasShape.
func (s *Shape) Born() bool { return s.HasShape() }

// Bear is the former name of GiveShape.
//
// Deprecated: Use GiveShape.
func (d *Data) Bear(ctx context.Context, s Shape) error { return d.GiveShape(ctx, s) }

// Carry is the former name of WriteForwarded.
//
// Deprecated: Use WriteForwarded.
func (d *Data) Carry(ctx context.Context, s Sent) error { return d.WriteForwarded(ctx, s) }

// WriteGuarded is the former name of Write.
//
// Deprecated: Use Write.
func (d *Data) WriteGuarded(ctx context.Context, g *Guard, kind Kind, request proto.Message) (any, error) {
	return d.Write(ctx, g, kind, request)
}

// WriteElsewhere is the former name of Forward.
//
// Deprecated: Use Forward.
func (d *Data) WriteElsewhere(
	ctx context.Context, g *Guard, kind Kind, request proto.Message, send func(context.Context, Sent) error,
) (any, error) {
	return d.Forward(ctx, send, g, kind, request)
}

// Renew implements router.Leader. It calls RenewAt with the auth epoch that a router has put into ctx, if any.
func (d *Data) Renew(ctx context.Context, id int64) (int64, error) {
	return d.RenewAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id)
}

// RenewAhead implements router.Leader. It calls RenewAheadAt with the auth epoch that a router has put into ctx, if any.
func (d *Data) RenewAhead(ctx context.Context, id int64) (a Ahead, err error) {
	return d.RenewAheadAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id)
}

// TimeToLive implements router.Leader. It calls TimeToLiveAt with the auth epoch that a router has put into ctx, if any.
func (d *Data) TimeToLive(ctx context.Context, id int64, keys bool) (LeaseLife, bool, error) {
	return d.TimeToLiveAt(ctx, contract.Carried(ctx, contract.AnyEpoch), id, keys)
}

// IdleShards is an optional extension of OtherShards. Without it, registrations last as long as their leases.
// The methods are those of router.Router.
type IdleShards interface {
	Unregisters() bool
	Successors(shardID uint64) []uint64
	ReleaseLeases(ctx context.Context, shardID uint64, refs []lease.Ref) (released []lease.Ref, err error)
}

type keepaliveQueue interface{ KeepalivePending(id int64) bool }

// routerOnly has the methods that only a router implements.
type routerOnly interface {
	WritesJournal() bool
	Published(p contract.Published)
}

// adaptOthers extends an OtherShards to contract.OtherShards, with fallbacks for the missing methods.
func adaptOthers(o OtherShards) contract.OtherShards {
	if full, ok := o.(contract.OtherShards); ok {
		return full
	}
	return struct {
		OtherShards
		IdleShards
		keepaliveQueue
		routerOnly
	}{o, contract.Optional[IdleShards](o, fallbacks{}), contract.Optional[keepaliveQueue](o, fallbacks{}), fallbacks{}}
}

// adaptObserver extends an Observer to contract.Observer, with no-ops for the missing methods.
func adaptObserver(o Observer) contract.Observer {
	if full, ok := o.(contract.Observer); ok {
		return full
	}
	return struct {
		Observer
		contract.KeyObserver
	}{o, unobserved{}}
}

// fallbacks supplies defaults for the methods that an OtherShards written for an earlier release may lack.
type fallbacks struct{}

// Unregisters returns false, so idle lease registrations are never dropped.
func (fallbacks) Unregisters() bool { return false }

// Successors reports no shard as retired.
func (fallbacks) Successors(uint64) []uint64 { return nil }

// ReleaseLeases releases no lease.
func (fallbacks) ReleaseLeases(context.Context, uint64, []lease.Ref) ([]lease.Ref, error) {
	return nil, nil
}

// KeepalivePending returns false, so no lease expiry is postponed.
func (fallbacks) KeepalivePending(int64) bool { return false }

// WritesJournal returns false, so no key is stored in the journal.
func (fallbacks) WritesJournal() bool { return false }

// Published does nothing, so only leaders close revisions.
func (fallbacks) Published(contract.Published) {}
