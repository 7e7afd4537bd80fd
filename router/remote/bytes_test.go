package remote

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/provider"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// The bytes in this file are those of release 1.3. Other releases depend on them, so they must never change.

// script is a mesh that expects one request, and gives a fixed response.
type script struct {
	t                 *testing.T
	request, response string
}

func (s script) Call(_ context.Context, _ uint64, request []byte) ([]byte, error) {
	s.t.Helper()
	if string(request) != s.request {
		s.t.Errorf("sent %q, want %q", request, s.request)
	}
	return []byte(s.response), nil
}

func (s script) client() client { return client{mesh: s, node: 1, over: s.t.Context()} }

// leader returns the leader of shard 9.
func (s script) leader() *remoteLeader { return &remoteLeader{shardCalls: shardCalls{s.client(), 9}} }

// provider returns a provider of shard 9, without an envelope.
func (s script) provider() *remoteProvider { return &remoteProvider{shardCalls{s.client(), 9}} }

func (s script) system() *systemLeader { return &systemLeader{s.client()} }

// gives returns a check of a call's results.
func gives(t *testing.T, want ...any) func(got ...any) {
	t.Helper()
	return func(got ...any) {
		t.Helper()
		if d := cmp.Diff(append(want, nil), got, protocmp.Transform()); d != "" {
			t.Errorf("the results differ (-want +got):\n%s", d)
		}
	}
}

func TestBytesOfBarriers(t *testing.T) {
	ctx := t.Context()
	gives(t, uint64(300))(script{t, "\x11\x09", "\x00\xac\x02"}.leader().Confirm(ctx))
	gives(t, uint64(3))(script{t, "\x46\x09", "\x00\x03"}.leader().CommitBound(ctx))
	spans := []keys.Span{{Start: []byte("a"), End: []byte("bc")}, {}}
	gives(t, uint64(3))(script{t, "\x12\x09\x0a\x03\x01a\x02bc\x00\x00", "\x00\x03"}.leader().CloseRevision(ctx, 5, spans))
	gives(t, uint64(3))(script{t, "\x12\x09\x0a\x01", "\x00\x03"}.leader().CloseRevision(ctx, 5, []keys.Span{}))
	gives(t, uint64(3))(script{t, "\x12\x09\x0a\x00", "\x00\x03"}.leader().CloseRevision(ctx, 5, nil))
	gives(t, uint64(3))(script{t, "\x13\x09\x07\x01", "\x00\x03"}.leader().Raise(ctx, shard.AuthBarrier{Epoch: 7, Closed: true}))
	gives(t)(script{t, "\x14\x09\x0a", "\x00"}.leader().CompactTo(ctx, 5))
	leaders := &Leaders{Mesh: script{t, "\x28\x0a\x02\x03\x04", "\x00\x02\x04\x08\x03\x07"}}
	gives(t, map[uint64]uint64{3: 7, 4: 8})(leaders.CloseRevision(ctx, 1, 5, []uint64{3, 4}))
	leaders.Mesh = script{t, "\x48\x09\x0a\x01", "\x00\x08\x02\x07"}
	gives(t, shard.Fingerprint{Rev: 4, Floor: 1, Sum: 7})(leaders.Fingerprint(ctx, 1, 9, 5, -1))
}

