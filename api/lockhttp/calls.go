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
		return http.StatusConflict, new(lockjson.NotAcquiredOf(resp, string(apierr.CodeNotAcquired), r.ClientId)), nil
	}
	response := lockjson.AcquiredOf(resp)
	if len(r.Keys) == 0 {
		response.Grant, response.Grants = &response.Grants[0], nil
	}
	return http.StatusOK, &response, nil
}

func (h *Handler) renew(ctx context.Context, r *renewJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	if r.ExtendTimeMs != nil {
		m.ExtendTimeMs = *r.ExtendTimeMs
		if m.ExtendTimeMs == 0 {
			return 0, nil, &lock.FieldError{Field: "extend_time_ms", Reason: "must be above 0"}
		}
	}
	resp, err := h.calls.Renew(ctx, m)
	return http.StatusOK, new(lockjson.RenewedOf(resp)), err
}

func (h *Handler) release(ctx context.Context, r *releaseJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.Release(ctx, m)
	return http.StatusOK, new(lockjson.ReleasedOf(resp)), err
}

func (h *Handler) validate(ctx context.Context, r *validateJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.Validate(ctx, m)
	return http.StatusOK, new(lockjson.ValidatedOf(resp)), err
}

func (h *Handler) forceRelease(ctx context.Context, r *forceReleaseJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.ForceRelease(ctx, m)
	return http.StatusOK, new(lockjson.ForceReleasedOf(resp)), err
}

func (h *Handler) openSession(ctx context.Context, r *openSessionJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.OpenSession(ctx, m)
	return http.StatusOK, new(lockjson.SessionOf(resp, r.ClientId)), err
}

func (h *Handler) renewSession(ctx context.Context, r *sessionIDJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.RenewSession(ctx, m)
	return http.StatusOK, new(lockjson.SessionOf(resp, "")), err
}

func (h *Handler) closeSession(ctx context.Context, r *closeSessionJSON) (int, any, error) {
	m, err := r.message()
	if err != nil {
		return 0, nil, err
	}
	resp, err := h.calls.CloseSession(ctx, m)
	return http.StatusOK, new(lockjson.ClosedOf(resp)), err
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
	return http.StatusOK, new(lockjson.LockOf(l)), nil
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
	m.Details, err = flagOf(query, "details")
	if err != nil {
		return 0, nil, err
	}
	switch query.Get("sort") {
	case "":
	case "waiters":
		m.ByWaiters = true
	case "wait":
		m.ByWait = true
	default:
		return 0, nil, &lock.FieldError{Field: "sort", Reason: "must be wait or waiters"}
	}
	resp, err := h.calls.List(r.Context(), m)
	return http.StatusOK, new(lockjson.ListOf(resp)), err
}

func (h *Handler) expiries(_ http.ResponseWriter, r *http.Request, _ string) (int, any, error) {
	query := r.URL.Query()
	limit, err := limitOf(query)
	if err != nil {
		return 0, nil, err
	}
	m := &latchkeyv1.ListExpiriesRequest{
		Prefix: query.Get("prefix"), LockKey: query.Get("lock_key"), Limit: limit, Holder: query.Get("holder"), Cursor: query.Get("cursor"),
	}
	resp, err := h.expiry.ListExpiries(r.Context(), m)
	return http.StatusOK, new(lockjson.ExpiriesOf(resp)), err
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
