package lock

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// memory is a linearizable Keyspace for the model check. Every call that would cross the network
// waits for the scheduler.
type memory struct {
	receipts map[int64]int64
	Keyspace // the calls that the scenarios do not need

	run *schedule
	// divided makes every queue span shards.
	divided bool

	mu        sync.Mutex
	rev       int64
	kvs       map[string]*mvccpb.KeyValue
	ttls      map[int64]int64
	lastLease int64
	history   []*mvccpb.Event
	watchers  []*memoryWatcher
	// checkedClaim is the mod revision of the last claim of modelKey that a read of the queue has followed.
	// claimedHead is set if the first such read found the entry at the head.
	checkedClaim int64
	claimedHead  bool
}

func newMemory(run *schedule) *memory {
	return &memory{run: run, rev: 1, kvs: map[string]*mvccpb.KeyValue{}, ttls: map[int64]int64{modelSession: 3600}, lastLease: 100}
}

func (m *memory) header() *pb.ResponseHeader { return &pb.ResponseHeader{Revision: m.rev} }

// revision takes the mutex, because a timer starts background cleanups, and that orders nothing.
func (m *memory) revision() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rev
}

// scan answers a range request in queue order.
func (m *memory) scan(r *pb.RangeRequest) *pb.RangeResponse {
	resp := &pb.RangeResponse{Header: m.header()}
	for _, kv := range m.kvs {
		created := kv.CreateRevision
		if keys.FromRange(r.Key, r.RangeEnd).Contains(kv.Key) && created >= r.MinCreateRevision && created <= cmp.Or(r.MaxCreateRevision, created) {
			resp.Kvs = append(resp.Kvs, kv)
		}
	}
	slices.SortFunc(resp.Kvs, func(a, b *mvccpb.KeyValue) int {
		order := cmp.Compare(a.CreateRevision, b.CreateRevision)
		if r.SortOrder == pb.RangeRequest_DESCEND {
			order = -order
		}
		return cmp.Or(order, bytes.Compare(a.Key, b.Key))
	})
	return resp
}

// apply runs operations at one revision.
func (m *memory) apply(ops []*pb.RequestOp) (responses []*pb.ResponseOp, err error) {
	for _, op := range ops {
		if id := op.GetRequestPut().GetLease(); id != 0 && m.ttls[id] == 0 {
			return nil, mvcc.ErrLeaseNotFound
		}
	}
	rev := m.rev + 1
	for _, op := range ops {
		resp := &pb.ResponseOp{}
		responses = append(responses, resp)
		ev := &mvccpb.Event{Kv: &mvccpb.KeyValue{ModRevision: rev}}
		switch op := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			resp.Response = &pb.ResponseOp_ResponseRange{ResponseRange: m.scan(op.RequestRange)}
			continue
		case *pb.RequestOp_RequestPut:
			kv, put := ev.Kv, op.RequestPut
			kv.Key, kv.Value, kv.Lease = put.Key, put.Value, put.Lease
			kv.CreateRevision = cmp.Or(m.kvs[string(put.Key)].GetCreateRevision(), rev)
			m.kvs[string(put.Key)] = kv
		case *pb.RequestOp_RequestDeleteRange:
			ev.Type, ev.Kv.Key = mvccpb.Event_DELETE, op.RequestDeleteRange.Key
			if m.kvs[string(ev.Kv.Key)] == nil {
				continue
			}
			delete(m.kvs, string(ev.Kv.Key))
		}
		m.rev, m.history = rev, append(m.history, ev)
	}
	for _, w := range m.watchers {
		select {
		case w.ready <- struct{}{}:
		default:
		}
	}
	return responses, nil
}

func (m *memory) compare(c *pb.Compare) bool {
	switch kv := m.kvs[string(c.Key)]; {
	case c.Result == pb.Compare_LESS:
		return len(m.scan(&pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd, MinCreateRevision: c.GetCreateRevision()}).Kvs) == 0
	case c.Target == pb.Compare_MOD:
		return kv.GetModRevision() == c.GetModRevision()
	default:
		return kv.GetCreateRevision() == c.GetCreateRevision()
	}
}

// revoke ends a lease and deletes its keys.
func (m *memory) revoke(id int64) error {
	delete(m.ttls, id)
	var ops []*pb.RequestOp
	for _, kv := range m.kvs {
		if kv.Lease == id {
			ops = append(ops, deleteOp(kv.Key))
		}
	}
	_, err := m.apply(ops)
	return err
}

// Write has no lock commands, so they run in steps.
func (m *memory) Write(ctx context.Context, b router.Batch) {
	w := b.Writes[0]
	switch r := w.Request.(type) {
	case *pb.TxnRequest:
		w.Finish(m.txn(ctx, r))
	case *pb.DeleteRangeRequest:
		w.Finish(m.deleteRange(ctx, r))
	default:
		w.Result = &lockcmd.Result{Status: lockcmd.Unsupported}
	}
}

