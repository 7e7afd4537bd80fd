package lockhttp

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
	"github.com/latchkey-db/latchkey/lock"
)

func (h *Handler) acquire(ctx context.Context, r *acquireJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.Acquire(ctx, m)
	switch {
	case err != nil:
		return 0, nil, err
	case !resp.GetAcquired():
		return http.StatusConflict, notAcquiredJSON{
			Code: apierr.CodeNotAcquired, LockKey: resp.GetLockKey(), ClientID: r.ClientID, Position: resp.GetPosition(),
			Holders: lockjson.QueueEntriesOf(resp.GetHolders()), HolderCount: resp.GetHolderCount(), Revision: resp.GetRevision(),
			DelayedMS: resp.GetDelayedMs(), DelayedToken: resp.GetDelayedToken(), MinimumHold: resp.GetMinimumHold(),
		}, nil
	}
	response := acquiredJSON{Acquired: true, Revision: resp.GetRevision()}
	if len(r.Keys) == 0 {
		g := grantOf(resp.GetGrants()[0])
		response.grantJSON = &g
		return http.StatusOK, response, nil
	}
	for _, g := range resp.GetGrants() {
		response.Grants = append(response.Grants, grantOf(g))
	}
	return http.StatusOK, response, nil
}

func (h *Handler) renew(ctx context.Context, r *renewJSON) (int, any, error) {
	m := &latchkeyv1.RenewRequest{LockKey: r.LockKey, ClientId: r.ClientID, FencingToken: r.FencingToken}
	if r.ExtendTimeMS != nil {
		m.ExtendTimeMs = *r.ExtendTimeMS
		if m.ExtendTimeMs == 0 {
			return 0, nil, &lock.FieldError{Field: "extend_time_ms", Reason: "must be above 0"}
		}
	}
	resp, err := h.calls.Renew(ctx, m)
	return http.StatusOK, renewedJSON{
		Renewed: true, LeaseTimeMS: resp.GetLeaseTimeMs(), NewExpiresAt: resp.GetNewExpiresAtEpochMs(), SessionID: lockjson.SessionName(resp.GetSessionId()),
	}, err
}

func (h *Handler) release(ctx context.Context, r *releaseJSON) (_ int, _ any, err error) {
	m := &latchkeyv1.ReleaseRequest{LockKey: r.LockKey, ClientId: r.ClientID, FencingToken: r.FencingToken, RequestId: r.RequestID}
	if r.SessionID != "" {
		m.SessionId, err = sessionID(r.SessionID)
		if err != nil {
			return 0, nil, err
		}
	}
	resp, err := h.calls.Release(ctx, m)
	if err != nil {
		return 0, nil, err
	}
	return http.StatusOK, releasedJSON{Released: true, Holds: resp.GetHolds(), Held: resp.Held}, nil
}

func (h *Handler) validate(ctx context.Context, r *validateJSON) (int, any, error) {
	resp, err := h.calls.Validate(ctx, &latchkeyv1.ValidateRequest{LockKey: r.LockKey, FencingToken: r.FencingToken})
	return http.StatusOK, validatedJSON{Valid: resp.GetValid(), Holders: lockjson.QueueEntriesOf(resp.GetHolders()), HolderCount: resp.GetHolderCount()}, err
}

func (h *Handler) forceRelease(ctx context.Context, r *forceReleaseJSON) (int, any, error) {
	_, err := h.calls.ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{
		LockKey: r.LockKey, FencingToken: r.FencingToken, Reason: r.Reason,
	})
	return http.StatusOK, forceReleasedJSON{Released: true}, err
}

func (h *Handler) openSession(ctx context.Context, r *openSessionJSON) (int, any, error) {
	resp, err := h.calls.OpenSession(ctx, &latchkeyv1.OpenSessionRequest{ClientId: r.ClientID, TtlMs: r.TTLMS, LockKey: r.LockKey})
	response := sessionJSONOf(resp)
	response.ClientID = r.ClientID
	return http.StatusOK, response, err
}

