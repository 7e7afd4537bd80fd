package peercall

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Response codes. They are part of the protocol between versions, so they never change. Package relay reserves the codes
// from 200 to 209.
const (
	codeOK    byte = 0
	codeOther byte = 255
)

// known are the errors that callers distinguish. The error's text, which may add details, follows the code.
var known = []struct {
	code byte
	err  error
}{
	{1, raft.ErrNotLeader},
	{2, raft.ErrNotApplied},
	{3, raft.ErrTimeout},
	{4, raft.ErrStopped},
	{5, raft.ErrTooManyRequests},
	{6, raft.ErrRequestTooLarge},
	{7, shard.ErrOutdated},
	{8, shard.ErrForbidden},
	{9, lease.ErrNotFound},
	{10, lease.ErrExists},
	{11, lease.ErrEnding},
	{12, mvcc.ErrLeaseNotFound},
	{13, context.Canceled},
	{14, context.DeadlineExceeded},
	{15, shard.ErrYounger},
	{16, shard.ErrAborted},
	{17, shard.ErrFrozen},
	{18, mvcc.ErrCompacted},
	{19, mvcc.ErrFutureRev},
	{20, mvcc.ErrKeyNotFound},
	{21, mvcc.ErrEmptyOp},
	{22, mvcc.ErrHeld},
	{23, mvcc.ErrReplaced},
	{24, mvcc.ErrCorrupt},
	{32, system.ErrTooOld},
	{64, auth.ErrRootUserNotExist},
	{65, auth.ErrRootRoleNotExist},
	{66, auth.ErrUserAlreadyExist},
	{67, auth.ErrUserEmpty},
	{68, auth.ErrUserNotFound},
	{69, auth.ErrRoleAlreadyExist},
	{70, auth.ErrRoleNotFound},
	{71, auth.ErrRoleEmpty},
	{72, auth.ErrPermissionNotGiven},
	{73, auth.ErrPermissionDenied},
	{74, auth.ErrRoleNotGranted},
	{75, auth.ErrPermissionNotGranted},
	{76, auth.ErrFailed},
	{77, auth.ErrNoPasswordUser},
	{78, auth.ErrNotEnabled},
	{79, auth.ErrOldRevision},
	{80, auth.ErrInvalidToken},
	{81, auth.ErrInvalidManagement},
	{82, auth.ErrVerifyOnly},
	{90, budget.ErrExhausted},
	{91, budget.ErrShort},
	{92, budget.ErrTooLarge},
	{93, raft.ErrWouldWait},
	{94, budget.ErrTooMuchWork},
}

// ErrMalformed is returned for a message that cannot be encoded or decoded.
var ErrMalformed = errors.New("peercall: malformed message")

// Unknown returns the rejection of a method that this binary lacks. Callers recognize it by its text, so that must not change.
func Unknown(number byte) error { return fmt.Errorf("malformed message: method %d", number) }

// OtherError is an error of another node that has no code of its own.
type OtherError struct {
	text string
	// unsupported is set if the node has rejected the method as unknown.
	unsupported bool
}

// Error returns the other node's text.
func (e *OtherError) Error() string { return e.text }

// Is matches errors.ErrUnsupported if the node's release lacks the method.
func (e *OtherError) Is(target error) bool { return e.unsupported && target == errors.ErrUnsupported }

// Failed returns the response of a call that failed.
func Failed(err error) []byte {
	code := codeOther
	for _, k := range known {
		if errors.Is(err, k.err) {
			code = k.code
			break
		}
	}
	return append([]byte{code}, err.Error()...)
}

// ErrorOf returns the error in a response, without decoding its fields.
func ErrorOf(response []byte) error {
	_, err := open(response)
	return err
}

// Empty reports whether a response is a success without fields.
func Empty(response []byte) bool { return len(response) == 1 && response[0] == codeOK }

// open returns the fields of a response, or the error.
func open(response []byte) ([]byte, error) {
	if len(response) == 0 {
		return nil, ErrMalformed
	}
	code, rest := response[0], response[1:]
	if code == codeOK {
		return rest, nil
	}
	for _, k := range known {
		switch {
		case k.code != code:
		case string(rest) == k.err.Error():
			return nil, k.err
		default:
			return nil, fmt.Errorf("%w (%s)", k.err, rest)
		}
	}
	return nil, &OtherError{text: string(rest)}
}