func TestBytesOfLeases(t *testing.T) {
	ctx := t.Context()
	gives(t, int64(30))(script{t, "\x15\x09\x0a\x07", "\x00\x3c"}.leader().Renew(ctx, 7, 5))
	ahead := shard.Ahead{TTL: 30, Term: 2, Number: 3}
	gives(t, ahead)(script{t, "\x20\x09\x0a\x07", "\x00\x3c\x02\x03"}.leader().RenewAhead(ctx, 7, 5))
	gives(t, []int64{30, -1})(script{t, "\x49\x09\x02\x0a\x0c\x07", "\x00\x02\x3c\x01"}.leader().RenewBatch(ctx, 7, []int64{5, 6}))
	gives(t, shard.LeaseLife{}, false)(script{t, "\x16\x09\x0a\x00\x07", "\x00"}.leader().TimeToLive(ctx, 7, 5, false))
	gives(t, pinnedLife, true)(script{t, "\x16\x09\x0a\x01\x07", pinnedLifeBytes}.leader().TimeToLive(ctx, 7, 5, true))
	gives(t)(script{t, "\x17\x09\x0a", "\x00"}.leader().AwaitEnded(ctx, 5))
	gives(t, uint64(8))(script{t, "\x18\x09\x0a\x03", "\x00\x08"}.leader().Register(ctx, 5, 3))
	refs := []lease.Ref{{ID: 5, Incarnation: 8}, {ID: -1, Incarnation: 2}}
	gives(t)(script{t, "\x19\x09\x02\x0a\x08\x01\x02", "\x00"}.leader().Drop(ctx, refs))
	gives(t, refs[1:])(script{t, "\x21\x09\x02\x0a\x08\x01\x02", "\x00\x01\x01\x02"}.leader().ReleaseLeases(ctx, refs))
}

const pinnedLifeBytes = "\x00\x0a\x3c\x08\x04\x01\x05\x03\x01a\x00\x01\x06\x07\x09"

var pinnedLife = shard.LeaseLife{
	ID: 5, TTL: 30, Incarnation: 8, Checkpoint: 2 * time.Nanosecond, Ending: true,
	Remaining: -3, Keys: [][]byte{[]byte("a"), {}}, RegisteredShards: []uint64{6}, Term: 7, Unregistered: 9,
}

func TestBytesOfTransactions(t *testing.T) {
	ctx, id := t.Context(), commit.ID{Node: 1, Boot: 2, Counter: 3}
	encoded, finishes := string(commit.AppendIDs(nil, id)), []commit.Finish{{ID: id, Rev: 5}}
	gives(t)(script{t, "\x1d\x09" + string(commit.AppendFinishes(nil, finishes)), "\x00"}.leader().Finish(ctx, finishes))
	gives(t, commit.Outcome{Rev: 5})(script{t, "\x1e\x09" + encoded, "\x00\x0a"}.leader().Abort(ctx, id))
	gives(t, commit.Outcome{Rev: 5})(script{t, "\x1f\x09" + encoded, "\x00\x0a"}.leader().ResolveTransaction(ctx, id))
	if leaders := (&Leaders{Mesh: script{t, "\x2a" + encoded, "\x00\x01"}}); !leaders.Open(ctx, id) {
		t.Error("the transaction is not open")
	}
}

// pinnedCommand has the bytes pinnedCommandBytes.
var pinnedCommand = shard.Command{ID: raft.CommandID{Gateway: 1, Sequence: 2}, Term: 3, Kind: shard.KindPut, Request: []byte("put")}

const pinnedCommandBytes = "\x00\x00\x00\x00\x00\x00\x00\x01\x02\x03\x01put"

// pinnedResults has the result of each kind of write by its bytes.
var pinnedResults = map[string]any{
	"\x01\x0a\x02\x18\x05": &pb.PutResponse{Header: &pb.ResponseHeader{Revision: 5}},
	"\x02\x10\x04":         &pb.DeleteRangeResponse{Deleted: 4},
	"\x03\x10\x01":         &pb.TxnResponse{Succeeded: true},
	"\x04":                 &pb.CompactionResponse{},
	"\x05\x10\x07":         &pb.LeaseGrantResponse{ID: 7},
	"\x06\x01\x00\x0a":     shard.Revoked{LeaseRevokeResponse: &pb.LeaseRevokeResponse{Header: &pb.ResponseHeader{Revision: 5}}, Ending: true},
	"\x06\x00\x01\x00":     shard.Revoked{Elsewhere: true},
	"\x07\x04\x01\x0a":     &lockcmd.Result{Status: 2, Clear: true, Header: &pb.ResponseHeader{Revision: 5}},
	"\x0a\x3c\x04\x00\x0a": &lockcmd.Result{Status: 2, RenewedTTL: 30, Header: &pb.ResponseHeader{Revision: 5}},
	"\x08\x02\x0a\x0c":     commit.Prepared{Missing: []int64{5, 6}},
	"\x09\x0a":             commit.Outcome{Rev: 5},
}

