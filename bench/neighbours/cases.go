package main

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// neighbour is a careless client: size goroutines that make a call, in a loop unless once is set.
type neighbour struct {
	size int
	// connections is at least one for each node.
	connections int
	prepare     func(*load, context.Context) error
	call        func(l *load, ctx context.Context, goroutine int) error
	once        bool
	// auth enables authentication, and lockAPI excludes etcd.
	auth, lockAPI bool
}

var neighbours = map[string]neighbour{
	"none":         {call: func(*load, context.Context, int) error { return nil }, once: true},
	"waiters":      {size: 10000, prepare: (*load).grant, call: (*load).waitEtcd, once: true},
	"api-waiters":  {size: 10000, call: (*load).waitAPI, once: true, lockAPI: true},
	"api-holders":  {size: 5000, call: (*load).holdShared, once: true, lockAPI: true},
	"auth-locks":   {size: 5000, prepare: (*load).openSession, call: (*load).lockInSession, once: true, auth: true},
	"transactions": {size: 100, prepare: fill(100000, 16), call: (*load).putAndNewest},
	"renewals":     {size: 200, prepare: (*load).grant, call: (*load).renew},
	"watches":      {size: 5000, prepare: fill(100000, 16), call: (*load).resume, once: true},
	"logins":       {size: 100, connections: 100, call: (*load).login, auth: true},
	"lists":        {size: 128, prepare: fill(4000, 10000), call: (*load).list},
	"list-txn":     {size: 1, prepare: fill(4000, 10000), call: (*load).listInTxn, once: true},
	"puts":         {size: 8000, call: (*load).put},
	"large-puts":   {size: 1000, call: (*load).putLarge, once: true},
	"large-delete": {size: 1000, prepare: (*load).watchFilled, call: (*load).seeDeletion, once: true},
	"connections":  {size: 2500, call: (*load).idle, once: true},
}

// grant gives each goroutine a lease.
func (l *load) grant(ctx context.Context) error {
	l.ids = make([]int64, l.size)
	var g errgroup.Group
	g.SetLimit(128)
	for i := range l.ids {
		g.Go(func() error {
			resp, err := pb.NewLeaseClient(l.conn(i)).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
			l.ids[i] = resp.GetID()
			return err
		})
	}
	return g.Wait()
}

// waitEtcd and waitAPI wait three seconds for a lock that its first holder never releases.
func (l *load) waitEtcd(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_, err := v3lockpb.NewLockClient(l.conn(i)).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("n"), Lease: l.ids[i]})
	return err
}

func (l *load) waitAPI(ctx context.Context, i int) error {
	_, err := latchkeyv1.NewLocksClient(l.conn(i)).Acquire(ctx, &latchkeyv1.AcquireRequest{
		LockKey: "n", ClientId: strconv.Itoa(i), LeaseTimeMs: 60000, BlockTimeMs: 3000,
	})
	return err
}

// holdShared joins the holders of a shared lock and renews once.
func (l *load) holdShared(ctx context.Context, i int) error {
	locks, client := latchkeyv1.NewLocksClient(l.conn(i)), strconv.Itoa(i)
	resp, err := locks.Acquire(ctx, &latchkeyv1.AcquireRequest{
		LockKey: "n", ClientId: client, LeaseTimeMs: 60000, BlockTimeMs: 60000, Mode: latchkeyv1.Mode_SHARED,
	})
	for _, g := range resp.GetGrants() {
		_, err = locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "n", ClientId: client, FencingToken: g.GetFencingToken()})
	}
	return err
}

// openSession logs in and grants one lease for all goroutines.
func (l *load) openSession(ctx context.Context) error {
	login, err := pb.NewAuthClient(l.conn(0)).Authenticate(ctx, &pb.AuthenticateRequest{Name: "neighbour", Password: "neighbour"})
	if err != nil {
		return err
	}
	l.token = login.GetToken()
	ctx = metadata.AppendToOutgoingContext(ctx, "token", l.token)
	resp, err := pb.NewLeaseClient(l.conn(0)).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
	l.ids = []int64{resp.GetID()}
	return err
}

