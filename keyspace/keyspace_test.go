package keyspace

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/node/compactor"
	"github.com/latchkey-db/latchkey/router"
)

// acceptingRouter applies nothing and reports success.
type acceptingRouter struct {
	Router

	size int64
}

func (r acceptingRouter) DBSize() int64                   { return r.size }
func (acceptingRouter) ConfirmSize(context.Context) error { return nil }

func (acceptingRouter) Write(_ context.Context, b router.Batch) {
	for _, w := range b.Writes {
		w.Result = new(pb.TxnResponse)
	}
}

// alarmCluster has only alarms.
type alarmCluster struct {
	Cluster

	alarms  []*pb.AlarmMember
	suspect bool
}

func (*alarmCluster) MemberID() uint64                    { return 7 }
func (*alarmCluster) ConfirmAlarms(context.Context) error { return nil }
func (c *alarmCluster) Alarms() []*pb.AlarmMember         { return c.alarms }
func (c *alarmCluster) Suspect() bool                     { return c.suspect }

func (c *alarmCluster) RaiseAlarm(_ context.Context, member uint64, a pb.AlarmType) ([]*pb.AlarmMember, error) {
	c.alarms = append(c.alarms, &pb.AlarmMember{MemberID: member, Alarm: a})
	return c.alarms, nil
}

// stuckStore holds two bytes of history, and never finishes a compaction.
type stuckStore struct{ compactor.Store }

func (stuckStore) DBSize() int64                    { return 2 }
func (stuckStore) Reclaimable() int64               { return 2 }
func (stuckStore) Sizes() (retained, current int64) { return 2, 0 }

func (stuckStore) AwaitCompacted(ctx context.Context) (int64, error) {
	<-ctx.Done()
	return 0, ctx.Err()
}

// testConfig describes a keyspace whose compactor throttles acquires or does nothing.
func testConfig(t *testing.T, throttles bool) Config {
	t.Helper()
	log, checked := slog.New(slog.DiscardHandler), make(chan struct{})
	close(checked)
	quota := compactor.StartQuota(compactor.QuotaConfig{Store: stuckStore{}, Bytes: 2, Compacts: throttles, Log: log})
	t.Cleanup(quota.Close)
	quota.NoteWrite()
	synctest.Wait()
	return Config{Router: acceptingRouter{}, Cluster: new(alarmCluster), Compactor: quota, RollbackChecked: checked, Timeout: time.Hour, Log: log}
}

// The earlier checks of Write hide some of these, so the test calls safeWrite.
func TestNodeGuardsSingleAndGroupedWrites(t *testing.T) {
	for name, tc := range map[string]struct {
		change          func(*Config)
		single, grouped error
	}{
		"open":     {func(*Config) {}, nil, nil},
		"throttle": {func(*Config) {}, context.Canceled, router.ForThrottle},
		"rollback": {func(c *Config) { c.RollbackChecked = make(chan struct{}) }, context.Canceled, router.ForAlarm},
		"corrupt":  {func(c *Config) { c.Cluster = &alarmCluster{suspect: true} }, mvcc.ErrCorrupt, router.ForAlarm},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, key := testConfig(t, name == "throttle"), []byte("l/1")
			tc.change(&c)
			impatient, cancel := context.WithCancel(t.Context())
			cancel()
			for mode, want := range map[router.Mode]error{router.Single: tc.single, router.Grouped: tc.grouped} {
				w := &router.Write{Request: &lockcmd.Command{Key: key, Ops: []*lockcmd.Op{{Key: key}}}}
				New(c).safeWrite(impatient, router.Batch{Writes: []*router.Write{w}, Mode: mode})
				if !errors.Is(w.Err, want) || (w.Result == nil) == (want == nil) {
					t.Errorf("%s, grouped %t: got %v, %v; want %v", name, mode, w.Result, w.Err, want)
				}
			}
		})
	}
}

// A request fits only if something is left after it.
func TestReserveBoundary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testConfig(t, false)
		c.Router, c.Limits.QuotaBytes = acceptingRouter{size: 700}, 1000
		a := New(c).admit
		if err := a.reserve(t.Context(), router.Single, 299); err != nil {
			t.Errorf("below the quota: %v", err)
		}
		if len(c.Cluster.Alarms()) != 0 {
			t.Error("an alarm was raised below the quota")
		}
		if err := a.reserve(t.Context(), router.Single, 300); !errors.Is(err, ErrNoSpace) {
			t.Errorf("at the quota: %v", err)
		}
		if got := c.Cluster.Alarms(); len(got) != 1 || got[0].MemberID != 7 || got[0].Alarm != pb.AlarmType_NOSPACE {
			t.Errorf("the alarms are %v", got)
		}
		if err := a.reserve(t.Context(), router.Single, 0); err != nil {
			t.Errorf("without cost: %v", err)
		}
		a.quota = -1
		if err := a.reserve(t.Context(), router.Single, 1<<40); err != nil {
			t.Errorf("without a quota: %v", err)
		}
	})
}

func TestCost(t *testing.T) {
	ops := func(o ...*pb.RequestOp) []*pb.RequestOp { return o }
	put := func(n int) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, n)}}}
	}
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}}
	del := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}}}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: ops(put(5)), Failure: ops(put(6), put(0))}}}
	for name, tc := range map[string]struct {
		r    *pb.TxnRequest
		want int
	}{
		"nothing":       {&pb.TxnRequest{}, 0},
		"reads":         {&pb.TxnRequest{Success: ops(get, get, get), Failure: ops(del)}, 0},
		"puts":          {&pb.TxnRequest{Success: ops(put(10), get, put(20))}, 2*257 + 30},
		"dearer else":   {&pb.TxnRequest{Success: ops(put(10)), Failure: ops(put(11))}, 257 + 11},
		"nested dearer": {&pb.TxnRequest{Success: ops(put(1), nested)}, 3*257 + 7},
	} {
		if got := costTxn(tc.r); got != tc.want {
			t.Errorf("%s: got %d, want %d", name, got, tc.want)
		}
	}
}
