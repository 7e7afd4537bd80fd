package client

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// renewals is the number of renewals per TTL. An outage of 55% of the TTL that starts when one is due
	// leaves 15% to reconnect.
	renewals = 4
	// hedgesPerTTL sets how often a renewal without a response is repeated.
	hedgesPerTTL = 50
	// renewalTick aligns the renewals of all sessions, so that they share system calls and the leader's read
	// barriers. It divides every renewal interval.
	renewalTick = 50 * time.Millisecond
)

// renewer keeps a session's lease alive. On Latchkey it uses the shared lock stream, and hedges with unary
// calls. On etcd it reuses a stream while that works, because clientv3 logs in again for
// every new stream.
type renewer struct {
	*Session

	// idle holds a stream whose last renewal succeeded.
	idle chan *keepAlive
}

type keepAlive struct {
	stream pb.Lease_LeaseKeepAliveClient
	close  context.CancelFunc
	// worked is set after the first renewal on the stream.
	worked bool
}

// renew runs until the session ends.
func (s *Session) renew() {
	r := renewer{s, make(chan *keepAlive, 1)}
	interval := min(max(s.ttl/hedgesPerTTL, retryPause), time.Second)
	for s.life.Err() == nil {
		if wait := s.untilRenewal(); wait > 0 {
			timing.Sleep(s.life, min(wait, time.Second)) // timers do not count a suspend
			continue
		}
		if !r.renewOnce(interval) {
			_ = sleep(s.life, interval) // the loop checks the session
		}
	}
}

// renewOnce makes the attempts of one renewal, and reports whether the first has succeeded promptly.
func (r renewer) renewOnce(interval time.Duration) bool {
	if r.c.listener.Load() != nil {
		defer time.AfterFunc(r.ttl/10, func() { r.c.renewalFailed(r.life, errRenewalOverdue) }).Stop()
	}
	req := &request{c: r.c, leaseLeader: &r.leader, renews: r.Session}
	first, renewed := r.byLockStream(req, max(interval, r.renewalPatience()))
	if renewed {
		return true
	}
	// Each attempt records its own result. After an error, the renewal is still due.
	_, err := hedge.Paced(r.life, interval, r.renewalPatience, func(ctx context.Context) (_ struct{}, err error) {
		defer func() { r.c.renewalFailed(ctx, err) }()
		if r.c.plain.Load() {
			req.begin()
		} else if err := r.byService(ctx, req); err == nil || outcomeUnknown(err) {
			return struct{}{}, err
		}
		return struct{}{}, r.byStream(req)
	})
	if err == nil {
		first.overtaken()
	}
	return false
}

// renewalPatience spaces the hedges of a renewal further while the cluster is slow, as long as the lease has time to spare.
func (s *Session) renewalPatience() time.Duration {
	return min(s.c.conns.latency.Patience()-hedge.Delay, s.ttl/10, s.slack())
}

// slack returns the time until a renewal is urgent.
func (s *Session) slack() time.Duration { return s.life.left() - s.ttl/3 }

// untilRenewal returns the time until the last tick before the next renewal is due.
func (s *Session) untilRenewal() time.Duration {
	wait := s.life.left() - (safe(s.ttl) - s.ttl/renewals)
	return wait - (s.c.clock()+wait)%renewalTick
}

// byLockStream makes a renewal's first attempt if a lock stream is open, and waits for it at most for patience.
func (r renewer) byLockStream(req *request, patience time.Duration) (_ *streamed, renewed bool) {
	sent, renewal := r.c.clock(), &latchkeyv1.RenewSessionRequest{SessionId: int64(r.id)}
	attempt := req.stream(r.life, &latchkeyv1.Call{Request: &latchkeyv1.Call_RenewSession{RenewSession: renewal}}, streamUse{})
	if attempt == nil {
		return nil, false
	}
	record := func(patience time.Duration) bool {
		if !attempt.AwaitFor(r.life, patience) {
			return false
		}
		result, err := attempt.result() // an error has no TTL, and the next attempt deals with it
		r.c.renewalFailed(r.life, err)
		r.life.renewed(sent, time.Duration(result.GetRenewSession().GetTtlMs())*time.Millisecond)
		return r.untilRenewal() > 0
	}
	if renewed = record(patience); !renewed {
		r.start(func() { record(r.ttl) }) // a late response still counts
	}
	return attempt, renewed
}

// byService renews with a unary call, which needs no login. etcd has no such call.
func (r renewer) byService(ctx context.Context, req *request) error {
	sent := r.c.clock()
	resp, err := latchkeyv1.NewLocksClient(req).RenewSession(ctx, &latchkeyv1.RenewSessionRequest{SessionId: int64(r.id)})
	if err == nil {
		r.life.renewed(sent, time.Duration(resp.TtlMs)*time.Millisecond)
	} else if status.Code(err) == codes.Unimplemented {
		r.c.plain.Store(true)
	}
	return err
}

// byStream renews on the idle stream or a new one. It continues after another attempt has succeeded,
// so that a stream that is only slow stays usable.
func (r renewer) byStream(req *request) error {
	k, err := r.stream(req)
	if err != nil {
		return err
	}
	timeout := time.AfterFunc(r.streamTimeout(), k.close)
	sent := r.c.clock()
	_ = k.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(r.id)}) // Recv returns the error
	resp, err := k.stream.Recv()
	timeout.Stop()
	switch {
	case foreign(resp, err):
		err = errForeignResponse
	case err != nil:
		if k.worked && r.life.Err() == nil {
			r.c.leftStream(k.stream)
		}
	case resp.TTL <= 0:
		r.life.end(ErrExpired)
	default:
		r.life.renewed(sent, time.Duration(resp.TTL)*time.Second)
		r.c.conns.progress.Add(1)
		k.worked = true
		select {
		case r.idle <- k:
			return nil
		default:
		}
	}
	k.close()
	return err
}

func (r renewer) stream(req *request) (*keepAlive, error) {
	select {
	case k := <-r.idle:
		return k, nil
	default:
	}
	ctx, cancel := context.WithCancel(r.life)
	timeout := time.AfterFunc(r.streamTimeout(), cancel)
	defer timeout.Stop()
	stream, err := pb.NewLeaseClient(req).LeaseKeepAlive(ctx)
	if err != nil {
		cancel()
		return nil, err
	}
	return &keepAlive{stream: stream, close: cancel}, nil
}

func (r renewer) streamTimeout() time.Duration { return min(r.ttl, 30*time.Second) }