// lockInSession adds a lock to the session. The server checks that the user may write all of the session's keys.
func (l *load) lockInSession(ctx context.Context, i int) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "token", l.token)
	_, err := v3lockpb.NewLockClient(l.conn(0)).Lock(ctx, &v3lockpb.LockRequest{Name: fmt.Append(nil, "n", i), Lease: l.ids[0]})
	return err
}

func (l *load) putAndNewest(ctx context.Context, i int) error {
	newest := filled()
	newest.Limit, newest.SortTarget, newest.SortOrder = 1, pb.RangeRequest_MOD, pb.RangeRequest_DESCEND
	_, err := pb.NewKVClient(l.conn(i)).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{putOp(fmt.Sprint("n/x", i), 16), rangeOp(newest)}})
	return err
}

// renew sends keepalives for all leases over one stream, without a pause.
func (l *load) renew(ctx context.Context, i int) error {
	stream, err := pb.NewLeaseClient(l.conn(i)).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		for next := i; stream.Send(&pb.LeaseKeepAliveRequest{ID: l.ids[next%len(l.ids)]}) == nil; {
			next++
		}
	})
	for {
		if _, err := stream.Recv(); err != nil {
			return err
		}
		l.count(ctx, nil)
	}
}

// resume watches a prefix from the first revision, and returns when the prefix's only change arrives.
func (l *load) resume(ctx context.Context, i int) error {
	stream, err := pb.NewWatchClient(l.conn(i)).Watch(ctx)
	if err != nil {
		return err
	}
	key := fmt.Sprintf("n/%06d", 99999-i)
	err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(key + "~"), StartRevision: 1},
	}})
	for resp := new(pb.WatchResponse); err == nil && len(resp.GetEvents()) == 0; {
		resp, err = stream.Recv()
	}
	return err
}

func (l *load) login(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := pb.NewAuthClient(l.conn(i)).Authenticate(ctx, &pb.AuthenticateRequest{Name: "neighbour", Password: "neighbour"})
	return err
}

func (l *load) list(ctx context.Context, i int) error {
	_, err := pb.NewKVClient(l.conn(i)).Range(ctx, filled())
	return err
}

func (l *load) listInTxn(ctx context.Context, i int) error {
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{putOp("n/x", 16)}}
	for range 127 {
		txn.Success = append(txn.Success, rangeOp(filled()))
	}
	_, err := pb.NewKVClient(l.conn(i)).Txn(ctx, txn)
	return err
}

func (l *load) put(ctx context.Context, i int) error {
	_, err := pb.NewKVClient(l.conn(i)).Put(ctx, putOp(fmt.Sprint("n/", i), 256).GetRequestPut())
	return err
}

// largeValue is shared, so that the neighbour's memory does not matter.
var largeValue = make([]byte, 1<<20)

func (l *load) putLarge(ctx context.Context, i int) error {
	_, err := pb.NewKVClient(l.conn(i)).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "n/", i%16), Value: largeValue})
	return err
}

// watchFilled writes 20,000 keys, and gives each goroutine a stream that watches them with their previous values.
func (l *load) watchFilled(ctx context.Context) error {
	if err := fill(20000, 64)(l, ctx); err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: filled().Key, RangeEnd: filled().RangeEnd, PrevKv: true}
	for i := range l.size {
		stream, err := pb.NewWatchClient(l.conn(i)).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			return err
		}
		l.watches = append(l.watches, stream)
	}
	return nil
}

// seeDeletion receives the deletion of all keys, which goroutine 0 sends. It does not decode the events.
func (l *load) seeDeletion(ctx context.Context, i int) error {
	if i == 0 {
		if _, err := pb.NewKVClient(l.conn(i)).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: filled().Key, RangeEnd: filled().RangeEnd}); err != nil {
			return err
		}
	}
	return l.watches[i].RecvMsg(new(emptypb.Empty))
}

// idle holds a silent connection to the first node. Goroutine 0 instead checks that a new client is served.
func (l *load) idle(ctx context.Context, i int) error {
	if i == 0 {
		time.Sleep(2 * time.Second)
		return l.list(ctx, 0)
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", l.endpoints[0])
	if err != nil {
		return err
	}
	<-ctx.Done()
	return conn.Close()
}
