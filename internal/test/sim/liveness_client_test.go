//go:build integration

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

var dataShards = []uint64{shardA, shardB, shardC, shardD}

// liveClient uses every shard through one node, over one connection, one keepalive stream and one watch stream.
type liveClient struct {
	p       *process
	conn    *grpc.ClientConn
	stopAPI func()
	// available says which shards are available at the node during the outage.
	available map[uint64]bool
	// strict is set when the recovery time is over. Requests for available shards that start later must succeed.
	strict, finishing atomic.Bool
	// checked counts those requests.
	checked atomic.Int64
	// watched is the revision of each shard's latest event.
	watched [shardD + 1]atomic.Int64
	lastID  atomic.Int64

	ctx         context.Context
	cancel      context.CancelFunc
	checks, all sync.WaitGroup
}

func newLiveClient(p *process, o *outage) *liveClient {
	k := &liveClient{p: p, available: make(map[uint64]bool)}
	k.ctx, k.cancel = context.WithCancel(p.node.c.ctx)
	k.conn, k.stopAPI = p.serveAPI()
	k.lastID.Store(int64(p.node.id) << 32)
	for _, shard := range p.node.c.shards() {
		k.available[shard] = o.available(p.State(), shard, p.node.id)
	}
	k.keepLeases()
	k.watch()
	const oracle = shardmap.SystemShard
	for i, shard := range dataShards {
		next := dataShards[(i+1)%len(dataShards)]
		k.repeat("serializable read", func() error { return k.read(shard, true) }, shard)
		k.repeat("read", func() error { return k.read(shard, false) }, shard, oracle)
		k.repeat("watched put", func() error { return k.watchedPut(shard) }, shard, oracle)
		k.repeat("lock cycle", func() error { return k.lockCycle(shard) }, shard, oracle)
		k.repeat("transaction", func() error { return k.transaction(shard, next) }, shard, next, oracle)
		k.repeat("lease expiry", func() error { return k.leaseExpiry(shard, next) }, shard, next, oracle)
	}
	return k
}

// repeat makes a request that needs some shards again and again. If one of them is unavailable, the
// requests pile up.
func (k *liveClient) repeat(name string, request func() error, needs ...uint64) {
	if slices.ContainsFunc(needs, func(shard uint64) bool { return !k.available[shard] }) {
		k.all.Go(func() {
			for pause(k.ctx, requestInterval) {
				k.all.Go(func() { _ = request() })
			}
		})
		return
	}
	k.checks.Go(func() {
		for strict := false; (!strict || !k.finishing.Load()) && pause(k.ctx, requestInterval); {
			strict = k.strict.Load()
			if err := request(); strict && err != nil {
				k.p.node.c.tb.Errorf("node %d: %s on shards %v: %v", k.p.node.id, name, needs, err)
				return
			}
			if strict {
				k.checked.Add(1)
			}
		}
	})
}

// finish waits until each kind of request has been checked.
func (k *liveClient) finish() {
	k.finishing.Store(true)
	hung := time.AfterFunc(time.Minute, func() {
		k.p.node.c.tb.Errorf("node %d: a request hangs", k.p.node.id)
		k.cancel()
	})
	defer hung.Stop()
	k.checks.Wait()
	k.p.node.c.tb.Logf("node %d: available %v, %d requests checked", k.p.node.id, k.available, k.checked.Load())
}

func (k *liveClient) close() {
	k.cancel()
	k.checks.Wait()
	k.all.Wait()
	k.stopAPI()
}

// key returns a key of this client on a shard.
func (k *liveClient) key(shard uint64, name any) []byte {
	return fmt.Appendf(nil, "%c/live/%d/%v", 'a'+rune(shard-shardA), k.p.node.id, name)
}

func (k *liveClient) read(shard uint64, serializable bool) error {
	_, err := pb.NewKVClient(k.conn).Range(k.ctx, &pb.RangeRequest{Key: k.key(shard, "watched"), Serializable: serializable})
	return err
}

func (k *liveClient) watch() {
	tb := k.p.node.c.tb
	stream, err := pb.NewWatchClient(k.conn).Watch(k.ctx)
	if err != nil {
		tb.Fatal(err)
	}
	creates := []*pb.WatchCreateRequest{{Key: []byte("a"), RangeEnd: []byte("e"), WatchId: 1}} // stalls with any shard
	for _, shard := range dataShards {
		creates = append(creates, &pb.WatchCreateRequest{Key: k.key(shard, "watched"), WatchId: int64(shard)})
	}
	for _, create := range creates {
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			tb.Fatal(err)
		}
	}
	k.all.Go(func() {
		for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
			for _, e := range resp.Events {
				k.watched[resp.WatchId].Store(e.Kv.ModRevision)
			}
		}
	})
}

// await polls for up to twice the request timeout.
func (k *liveClient) await(what string, done func() (bool, error)) error {
	for deadline := time.Now().Add(2 * k.p.node.c.options.timeout()); time.Now().Before(deadline) && pause(k.ctx, requestInterval); {
		if ok, err := done(); ok || err != nil {
			return err
		}
	}
	return fmt.Errorf("timed out waiting for %s", what)
}

func (k *liveClient) watchedPut(shard uint64) error {
	resp, err := pb.NewKVClient(k.conn).Put(k.ctx, &pb.PutRequest{Key: k.key(shard, "watched")})
	if err != nil {
		return err
	}
	return k.await("the event", func() (bool, error) { return k.watched[shard].Load() >= resp.Header.Revision, nil })
}

func (k *liveClient) lockCycle(shard uint64) error {
	locks, name := latchkeyv1.NewLocksClient(k.conn), string(k.key(shard, k.lastID.Add(1)))
	got, err := locks.Acquire(k.ctx, &latchkeyv1.AcquireRequest{LockKey: name, ClientId: name, LeaseTimeMs: 20_000})
	if err != nil {
		return fmt.Errorf("acquire: %w", err)
	}
	if !got.Acquired {
		return errors.New("a free lock was not acquired")
	}
	token := got.Grants[0].FencingToken
	if _, err := locks.Renew(k.ctx, &latchkeyv1.RenewRequest{LockKey: name, ClientId: name, FencingToken: token}); err != nil {
		return fmt.Errorf("renew: %w", err)
	}
	_, err = locks.Release(k.ctx, &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: name, FencingToken: token})
	return err
}

// transaction writes keys of its own, because a transaction that was prepared when a shard failed keeps its keys locked.
func (k *liveClient) transaction(shards ...uint64) error {
	var txn pb.TxnRequest
	for _, shard := range shards {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: k.key(shard, shards)}}})
	}
	_, err := pb.NewKVClient(k.conn).Txn(k.ctx, &txn)
	return err
}

// leaseExpiry abandons a lease of one shard that has a key on another.
func (k *liveClient) leaseExpiry(owner, shard uint64) error {
	id, err := k.grant(owner)
	if err != nil {
		return fmt.Errorf("grant: %w", err)
	}
	kv, key := pb.NewKVClient(k.conn), k.key(shard, id)
	if _, err := kv.Put(k.ctx, &pb.PutRequest{Key: key, Lease: id}); err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	pause(k.ctx, liveTTL)
	return k.await("the key's deletion", func() (bool, error) {
		resp, err := kv.Range(k.ctx, &pb.RangeRequest{Key: key})
		return resp.GetCount() == 0, err
	})
}
