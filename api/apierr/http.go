package apierr

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
)

// Code is the error_code of an HTTP error body. Clients compare it, so a released code never changes.
type Code string

// The error codes that are used by name. codesByText and codesByStatus define the others.
const (
	CodeBodyTooLarge     Code = "body_too_large"
	CodeCertificateUser  Code = "certificate_user"
	codeDeadlock         Code = "deadlock"
	CodeHostNotAllowed   Code = "host_not_allowed"
	codeInternal         Code = "internal"
	CodeMethodNotAllowed Code = "method_not_allowed"
	CodeNotAcquired      Code = "not_acquired"
	CodeOriginNotAllowed Code = "origin_not_allowed"
	codeRateLimited      Code = "rate_limited"
	codeUnauthenticated  Code = "unauthenticated"
	CodeUnavailable      Code = "unavailable"
	CodeUnknownPath      Code = "unknown_path"
)

// codesByText maps error messages to their specific error codes. After a gRPC call, only its message identifies an error.
var codesByText = map[string]Code{
	Text(Status(lock.ErrNotHolder)):      "not_holder",
	Text(Status(lock.ErrUnknownRequest)): "unknown_request",
	Text(Status(lock.ErrLost)):           "entry_lost",
	Text(Status(keyspace.ErrInherited)):  "entry_inherited",
	Text(Status(lock.ErrOtherMode)):      "mode_conflict",
	Text(Status(lock.ErrOtherClient)):    "client_conflict",
	Text(Status(lock.ErrSessionBusy)):    "session_busy",
	Text(ErrNoSession):                   "session_not_found",
	Text(ErrTooManyRequests):             "too_many_requests",
	Text(errTooManyHolds):                "too_many_holds",
	Text(errTooManyWaiters):              "too_many_waiters",
	Text(ErrWrongCluster):                "wrong_cluster",
	Text(ErrNoSpace):                     "no_space",
	Text(rpctypes.ErrGRPCCompacted):      "compacted",
}

// codesByStatus covers the remaining errors.
var codesByStatus = map[codes.Code]Code{
	codes.InvalidArgument:    "invalid_argument",
	codes.OutOfRange:         "invalid_argument",
	codes.PermissionDenied:   "permission_denied",
	codes.FailedPrecondition: "failed_precondition",
	codes.NotFound:           "not_found",
	codes.AlreadyExists:      "already_exists",
	codes.Aborted:            "aborted",
	codes.DataLoss:           "corrupt",
	codes.Unimplemented:      "unimplemented",
	codes.Unavailable:        CodeUnavailable,
	codes.Canceled:           CodeUnavailable,
	codes.DeadlineExceeded:   CodeUnavailable,
	codes.ResourceExhausted:  "resource_exhausted",
}

// RejectionError is an error of the HTTP layer, which has no gRPC form.
type RejectionError struct {
	Code Code
	Text string
}

// Error returns the message for the client.
func (r RejectionError) Error() string { return r.Text }

// CodeOf returns the error_code for a gRPC status or a RejectionError.
func CodeOf(err error) Code {
	switch rejection, rejected := errors.AsType[RejectionError](err); {
	case rejected:
		return rejection.Code
	case HTTPStatus(err) == http.StatusUnauthorized:
		return codeUnauthenticated
	case DeadlockOf(err) != nil:
		return codeDeadlock
	case RetryDelay(err) > 0:
		return codeRateLimited
	default:
		return cmp.Or(codesByText[Text(err)], codesByStatus[status.Code(err)], codeInternal)
	}
}

// unauthenticated lists the errors that a new login fixes. Not all have the gRPC code Unauthenticated.
var unauthenticated = []error{rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision}

// HTTPStatus returns the HTTP status for an error.
func HTTPStatus(err error) int {
	switch {
	case slices.ContainsFunc(unauthenticated, func(is error) bool { return errors.Is(err, is) }):
		return http.StatusUnauthorized
	case errors.Is(err, rpctypes.ErrGRPCCompacted):
		return http.StatusGone
	case Text(err) == Text(ErrTooManyRequests), errors.Is(err, errTooManyHolds), errors.Is(err, errTooManyWaiters), RetryDelay(err) > 0:
		return http.StatusTooManyRequests
	}
	switch status.Code(err) {
	case codes.InvalidArgument, codes.OutOfRange:
		return http.StatusBadRequest
	case codes.FailedPrecondition, codes.PermissionDenied:
		return http.StatusForbidden
	case codes.Aborted:
		return http.StatusConflict
	case codes.Unavailable, codes.Canceled, codes.DeadlineExceeded:
		return http.StatusServiceUnavailable
	case codes.ResourceExhausted:
		return http.StatusInsufficientStorage
	case codes.Unimplemented:
		return http.StatusNotImplemented
	default:
		return http.StatusInternalServerError
	}
}

// RetryAfter returns the Retry-After header for an error, in seconds.
func RetryAfter(err error) string {
	if delay := RetryDelay(err); delay > 0 {
		return strconv.Itoa(int(math.Ceil(delay.Seconds())))
	}
	return "1"
}
