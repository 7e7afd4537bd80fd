package node

import (
	"context"
	"errors"
	"io"
	"reflect"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// servedWhileCorrupt lists the methods of the keyspace that a corrupt node does not reject by itself. Any other must be rejected.
var servedWhileCorrupt = []string{
	// The alarm rejects these writes on all nodes.
	"Compact", "LeaseGrant", "LeaseRevoke",
	// Holders keep their leases and waiters their watches.
	"LeaseRenew", "LeaseRenewBatch", "LeaseTimeToLive", "LeaseLeases", "NewWatchGroup",
	// Operators disarm the alarm.
	"SetAlarm",
	// These read no keys.
	"BatchShard", "Divided", "LeaseNear", "Metrics", "MinTTL", "QueueAccess", "ReusesSessions", "Run", "TokenFloor",
}

// callRead calls a function with a valid argument of each type, and then any function that it returns.
func callRead(ctx context.Context, fn reflect.Value) error {
	w := &router.Write{Request: &pb.TxnRequest{}}
	samples := []any{
		ctx, &pb.RangeRequest{Key: []byte("k")}, []byte("k"),
		router.Batch{Writes: []*router.Write{w}},
		io.Discard,
		router.Query{Range: &pb.RangeRequest{Key: []byte("k")}},
		func(*pb.RangeResponse) error { return nil },
	}
	var args []reflect.Value
	for in := range fn.Type().Ins() {
		arg := reflect.Zero(in)
		if i := slices.IndexFunc(samples, func(s any) bool { return reflect.TypeOf(s).AssignableTo(in) }); i >= 0 {
			arg = reflect.ValueOf(samples[i])
		}
		args = append(args, arg)
	}
	for _, result := range slices.Backward(fn.Call(args)) {
		if err, failed := result.Interface().(error); failed {
			return err
		}
		if result.Kind() == reflect.Func {
			return callRead(ctx, result)
		}
	}
	return w.Err
}

// The methods come from the type, so a new read fails this test until it is guarded.
func TestCorruptNodeRejectsEveryRead(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.machines...)
	c.put("k", "v")
	named := c.machines[1]
	_, err := named.node.cluster.RaiseAlarm(t.Context(), named.node.cluster.MemberID(), pb.AlarmType_CORRUPT)
	check(t, err)
	c.named(named)
	for m, want := range map[*machine]error{named: mvcc.ErrCorrupt, c.machines[0]: nil} {
		for method, fn := range reflect.ValueOf(m.node.member.Keyspace).Methods() {
			if slices.Contains(servedWhileCorrupt, method.Name) {
				continue
			}
			if err := callRead(t.Context(), fn); !errors.Is(err, want) {
				t.Errorf("%s on %s: %v, want %v", method.Name, m.name, err, want)
			}
		}
	}
}
