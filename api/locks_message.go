package api

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

// modes maps lock modes to their protobuf values. The mode is empty for a semaphore, or if the client sets none.
var modes = map[lock.Mode]latchkeyv1.Mode{
	"":             latchkeyv1.Mode_MODE_UNSPECIFIED,
	lock.Exclusive: latchkeyv1.Mode_EXCLUSIVE,
	lock.Shared:    latchkeyv1.Mode_SHARED,
}

// eventKinds maps the kinds of lock events to their protobuf values.
var eventKinds = map[lock.EventKind]latchkeyv1.LockEvent_Kind{
	lock.Queued:   latchkeyv1.LockEvent_QUEUED,
	lock.Granted:  latchkeyv1.LockEvent_GRANTED,
	lock.Released: latchkeyv1.LockEvent_RELEASED,
	lock.Expired:  latchkeyv1.LockEvent_EXPIRED,
	lock.Ended:    latchkeyv1.LockEvent_ENDED,
	lock.Left:     latchkeyv1.LockEvent_LEFT,
}

// modeNames is the inverse of modes.
var modeNames = inverse(modes)

func inverse[Name, Number comparable](numbers map[Name]Number) map[Number]Name {
	names := make(map[Number]Name, len(numbers))
	for name, number := range numbers {
		names[number] = name
	}
	return names
}

// lockRequestOf converts an acquire request to the form of package lock.
func lockRequestOf(r *latchkeyv1.AcquireRequest) (*lock.Request, error) {
	if r.GetLockKey() != "" && len(r.GetKeys()) > 0 {
		return nil, &lock.FieldError{Field: "keys", Reason: "cannot be combined with lock_key"}
	}
	req := &lock.Request{
		Name: r.GetLockKey(), Client: r.GetClientId(), HolderName: r.GetHolderName(), ID: r.GetRequestId(), Session: r.GetSessionId(),
		TTL: millis(r.GetLeaseTimeMs()), Wait: millis(r.GetBlockTimeMs()), Delay: millis(r.GetLockDelayMs()),
		Permits: int(r.GetPermits()), Of: int(r.GetOf()), Metadata: r.GetMetadata(), KeepPosition: r.GetKeepPosition(),
		SkipRenewal: r.GetSkipRenewal(), Minimum: millis(r.GetHoldAtLeastMs()), DeferMinimum: r.GetDeferMinimum(),
		SoleLock: r.GetSoleLock(), Candidate: r.GetCandidateValue(), Standby: r.GetStandby(),
	}
	var ok bool
	req.Mode, ok = modeNames[r.GetMode()]
	if !ok {
		return nil, apierr.ErrMode
	}
	return req, nil
}

// millis converts milliseconds to a Duration, saturating on overflow.
func millis(ms int64) time.Duration {
	const most = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(max(-most, min(ms, most))) * time.Millisecond
}

func grantMessage(g *lock.Grant) *latchkeyv1.Grant {
	return &latchkeyv1.Grant{
		LockKey: g.Name, ClientId: g.Client, FencingToken: g.Token, SessionId: g.Lease, LeaseTimeMs: g.TTL.Milliseconds(),
		ExpiresAtEpochMs: int64(g.Expires), Holds: int32(g.Holds), RequestId: g.Request, HoldAtLeastMs: g.Minimum.Milliseconds(),
	}
}

func sessionMessage(session *lock.Session, err error) (*latchkeyv1.Session, error) {
	if err != nil {
		return nil, err
	}
	return &latchkeyv1.Session{
		SessionId: session.ID, TtlMs: session.TTL.Milliseconds(), ExpiresAtEpochMs: int64(session.Expires),
	}, nil
}

func (s *locksService) entryMessages(standings []lock.Standing) []*latchkeyv1.Place {
	messages := make([]*latchkeyv1.Place, len(standings))
	for i := range standings {
		messages[i] = s.entryMessage(&standings[i].EntryRef, &standings[i].Entry)
	}
	return messages
}

func (s *locksService) entryMessage(p *lock.EntryRef, e *lock.Entry) *latchkeyv1.Place {
	return &latchkeyv1.Place{
		ClientId: e.Client, HolderName: string(e.HolderName), FencingToken: p.Token, SessionId: p.Lease, Mode: modes[e.Mode],
		Permits: int32(e.Permits), Of: int32(e.Of), Holds: int32(len(e.Calls)),
		SinceEpochMs: int64(e.Asked), Metadata: e.Metadata, Key: []byte(p.Key),
		WaitedMs: s.locks.Age(e.Asked).Milliseconds(), Standby: bool(e.Standby),
	}
}

// formerMessage converts the former holder of a lock, which may be nil.
func (s *locksService) formerMessage(e *lock.Standing) *latchkeyv1.Place {
	if e == nil {
		return nil
	}
	return s.entryMessage(&e.EntryRef, &e.Entry)
}

// detailedMessage returns a queue entry with its details. Its times count until at.
func (s *locksService) detailedMessage(ctx context.Context, q *lock.Queue, e *lock.Standing, at time.Time) *latchkeyv1.Place {
	m, details := s.entryMessage(&e.EntryRef, &e.Entry), s.locks.Details(ctx, q, e, s.timeline)
	m.Value = utf8Text(details.Value)
	setTimes(m, details.Times, at)
	return m
}

// setTimes adds the times that an entry has waited and held its lock, until at.
func setTimes(m *latchkeyv1.Place, t lock.Times, at time.Time) {
	m.WaitedMs, m.WaitedAtLeastMs = millisBetween(t.Requested, at), millisBetween(t.RequestedBy, at)
	m.HeldAtLeastMs = millisBetween(t.GrantedBy, at)
	if !t.Granted.IsZero() {
		m.HeldMs = new(millisBetween(t.Granted, at))
	}
}

// millisBetween returns the time from start to end, or 0 if start is zero or later.
func millisBetween(start, end time.Time) int64 {
	if start.IsZero() {
		return 0
	}
	return max(0, end.Sub(start).Milliseconds())
}

func (s *locksService) deadlock(d *lock.DeadlockError) *latchkeyv1.Deadlock {
	m := &latchkeyv1.Deadlock{Cycle: make([]*latchkeyv1.WaitingClient, len(d.Cycle))}
	for i, w := range d.Cycle {
		m.Cycle[i] = &latchkeyv1.WaitingClient{
			ClientId: utf8Text(w.Client), LockKey: utf8Text(w.Lock), FencingToken: w.Token,
			SinceEpochMs: int64(w.Since), WaitedMs: s.locks.Age(w.Since).Milliseconds(),
		}
	}
	return m
}

// utf8Text replaces invalid UTF-8 in a name or key, which protobuf and JSON strings cannot carry.
func utf8Text(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
