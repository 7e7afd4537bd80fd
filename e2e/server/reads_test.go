//go:build integration

package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The largest response is 1.6 times the budget.
const (
	smallResponses = "--budget-response-bytes=2097152"
	tooLargeValues = 8
)

var errTooLarge = status.Error(codes.InvalidArgument, "latchkey: the response would be too large for this node, and nothing was changed; request fewer keys or raise --budget-response-bytes")

// readLayouts runs a test with one shard, and as a user with a split point inside "big/".
func readLayouts(t *testing.T, test func(*testing.T, *harness.Served)) {
	t.Helper()
	t.Run("one shard", func(t *testing.T) { test(t, harness.Serve(t, smallResponses, harness.SplitsFlag, "")) })
	t.Run("divided", func(t *testing.T) {
		s := harness.Serve(t, smallResponses, harness.SplitsFlag, "big/03", "--bcrypt-cost=4")
		logInWithAllKeys(t, s)
		test(t, s)
	})
}

// logInWithAllKeys enables authentication, and makes s call as a user who may write all keys.
func logInWithAllKeys(t *testing.T, s *harness.Served) {
	t.Helper()
	ctx, must := s.Bound(), func(resp any, err error) { harness.Must(t, resp, err) }
	for _, name := range []string{"root", "app"} {
		must(s.C.RoleAdd(ctx, name))
		must(s.C.UserAdd(ctx, name, "secret"))
		must(s.C.UserGrantRole(ctx, name, name))
	}
	must(s.C.RoleGrantPermission(ctx, "app", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(s.C.AuthEnable(ctx))
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Addr}, Username: "app", Password: "secret"})
	s.C, s.Conn = harness.Must(t, c, err), c.ActiveConnection()
	s.KV, s.Lease = pb.NewKVClient(s.Conn), pb.NewLeaseClient(s.Conn)
	t.Cleanup(func() { _ = c.Close() })
}

func TestReadsThroughGateway(t *testing.T) {
	t.Parallel()
	harness.RunThroughGateway(t, "server", 1, 1, "TestReadsAreWithinTheBudgets")
}

func TestReadsAreWithinTheBudgets(t *testing.T) {
	t.Parallel()
	readLayouts(t, func(t *testing.T, s *harness.Served) {
		t.Helper()
		refuseReadsOfOwnPuts(t, s)
		refuseLongLeaseKeys(t, s)
		refuseLongComparisons(t, s)
		lockBesideLargeValues(t, s)
	})
}

func refuseReadsOfOwnPuts(t *testing.T, s *harness.Served) {
	t.Helper()
	var ops []*pb.RequestOp
	for i := range 64 {
		ops = append(ops, harness.OpPut(fmt.Sprintf("big/%02d", i), strings.Repeat("x", 4000)))
	}
	read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: harness.UnderPrefix("big/", &pb.RangeRequest{})}}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{read}, 32)}}}
	_, err := s.KV.Txn(s.Bound(), &pb.TxnRequest{Success: append(ops, nested)})
	harness.WantStatus(t, "a transaction that reads its puts", err, errTooLarge)
	if n := s.Count("big/"); n != 0 {
		t.Errorf("the refused transaction has put %d keys", n)
		s.DeletePrefix("big/")
	}
}

func refuseLongComparisons(t *testing.T, s *harness.Served) {
	t.Helper()
	const keys, each = 3200, 50
	for first := 0; first < keys; first += 100 {
		var puts []*pb.RequestOp
		for i := range 100 {
			puts = append(puts, harness.OpPut(fmt.Sprint("many/", first+i), ""))
		}
		resp, err := s.KV.Txn(s.Bound(), &pb.TxnRequest{Success: puts})
		harness.Must(t, resp, err)
	}
	exists := &pb.Compare{Key: []byte("many/"), RangeEnd: []byte("many0"), Target: pb.Compare_MOD, Result: pb.Compare_GREATER}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{exists}, each)}}}
	write := func(repeats int) error {
		_, err := s.KV.Txn(s.Bound(), &pb.TxnRequest{Success: append(slices.Repeat([]*pb.RequestOp{nested}, repeats), harness.OpPut("many/new", ""))})
		return err
	}
	harness.WantStatus(t, "1,400 range comparisons", write(1400/each), status.Error(codes.InvalidArgument,
		"latchkey: the transaction would read too many keys, and nothing was changed; compare or read smaller ranges, or read them in a separate request"))
	if n := s.Count("many/"); n != keys {
		t.Errorf("%d keys after the refused transaction, want %d", n, keys)
	}
	if err := write(1); err != nil {
		t.Errorf("%d range comparisons: %v", each, err)
	}
	s.DeletePrefix("many/")
}

