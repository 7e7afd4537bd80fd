package api

import (
	"cmp"
	"errors"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

// errorCode is the error_code of an HTTP error body. Clients compare it, so a released code never changes.
type errorCode string

// The error codes that are used by name. codesByText and codesByStatus define the others.
const (
	codeBodyTooLarge     errorCode = "body_too_large"
	codeCertificateUser  errorCode = "certificate_user"
	codeDeadlock         errorCode = "deadlock"
	codeHostNotAllowed   errorCode = "host_not_allowed"
	codeInternal         errorCode = "internal"
	codeMethodNotAllowed errorCode = "method_not_allowed"
	codeNotAcquired      errorCode = "not_acquired"
	codeOriginNotAllowed errorCode = "origin_not_allowed"
	codeRateLimited      errorCode = "rate_limited"
	codeUnauthenticated  errorCode = "unauthenticated"
	codeUnavailable      errorCode = "unavailable"
	codeUnknownPath      errorCode = "unknown_path"
)

// codesByText maps error messages to their specific error codes. After a gRPC call, only its message identifies an error.
var codesByText = map[string]errorCode{
	text(toStatus(lock.ErrNotHolder)):      "not_holder",
	text(toStatus(lock.ErrUnknownRequest)): "unknown_request",
	text(toStatus(lock.ErrLost)):           "entry_lost",
	text(toStatus(lock.ErrInherited)):      "entry_inherited",
	text(toStatus(lock.ErrOtherMode)):      "mode_conflict",
	text(toStatus(lock.ErrOtherClient)):    "client_conflict",
	text(errNoSession):                     "session_not_found",
	text(errTooManyRequests):               "too_many_requests",
	text(errTooManyHolds):                  "too_many_holds",
	text(errTooManyWaiters):                "too_many_waiters",
	text(errNoSpace):                       "no_space",
	text(rpctypes.ErrGRPCCompacted):        "compacted",
}

// codesByStatus covers the remaining errors.
var codesByStatus = map[codes.Code]errorCode{
	codes.InvalidArgument:    "invalid_argument",
	codes.OutOfRange:         "invalid_argument",
	codes.PermissionDenied:   "permission_denied",
	codes.FailedPrecondition: "failed_precondition",
	codes.NotFound:           "not_found",
	codes.AlreadyExists:      "already_exists",
	codes.Aborted:            "aborted",
	codes.DataLoss:           "corrupt",
	codes.Unimplemented:      "unimplemented",
	codes.Unavailable:        codeUnavailable,
	codes.Canceled:           codeUnavailable,
	codes.DeadlineExceeded:   codeUnavailable,
	codes.ResourceExhausted:  "resource_exhausted",
}

// rejectionError is an error of the HTTP layer, which has no gRPC form.
type rejectionError struct {
	code errorCode
	text string
}

// Error returns the message for the client.
func (r rejectionError) Error() string { return r.text }

// errorOf builds every error body. err is a gRPC status or a rejectionError.
func errorOf(err error) errorJSON {
	return errorJSON{Error: explained(err), Code: errorCodeOf(err), Field: fieldOf(err), Deadlock: deadlockJSONOf(detailOf[*latchkeyv1.Deadlock](err))}
}

func errorCodeOf(err error) errorCode {
	switch rejection, rejected := errors.AsType[rejectionError](err); {
	case rejected:
		return rejection.code
	case httpCode(err) == http.StatusUnauthorized:
		return codeUnauthenticated
	case detailOf[*latchkeyv1.Deadlock](err) != nil:
		return codeDeadlock
	case retryDelay(err) > 0:
		return codeRateLimited
	default:
		return cmp.Or(codesByText[text(err)], codesByStatus[status.Code(err)], codeInternal)
	}
}

// reject responds to a request that reaches no handler: with JSON under /api/v1, and elsewhere in plain text as etcd does.
func reject(w http.ResponseWriter, r *http.Request, httpStatus int, err error) {
	if strings.HasPrefix(r.URL.Path, locksPath) {
		writeJSON(w, httpStatus, errorOf(err))
	} else {
		http.Error(w, text(err), httpStatus)
	}
}
