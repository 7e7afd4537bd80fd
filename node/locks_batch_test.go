//go:build integration

package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// The user may lock names that begin with a, n and q. The quota of q is full.
var twinAreas = []string{"a", "a", "a", "a", "n", "n", "n", "q", "x"}

// twin makes random lock calls on its own names, in batches on a stream or else as unary calls.
type twin struct {
	t      *testing.T
	side   string
	conn   *grpc.ClientConn
	stream latchkeyv1.LockStream_OpenClient
	random *rand.Rand
	lastID uint64
	// grants has the latest grant of each lock.
	grants map[string]*latchkeyv1.Grant
}

func (w *twin) call(name string) *latchkeyv1.Call {
	r, g := w.random, w.grants[name]
	token := cmp.Or(g.GetFencingToken(), 1) * []int64{1, 1, 1, 1, 1, 1, 0}[r.IntN(7)]
	switch r.IntN(5) {
	case 0:
		key := fmt.Appendf(nil, "%s/%x", name, g.GetSessionId())
		return &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: &latchkeyv1.QueueEntry{Key: key, FencingToken: max(token, 1)}}}
	case 1, 2:
		return &latchkeyv1.Call{Request: &latchkeyv1.Call_Release{Release: &latchkeyv1.ReleaseRequest{
			LockKey: name, FencingToken: token, ClientId: g.GetClientId() + []string{"", "", "", "x"}[r.IntN(4)], RequestId: []string{"", "", "r0"}[r.IntN(3)],
			SessionId: []int64{0, 0, 1, 2}[r.IntN(4)],
		}}}
	}
	a := &latchkeyv1.AcquireRequest{
		LockKey: name, RequestId: fmt.Sprint("r", r.IntN(2)), BlockTimeMs: r.Int64N(2), SessionId: []int64{0, 0, 0, 1, 1, 2, 99}[r.IntN(7)],
	}
	if a.SkipRenewal = a.SessionId != 0 && r.IntN(4) > 0; a.SessionId == 0 {
		a.LeaseTimeMs = 3600_000
	}
	if r.IntN(2) == 0 {
		a.ClientId = fmt.Sprint(name, a.SessionId) // no client waits while it holds another lock
	}
	switch r.IntN(12) {
	case 0:
		a.Mode = latchkeyv1.Mode_SHARED
	case 1:
		a.Permits, a.Of = 1, 2
	case 2:
		a.LockDelayMs = 1000
	case 3:
		a.Metadata = strings.Repeat("<", r.IntN(2000))
	case 4:
		a.LeaseTimeMs = 7200_000
	}
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: a}}
}

func (w *twin) unary(ctx context.Context, c *latchkeyv1.Call) (a *latchkeyv1.AcquireResponse, r *latchkeyv1.ReleaseResponse, err error) {
	switch locks, e := latchkeyv1.NewLocksClient(w.conn), c.GetRemove(); {
	case c.GetAcquire() != nil:
		a, err = locks.Acquire(ctx, c.GetAcquire())
	case c.GetRelease() != nil:
		r, err = locks.Release(ctx, c.GetRelease())
	default:
		_, err = pb.NewKVClient(w.conn).Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: e.GetKey(), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: e.GetFencingToken()}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: e.GetKey()}}}},
		})
	}
	return a, r, err
}

// incidental matches the values that differ between the twins: revisions, times and random IDs.
var incidental = regexp.MustCompile(`("(\w*revision|\w*token|\w*epoch_ms|key)":)[^,}]+|,"(remaining|delayed|waited)_ms":\d+|\d{10,}`)

// round makes one call for each lock. It describes the responses and the locks afterwards.
func (w *twin) round(ctx context.Context, prefix string) (seen []string) {
	batch, names := new(latchkeyv1.CallBatch), []string(nil)
	for i, area := range twinAreas {
		names = append(names, fmt.Sprint(area, prefix, w.side, i))
		w.lastID++
		batch.Calls = append(batch.Calls, w.call(names[i]))
		batch.Calls[i].Id = w.lastID
	}
	results := make(map[uint64]*latchkeyv1.CallResult)
	if w.stream != nil {
		for check(w.t, w.stream.Send(batch)); len(results) < len(names); {
			got, err := w.stream.Recv()
			check(w.t, err)
			for _, r := range got.GetResults() {
				results[r.GetId()] = r
			}
		}
	}
	for i, c := range batch.GetCalls() {
		r, failure := results[c.GetId()], status.New(codes.OK, "").Proto()
		check(w.t, proto.Unmarshal(r.GetError(), failure))
		acquired, released, failed := r.GetAcquire(), r.GetRelease(), status.ErrorProto(failure)
		if w.stream == nil {
			acquired, released, failed = w.unary(ctx, c)
		}
		if acquired.GetAcquired() {
			w.grants[names[i]] = acquired.GetGrants()[0]
		}
		after, _ := latchkeyv1.NewLocksClient(w.conn).Get(ctx, &latchkeyv1.GetRequest{LockKey: names[i]})
		text, err := json.Marshal([]any{c, acquired, released, fmt.Sprint(failed), after})
		check(w.t, err)
		seen = append(seen, incidental.ReplaceAllString(strings.ReplaceAll(string(text), w.side, ""), "$1"))
	}
	return seen
}

