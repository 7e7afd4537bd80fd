package lockhttp

import (
	"encoding/base64"
	"strconv"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
	"github.com/latchkey-db/latchkey/lock"
)

// The request and response bodies of the HTTP lock API. Integers are JSON numbers. A session ID is a string, the lease
// ID in hex as etcdctl prints it, because some JSON parsers lack 64-bit integers.

type acquireJSON struct {
	LockKey        string   `json:"lock_key"`
	Keys           []string `json:"keys"`
	ClientID       string   `json:"client_id"`
	HolderName     string   `json:"holder_name"`
	RequestID      string   `json:"request_id"`
	LeaseTimeMS    int64    `json:"lease_time_ms"`
	SessionID      string   `json:"session_id"`
	BlockTimeMS    int64    `json:"block_time_ms"`
	Mode           string   `json:"mode"`
	Permits        int32    `json:"permits"`
	Of             int32    `json:"of"`
	LockDelayMS    int64    `json:"lock_delay_ms"`
	Metadata       string   `json:"metadata"`
	KeepPosition   bool     `json:"keep_position"`
	SkipRenewal    bool     `json:"skip_renewal"`
	HoldAtLeastMS  int64    `json:"hold_at_least_ms"`
	DeferMinimum   bool     `json:"defer_minimum"`
	SoleLock       bool     `json:"sole_lock"`
	CandidateValue *string  `json:"candidate_value"`
}

type grantJSON struct {
	LockKey          string `json:"lock_key"`
	ClientID         string `json:"client_id"`
	FencingToken     int64  `json:"fencing_token"`
	SessionID        string `json:"session_id"`
	LeaseTimeMS      int64  `json:"lease_time_ms"`
	ExpiresAtEpochMS int64  `json:"expires_at_epoch_ms"`
	Holds            int32  `json:"holds"`
	RequestID        string `json:"request_id"`
	HoldAtLeastMS    int64  `json:"hold_at_least_ms,omitempty"`
}

// acquiredJSON is the response to a successful acquire. It embeds the grant of a single lock, or lists those of several.
type acquiredJSON struct {
	Acquired bool `json:"acquired"`
	*grantJSON
	Grants   []grantJSON `json:"grants,omitempty"`
	Revision int64       `json:"revision"`
}

// notAcquiredJSON is the response to an acquire that did not get the lock in time.
type notAcquiredJSON struct {
	Acquired     bool                  `json:"acquired"`
	Code         apierr.Code           `json:"error_code"`
	LockKey      string                `json:"lock_key"`
	ClientID     string                `json:"client_id"`
	Position     int32                 `json:"position"`
	Holders      []lockjson.QueueEntry `json:"holders"`
	HolderCount  int32                 `json:"holder_count"`
	Revision     int64                 `json:"revision"`
	DelayedMS    int64                 `json:"delayed_ms,omitempty"`
	DelayedToken int64                 `json:"delayed_token,omitempty"`
	MinimumHold  bool                  `json:"minimum_hold,omitempty"`
}

type renewJSON struct {
	LockKey      string `json:"lock_key"`
	ClientID     string `json:"client_id"`
	FencingToken int64  `json:"fencing_token"`
	ExtendTimeMS *int64 `json:"extend_time_ms"`
}

type renewedJSON struct {
	Renewed      bool   `json:"renewed"`
	LeaseTimeMS  int64  `json:"lease_time_ms"`
	NewExpiresAt int64  `json:"new_expires_at"`
	SessionID    string `json:"session_id"`
}

type releaseJSON struct {
	LockKey      string `json:"lock_key"`
	ClientID     string `json:"client_id"`
	FencingToken int64  `json:"fencing_token"`
	RequestID    string `json:"request_id"`
	SessionID    string `json:"session_id"`
}

type releasedJSON struct {
	Released bool  `json:"released"`
	Holds    int32 `json:"holds"`
	Held     *bool `json:"held,omitempty"`
}

type forceReleasedJSON struct {
	Released bool `json:"released"`
}

type validateJSON struct {
	LockKey      string `json:"lock_key"`
	FencingToken int64  `json:"fencing_token"`
}

type validatedJSON struct {
	Valid       bool                  `json:"valid"`
	Holders     []lockjson.QueueEntry `json:"holders"`
	HolderCount int32                 `json:"holder_count"`
}

type forceReleaseJSON struct {
	LockKey      string `json:"lock_key"`
	FencingToken int64  `json:"fencing_token"`
	Reason       string `json:"reason"`
}

type listJSON struct {
	Locks    []lockjson.Summary `json:"locks"`
	Cursor   string             `json:"cursor,omitempty"`
	Revision int64              `json:"revision"`
}

type expiriesJSON struct {
	Expiries    []lockjson.Expiry `json:"expiries"`
	More        bool              `json:"more"`
	SilentNodes int32             `json:"silent_nodes"`
	CompleteMS  int64             `json:"complete_ms"`
}

type openSessionJSON struct {
	ClientID string `json:"client_id"`
	TTLMS    int64  `json:"ttl_ms"`
	LockKey  string `json:"lock_key"`
}

type sessionIDJSON struct {
	SessionID string `json:"session_id"`
}

