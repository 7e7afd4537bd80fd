package api

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/callmux"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/lockmetrics"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
)

const (
	// remainingAtATime bounds the concurrent TTL lookups of one Get.
	remainingAtATime = 16
	// Get adds details to maxDetailed entries, and spends at most detailsTimeout on that.
	maxDetailed    = 64
	detailsTimeout = time.Second
)

// locksService is the Locks and Expiries services.
type locksService struct {
	latchkeyv1.UnsafeLocksServer
	latchkeyv1.UnsafeExpiriesServer

	locks    *lock.Service
	streams  *streams
	metrics  *lockmetrics.Metrics
	timeline *timeline
	cluster  Cluster
	routes   Routes
	gate     *keyspace.Gate
	// expiries collects the expiries of all nodes for concurrent callers.
	expiries *share.Share[struct{}, *latchkeyv1.ListExpiriesResponse]
}

func (s *locksService) register(g grpc.ServiceRegistrar) {
	latchkeyv1.RegisterLocksServer(g, s)
	latchkeyv1.RegisterExpiriesServer(g, s)
}

// runLockCall runs a call that may block indefinitely, registers it so that Stop cancels it, and converts its error.
func (s *locksService) runLockCall[Response any](ctx context.Context, call func(context.Context) (Response, error)) (resp Response, err error) {
	if callmux.From(ctx) == nil { // a call of a lock stream is cancelled with its stream
		var done func()
		if ctx, done, err = s.streams.open(ctx, false); err != nil {
			return resp, err
		}
		defer done()
	}
	resp, err = call(ctx)
	return resp, s.status(ctx, err)
}

// status returns the error for the client of a call.
func (s *locksService) status(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	var d *lock.DeadlockError
	switch {
	case ctx.Err() != nil:
		err = apierr.EndOf(ctx)
	case errors.As(err, &d):
		err = apierr.Deadlocked(s.deadlock(d))
	}
	if err = apierr.LockStatus(err); apierr.TimedOut(err) {
		err = apierr.WithoutLeader(err, s.cluster.Leader() == 0, s.routes.Leaderless())
	}
	return err
}

// Acquire returns when the client holds the requested locks, or block_time_ms has passed.
func (s *locksService) Acquire(ctx context.Context, r *latchkeyv1.AcquireRequest) (*latchkeyv1.AcquireResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.AcquireResponse, error) { return s.acquire(ctx, r, nil) })
}

// AcquireStream is Acquire, and also streams the waiter's queue position.
func (s *locksService) AcquireStream(
	r *latchkeyv1.AcquireRequest, stream grpc.ServerStreamingServer[latchkeyv1.AcquireProgress],
) error {
	if err := callOf(stream.Context()).takeSlots(stream.Context(), r, router.Single, 1); err != nil {
		return apierr.Status(err)
	}
	_, err := s.runLockCall(stream.Context(), func(ctx context.Context) (struct{}, error) {
		// Send errors can be ignored, because a failed stream cancels its context.
		resp, err := s.acquire(ctx, r, func(name string, p lock.Position) {
			_ = stream.Send(&latchkeyv1.AcquireProgress{Step: &latchkeyv1.AcquireProgress_Position{
				Position: &latchkeyv1.Position{LockKey: name, Position: int32(p.Before), Revision: p.Revision},
			}})
		})
		if err != nil {
			return struct{}{}, err
		}
		c := callOf(ctx)
		if err := c.reserveResult(ctx, resp); err != nil {
			return struct{}{}, err
		}
		return struct{}{}, stream.SendMsg(c.attachReservation(&latchkeyv1.AcquireProgress{Step: &latchkeyv1.AcquireProgress_Response{Response: resp}}))
	})
	return err
}

