//go:build upgrade

package upgrade

import (
	"context"
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// heldLocks are locks of the lock API that stay held throughout a rolling upgrade.
type heldLocks struct {
	t       *testing.T
	clients []*clientv3.Client
	grants  []*latchkeyv1.Grant
}

const leaseMillis = 600_000

// retried repeats an idempotent call while its outcome is unknown.
func retried[Request, Response any](
	ctx context.Context, t *testing.T, call func(context.Context, Request, ...grpc.CallOption) (Response, error), r Request,
) Response {
	t.Helper()
	for {
		resp, err := call(ctx, r, grpc.WaitForReady(true))
		if status.Code(err) != codes.Unavailable {
			succeed(t, err)
			return resp
		}
	}
}

func (h *heldLocks) node(i int) latchkeyv1.LocksClient {
	return latchkeyv1.NewLocksClient(h.clients[i].ActiveConnection())
}

func (h *heldLocks) acquire(ctx context.Context, node int, name, client string) *latchkeyv1.AcquireResponse {
	h.t.Helper()
	return retried(ctx, h.t, h.node(node).Acquire, &latchkeyv1.AcquireRequest{
		LockKey: name, ClientId: client, RequestId: "1", LeaseTimeMs: leaseMillis, LockDelayMs: leaseMillis,
	})
}

// check acquires one more lock at the first node. Then every node, whatever its version, must refuse each
// lock to a rival, recognize the holder's retry, and extend the lease.
func (h *heldLocks) check(ctx context.Context, nodes int) {
	h.t.Helper()
	h.grants = append(h.grants, h.acquire(ctx, 0, fmt.Sprint("held-", len(h.grants)), "holder").Grants[0])
	for node := range nodes {
		for _, g := range h.grants {
			rival, retry := h.acquire(ctx, node, g.LockKey, "rival"), h.acquire(ctx, node, g.LockKey, "holder")
			if rival.Acquired || !retry.Acquired || retry.Grants[0].FencingToken != g.FencingToken || retry.Grants[0].Holds != 1 {
				h.t.Fatalf("node %d, %v: the rival got %v, the retry %v", node, g, rival, retry)
			}
			retried(ctx, h.t, h.node(node).Renew, &latchkeyv1.RenewRequest{
				LockKey: g.LockKey, ClientId: g.ClientId, FencingToken: g.FencingToken, ExtendTimeMs: leaseMillis * int64(node+1),
			})
		}
	}
}

// release releases all locks, which must then be free.
func (h *heldLocks) release(ctx context.Context) {
	h.t.Helper()
	for _, g := range h.grants {
		retried(ctx, h.t, h.node(0).Release, &latchkeyv1.ReleaseRequest{LockKey: g.LockKey, ClientId: g.ClientId, FencingToken: g.FencingToken})
		if next := h.acquire(ctx, 1, g.LockKey, "rival"); !next.Acquired {
			h.t.Errorf("after the release of %v: %v", g, next)
		}
	}
}

// checkMinimum requests a minimum hold at every node.
func (h *heldLocks) checkMinimum(ctx context.Context, nodes int) {
	h.t.Helper()
	for node := range nodes {
		resp := retried(ctx, h.t, h.node(node).Acquire, &latchkeyv1.AcquireRequest{
			LockKey: "minimum", Mode: latchkeyv1.Mode_SHARED, LeaseTimeMs: leaseMillis, HoldAtLeastMs: leaseMillis,
		})
		if !resp.GetAcquired() || resp.Grants[0].HoldAtLeastMs == 0 {
			h.t.Errorf("node %d responded to a minimum hold with %v", node, resp)
		}
	}
}
