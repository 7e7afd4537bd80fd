//go:build integration

package node

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/router"
)

var writeModes = map[string]router.Mode{"single": router.Single, "grouped": router.Grouped}

// ruleTest makes acquires at one node with the shards [, m) and [m, ), as unary calls or as groups of one.
type ruleTest struct {
	*testing.T

	m    *machine
	conn *grpc.ClientConn
	mode router.Mode
	// caller is the context of the acquires, and root that of the setup.
	caller, root context.Context
}

// callPaths returns the number of calls of lock streams by the reason for which they were single, or under "grouped".
func callPaths(t *testing.T, m *machine) map[string]int {
	t.Helper()
	_, body, _ := m.get(t, "/metrics")
	counts := make(map[string]int)
	for _, match := range regexp.MustCompile(`latchkey_lock_stream_calls_total{path="(\w+)",reason="(\w*)"} (\d+)`).FindAllStringSubmatch(body, -1) {
		var n int
		check(t, errorOf(fmt.Sscan(match[3], &n)))
		counts[cmp.Or(match[2], match[1])] = n
	}
	return counts
}

// acquire expects a grant, or else an error that contains refusal. In a group, the call must count under path.
func (r *ruleTest) acquire(req *latchkeyv1.AcquireRequest, refusal, path string) {
	r.Helper()
	if req.BlockTimeMs = 1; req.SessionId == 0 {
		req.LeaseTimeMs = 3600_000
	}
	before := callPaths(r.T, r.m)
	resp, err := r.send(req)
	if resp.GetAcquired() != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
		r.Errorf("acquire of %s: %v, %v; want %q", req.LockKey, resp, err, refusal)
	}
	if after := callPaths(r.T, r.m); r.mode == router.Grouped && after[path] != before[path]+1 {
		r.Errorf("acquire of %s: the paths went from %v to %v, want one more %q", req.LockKey, before, after, path)
	}
}

func (r *ruleTest) send(req *latchkeyv1.AcquireRequest) (*latchkeyv1.AcquireResponse, error) {
	if r.mode == router.Single {
		return latchkeyv1.NewLocksClient(r.conn).Acquire(r.caller, req)
	}
	stream, err := latchkeyv1.NewLockStreamClient(r.conn).Open(r.caller)
	check(r.T, err)
	defer stream.CloseSend()
	check(r.T, stream.Send(&latchkeyv1.CallBatch{Calls: []*latchkeyv1.Call{{Id: 1, Request: &latchkeyv1.Call_Acquire{Acquire: req}}}}))
	for {
		got, err := stream.Recv()
		check(r.T, err)
		for _, result := range got.GetResults() {
			if result.GetAcquire() != nil || result.GetError() != nil {
				failure := status.New(codes.OK, "").Proto()
				check(r.T, proto.Unmarshal(result.GetError(), failure))
				return result.GetAcquire(), status.ErrorProto(failure)
			}
		}
	}
}

func lockOf(name string, session int64) *latchkeyv1.AcquireRequest {
	return &latchkeyv1.AcquireRequest{LockKey: name, SessionId: session, SkipRenewal: session != 0}
}

// session opens a session on the first shard, and attaches keys to it as root.
func (r *ruleTest) session(attached ...string) int64 {
	s, err := latchkeyv1.NewLocksClient(r.conn).OpenSession(r.root, &latchkeyv1.OpenSessionRequest{TtlMs: 3600_000, LockKey: "a"})
	check(r.T, err)
	for _, key := range attached {
		check(r.T, errorOf(pb.NewKVClient(r.conn).Put(r.root, &pb.PutRequest{Key: []byte(key), Lease: s.GetSessionId()})))
	}
	return s.GetSessionId()
}

// enableAuth makes the caller a user who may read and write [a, r).
func (r *ruleTest) enableAuth() {
	users := pb.NewAuthClient(r.conn)
	r.caller = enableTwinUser(r.T, users)
	resp, err := users.Authenticate(r.root, &pb.AuthenticateRequest{Name: "root", Password: "root"})
	check(r.T, err)
	r.root = metadata.AppendToOutgoingContext(r.root, "token", resp.GetToken())
}

func (r *ruleTest) permit(kind authpb.Permission_Type, key, end string) {
	check(r.T, errorOf(pb.NewAuthClient(r.conn).RoleGrantPermission(r.root, &pb.AuthRoleGrantPermissionRequest{
		Name: "u", Perm: &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)},
	})))
}

func (r *ruleTest) setQuota(prefix string, edit func(*quota.Quota)) {
	n := r.m.node
	until(r.T, "the quota", func() bool {
		return n.cluster.SetQuota(r.root, []byte(prefix), edit) == nil && !n.member.Tenants.List(r.root)[0].Incomplete
	})
}

func (r *ruleTest) raise(alarm pb.AlarmType) {
	check(r.T, errorOf(r.m.node.cluster.RaiseAlarm(r.root, r.m.node.cluster.MemberID(), alarm)))
}

