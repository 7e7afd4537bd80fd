package api

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
	"github.com/latchkey-db/latchkey/lock"
)

// repeated returns the encoding of n elements of a list.
func repeated(field protowire.Number, element []byte, n int) []byte {
	return bytes.Repeat(protowire.AppendBytes(protowire.AppendTag(nil, field, protowire.BytesType), element), n)
}

// nested returns a transaction with 30 nested ones on each level. The innermost have 28 comparisons.
func nested(compare []byte, levels int) []byte {
	if levels == 0 {
		return repeated(1, compare, 28)
	}
	return repeated(2, repeated(4, nested(compare, levels-1), 1), 30)
}

// encoded returns a message that is sent as the given bytes.
func encoded(wire []byte) proto.Message {
	m := new(emptypb.Empty)
	m.ProtoReflect().SetUnknown(wire)
	return m
}

func TestLongListsAreRefusedUndecoded(t *testing.T) {
	r := start(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	const n = 750_000
	for name, c := range map[string]struct {
		method string
		wire   []byte
		want   error
	}{
		"comparisons":   {pb.KV_Txn_FullMethodName, repeated(1, nil, n), rpctypes.ErrGRPCTooManyOps},
		"operations":    {pb.KV_Txn_FullMethodName, repeated(3, nil, n), rpctypes.ErrGRPCTooManyOps},
		"one level in":  {pb.KV_Txn_FullMethodName, repeated(2, repeated(4, repeated(1, nil, n), 1), 1), rpctypes.ErrGRPCTooManyOps},
		"truncated":     {pb.KV_Txn_FullMethodName, append(repeated(1, nil, n), 0x0a), rpctypes.ErrGRPCTooManyOps},
		"spread widely": {pb.KV_Txn_FullMethodName, nested(nil, 3), rpctypes.ErrGRPCEmptyKey},
		"lock names":    {latchkeyv1.Locks_Acquire_FullMethodName, repeated(2, nil, n), apierr.LockStatus(lock.ErrNameCount)},
		"peer URLs":     {pb.Cluster_MemberAdd_FullMethodName, repeated(1, nil, n), rpctypes.ErrGRPCMemberBadURLs},
	} {
		for _, compressor := range []string{"", gzip.Name} {
			var err error
			used := fuzztest.Allocated(func() {
				err = r.conn.Invoke(ctx, c.method, encoded(c.wire), new(emptypb.Empty), grpc.UseCompressor(compressor))
			})
			if status.Code(err) != status.Code(c.want) || status.Convert(err).Message() != status.Convert(c.want).Message() || used > 12*len(c.wire) {
				t.Errorf("%s, compressor %q: %v after %d bytes of allocations, want %v", name, compressor, err, used, c.want)
			}
		}
	}
}

func TestLongJSONListsAreRefusedUndecoded(t *testing.T) {
	w := newWeb(t, start(t, nil))
	list := func(element string, n int) string { return "[" + strings.Repeat(element+",", n) + element + "]" }
	for _, c := range []struct{ path, body, want string }{
		{"/v3/kv/txn", `{"compare":` + list("{}", 750_000) + `}`, `"etcdserver: too many operations in txn request"`},
		{"/v3/kv/txn", `{"x":1,"success":[{"requestTxn":{"failure":` + list("{}", 750_000) + `}}]}`, `"etcdserver: too many operations in txn request"`},
		{"/v3/cluster/member/add", `{"peerURLs":` + list(`""`, 750_000) + `}`, `"etcdserver: given member URLs are invalid"`},
		{"/api/v1/locks/acquire", `{"keys":` + list(`""`, 170_000) + `}`, `"field":"keys"`},
		{"/api/v1/locks/acquire", `{` + strings.Repeat(`"":0,`, 100_000) + `"":0}`, `only the call's fields`},
	} {
		var code int
		var got string
		used := fuzztest.Allocated(func() { code, got = w.post(c.path, c.body) })
		if code != http.StatusBadRequest || !strings.Contains(got, c.want) || used > 20*len(c.body) {
			t.Errorf("%s %.40s: %d %.200s after %d bytes of allocations, want %s", c.path, c.body, code, got, used, c.want)
		}
	}
}

// A valid transaction may have very many elements. It waits until there is memory to decode them.
func TestManyElementsWaitForMemory(t *testing.T) {
	withLimits(t, budget.Limits{Requests: 4 << 20}, func(l *limited) {
		elements := l.server.limiter.elements
		held, _ := elements.TryAcquire(budget.WithClient(l.t.Context(), budget.Client{Conn: "other"}), 3<<20)
		txn, conn, done := encoded(nested(repeated(3, []byte("k"), 1), 2)), l.dial(), make(chan error, 1)
		go func() { done <- conn.Invoke(l.t.Context(), pb.KV_Txn_FullMethodName, txn, new(pb.TxnResponse)) }()
		synctest.Wait()
		diff(l.t, 1, elements.Usage().Waiting)
		held.Release()
		check(l.t, <-done)
		synctest.Wait()
		diff(l.t, int64(0), elements.Usage().Used)
	})
}
