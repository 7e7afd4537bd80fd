package contract

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// The adapters of released interfaces share this file. Only files named deprecated.go may use it.

// Optional returns v if it implements the optional interface T, and otherwise fallback.
func Optional[T any](v any, fallback T) T {
	if extended, ok := v.(T); ok {
		return extended
	}
	return fallback
}

type carriedKey[T any] struct{}

// Carry takes a parameter through a released signature that lacks it. A program's wrapper passes the context on to a
// released method of the router or the shard, which recovers the parameter with Carried.
func Carry[T *Scope | AuthEpoch | AdmitFunc](ctx context.Context, parameter T) context.Context {
	return context.WithValue(ctx, carriedKey[T]{}, parameter)
}

// Carried returns the parameter that Carry has added, or fallback.
func Carried[T *Scope | AuthEpoch | AdmitFunc](ctx context.Context, fallback T) T {
	return Optional(ctx.Value(carriedKey[T]{}), fallback)
}

// ReleasedStore has the methods that api.Store and lock.Store share.
type ReleasedStore interface {
	Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	LeaseRenewAhead(ctx context.Context, id int64, key []byte) (ttl int64, proved RangeFunc, err error)
	Divided(key, end []byte) bool
	Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error)
	DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error)
}

// ReleasedCommands is the optional extension of api.Store and lock.Store that router.Router implements.
type ReleasedCommands interface {
	ApplyLock(ctx context.Context, c *lockcmd.Command) (*lockcmd.Result, error)
	LeaseNear(key []byte) int64
	RangeEntries(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeQueue(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeQueueInShard(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
	RangeLocal(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error)
}

// ReleasedPeeker is the method that api.Store and lock.Node share.
type ReleasedPeeker interface {
	Peek(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
}

// queuePeeker is the optional extension of ReleasedPeeker.
type queuePeeker interface {
	PeekQueue(ctx context.Context, r *pb.RangeRequest, least int64) (*pb.RangeResponse, error)
}

// AdaptedStore is a Reader and a Writer over a released store.
type AdaptedStore struct {
	ReleasedStore
	ReleasedCommands
	peeker ReleasedPeeker
}

// AdaptStore adapts a released store. If that has no lock commands, Write reports them as lockcmd.Unsupported.
func AdaptStore(store ReleasedStore, peeker ReleasedPeeker) AdaptedStore {
	return AdaptedStore{store, Optional[ReleasedCommands](store, nil), peeker}
}

// Read calls the released method that serves the query.
func (a AdaptedStore) Read(ctx context.Context, q Query) (*pb.RangeResponse, error) {
	switch p, filters := a.peeker.(queuePeeker); {
	case q.Consistency == Peek && q.Filter == Queue && filters:
		return p.PeekQueue(ctx, q.Range, q.MinRevision)
	case q.Consistency == Peek:
		return a.peeker.Peek(ctx, q.Range, q.MinRevision)
	case q.Consistency == InShard && q.Filter != Queue:
		return a.RangeInShard(Carry(ctx, q.Scope), q.Range)
	case a.ReleasedCommands == nil: // Range serves the remaining queries too
	case q.Consistency == Hint:
		return a.RangeLocal(ctx, q.Range)
	case q.Consistency == InShard:
		return a.RangeQueueInShard(Carry(ctx, q.Scope), q.Range)
	case q.Filter == Queue:
		return a.RangeQueue(ctx, q.Range)
	case q.Filter == Entries:
		return a.RangeEntries(ctx, q.Range)
	}
	return a.Range(ctx, q.Range)
}

// Write calls the released method of each write. It leaves quotas to the store, and puts to package api.
func (a AdaptedStore) Write(ctx context.Context, b Batch) {
	for _, w := range b.Writes {
		switch r := w.Request.(type) {
		case *pb.DeleteRangeRequest:
			w.Finish(a.DeleteRange(ctx, r))
		case *pb.TxnRequest:
			w.Finish(a.Txn(ctx, r))
		case *lockcmd.Command:
			if a.ReleasedCommands == nil {
				w.Result = &lockcmd.Result{Status: lockcmd.Unsupported}
			} else {
				w.Finish(a.ApplyLock(ctx, r))
			}
		}
	}
}

// LeaseNear returns an ID of any shard if the store has no lock commands.
func (a AdaptedStore) LeaseNear(key []byte) int64 {
	if a.ReleasedCommands == nil {
		return lockcmd.DrawLease(0, math.MaxUint64)
	}
	return a.ReleasedCommands.LeaseNear(key)
}

// LockHooks is a LockSafety made of the released fields of api.Config or lock.Config.
type LockHooks struct {
	Floor    func() int64
	Minimums func() bool
}

// Or returns h, with the methods of s in place of its nil functions.
func (h LockHooks) Or(s LockSafety) LockHooks {
	if h.Floor == nil {
		h.Floor = s.TokenFloor
	}
	if h.Minimums == nil {
		h.Minimums = s.KeepsMinimums
	}
	return h
}

// TokenFloor calls Floor.
func (h LockHooks) TokenFloor() int64 { return h.Floor() }

// KeepsMinimums calls Minimums.
func (h LockHooks) KeepsMinimums() bool { return h.Minimums() }

// NeverRestored is the LockSafety of a released backend that reports neither restores nor a cluster version.
type NeverRestored struct{}

// TokenFloor returns 0.
func (NeverRestored) TokenFloor() int64 { return 0 }

// KeepsMinimums returns true.
func (NeverRestored) KeepsMinimums() bool { return true }

// AdaptWatchers adapts an api.WatchGroup or lock.Watchers.
func AdaptWatchers(w Watchers) WatchGroup { return adaptedWatchers{w} }

type adaptedWatchers struct{ Watchers }

// Pace does nothing if the watchers lack the method.
func (a adaptedWatchers) Pace(ctx context.Context) {
	if w, has := a.Watchers.(interface{ Pace(context.Context) }); has {
		w.Pace(ctx)
	}
}

// Progress has no result if the watchers lack the method.
func (a adaptedWatchers) Progress() (rev int64, ok, later bool) {
	if w, has := a.Watchers.(interface{ Progress() (int64, bool, bool) }); has {
		return w.Progress()
	}
	return 0, false, false
}

// ProgressOf has no result if the watchers lack the method.
func (a adaptedWatchers) ProgressOf(id int64) (rev int64, ok, later bool) {
	if w, has := a.Watchers.(interface {
		ProgressOf(int64) (int64, bool, bool)
	}); has {
		return w.ProgressOf(id)
	}
	return 0, false, false
}

// Delivered has no result if the watchers lack the method.
func (a adaptedWatchers) Delivered(id, rev int64) (ok, later bool) {
	w, has := a.Watchers.(interface{ Delivered(id, rev int64) bool })
	ok = has && w.Delivered(id, rev)
	return ok, has && !ok
}