func (s *locksService) acquire(
	ctx context.Context, r *latchkeyv1.AcquireRequest, moved func(string, lock.Position),
) (*latchkeyv1.AcquireResponse, error) {
	began := time.Now()
	req, err := lockRequestOf(r)
	if err != nil {
		s.measureAcquire(ctx, r, began, nil, err)
		return nil, err
	}
	ctx, req.Moved = keyspace.KeepLogin(ctx), moved
	if c := callmux.From(ctx); c != nil {
		req.Waiting = c.Waiting
	}
	var grants []*lock.Grant
	if len(r.GetKeys()) > 0 {
		// Charge all locks to the tenant's write rate as one batch. A rejection midway releases the earlier locks, so a request
		// for more locks than the rate allows at once would otherwise never succeed.
		grants, err = s.locks.AcquireAll(tenant.WithBatch(ctx), r.GetKeys(), req)
	} else {
		grants, err = s.locks.AcquireAll(ctx, []string{req.Name}, req)
	}
	return s.acquired(ctx, r, began, grants, err)
}

// acquired records the metrics of a finished acquire, and converts its outcome to a response.
func (s *locksService) acquired(
	ctx context.Context, r *latchkeyv1.AcquireRequest, began time.Time, grants []*lock.Grant, err error,
) (*latchkeyv1.AcquireResponse, error) {
	s.measureAcquire(ctx, r, began, grants, err)
	if late, ok := errors.AsType[*lock.NotGrantedError](err); ok {
		resp := &latchkeyv1.AcquireResponse{
			LockKey: late.Queue.Name, Position: int32(late.Position), Holders: s.entryMessages(late.Queue.Holders()), Revision: late.Queue.Revision,
			HolderCount: int32(late.HolderCount), MinimumHold: late.Queue.Minimum != nil, FormerHolder: s.formerMessage(late.Queue.Former),
		}
		resp.DelayedMs, resp.DelayedToken, err = s.delay(ctx, &late.Queue)
		return resp, err
	}
	if err != nil {
		return nil, err
	}
	resp := &latchkeyv1.AcquireResponse{Acquired: true}
	for _, g := range grants {
		resp.Grants = append(resp.Grants, grantMessage(g))
		resp.Revision = max(resp.Revision, g.Revision)
	}
	return resp, nil
}

// delay returns the remaining time and the token of a former holder's lock delay and minimum hold, or zeros.
func (s *locksService) delay(ctx context.Context, q *lock.Queue) (ms, token int64, err error) {
	for _, p := range []*lock.EntryRef{q.Delayed, q.Minimum} {
		if p != nil {
			left, err := s.locks.Remaining(ctx, *p)
			if err != nil {
				return 0, 0, err
			}
			ms, token = max(ms, max(left, time.Second).Milliseconds()), p.Token
		}
	}
	return ms, token, nil
}

// Renew renews the lease of a held lock.
func (s *locksService) Renew(ctx context.Context, r *latchkeyv1.RenewRequest) (*latchkeyv1.RenewResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.RenewResponse, error) {
		l, err := s.locks.Renew(ctx, r.GetLockKey(), r.GetClientId(), r.GetFencingToken(), millis(r.GetExtendTimeMs()))
		if err != nil {
			return nil, err
		}
		return &latchkeyv1.RenewResponse{LeaseTimeMs: l.TTL.Milliseconds(), NewExpiresAtEpochMs: int64(l.Expires), SessionId: l.ID}, nil
	})
}

// Release releases one hold of a lock.
func (s *locksService) Release(ctx context.Context, r *latchkeyv1.ReleaseRequest) (*latchkeyv1.ReleaseResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.ReleaseResponse, error) {
		if r.GetSessionId() != 0 {
			holds, held, err := s.locks.ReleaseChecked(ctx, holdOf(r))
			return &latchkeyv1.ReleaseResponse{Holds: int32(holds), Held: &held}, err
		}
		holds, err := s.locks.Release(ctx, r.GetLockKey(), r.GetClientId(), r.GetFencingToken(), r.GetRequestId())
		return &latchkeyv1.ReleaseResponse{Holds: int32(holds)}, err
	})
}

func holdOf(r *latchkeyv1.ReleaseRequest) lock.Hold {
	return lock.Hold{Name: r.GetLockKey(), Client: r.GetClientId(), Request: r.GetRequestId(), Session: r.GetSessionId(), Token: r.GetFencingToken()}
}