// comparableResult unwraps a revocation, which would otherwise be compared only as the message that it embeds.
func comparableResult(result any) any {
	if r, ok := result.(shard.Revoked); ok {
		return []any{r.LeaseRevokeResponse, r.Ending, r.Elsewhere}
	}
	return result
}

func TestBytesOfWrites(t *testing.T) {
	ctx, one := t.Context(), []shard.Command{pinnedCommand}
	gives(t)(script{t, "\x10\x09" + pinnedCommandBytes, "\x00"}.leader().forward(ctx, pinnedCommand))
	both := script{t, "\x47\x09\x02\x0e" + pinnedCommandBytes + "\x0e" + pinnedCommandBytes, "\x00"}
	gives(t, []error{nil, nil})(both.leader().forwardList(ctx, []shard.Command{pinnedCommand, pinnedCommand}), nil)
	for encoded, result := range pinnedResults {
		o := script{t, "\x31\x09" + pinnedCommandBytes, "\x00" + encoded}.provider().Write(ctx, one, shard.MayWait)[0]
		gives(t, comparableResult(result))(comparableResult(o.Result), o.Err)
		o = script{t, "\x34\x09\x01\x0e" + pinnedCommandBytes, "\x00" + nested("\x00"+encoded)}.provider().Write(ctx, one, shard.NoWait)[0]
		gives(t, comparableResult(result))(comparableResult(o.Result), o.Err)
	}
}

func TestBytesOfEnvelopes(t *testing.T) {
	const status = "\x08\x01\x02\x03\x04\x0a\x0c\x07\x01"
	want := &provider.Status{Serves: true, Leader: 2, Term: 3, Applied: 4, Revision: 5, Resolved: 6, AuthEpoch: 7, Slow: true}
	query := func(ctx context.Context, s script) {
		var noted *provider.Status
		to := Providers{s}.Provider(provider.Target{Node: 1, Over: ctx}, 9, func(s *provider.Status) { noted = s })
		a, err := to.Query(ctx, &provider.Query{Query: &provider.Query_AllLeases{AllLeases: true}})
		gives(t, &provider.Answer{Session: 4}, want)(a, noted, err)
	}
	query(t.Context(), script{t, "\x30\x09\x32\x09\x30\x01", "\x00" + status + "\x00\x00\x30\x04"})

	e := &envelope{mesh: script{t, "\x33\x09\x04\x01", "\x00\x00b"}, shardID: 9}
	gives(t, []byte("ab"))(e.fetch(t.Context(), 1, wrappedResponse{pieces: 4, first: []byte("a")}))

	m := budget.NewSet(budget.Limits{}).Meter(2)
	defer m.Release()
	metered := budget.WithMeter(budget.WithClient(t.Context(), budget.Client{User: "u", Conn: "cc"}), &m)
	query(metered, script{t, "\x5a\x09\x09\x80\x80\x08\x01u\x02cc\x00\x32\x09\x30\x01", "\x00" + status + "\x00\x06\x00\x30\x04"})
}

// pinnedActivity is a response of the oracle with the bytes pinnedActivityBytes.
var (
	pinnedActivity = func() raft.Block {
		a := &raft.Activity{SystemIndex: 4, Floor: 5}
		for i := range a.Last {
			a.Last[i] = a.Floor
		}
		a.Last[0] += 2
		return raft.Block{First: 1, Newest: 2, Compacted: 3, Activity: a}
	}()
	pinnedActivityBytes = "\x00\x02\x04\x06\x04\x0a\x04" + strings.Repeat("\x00", len(raft.Activity{}.Last)-1)
)

