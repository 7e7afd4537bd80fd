//go:build integration

package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// refusal is a reason to refuse writes under "r/".
type refusal struct {
	flags []string
	// arm puts the refusal into effect.
	arm func(w *refusedWriter)
	// text is part of the error, and refused lists some of the calls that must get it.
	text    string
	refused []string
}

var refusals = map[string]refusal{
	"tenant quota": {
		arm:  func(w *refusedWriter) { w.want(200, "", setQuotaPath, `{"prefix":"r/","max_bytes":1}`) },
		text: "quota exceeded",
		refused: []string{
			"put", "txn", "campaign again", "proclaim", "new lock", "new acquire", "session acquire", "stream acquire", "stream session acquire",
		},
	},
	"waiter budget": {
		flags: []string{"--budget-streams=1"},
		arm:   fillWaiterBudget,
		text:  "too many requests",
		refused: []string{
			"new lock", "lock again", "new campaign", "campaign again", "blocking acquire", "blocking acquire again", "blocking reenter",
			"stream blocking acquire", "stream blocking acquire again",
		},
	},
	"response budget": {
		flags:   []string{"--budget-response-bytes=262144"},
		arm:     exceedResponseBudget,
		text:    "too large",
		refused: []string{"put with prev_kv", "delete with prev_kv", "txn with a read", "acquire in a long queue", "stream acquire in a long queue"},
	},
	"NOSPACE": {
		arm:     raiseAlarm(pb.AlarmType_NOSPACE),
		text:    "space",
		refused: []string{"put", "lock again", "campaign again", "proclaim", "new acquire", "open session", "session acquire", "stream acquire"},
	},
	"CORRUPT": {
		arm:  raiseAlarm(pb.AlarmType_CORRUPT),
		text: "corrupt",
		refused: []string{
			"delete", "lock again", "campaign again", "resign", "unlock", "force-release", "open session", "close session",
			"stream acquire", "stream reenter", "stream release", "stream remove",
		},
	},
	"permission": {
		flags: []string{"--bcrypt-cost=4"},
		arm:   logInAsReader,
		text:  "permission denied",
		refused: []string{
			"put", "lock again", "campaign again", "proclaim", "stale proclaim", "resign", "unlock", "release", "revoke", "force-release",
			"session acquire", "close session", "stream acquire", "stream reenter", "stream renew", "stream release", "stream remove",
		},
	},
}

func raiseAlarm(alarm pb.AlarmType) func(*refusedWriter) {
	return func(w *refusedWriter) {
		resp, err := w.Maintenance.Alarm(w.Bound(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: alarm})
		harness.Must(w.t, resp, err)
	}
}

// fillWaiterBudget leaves a waiter in a queue until the test ends. Its first message shows that it was admitted.
func fillWaiterBudget(w *refusedWriter) {
	w.hold("busy", "")
	stream, err := latchkeyv1.NewLocksClient(w.Connect()).AcquireStream(w.t.Context(), &latchkeyv1.AcquireRequest{
		LockKey: "busy", ClientId: "waiter", LeaseTimeMs: longTTL, BlockTimeMs: longTTL,
	})
	position, err := harness.Must(w.t, stream, err).Recv()
	harness.Must(w.t, position, err)
}

// exceedResponseBudget makes a value and a queue larger than the largest response. An acquire in that queue is
// refused only after it has created its entry.
func exceedResponseBudget(w *refusedWriter) {
	w.Put("r/large", strings.Repeat("v", 1<<20))
	w.want(200, "", "/api/v1/locks/acquire", fmt.Sprintf(`{"lock_key":"r/long","client_id":"other","lease_time_ms":%d}`, longTTL))
	lease := w.Grant(0, longTTL/1000)
	for batch := range 6 {
		txn := &pb.TxnRequest{}
		for i := range 100 {
			put := harness.OpPut(fmt.Sprintf("r/long/%x", 100*batch+i+1), strings.Repeat("v", 1000))
			put.GetRequestPut().Lease = lease
			txn.Success = append(txn.Success, put)
		}
		w.Txn(txn)
	}
}

func logInAsReader(w *refusedWriter) {
	ctx, must := w.Bound(), func(resp any, err error) { harness.Must(w.t, resp, err) }
	for _, name := range []string{"root", "reader"} {
		must(w.C.RoleAdd(ctx, name))
		must(w.C.UserAdd(ctx, name, "secret"))
		must(w.C.UserGrantRole(ctx, name, name))
	}
	must(w.C.RoleGrantPermission(ctx, "reader", "r/", "r0", clientv3.PermissionType(clientv3.PermRead)))
	must(w.C.AuthEnable(ctx))
	login, err := w.C.Authenticate(ctx, "reader", "secret")
	w.token = harness.Must(w.t, login, err).Token
}

// A refused call changes no key, and neither leaves nor revokes a lease.
func TestRefusedCallsChangeNothing(t *testing.T) {
	t.Parallel()
	for name, r := range refusals {
		t.Run(name, func(t *testing.T) {
			w := &refusedWriter{shardAdmin: shardAdmin{harness.Serve(t, r.flags...), t}}
			calls := w.etcdCalls()
			maps.Copy(calls, w.lockCalls())
			maps.Copy(calls, w.streamCalls())
			for _, call := range r.refused {
				if calls[call] == nil {
					t.Fatalf("there is no call %q", call)
				}
			}
			r.arm(w)
			for _, call := range slices.Sorted(maps.Keys(calls)) {
				before := w.state()
				err := calls[call]()
				if diff := cmp.Diff(before, w.state()); err != nil && diff != "" {
					t.Errorf("%s failed with %v and changed the store (-before +after):\n%s", call, err, diff)
				}
				if slices.Contains(r.refused, call) && !strings.Contains(strings.ToLower(fmt.Sprint(err)), r.text) {
					t.Errorf("%s: got %v; want an error with %q", call, err, r.text)
				}
			}
		})
	}
}

// state returns the mod revision of each key under "r/", and the leases.
func (w *refusedWriter) state() map[string]int64 {
	ctx, state := metadata.NewOutgoingContext(w.Bound(), w.credentials()), make(map[string]int64)
	keys, err := w.KV.Range(ctx, harness.UnderPrefix("r/", &pb.RangeRequest{KeysOnly: true}))
	for _, kv := range harness.Must(w.t, keys, err).Kvs {
		state[string(kv.Key)] = kv.ModRevision
	}
	leases, err := w.Lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	for _, l := range harness.Must(w.t, leases, err).Leases {
		state[fmt.Sprintf("lease %x", l.ID)] = l.ID
	}
	return state
}
