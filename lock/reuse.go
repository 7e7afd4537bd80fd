package lock

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/router"
)

// A client can reuse a session for one lock after another. See docs/design/session-reuse.md.

// maxReusedTTL bounds how long an idle session lingers, and how long a late acquire on it can block a lock.
const maxReusedTTL = 10 * time.Minute

var (
	// ErrSessionBusy is returned for a request with SoleLock if its session cannot serve the lock alone.
	ErrSessionBusy = errors.New("lock: the session has another lock, or is on another shard")
	// ErrUpgrading is returned for a request that needs a higher cluster version than this node has seen.
	ErrUpgrading = errors.New("lock: the cluster version is too low to reuse a session")
)

// Reusable reports whether a session that is on the shard of a lock may serve further locks.
func (s *Service) Reusable(session *Session, name string) bool {
	queue := under(prefixOf([]byte(name)))
	return session.TTL <= maxReusedTTL && s.store.ReusesSessions() && !s.store.Divided(queue.Key, queue.RangeEnd)
}

// Hold identifies a hold on a session's lock. Request is as in Service.Release.
type Hold struct {
	Name, Client, Request string
	Session, Token        int64
}

// ReleaseChecked is Release, but also reports whether the lock was held until this call or an earlier attempt of it.
// It returns ErrNoSession if the session has ended.
func (s *Service) ReleaseChecked(ctx context.Context, h Hold) (holds int, held bool, err error) {
	if err := checkRelease(h.Name, h.Client, h.Token, h.Request); err != nil {
		return 0, false, err
	}
	if !s.store.ReusesSessions() {
		return 0, false, ErrUpgrading
	}
	if c, holds := s.localRelease(ctx, h); c != nil {
		if done, err := s.releaseWithReceipt(ctx, c, h); done || err != nil {
			return holds, done, err
		}
	}
	for {
		e, err := s.find(ctx, h.Name, h.Token)
		switch {
		case err != nil:
			return 0, false, err
		case e == nil || e.Auxiliary:
			status, err := s.runReceipt(ctx, h, true)
			return 0, status == lockcmd.SameReceipt, err
		case e.Lease != h.Session:
			return 0, false, &FieldError{"session_id", "is not the session of this lock"}
		}
		c, holds, err := e.releaseCommand(h.Client, h.Request)
		if c == nil {
			return holds, err == nil, err
		}
		if done, err := s.releaseWithReceipt(ctx, c, h); done || err != nil {
			return holds, done, err
		}
	}
}

// localRelease returns the command that releases a hold according to the local replica, or nil. It has no effect if that is stale.
func (s *Service) localRelease(ctx context.Context, h Hold) (c *lockcmd.Command, holds int) {
	hint := s.loadLocal(ctx, sessionKey(h.Name, h.Session))
	if hint == nil || hint.Token != h.Token || hint.Lease != h.Session {
		return nil, 0
	}
	c, holds, _ = hint.releaseCommand(h.Client, h.Request)
	return c, holds
}

// releaseWithReceipt runs the command of a release, and reports whether it has applied. If the command deletes the entry,
// the receipt is stored with it. If a split has separated the lock from its session, the receipt is stored first.
func (s *Service) releaseWithReceipt(ctx context.Context, c *lockcmd.Command, h Hold) (applied bool, _ error) {
	if c.GetOps()[0].GetDelete() {
		together := proto.CloneOf(c)
		together.ReceiptLease, together.ReceiptToken = h.Session, h.Token
		result, err := router.WriteOne[*lockcmd.Result](ctx, s.store, together, router.BeyondQuota)
		switch {
		case err != nil:
			return false, err
		case result.Status == lockcmd.NoLease: // but the entry exists
			if _, err := s.runReceipt(ctx, h, false); err != nil {
				return false, err
			}
		case result.Status != lockcmd.Unsupported:
			return result.Status == lockcmd.Applied, nil
		}
	}
	result, err := s.execute(ctx, c, router.BeyondQuota)
	return err == nil && result.Status == lockcmd.Applied, err
}

// runReceipt stores or compares a receipt on the session's shard.
func (s *Service) runReceipt(ctx context.Context, h Hold, compare bool) (lockcmd.Status, error) {
	result, err := s.execute(ctx, &lockcmd.Command{
		Key: []byte(sessionKey(h.Name, h.Session)), ReceiptLease: h.Session, ReceiptToken: h.Token, CompareReceipt: compare,
	}, router.BeyondQuota)
	switch {
	case err != nil:
		return 0, err
	case result.Status == lockcmd.NoLease:
		return 0, ErrNoSession
	default:
		return result.Status, nil
	}
}

// joinOrRefuse follows a command that has found its session busy. It returns nil if the session's entry is the request's own,
// which a split has separated from the session.
func (t *ticket) joinOrRefuse(ctx context.Context) (err error) {
	t.found, _, err = t.s.load(ctx, t.key)
	if err == nil && (t.found == nil || callIndex(t.found.Calls, t.request) < 0) {
		return ErrSessionBusy
	}
	return err
}

// hasStray reports whether the session of a request with SoleLock has a key, although a tenant quota has rejected the request's
// entry. The client would otherwise keep that key alive for as long as it retries.
func (t *ticket) hasStray(ctx context.Context, rejection error) bool {
	if !t.r.SoleLock || !errors.As(rejection, new(*tenant.ExceededError)) {
		return false
	}
	resp, err := t.s.store.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: t.r.Session, Keys: true})
	return err == nil && len(resp.Keys) > 0
}