func refuseLongLeaseKeys(t *testing.T, s *harness.Served) {
	t.Helper()
	lease := s.Grant(0, 600)
	for i := range tooLargeValues {
		s.PutRequest(&pb.PutRequest{Key: fmt.Appendf(nil, "keys/%d%s", i, strings.Repeat("x", 512<<10)), Lease: lease})
	}
	_, err := s.Lease.LeaseTimeToLive(s.Bound(), &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
	harness.WantStatus(t, "the keys of a lease", err, errTooLarge)
	s.Revoke(lease)
}

// lockBesideLargeValues uses every lock call on a name whose prefix has more values than a read may load.
func lockBesideLargeValues(t *testing.T, s *harness.Served) {
	t.Helper()
	ctx, locks, lease := s.Bound(), latchkeyv1.NewLocksClient(s.Conn), s.Grant(0, 600)
	for i := range tooLargeValues {
		s.PutRequest(&pb.PutRequest{Key: fmt.Appendf(nil, "big/%02d", i), Value: make([]byte, 1<<20)})
		s.PutRequest(&pb.PutRequest{Key: fmt.Appendf(nil, "big/%02d-leased", i), Value: make([]byte, 1<<20), Lease: lease})
	}
	_, err := s.KV.Range(ctx, harness.UnderPrefix("big/", &pb.RangeRequest{}))
	harness.WantStatus(t, "a range", err, errTooLarge)

	acquired, err := locks.Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: "big", ClientId: "a", LeaseTimeMs: 600_000, Metadata: strings.Repeat("m", 500)})
	token := harness.Must(t, acquired, err).GetGrants()[0].GetFencingToken()
	waiter, err := locks.AcquireStream(ctx, &latchkeyv1.AcquireRequest{LockKey: "big", ClientId: "b", LeaseTimeMs: 600_000, BlockTimeMs: 60_000})
	step, err := harness.Must(t, waiter, err).Recv()
	harness.Must(t, step, err)
	renewed, err := locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "big", ClientId: "a", FencingToken: token})
	harness.Must(t, renewed, err)
	for _, byWaiters := range []bool{false, true} {
		list, err := locks.List(ctx, &latchkeyv1.ListRequest{ByWaiters: byWaiters})
		if l := list.GetLocks(); len(l) != 1 || l[0].GetWaiters() != 1 || l[0].GetHolders()[0].GetClientId() != "a" {
			t.Errorf("list: %v, %v", list, err)
		}
	}
	if l, err := locks.Get(ctx, &latchkeyv1.GetRequest{LockKey: "big"}); len(l.GetHolders()) != 1 || len(l.GetWaiters()) != 1 {
		t.Errorf("get: %v, %v", l, err)
	}
	released, err := locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: "big", ClientId: "a", FencingToken: token})
	harness.Must(t, released, err)
	for step.GetResponse() == nil {
		step, err = waiter.Recv()
		harness.Must(t, step, err)
	}
	if !step.GetResponse().GetAcquired() {
		t.Fatalf("the waiter got %v", step)
	}
	lockAfterLargeValues(ctx, t, s, step.GetResponse().GetGrants()[0].GetFencingToken())
}

// lockAfterLargeValues queues etcd's Lock after all keys under the prefix, and then deletes them.
func lockAfterLargeValues(ctx context.Context, t *testing.T, s *harness.Served, token int64) {
	t.Helper()
	events, locked := s.C.Watch(ctx, "big/", clientv3.WithPrefix(), clientv3.WithRev(s.Revision()+1), clientv3.WithFilterDelete()), make(chan error, 1)
	go func() {
		_, err := v3lockpb.NewLockClient(s.Conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("big")})
		locked <- err
	}()
	<-events
	for i := range tooLargeValues {
		s.Delete(fmt.Sprintf("big/%02d", i))
		s.Delete(fmt.Sprintf("big/%02d-leased", i))
	}
	released, err := latchkeyv1.NewLocksClient(s.Conn).Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: "big", ClientId: "b", FencingToken: token})
	harness.Must(t, released, err)
	harness.Must(t, "Lock", <-locked)
}
