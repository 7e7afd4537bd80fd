//go:build integration

package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// withLargeRanges runs a test at a gateway with 3 MiB below "a/", which it holds, and below "b/", which it does not.
func withLargeRanges(t *testing.T, fn func(c *cluster, gate *process, kv pb.KVClient)) {
	t.Helper()
	gateway(t, func(c *cluster, gate *process) {
		for i := range 6 {
			gate.put(c.tb, fmt.Sprintf("%c/%d", 'a'+i%2, i), strings.Repeat("v", 1<<20))
		}
		conn, stop := gate.serveAPI()
		defer stop()
		fn(c, gate, pb.NewKVClient(conn))
		time.Sleep(time.Second)
		for _, u := range []budget.Usage{gate.member.Budgets.Responses.Usage(), c.at(4).member.Budgets.PeerResponses.Usage()} {
			if u.Used != 0 {
				c.tb.Errorf("left over: %+v", u)
			}
		}
	})
}

// listsAndPut lists a directory several times, and puts a key unless that is empty.
func listsAndPut(dir string, times int, key string) *pb.TxnRequest {
	list := &pb.RangeRequest{Key: []byte(dir + "/"), RangeEnd: []byte(dir + "0")}
	ops := slices.Repeat([]*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: list}}}, times)
	if key != "" {
		ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}})
	}
	return &pb.TxnRequest{Success: ops}
}

// Each combination of a local or remote range with no write, a local one or a remote one takes another path.
func TestResponsesAreReservedBeforeAnythingChanges(t *testing.T) {
	withLargeRanges(t, func(c *cluster, gate *process, kv pb.KVClient) {
		budgets := gate.member.Budgets
		budgets.Limits.LargestResponse = 25 << 20
		version := func(key string) int64 {
			found, _ := gate.read(c.tb, "a", "c")
			return found[key].GetVersion()
		}
		// waits runs a call while the budget is full. key must change only afterwards.
		waits := func(key string, want int64, call func() (int, error)) {
			before := version(key)
			most, _ := budgets.Responses.TryAcquire(c.ctx, 1<<40)
			rest, _ := budgets.Responses.TryAcquire(budget.WithClient(c.ctx, budget.Client{Conn: "other"}), budgets.Responses.Usage().Limit/8)
			done := meanwhile(call)
			time.Sleep(200 * time.Millisecond)
			if u := budgets.Responses.Usage(); u.Waiting != 1 || version(key) != before {
				c.tb.Errorf("%q did not wait: %+v", key, u)
			}
			most.Release()
			rest.Release()
			if n, err := done.wait(); err != nil || n < 3 || version(key) != want {
				c.tb.Errorf("%q: %d keys, version %d, %v", key, n, version(key), err)
			}
		}
		for _, dir := range []string{"a", "b"} {
			for key, want := range map[string]int64{"": 0, "a" + dir: 1, "b" + dir: 1} {
				if _, err := kv.Txn(c.ctx, listsAndPut(dir, 5, key)); !strings.Contains(fmt.Sprint(err), "would be too large") {
					c.tb.Errorf("lists of %s with a put of %q: %v", dir, key, err)
				}
				waits(key, want, func() (int, error) {
					resp, err := kv.Txn(c.ctx, listsAndPut(dir, 1, key))
					if err != nil {
						return 0, err
					}
					return len(resp.Responses[0].GetResponseRange().GetKvs()), nil
				})
			}
		}
		for _, key := range []string{"a/0", "b/1"} {
			waits(key, 0, func() (int, error) {
				resp, err := kv.DeleteRange(c.ctx, &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(key[:1] + "0"), PrevKv: true})
				return len(resp.GetPrevKvs()), err
			})
		}
	})
}

func TestProviderDropsTheResponseOfACallerThatHasGone(t *testing.T) {
	withLargeRanges(t, func(c *cluster, _ *process, kv pb.KVClient) {
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		c.setInterfere(func(k call) interference {
			if !strings.HasSuffix(k.name, "Piece") || ctx.Err() != nil {
				return interference{}
			}
			if c.at(4).member.Budgets.PeerResponses.Usage().Used == 0 {
				c.tb.Error("the provider has reserved nothing")
			}
			cancel()
			return interference{before: 100 * time.Millisecond}
		})
		if _, err := kv.Txn(ctx, listsAndPut("b", 1, "")); err == nil {
			c.tb.Error("the call was not canceled")
		}
	})
}