// callCounts returns the counters of lock calls.
func callCounts(t *testing.T, m *machine) map[string]float64 {
	t.Helper()
	_, body, _ := m.get(t, "/metrics")
	counts := make(map[string]float64)
	series := regexp.MustCompile(`(?m)^(grpc_server_.*"(?:Acquire|Release|Txn)".*|latchkey_lock_acquires_total.*|etcd_server_client_requests_total.*"unary".) (\S+)$`)
	for _, match := range series.FindAllStringSubmatch(body, -1) {
		var n float64
		check(t, errorOf(fmt.Sscan(match[2], &n)))
		counts[match[1]] = n
	}
	return counts
}

// compareTwins runs the same calls both ways through a node, on new names, and returns the responses.
func compareTwins(ctx context.Context, t *testing.T, m *machine, seed uint64, rounds int) string {
	t.Helper()
	conn, err := grpc.NewClient(m.node.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer conn.Close()
	stream, err := latchkeyv1.NewLockStreamClient(conn).Open(ctx)
	check(t, err)
	var seen [2][]string
	counts := []map[string]float64{callCounts(t, m)}
	for i, w := range []*twin{{side: "-single-"}, {side: "-stream-", stream: stream}} {
		w.t, w.conn, w.random, w.grants = t, conn, rand.New(rand.NewPCG(seed, 0)), make(map[string]*latchkeyv1.Grant)
		for range rounds {
			seen[i] = append(seen[i], w.round(ctx, fmt.Sprint(seed))...)
		}
		counts = append(counts, callCounts(t, m))
	}
	for i := range seen[0] {
		if seen[0][i] != seen[1][i] {
			t.Fatalf("seed %d:\nsingle %s\nbatch  %s", seed, seen[0][i], seen[1][i])
		}
	}
	for name, last := range counts[2] {
		if single, batch := counts[1][name]-counts[0][name], last-counts[1][name]; single != batch {
			t.Errorf("seed %d: %s rose by %v for single calls and by %v for batches", seed, name, single, batch)
		}
	}
	return strings.Join(seen[0], "\n")
}

func TestBatchesEqualSingleCalls(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"one shard": nil, "two shards": {"--initial-splits=m"}} {
		t.Run(name, func(t *testing.T) {
			c, ctx := newCluster(t, 2, append(flags, "--bcrypt-cost=4")...), t.Context() // a leader and a follower
			c.start(c.machines...)
			first := c.machines[0].node
			c.put("q", "")
			until(t, "the quota", func() bool {
				return first.cluster.SetQuota(ctx, []byte("q"), func(q *quota.Quota) { q.Keys = 1 }) == nil
			})
			conn, err := grpc.NewClient(first.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
			check(t, err)
			defer conn.Close()
			leases, seed := pb.NewLeaseClient(conn), uint64(0)
			newSessions := func() {
				for _, id := range []int64{1, 2} {
					_, _ = leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
					check(t, errorOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3600})))
				}
			}
			// At least a percentage of the calls must take a path.
			compare := func(ctx context.Context, rounds int, path string, percent int, occurring ...string) {
				t.Helper()
				var seen strings.Builder
				for _, m := range c.machines {
					until(t, "a measured quota", func() bool { return m.node.cluster.Sync(ctx) == nil && m.node.member.Tenants.List(ctx)[0].Keys == 1 })
					seed++
					before := callPaths(t, m)
					seen.WriteString(compareTwins(ctx, t, m, seed, rounds))
					after, calls, counted := callPaths(t, m), rounds*len(twinAreas), 0
					for path, n := range after {
						counted += n - before[path]
					}
					if counted != calls || (after[path]-before[path])*100 < percent*calls {
						t.Errorf("seed %d: %d calls took the paths from %v to %v, want %d%% %s", seed, calls, before, after, percent, path)
					}
				}
				for _, text := range occurring {
					if !strings.Contains(seen.String(), text) {
						t.Errorf("no response has %s", text)
					}
				}
			}
			newSessions()
			compare(ctx, 25, "grouped", 15, `"acquired":true`, `"position":1`, "is limited to 1 key", "there is no such session", "InvalidArgument")
			newSessions()
			user := enableTwinUser(t, pb.NewAuthClient(conn))
			compare(user, 15, "grouped", 15, `"acquired":true`, "permission denied")
			compare(ctx, 2, "grouped", 5, "user name is empty")
			check(t, errorOf(first.cluster.RaiseAlarm(ctx, first.cluster.MemberID(), pb.AlarmType_NOSPACE)))
			compare(user, 2, "alarm", 5, "database space exceeded")
			check(t, errorOf(first.cluster.RaiseAlarm(ctx, first.cluster.MemberID(), pb.AlarmType_CORRUPT)))
			compare(user, 2, "alarm", 5, "corrupt cluster")
		})
	}
}

// enableTwinUser enables auth and returns a context with the token of a user.
func enableTwinUser(t *testing.T, users pb.AuthClient) context.Context {
	t.Helper()
	ctx := t.Context()
	for _, name := range []string{"root", "u"} {
		check(t, errorOf(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: name})))
		check(t, errorOf(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})))
		check(t, errorOf(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})))
	}
	permitted := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a"), RangeEnd: []byte("r")}
	check(t, errorOf(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "u", Perm: permitted})))
	check(t, errorOf(users.AuthEnable(ctx, new(pb.AuthEnableRequest))))
	resp, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "u", Password: "u"})
	check(t, err)
	return metadata.AppendToOutgoingContext(ctx, "token", resp.GetToken())
}
