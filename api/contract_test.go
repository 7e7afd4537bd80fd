package api

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/router"
)

// scopeRecorder keeps the scopes of the latest reads.
type scopeRecorder struct {
	contract.Store
	queue, entry atomic.Pointer[contract.Scope]
}

func (s *scopeRecorder) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	if q.Consistency == contract.InShard && q.Filter == contract.Queue {
		s.queue.Store(q.Scope)
	} else if q.Consistency == contract.InShard {
		s.entry.Store(q.Scope)
	}
	return s.Store.Read(ctx, q)
}

var lockRequest = &latchkeyv1.AcquireRequest{LockKey: "l", ClientId: "c", LeaseTimeMs: 60000}

func TestScopeOfARenewalReachesTheStore(t *testing.T) {
	s := new(scopeRecorder)
	locks := latchkeyv1.NewLocksClient(start(t, func(c *Config) { s.Store, c.Backend.Store = adaptStore(c.Store), s }).conn)
	held, err := locks.Acquire(t.Context(), lockRequest)
	check(t, err)
	if s.entry.Load() != nil || s.queue.Load() != nil {
		t.Error("an acquire has read with a scope")
	}
	renewed, err := locks.Renew(t.Context(), &latchkeyv1.RenewRequest{LockKey: "l", ClientId: "c", FencingToken: held.Grants[0].FencingToken})
	check(t, err)
	if entry := s.entry.Load(); s.queue.Load() == nil || entry == nil || entry.Lease != renewed.SessionId || len(entry.Key) == 0 {
		t.Errorf("the queue was read with the scope %+v, and the entry with %+v", s.queue.Load(), entry)
	}
}

// The test's store has no lock commands, so each call also takes the steps that grant a lease or rewrite the entry.
func TestHoldersWriteBeyondTheQuota(t *testing.T) {
	r, ctx := start(t, nil), t.Context()
	locks := latchkeyv1.NewLocksClient(r.conn)
	var token int64
	for range 2 {
		held, err := locks.Acquire(ctx, lockRequest)
		check(t, err)
		token = held.Grants[0].FencingToken
	}
	_, err := r.RaiseAlarm(ctx, testMember, pb.AlarmType_NOSPACE)
	check(t, err)
	if _, err := locks.Acquire(ctx, lockRequest); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a further hold: %v", err)
	}
	_, err = locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "l", ClientId: "c", FencingToken: token, ExtendTimeMs: 90000})
	check(t, err)
	left, err := locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: "l", ClientId: "c", FencingToken: token})
	if err != nil || left.Holds != 1 {
		t.Errorf("the release of one hold: %v, %v", left, err)
	}
	_, err = locks.ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{LockKey: "l", FencingToken: token, Reason: "stuck"})
	check(t, err)
}

// closedRouter is a wrapper as a program may have written it against a release.
type closedRouter struct{ *router.Router }

func (closedRouter) RangeInShard(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return nil, io.ErrClosedPipe
}

func (closedRouter) LeaseRenew(ctx context.Context, _ int64) (*pb.LeaseKeepAliveResponse, error) {
	return nil, contract.Carried[contract.AdmitFunc](ctx, nil)(nil)
}

func TestAdaptersDoNotBypassAWrapperOfTheRouter(t *testing.T) {
	if _, err := adaptStore(closedRouter{}).Read(t.Context(), contract.Query{Consistency: contract.InShard}); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("RangeInShard: %v", err)
	}
	if _, err := adaptLeases(closedRouter{}).LeaseRenew(t.Context(), 1, func([]uint64) error { return io.ErrClosedPipe }); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("LeaseRenew: %v", err)
	}
}

// withoutShardQuorum serves ordinary reads, as a quiet shard can without its quorum.
type withoutShardQuorum struct{ contract.Store }

func (s withoutShardQuorum) Read(ctx context.Context, q contract.Query) (*pb.RangeResponse, error) {
	if q.Consistency != contract.InShard {
		return s.Store.Read(ctx, q)
	}
	return nil, context.DeadlineExceeded
}

func TestHealthNeedsTheShardsQuorum(t *testing.T) {
	r := start(t, func(c *Config) { c.Backend.Store = withoutShardQuorum{adaptStore(c.Store)} })
	wantHTTP(t, r, "/health", 503, `{"health":"false","reason":"RANGE ERROR:context deadline exceeded"}`+"\n")
}
