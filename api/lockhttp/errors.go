package lockhttp

import (
	"errors"
	"net/http"
	"strings"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

// errorJSON is an error response. Field names an invalid request field, and Deadlock lists a wait-for cycle.
type errorJSON struct {
	Error    string             `json:"error"`
	Code     apierr.Code        `json:"error_code"`
	Field    string             `json:"field,omitempty"`
	Deadlock []lockjson.Waiting `json:"deadlock,omitempty"`
}

// writeError sends an error response.
func (e *Endpoint) writeError(w http.ResponseWriter, err error) {
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		WriteError(w, http.StatusRequestEntityTooLarge, apierr.RejectionError{Code: apierr.CodeBodyTooLarge, Text: "latchkey: the body is too large"})
		return
	}
	err = apierr.LockStatus(err)
	code := apierr.HTTPStatus(err)
	if e.code != nil {
		code = e.code(err)
	}
	if code == http.StatusUnauthorized {
		w.Header().Set("Www-Authenticate", "Bearer")
	}
	if code == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", apierr.RetryAfter(err))
	}
	WriteError(w, code, err)
}

// errorOf builds every error body. err is a gRPC status or an apierr.RejectionError.
func errorOf(err error) errorJSON {
	body := errorJSON{Error: apierr.Explained(err), Code: apierr.CodeOf(err), Field: apierr.FieldOf(err)}
	for _, client := range apierr.DeadlockOf(err).GetCycle() {
		body.Deadlock = append(body.Deadlock, lockjson.WaitingOf(client))
	}
	return body
}

// Reject responds to a request that reaches no handler: with JSON under /api/v1, and elsewhere in plain text as etcd does.
func Reject(w http.ResponseWriter, r *http.Request, httpStatus int, err error) {
	if strings.HasPrefix(r.URL.Path, Prefix) {
		WriteError(w, httpStatus, err)
	} else {
		http.Error(w, apierr.Text(err), httpStatus)
	}
}

// WriteError sends an error as JSON. err is a gRPC status or an apierr.RejectionError.
func WriteError(w http.ResponseWriter, httpStatus int, err error) {
	writeJSON(w, httpStatus, errorOf(err))
}