func (m *memory) txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return scheduled(ctx, m, "write "+string(keys.Directory(r.Compare[0].Key)), func() (*pb.TxnResponse, error) {
		ops, succeeded := r.Failure, !slices.ContainsFunc(r.Compare, func(c *pb.Compare) bool { return !m.compare(c) })
		if succeeded {
			ops = r.Success
		}
		responses, err := m.apply(ops)
		return &pb.TxnResponse{Header: m.header(), Succeeded: succeeded, Responses: responses}, err
	})
}

func (m *memory) deleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return scheduled(ctx, m, "write "+string(keys.Directory(r.Key)), func() (*pb.DeleteRangeResponse, error) {
		_, err := m.apply([]*pb.RequestOp{deleteOp(r.Key)})
		return &pb.DeleteRangeResponse{Header: m.header()}, err
	})
}

// Read is scheduled under the lock's name, so that concurrent reads of one call have a stable order.
func (m *memory) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	r := q.Range
	if q.Consistency == router.Peek {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.scan(r), nil
	}
	return scheduled(ctx, m, "read "+string(keys.Directory(r.Key)), func() (*pb.RangeResponse, error) {
		resp, kv := m.scan(r), m.kvs[modelKey]
		if m.divided && len(r.RangeEnd) > 0 && kv.GetModRevision() > max(kv.GetCreateRevision(), m.checkedClaim) {
			m.checkedClaim, m.claimedHead = kv.ModRevision, firstKey(resp) == kv
		}
		return resp, nil
	})
}

// LeaseGrant is not scheduled: no other call can know the lease yet.
func (m *memory) LeaseGrant(_ context.Context, r *pb.LeaseGrantRequest, _ router.Quota) (*pb.LeaseGrantResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastLease++
	id := cmp.Or(r.ID, m.lastLease)
	m.ttls[id] = r.TTL
	return &pb.LeaseGrantResponse{ID: id, TTL: r.TTL}, nil
}

func (m *memory) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return scheduled(ctx, m, "write revoke", func() (*pb.LeaseRevokeResponse, error) { return &pb.LeaseRevokeResponse{}, m.revoke(r.ID) })
}

func (m *memory) LeaseRenew(ctx context.Context, id int64, _ router.AdmitFunc) (*pb.LeaseKeepAliveResponse, error) {
	return scheduled(ctx, m, "renew", func() (*pb.LeaseKeepAliveResponse, error) { return &pb.LeaseKeepAliveResponse{TTL: m.ttls[id]}, nil })
}

func (*memory) LeaseRenewAhead(context.Context, int64, []byte) (int64, func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error), error) {
	return 0, nil, nil
}

func (m *memory) LeaseTimeToLive(_ context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &pb.LeaseTimeToLiveResponse{TTL: cmp.Or(m.ttls[r.ID], -1), GrantedTTL: m.ttls[r.ID]}, nil
}

func (m *memory) Divided(_, _ []byte) bool { return m.divided }

func (*memory) LeaseNear([]byte) int64 { return lockcmd.DrawLease(0, math.MaxUint64) }
func (*memory) MinTTL() int64          { return 1 }
func (*memory) TokenFloor() int64      { return 0 }
func (*memory) ReusesSessions() bool   { return true }

// withoutUsers is a router whose auth state has never changed.
type withoutUsers struct{ keyspace.Router }

func (withoutUsers) KnownAuthEpoch() uint64 { return 0 }

// modelAccess provides the access checks of all runs.
var modelAccess = newKeyspace(withoutUsers{}, nil)

func (*memory) QueueAccess(prefix, entry string) *keyspace.AccessCheck {
	return modelAccess.QueueAccess(prefix, entry)
}

func (m *memory) NewWatchGroup() router.Watchers {
	return &memoryWatcher{m: m, ready: make(chan struct{}, 1)}
}

// memoryWatcher sees every event. The scenarios that wait use one lock.
type memoryWatcher struct {
	m     *memory
	next  int
	ready chan struct{}
}

func (w *memoryWatcher) Add(int64, mvcc.WatchOptions) int64 {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	w.next, w.m.watchers = len(w.m.history), append(w.m.watchers, w)
	return w.m.rev
}

func (w *memoryWatcher) Poll() (mvcc.WatchBatch, bool, error) {
	w.m.mu.Lock()
	defer w.m.mu.Unlock()
	events := w.m.history[w.next:]
	w.next += len(events)
	return mvcc.WatchBatch{Events: events}, len(events) > 0, nil
}

func (w *memoryWatcher) Ready() <-chan struct{} { return w.ready }
func (*memoryWatcher) Remove(int64) bool        { return true }
func (*memoryWatcher) Close()                   {}
func (*memoryWatcher) Pace(context.Context)     {}

func (*memoryWatcher) Progress() (rev int64, ok, later bool)        { return 0, false, false }
func (*memoryWatcher) ProgressOf(int64) (rev int64, ok, later bool) { return 0, false, false }
func (*memoryWatcher) Delivered(_, _ int64) bool                    { return false }
