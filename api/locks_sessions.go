package api

import (
	"context"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/leaderhint"
	"github.com/latchkey-db/latchkey/lock"
)

// OpenSession grants a session.
func (s *locksService) OpenSession(ctx context.Context, r *latchkeyv1.OpenSessionRequest) (*latchkeyv1.Session, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.Session, error) {
		if len(r.GetClientId()) > lock.MaxClient {
			return nil, &lock.FieldError{Field: "client_id", Reason: "is too long"}
		}
		session, err := s.locks.OpenSession(ctx, millis(r.GetTtlMs()), r.GetLockKey())
		resp, err := sessionMessage(session, err)
		if err == nil {
			resp.Span = s.reusableSpan(ctx, session, r.GetLockKey())
		}
		return resp, err
	})
}

// reusableSpan returns the keys for whose locks a new session can be reused, or nil.
func (s *locksService) reusableSpan(ctx context.Context, session *lock.Session, name string) *latchkeyv1.Span {
	key := []byte(leaderhint.LockKey(name))
	if name == "" || !s.locks.Reusable(session, name) || s.routes.ShardOfKey(key) != s.routes.ShardOfLease(session.ID) {
		return nil
	}
	span := hints{s.routes, s.gate}.spanOf(ctx, key)
	if span == nil {
		return nil
	}
	return &latchkeyv1.Span{Start: []byte(span.Start), End: []byte(span.End)}
}

// RenewSession renews a session.
func (s *locksService) RenewSession(ctx context.Context, r *latchkeyv1.RenewSessionRequest) (*latchkeyv1.Session, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.Session, error) {
		if err := checkSession(r.GetSessionId()); err != nil {
			return nil, err
		}
		return sessionMessage(s.locks.RenewSession(ctx, r.GetSessionId()))
	})
}

// CloseSession ends a session and releases its locks. It is idempotent.
func (s *locksService) CloseSession(
	ctx context.Context, r *latchkeyv1.CloseSessionRequest,
) (*latchkeyv1.CloseSessionResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.CloseSessionResponse, error) {
		if err := checkSession(r.GetSessionId()); err != nil {
			return nil, err
		}
		lifts := make([]lock.Lift, len(r.GetLift()))
		for i, l := range r.GetLift() {
			lifts[i] = lock.Lift{Name: l.GetLockKey(), After: l.GetAfterToken()}
		}
		return &latchkeyv1.CloseSessionResponse{}, s.locks.CloseSession(ctx, r.GetSessionId(), lifts...)
	})
}

func checkSession(id int64) error {
	if id <= 0 {
		return &lock.FieldError{Field: "session_id", Reason: "is not a valid session ID"}
	}
	return nil
}
