package lockhttp

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	// maxRenewals bounds the renewals of one request.
	maxRenewals = 256
	// stragglerWait is how long a request waits after a successful renewal for the next. The rest may need an unavailable shard.
	stragglerWait = 250 * time.Millisecond
)

type renewalsJSON struct {
	Renewals []renewalJSON `json:"renewals"`
}

// renewalJSON names either a session or a lock.
type renewalJSON struct {
	SessionID    string `json:"session_id"`
	LockKey      string `json:"lock_key"`
	ClientID     string `json:"client_id"`
	FencingToken int64  `json:"fencing_token"`
}

type renewalResultsJSON struct {
	Results []renewalResultJSON `json:"results"`
}

// renewalResultJSON is the response that a single call would get.
type renewalResultJSON struct {
	Status int32 `json:"status"`
	Body   any   `json:"body"`
}

// renewMany runs renewals concurrently. Each is a call of its own, with the usual permissions, budgets and metrics.
func (h *Handler) renewMany(ctx context.Context, r *renewalsJSON) (int, any, error) {
	if len(r.Renewals) == 0 || len(r.Renewals) > maxRenewals {
		return 0, nil, &lock.FieldError{Field: "renewals", Reason: fmt.Sprintf("must have 1 to %d elements", maxRenewals)}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, renewed := make([]renewalResultJSON, len(r.Renewals)), make(chan bool, len(r.Renewals))
	for i := range r.Renewals {
		go func() {
			results[i] = h.renewOne(ctx, &r.Renewals[i])
			renewed <- results[i].Status == http.StatusOK
		}()
	}
	var giveUp *time.Timer
	for range r.Renewals {
		switch {
		case !<-renewed:
		case giveUp == nil:
			giveUp = time.AfterFunc(stragglerWait, cancel)
		default:
			giveUp.Reset(stragglerWait)
		}
	}
	if giveUp != nil {
		giveUp.Stop()
	}
	return http.StatusOK, renewalResultsJSON{results}, nil
}

func (h *Handler) renewOne(ctx context.Context, r *renewalJSON) renewalResultJSON {
	var body any
	var err error
	switch {
	case r.SessionID == "":
		_, body, err = h.renew(ctx, &renewJSON{LockKey: r.LockKey, ClientId: r.ClientID, FencingToken: r.FencingToken})
	case *r == renewalJSON{SessionID: r.SessionID}:
		_, body, err = h.renewSession(ctx, &sessionIDJSON{r.SessionID})
	default:
		err = &lock.FieldError{Field: "session_id", Reason: "cannot be combined with the fields of a lock"}
	}
	if err != nil {
		err = apierr.LockStatus(err)
		return renewalResultJSON{int32(apierr.HTTPStatus(err)), errorOf(err)}
	}
	return renewalResultJSON{http.StatusOK, body}
}
