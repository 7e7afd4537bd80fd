package api

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/codes"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// exhaust takes all ordinary capacity of some budgets, as two other clients.
func (l *limited) exhaust(budgets ...*budget.Budget) (release func()) {
	var grants []budget.Grant
	for _, b := range budgets {
		for _, conn := range []string{"one", "two"} {
			u := b.Usage()
			g, _ := b.TryAcquire(budget.WithClient(l.t.Context(), budget.Client{Conn: conn}), u.Limit-u.Used)
			grants = append(grants, g)
		}
	}
	return func() {
		for i := range grants {
			grants[i].Release()
		}
	}
}

func TestHoldersPassExhaustedBudgets(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		t, ctx, b := l.t, l.t.Context(), l.budgets
		locks := latchkeyv1.NewLocksClient(l.dial())
		request := func(client string, mode latchkeyv1.Mode, blockMs int64) *latchkeyv1.AcquireRequest {
			return &latchkeyv1.AcquireRequest{
				LockKey: "l", ClientId: client, Mode: mode, LeaseTimeMs: 60_000, BlockTimeMs: blockMs, Metadata: strings.Repeat("m", 1000),
			}
		}
		var tokens []int64
		for i := range 10 {
			resp, err := locks.Acquire(ctx, request(fmt.Sprint(i), latchkeyv1.Mode_SHARED, 0))
			check(t, err)
			tokens = append(tokens, resp.GetGrants()[0].GetFencingToken())
		}
		defer l.exhaust(b.Responses, b.SmallResponses, b.LockReads, b.LockQueues, b.CPU)()

		_, err := locks.Acquire(ctx, request("refused", latchkeyv1.Mode_EXCLUSIVE, 0))
		wantStatus(t, err, codes.Unknown, "etcdserver: too many requests") // there is no room for the list of holders
		waited := make(chan *latchkeyv1.AcquireResponse, 1)
		go func() {
			resp, _ := locks.Acquire(ctx, request("waiter", latchkeyv1.Mode_EXCLUSIVE, 30_000))
			waited <- resp
		}()
		synctest.Wait()
		for i, token := range tokens {
			_, err = locks.Renew(ctx, &latchkeyv1.RenewRequest{LockKey: "l", ClientId: fmt.Sprint(i), FencingToken: token})
			check(t, err)
			_, err = locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: "l", ClientId: fmt.Sprint(i), FencingToken: token})
			check(t, err)
		}
		if resp := <-waited; !resp.GetAcquired() {
			t.Errorf("the waiter got %v", resp)
		}
	})
}

func TestLeaderWaitsForMemory(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		l.fill("election/1", 1<<20)
		release, done := l.exhaust(l.budgets.Responses), make(chan error, 1)
		go func() {
			_, err := v3electionpb.NewElectionClient(l.dial()).Leader(l.t.Context(), &v3electionpb.LeaderRequest{Name: []byte("election")})
			done <- err
		}()
		l.want(l.budgets.Responses, true, 1)
		release()
		check(l.t, <-done)
	})
}
