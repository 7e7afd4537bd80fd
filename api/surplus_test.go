package api

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

func TestCongestionNeedsManyUnusuallySlowRenewals(t *testing.T) {
	const ms = time.Millisecond
	for name, run := range map[string]struct {
		usual, took, spacing time.Duration
		err                  error
		want                 bool
	}{
		"congested":         {ms, time.Second, ms, nil, true},
		"busy":              {ms, 50 * ms, ms, nil, false},
		"high-latency link": {300 * ms, 600 * ms, ms, nil, false},
		"partitioned":       {ms, 7 * time.Second, ms, errNoLeader, false},
		"few":               {ms, time.Second, 1100 * ms, nil, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var s surplus
			s.observe(run.usual)
			for range 2 * congestedExcess {
				time.Sleep(run.spacing)
				s.ended(new(latchkeyv1.RenewSessionRequest), run.took, run.err)
			}
			if s.active() != run.want {
				t.Errorf("%s: congested is %v", name, !run.want)
			}
			time.Sleep(congestionHold)
			diff(t, false, s.active())
		})
	}
}

// congest makes the node congested for congestionHold, with one fast renewal and many slow ones.
func (l *limited) congest(s *rawStream) {
	renewal := &latchkeyv1.RenewSessionRequest{SessionId: s.acquire("a").GetAcquire().GetSessionId()}
	_, err := s.locks.RenewSession(l.t.Context(), renewal)
	check(l.t, err)
	for range congestedExcess {
		l.server.limiter.surplus.observe(time.Second)
	}
}

func TestCongestedNodeRefusesOnlyPolls(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		const entry = "a/1234567890abcdef"
		refused := func(conn *grpc.ClientConn, key string) (n int) {
			for range pollsPerAdmission {
				if _, err := pb.NewKVClient(conn).Range(l.t.Context(), &pb.RangeRequest{Key: []byte(key)}); err != nil {
					diff(l.t, codes.Unavailable, status.Code(err))
					diff(l.t, surplusDelay, retryDelay(err))
					n++
				}
			}
			return n
		}
		old, current, stock := l.dial(), l.dial(), l.dial()
		s := openRawStream(l.t, old)
		openRawStreamWith(metadata.AppendToOutgoingContext(l.t.Context(), heartbeatMetadata, "2000"), l.t, current, 2000)
		diff(l.t, 0, refused(old, entry))
		l.congest(s)
		diff(l.t, []int{pollsPerAdmission - 1, 0, 0, 0}, []int{refused(old, entry), refused(old, "a/cafe"), refused(current, entry), refused(stock, entry)})
		s.result(s.start(monitorCall(&latchkeyv1.QueueEntry{Key: []byte(entry), FencingToken: 1})))
		l.congest(s) // its renewal is served
	})
}

func TestRefusedDuplicateKeepsItsPosition(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, s *rawStream, held *latchkeyv1.QueueEntry) {
		const path = "/api/v1/locks/acquire"
		body := fmt.Sprintf(`{"lock_key":"a","session_id":"%x","request_id":"r","block_time_ms":60000,"keep_position":true}`, s.acquire("a").GetAcquire().GetSessionId())
		l.congest(s)
		first, hangUp := context.WithCancel(l.t.Context())
		go l.post(first, path, body)
		s.wantWaiters(1)
		s.wait(s.acquire("a"))
		code, header := l.post(l.t.Context(), path, body)
		diff(l.t, []any{http.StatusTooManyRequests, "2"}, []any{code, header.Get("Retry-After")})
		hangUp()
		s.result(s.start(removeCall(held)))
		time.Sleep(surplusDelay * 3 / 2)
		l.congest(s)
		code, _ = l.post(l.t.Context(), path, body)
		diff(l.t, http.StatusOK, code)
	})
}

func TestDuplicatePassesIfItMayBeNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s surplus
		passes := func(user string, blockMs int64, keep bool) bool {
			_, err := s.admitAcquire(user, &latchkeyv1.AcquireRequest{LockKey: "a", SessionId: 1, RequestId: "r", BlockTimeMs: blockMs, KeepPosition: keep})
			return err == nil
		}
		diff(t, []bool{true, false}, []bool{passes("u", 1, true), passes("u", 1, true)})
		diff(t, []bool{true, true, true}, []bool{passes("u", 1, false), passes("u", 0, false), passes("other", 1, true)})
		time.Sleep(surplusDelay)
		diff(t, true, passes("u", 1, true))
		diff(t, errorCodeOf(errTooManyRequests), errorCodeOf(errSurplusAcquire))
	})
}