func TestBytesOfTheSystemShard(t *testing.T) {
	ctx := t.Context()
	for encoded, result := range map[string]any{"\x00": nil, "\x01": false, "\x02": true, "\x03\x02ok": "ok"} {
		gives(t, result, uint64(4))(script{t, "\x01\x07data", "\x00\x04" + encoded}.system().Propose(ctx, 7, []byte("data")))
	}
	gives(t, uint64(4))(script{t, "\x02", "\x00\x04"}.system().Confirm(ctx))

	const response = "\x00\x02\x04\x06"
	block, by, voted := raft.Block{First: 1, Newest: 2, Compacted: 3}, raft.Leading{ShardID: 4, Term: 5}, raft.Voted{ReplicaID: 6, Term: 7}
	confined := raft.Leading{ShardID: 8, Term: 9, Confined: true}
	shared := raft.JoinPortions([]raft.Portion{{Leading: by, Count: 1}, {Leading: confined, Count: 2}})
	gives(t, block)(script{t, "\x03\x03\x04\x05", response}.system().Ask(ctx, 3, by, raft.Voted{}))
	gives(t, block)(script{t, "\x06\x03\x08\x09\x06\x07", response}.system().Ask(ctx, 3, confined, voted))
	gives(t, block)(script{t, "\x07\x02\x01\x04\x05\x00\x02\x08\x09\x01\x06\x07", response}.system().Ask(ctx, 3, shared.Leading, voted))
	gives(t, block)(script{t, "\x06\x00", response}.system().Ask(ctx, 0, raft.Leading{}, raft.Voted{}))
	gives(t, pinnedActivity)(script{t, "\x06\x00\x00\x00\x06\x07", pinnedActivityBytes}.system().Ask(ctx, 0, raft.Leading{}, voted))

	gives(t, voted)(Witness(ctx, script{t, "\x05", "\x00\x06\x07"}, 1))
	voted.Witnesses = [raft.MaxWitnesses]uint64{8, 0, 9}
	gives(t, block)(script{t, "\x03\x03\x04\x05\x06\x07\x02\x08\x09", response}.system().Ask(ctx, 3, by, voted))

	claims := []raft.Claim{{Leading: by, Since: raft.Since{Term: 6, Unnamed: 7}}}
	gives(t, raft.Since{Term: 2, Unnamed: 3}, []bool{true})(script{t, "\x04\x01\x04\x05\x06\x07", "\x00\x02\x03\x01\x01"}.system().CheckClaims(ctx, claims))
}

// The fields functions of these responses differ between encoding and decoding.
func TestBytesOfEncodedResponses(t *testing.T) {
	for encoded, result := range pinnedResults {
		encodes(t, writeMethod, "\x09"+pinnedCommandBytes, result, "\x00"+encoded)
	}
	outcomes := []raft.Outcome{{Result: commit.Outcome{Rev: 5}}, {Err: raft.ErrWouldWait}}
	declined := nested("\x5d" + raft.ErrWouldWait.Error())
	encodes(t, writeListMethod, "\x09\x00", outcomes, "\x00\x03\x00\x09\x0a"+declined)
	encodes(t, forwardListMethod, "\x09\x00", []failure{{2, raft.ErrWouldWait}}, "\x00\x02"+declined)
	encodes(t, timeToLiveMethod, "\x09\x0a\x01\x07", foundLife{pinnedLife, true}, pinnedLifeBytes)
	encodes(t, timeToLiveMethod, "\x09\x0a\x01\x07", foundLife{}, "\x00")
	encodes(t, askConfinedMethod, "\x00", pinnedActivity, pinnedActivityBytes)
}

func encodes[Request, Response any](t *testing.T, m *peercall.Method[Request, Response], fields string, resp Response, want string) {
	t.Helper()
	got, err := m.Respond(t.Context(), []byte(fields), func(context.Context, Request) (Response, error) { return resp, nil })
	gives(t, want)(string(got), err)
}

// nested returns a short message after its length.
func nested(message string) string { return string(rune(len(message))) + message }