var writeRules = map[string]struct {
	flags string
	test  func(*ruleTest)
}{
	"budget": {"--budget-streams=4", func(r *ruleTest) {
		r.acquire(lockOf("a", 0), "", "grouped")
		waiters := r.m.node.member.Budgets.Waiters
		until(r.T, "no waiter", func() bool { return waiters.Usage().Used == 0 })
		for i := range 4 {
			slot, err := waiters.Acquire(budget.WithClient(r.root, budget.Client{User: fmt.Sprint(i)}), 1)
			check(r.T, err)
			r.Cleanup(slot.Release)
		}
		r.acquire(lockOf("b", 0), "too many requests", "budget")
	}},
	"size": {"--max-request-bytes=500", func(r *ruleTest) {
		r.acquire(&latchkeyv1.AcquireRequest{LockKey: "a", Metadata: strings.Repeat("m", 400)}, "too large", "grouped")
	}},
	"store quota": {"--quota-backend-bytes=200", func(r *ruleTest) { r.acquire(lockOf("a", 0), "space exceeded", "quota") }},
	"store quota of a tenant": {"--quota-backend-bytes=200", func(r *ruleTest) {
		r.setQuota("a", func(q *quota.Quota) { q.Keys = 100 })
		r.acquire(lockOf("a", 0), "space exceeded", "quota")
	}},
	"alarms": {"", func(r *ruleTest) {
		r.raise(pb.AlarmType_NOSPACE)
		r.acquire(lockOf("a", 0), "space exceeded", "alarm")
		r.raise(pb.AlarmType_CORRUPT)
		r.acquire(lockOf("a", 0), "corrupt cluster", "alarm")
	}},
	"tenant quota": {"", func(r *ruleTest) {
		r.setQuota("a", func(q *quota.Quota) { q.Keys = 2 })
		r.acquire(lockOf("a1", 0), "", "grouped")
		r.acquire(lockOf("a2", 0), "", "quota")
		r.acquire(lockOf("a3", 0), "is limited to 2 keys", "quota")
		r.setQuota("a", func(q *quota.Quota) { q.LogOnly = true })
		r.acquire(lockOf("a3", 0), "", "grouped")
	}},
	"sole lock": {"", func(r *ruleTest) {
		sole := func(name string, session int64) *latchkeyv1.AcquireRequest {
			return &latchkeyv1.AcquireRequest{LockKey: name, SessionId: session, RequestId: "r", SoleLock: true}
		}
		session := r.session()
		r.acquire(sole("n", session), "has another lock", "shard")
		r.acquire(sole("a1", session), "", "grouped")
		r.acquire(sole("b", session), "has another lock", "grouped")
		r.setQuota("a", func(q *quota.Quota) { q.Keys = 1 })
		r.acquire(sole("a2", session), "has another lock", "quota")
		r.acquire(sole("a2", r.session()), "is limited to 1 key", "quota")
	}},
	"tenant quota without permission": {"", func(r *ruleTest) {
		r.session("x")
		r.setQuota("x", func(q *quota.Quota) { q.Keys = 1 })
		r.enableAuth()
		r.acquire(lockOf("x", 0), "permission denied", "grouped")
	}},
	"only token of a declined write": {"", func(r *ruleTest) {
		r.setQuota("n", func(q *quota.Quota) { q.Rate = 1 })
		r.acquire(lockOf("n", r.session()), "", "lease")
	}},
	"log-only quota of a declined write": {"", func(r *ruleTest) {
		r.session("n1", "n2")
		r.setQuota("n", func(q *quota.Quota) { q.Keys, q.LogOnly = 1, true })
		r.acquire(lockOf("n", r.session()), "", "lease")
		if _, body, _ := r.m.get(r.T, "/metrics"); !strings.Contains(body, `latchkey_quota_exceeded_total{limit="keys",prefix="n"} 1`+"\n") {
			r.Error("the acquire was not counted once")
		}
	}},
	"permissions": {"", func(r *ruleTest) {
		r.enableAuth()
		r.acquire(lockOf("a", 0), "", "grouped")
		r.permit(authpb.Permission_READ, "x/", "x0")
		r.acquire(lockOf("x", 0), "permission denied", "grouped")
		r.permit(authpb.Permission_READWRITE, "y/0", "y/g") // the entries, but not the whole queue
		r.acquire(lockOf("y", 0), "permission denied", "grouped")
		r.caller = r.Context()
		r.raise(pb.AlarmType_NOSPACE) // an anonymous caller is rejected first
		r.acquire(lockOf("b", 0), "user name is empty", "grouped")
	}},
	"keys of the session": {"", func(r *ruleTest) {
		r.enableAuth()
		r.acquire(lockOf("a", r.session("n")), "", "grouped")
		r.acquire(lockOf("n", r.session("n")), "", "grouped")
		r.acquire(lockOf("b", r.session("x")), "permission denied", "grouped")
		r.acquire(lockOf("o", r.session("o", "0")), "permission denied", "grouped")
	}},
	"renewal": {"", func(r *ruleTest) {
		session := r.session()
		r.acquire(&latchkeyv1.AcquireRequest{LockKey: "a", SessionId: session}, "", "grouped")
		r.acquire(&latchkeyv1.AcquireRequest{LockKey: "n", SessionId: session}, "", "lease")
		r.acquire(lockOf("b", session), "", "grouped")
		if _, body, _ := r.m.get(r.T, "/metrics"); !strings.Contains(body, "\netcd_debugging_lease_renewed_total 2\n") {
			r.Error("two renewing acquires did not count as two renewals")
		}
	}},
	"routing": {"", func(r *ruleTest) {
		r.acquire(lockOf("n", 0), "", "grouped")
		r.acquire(lockOf("o", r.session()), "", "lease")
		r.acquire(lockOf("a", r.m.node.router.LeaseNear([]byte("a"))), "no such session", "grouped")
	}},
}

func TestRulesHoldForSingleAndGroupedCalls(t *testing.T) {
	for name, rule := range writeRules {
		for side, mode := range writeModes {
			t.Run(name+"/"+side, func(t *testing.T) {
				t.Parallel()
				c := newCluster(t, 1, strings.Fields("--initial-splits=m --bcrypt-cost=4 "+rule.flags)...)
				c.start(c.machines...)
				m := c.machines[0]
				until(t, "leaders", func() bool { return len(m.node.router.Leaderless()) == 0 })
				rule.test(&ruleTest{T: t, m: m, conn: m.plainConn(t), mode: mode, caller: t.Context(), root: t.Context()})
			})
		}
	}
}