type sessionJSON struct {
	SessionID        string    `json:"session_id"`
	ClientID         string    `json:"client_id,omitempty"`
	TTLMS            int64     `json:"ttl_ms"`
	ExpiresAtEpochMS int64     `json:"expires_at_epoch_ms"`
	Span             *spanJSON `json:"span,omitempty"`
}

// spanJSON has its bounds in base64, because a shard can begin at any bytes.
type spanJSON struct {
	Start string `json:"start"`
	End   string `json:"end"`
}

type closeSessionJSON struct {
	SessionID string     `json:"session_id"`
	Lift      []liftJSON `json:"lift"`
}

type liftJSON struct {
	LockKey    string `json:"lock_key"`
	AfterToken int64  `json:"after_token"`
}

type closedJSON struct {
	Closed bool `json:"closed"`
}

// errorJSON is an error response. Field names an invalid request field, and Deadlock lists a wait-for cycle.
type errorJSON struct {
	Error    string        `json:"error"`
	Code     apierr.Code   `json:"error_code"`
	Field    string        `json:"field,omitempty"`
	Deadlock []waitingJSON `json:"deadlock,omitempty"`
}

// waitingJSON is a client in a deadlock. Fields that the caller may not read are omitted.
type waitingJSON struct {
	ClientID     string `json:"client_id,omitempty"`
	LockKey      string `json:"lock_key,omitempty"`
	FencingToken int64  `json:"fencing_token,omitempty"`
	SinceEpochMS int64  `json:"since_epoch_ms,omitempty"`
	WaitedMS     *int64 `json:"waited_ms,omitempty"`
}

func (r *acquireJSON) message() (*latchkeyv1.AcquireRequest, error) {
	m := &latchkeyv1.AcquireRequest{
		LockKey: r.LockKey, Keys: r.Keys, ClientId: r.ClientID, HolderName: r.HolderName, RequestId: r.RequestID, LeaseTimeMs: r.LeaseTimeMS,
		BlockTimeMs: r.BlockTimeMS, Permits: r.Permits, Of: r.Of, LockDelayMs: r.LockDelayMS, Metadata: r.Metadata,
		KeepPosition: r.KeepPosition, SkipRenewal: r.SkipRenewal, HoldAtLeastMs: r.HoldAtLeastMS, DeferMinimum: r.DeferMinimum,
		SoleLock: r.SoleLock,
	}
	if r.CandidateValue != nil {
		m.CandidateValue = []byte(*r.CandidateValue)
	}
	var err error
	m.Mode, err = parseMode(r.Mode)
	if err != nil {
		return nil, err
	}
	if r.SessionID != "" {
		m.SessionId, err = sessionID(r.SessionID)
		if err != nil {
			return nil, err
		}
	}
	return m, nil
}

// parseMode parses a lock mode. It also accepts the enum's names, which protojson writes.
func parseMode(name string) (latchkeyv1.Mode, error) {
	switch lock.Mode(name) {
	case "":
		return latchkeyv1.Mode_MODE_UNSPECIFIED, nil
	case lock.Exclusive:
		return latchkeyv1.Mode_EXCLUSIVE, nil
	case lock.Shared:
		return latchkeyv1.Mode_SHARED, nil
	}
	number, ok := latchkeyv1.Mode_value[name]
	if !ok {
		return 0, apierr.ErrMode
	}
	return latchkeyv1.Mode(number), nil
}

// sessionID parses a hexadecimal session ID, which must be positive.
func sessionID(name string) (int64, error) {
	id, err := strconv.ParseInt(name, 16, 64)
	if err != nil || id <= 0 {
		return 0, &lock.FieldError{Field: "session_id", Reason: "is not a valid session ID"}
	}
	return id, nil
}

func grantOf(g *latchkeyv1.Grant) grantJSON {
	return grantJSON{
		LockKey: g.GetLockKey(), ClientID: g.GetClientId(), FencingToken: g.GetFencingToken(), SessionID: lockjson.SessionName(g.GetSessionId()),
		LeaseTimeMS: g.GetLeaseTimeMs(), ExpiresAtEpochMS: g.GetExpiresAtEpochMs(), Holds: g.GetHolds(), RequestID: g.GetRequestId(),
		HoldAtLeastMS: g.GetHoldAtLeastMs(),
	}
}

func deadlockJSONOf(d *latchkeyv1.Deadlock) (cycle []waitingJSON) {
	for _, w := range d.GetCycle() {
		waiter := waitingJSON{
			ClientID: w.GetClientId(), LockKey: w.GetLockKey(), FencingToken: w.GetFencingToken(), SinceEpochMS: w.GetSinceEpochMs(),
		}
		if waiter.LockKey != "" {
			waiter.WaitedMS = &w.WaitedMs
		}
		cycle = append(cycle, waiter)
	}
	return cycle
}

func sessionJSONOf(s *latchkeyv1.Session) *sessionJSON {
	session := &sessionJSON{SessionID: lockjson.SessionName(s.GetSessionId()), TTLMS: s.GetTtlMs(), ExpiresAtEpochMS: s.GetExpiresAtEpochMs()}
	if span := s.GetSpan(); span != nil {
		session.Span = &spanJSON{base64.StdEncoding.EncodeToString(span.GetStart()), base64.StdEncoding.EncodeToString(span.GetEnd())}
	}
	return session
}