func (h *Handler) renewSession(ctx context.Context, r *sessionIDJSON) (int, any, error) {
	id, err := sessionID(r.SessionID)
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.RenewSession(ctx, &latchkeyv1.RenewSessionRequest{SessionId: id})
	return http.StatusOK, sessionJSONOf(resp), err
}

func (h *Handler) closeSession(ctx context.Context, r *closeSessionJSON) (int, any, error) {
	id, err := sessionID(r.SessionID)
	if err != nil {
		return 0, nil, err
	}
	m := &latchkeyv1.CloseSessionRequest{SessionId: id}
	for _, l := range r.Lift {
		m.Lift = append(m.Lift, &latchkeyv1.Lift{LockKey: l.LockKey, AfterToken: l.AfterToken})
	}
	_, err = h.calls.CloseSession(ctx, m)
	return http.StatusOK, closedJSON{Closed: true}, err
}

func (h *Handler) get(_ http.ResponseWriter, r *http.Request, name string) (int, any, error) {
	details, err := flagOf(r.URL.Query(), "details")
	if err != nil {
		return 0, nil, err
	}
	l, err := h.calls.Get(r.Context(), &latchkeyv1.GetRequest{LockKey: name, Details: details})
	if err != nil {
		return 0, nil, err
	}
	return http.StatusOK, lockjson.LockOf(l), nil
}

func (h *Handler) list(_ http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
	query := r.URL.Query()
	limit, err := limitOf(query)
	if err != nil {
		return 0, nil, err
	}
	m := &latchkeyv1.ListRequest{Prefix: query.Get("prefix"), Limit: limit, Cursor: query.Get("cursor"), Holder: query.Get("holder")}
	if m.Values, err = flagOf(query, "values"); err != nil {
		return 0, nil, err
	}
	switch query.Get("sort") {
	case "":
	case "waiters":
		m.ByWaiters = true
	default:
		return 0, nil, &lock.FieldError{Field: "sort", Reason: "can only be waiters"}
	}
	resp, err := h.calls.List(r.Context(), m)
	if err != nil {
		return 0, nil, err
	}
	response := listJSON{Locks: make([]lockjson.Summary, len(resp.GetLocks())), Cursor: resp.GetCursor(), Revision: resp.GetRevision()}
	for i, l := range resp.GetLocks() {
		response.Locks[i] = lockjson.SummaryOf(l)
	}
	return http.StatusOK, response, nil
}

func (h *Handler) expiries(_ http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
	query := r.URL.Query()
	limit, err := limitOf(query)
	if err != nil {
		return 0, nil, err
	}
	m := &latchkeyv1.ListExpiriesRequest{Prefix: query.Get("prefix"), LockKey: query.Get("lock_key"), Limit: limit}
	resp, err := h.expiry.ListExpiries(r.Context(), m)
	if err != nil {
		return 0, nil, err
	}
	response := expiriesJSON{
		Expiries: make([]lockjson.Expiry, len(resp.GetExpiries())), More: resp.GetMore(), SilentNodes: resp.GetSilentNodes(), CompleteMS: resp.GetCompleteMs(),
	}
	for i, e := range resp.GetExpiries() {
		response.Expiries[i] = lockjson.ExpiryOf(e)
	}
	return http.StatusOK, response, nil
}

// flagOf returns a boolean parameter, which is false by default.
func flagOf(query url.Values, name string) (bool, error) {
	set, err := strconv.ParseBool(cmp.Or(query.Get(name), "false"))
	if err != nil {
		return false, &lock.FieldError{Field: name, Reason: "must be true or false"}
	}
	return set, nil
}

// limitOf returns the limit of a list, or 0 if the query has none.
func limitOf(query url.Values) (int32, error) {
	if !query.Has("limit") {
		return 0, nil
	}
	limit, err := strconv.ParseInt(query.Get("limit"), 10, 32)
	if err != nil || limit <= 0 {
		return 0, &lock.FieldError{Field: "limit", Reason: "must be an integer from 1 to 1000"}
	}
	return int32(limit), nil
}