// Validate reports whether a fencing token belongs to a current holder.
func (s *locksService) Validate(ctx context.Context, r *latchkeyv1.ValidateRequest) (*latchkeyv1.ValidateResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.ValidateResponse, error) {
		valid, holders, err := s.locks.Validate(ctx, r.GetLockKey(), r.GetFencingToken())
		if err != nil {
			return nil, err
		}
		return &latchkeyv1.ValidateResponse{Valid: valid, Holders: s.entryMessages(holders.Listed), HolderCount: int32(holders.Count)}, nil
	})
}

// Get returns a lock's holders and waiters.
func (s *locksService) Get(ctx context.Context, r *latchkeyv1.GetRequest) (*latchkeyv1.Lock, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.Lock, error) {
		q, err := s.locks.Get(ctx, r.GetLockKey())
		if err != nil {
			return nil, err
		}
		l := &latchkeyv1.Lock{
			LockKey: q.Name, Revision: q.Revision, Holders: s.entryMessages(q.Holders()), Waiters: s.entryMessages(q.Waiters()),
			MinimumHold: q.Minimum != nil, FormerHolder: s.formerMessage(q.Former),
		}
		if l.DelayedMs, l.DelayedToken, err = s.delay(ctx, q); err != nil {
			return nil, err
		}
		if r.GetDetails() {
			s.addDetails(ctx, q, l)
		}
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(remainingAtATime)
		for i, h := range q.Holders() {
			g.Go(func() error {
				left, err := s.locks.Remaining(ctx, h.EntryRef)
				l.Holders[i].RemainingMs = left.Milliseconds()
				if hold, ok := h.HoldKey(); ok && err == nil {
					left, err = s.locks.Remaining(ctx, hold)
					l.Holders[i].MinimumRemainingMs = left.Milliseconds()
				}
				return err
			})
		}
		return l, g.Wait()
	})
}

// addDetails replaces the first entries of l, which describes q, by detailed ones.
func (s *locksService) addDetails(ctx context.Context, q *lock.Queue, l *latchkeyv1.Lock) {
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	for i := range min(len(q.Entries), maxDetailed) {
		entry := s.detailedMessage(ctx, q, &q.Entries[i], time.Now())
		if i < len(l.Holders) {
			l.Holders[i] = entry
		} else {
			l.Waiters[i-len(l.Holders)] = entry
		}
	}
}

// Watch streams a lock's events.
func (s *locksService) Watch(r *latchkeyv1.WatchRequest, stream grpc.ServerStreamingServer[latchkeyv1.WatchResponse]) error {
	_, err := s.runLockCall(stream.Context(), func(ctx context.Context) (struct{}, error) {
		return struct{}{}, s.locks.Watch(keyspace.KeepLogin(ctx), r.GetLockKey(), r.GetFromRevision(), func(rev int64, events []lock.Event) error {
			resp := &latchkeyv1.WatchResponse{Revision: rev}
			var ageMs *int64
			if r.GetFromRevision() > 0 && len(events) > 0 {
				if age, known := s.timeline.Age(rev, time.Now()); known {
					ageMs = new(age.Milliseconds())
				}
			}
			for i := range events {
				ev := &events[i]
				resp.Events = append(resp.Events, &latchkeyv1.LockEvent{
					Kind: eventKinds[ev.Kind], Place: s.entryMessage(&ev.EntryRef, &ev.Entry), Reason: ev.Reason, AgeMs: ageMs,
				})
			}
			return stream.Send(resp)
		})
	})
	return err
}

// ForceRelease removes a holder or a waiter from a lock's queue.
func (s *locksService) ForceRelease(
	ctx context.Context, r *latchkeyv1.ForceReleaseRequest,
) (*latchkeyv1.ForceReleaseResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.ForceReleaseResponse, error) {
		err := s.locks.ForceRelease(ctx, r.GetLockKey(), r.GetFencingToken(), r.GetReason())
		if err == nil {
			s.metrics.ForceReleased()
		}
		return &latchkeyv1.ForceReleaseResponse{}, err
	})
}
