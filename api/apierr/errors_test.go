package apierr

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

// TestToStatus checks the code and text of every backend error, also if it is wrapped.
func TestToStatus(t *testing.T) {
	type row struct {
		err  error
		code codes.Code
		text string
	}
	table := []row{
		{validate.ErrEmptyKey, codes.InvalidArgument, "etcdserver: key is not provided"},
		{validate.ErrEmptyOp, codes.InvalidArgument, "etcdserver: key not found"},
		{validate.ErrValueProvided, codes.InvalidArgument, "etcdserver: value is provided"},
		{validate.ErrLeaseProvided, codes.InvalidArgument, "etcdserver: lease is provided"},
		{validate.ErrTooManyOps, codes.InvalidArgument, "etcdserver: too many operations in txn request"},
		{validate.ErrDuplicateKey, codes.InvalidArgument, "etcdserver: duplicate key given in txn request"},
		{validate.ErrInvalidSortOption, codes.InvalidArgument, "etcdserver: invalid sort option"},
		{validate.ErrRequestTooLarge, codes.InvalidArgument, "etcdserver: request is too large"},
		{keyspace.ErrLeaseTTLTooLarge, codes.OutOfRange, "etcdserver: too large lease TTL"},
		{validate.ErrStreamSort, codes.Unimplemented, "RangeStream does not support custom sort orders"},
		{validate.ErrStreamFilter, codes.Unimplemented, "RangeStream does not support revision filters"},
		{keyspace.ErrNoSpace, codes.ResourceExhausted, "etcdserver: mvcc: database space exceeded"},
		{keyspace.ErrTokensPending, codes.Unavailable, "etcdserver: no leader"},
		{keyspace.ErrStopping, codes.Unavailable, "etcdserver: server stopped"},

		{mvcc.ErrCompacted, codes.OutOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{mvcc.ErrFutureRev, codes.OutOfRange, "etcdserver: mvcc: required revision is a future revision"},
		{mvcc.ErrKeyNotFound, codes.InvalidArgument, "etcdserver: key not found"},
		{mvcc.ErrEmptyOp, codes.InvalidArgument, "etcdserver: key not found"},
		{mvcc.ErrLeaseNotFound, codes.NotFound, "etcdserver: requested lease not found"},
		{mvcc.ErrReplaced, codes.Unavailable, "etcdserver: leader changed"},
		{mvcc.ErrCorrupt, codes.DataLoss, "etcdserver: corrupt cluster"},
		{lease.ErrNotFound, codes.NotFound, "etcdserver: requested lease not found"},
		{lease.ErrExists, codes.FailedPrecondition, "etcdserver: lease already exists"},
		{raft.ErrTimeout, codes.Unavailable, "etcdserver: request timed out"},
		{raft.ErrNotLeader, codes.Unavailable, "etcdserver: leader changed"},
		{raft.ErrNotApplied, codes.Unavailable, "etcdserver: leader changed"},
		{raft.ErrStopped, codes.Unavailable, "etcdserver: server stopped"},
		{budget.ErrExhausted, codes.Unknown, "etcdserver: too many requests"},
		{budget.ErrTooLarge, codes.InvalidArgument, Text(errResponseTooLarge)},
		{budget.ErrTooMuchWork, codes.InvalidArgument, Text(errTooMuchWork)},
		{raft.ErrTooManyRequests, codes.Unknown, "etcdserver: too many requests"},
		{raft.ErrRequestTooLarge, codes.InvalidArgument, "etcdserver: request is too large"},

		{auth.ErrRootUserNotExist, codes.FailedPrecondition, "etcdserver: root user does not exist"},
		{auth.ErrRootRoleNotExist, codes.FailedPrecondition, "etcdserver: root user does not have root role"},
		{auth.ErrUserAlreadyExist, codes.FailedPrecondition, "etcdserver: user name already exists"},
		{auth.ErrUserEmpty, codes.InvalidArgument, "etcdserver: user name is empty"},
		{auth.ErrUserNotFound, codes.FailedPrecondition, "etcdserver: user name not found"},
		{auth.ErrRoleAlreadyExist, codes.FailedPrecondition, "etcdserver: role name already exists"},
		{auth.ErrRoleNotFound, codes.FailedPrecondition, "etcdserver: role name not found"},
		{auth.ErrRoleEmpty, codes.InvalidArgument, "etcdserver: role name is empty"},
		{auth.ErrFailed, codes.InvalidArgument, "etcdserver: authentication failed, invalid user ID or password"},
		{auth.ErrPermissionNotGiven, codes.InvalidArgument, "etcdserver: permission not given"},
		{auth.ErrPermissionDenied, codes.PermissionDenied, "etcdserver: permission denied"},
		{auth.ErrNotAllReadable, codes.PermissionDenied, "etcdserver: permission denied: the user needs read permission for all keys, or the root role"},
		{auth.ErrRoleNotGranted, codes.FailedPrecondition, "etcdserver: role is not granted to the user"},
		{auth.ErrPermissionNotGranted, codes.FailedPrecondition, "etcdserver: permission is not granted to the role"},
		{auth.ErrNotEnabled, codes.FailedPrecondition, "etcdserver: authentication is not enabled"},
		{auth.ErrInvalidToken, codes.Unauthenticated, "etcdserver: invalid auth token"},
		{auth.ErrInvalidManagement, codes.InvalidArgument, "etcdserver: invalid auth management"},
		{auth.ErrOldRevision, codes.InvalidArgument, "etcdserver: revision of auth store is old"},
		{router.ErrOutdated, codes.InvalidArgument, "etcdserver: revision of auth store is old"},
		{
			router.ErrSeveralShards, codes.Unimplemented,
			"latchkey: the request writes to several shards, but cross-shard transactions are disabled",
		},
		{
			&router.CrossShardError{}, codes.Unimplemented,
			"latchkey: the request writes to several shards, but cross-shard transactions are disabled: " +
				`the keys from "" on are split at ""`,
		},
		{
			router.ErrShardDown, codes.Unavailable,
			"latchkey: users and roles cannot change while a shard has no leader; nothing was changed; see 'latchkey placement status'",
		},
		{
			router.ErrIncompleteBackup, codes.FailedPrecondition,
			"latchkey: cannot take a backup: a shard has no leader, and this node does not store every shard; see 'latchkey placement status'",
		},
		{router.ErrNoSpace, codes.ResourceExhausted, "etcdserver: mvcc: database space exceeded"},
		{system.ErrMemberExists, codes.FailedPrecondition, "etcdserver: member ID already exist"},
		{system.ErrPeerURLExists, codes.FailedPrecondition, "etcdserver: Peer URLs already exists"},
		{system.ErrTooManyLearners, codes.FailedPrecondition, "etcdserver: too many learner members in cluster"},
		{system.ErrNotMember, codes.NotFound, "etcdserver: member not found"},
		{system.ErrNotLearner, codes.FailedPrecondition, "etcdserver: can only promote a learner member"},
		{system.ErrLearnerBehind, codes.FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader"},
		{system.ErrNotStarted, codes.Unknown, "etcdserver: re-configuration failed due to not enough started members"},
		{system.ErrUnhealthy, codes.Unknown, "etcdserver: unhealthy cluster"},
		{lock.ErrNotLeader, codes.Unknown, "election: not leader"},
		{lock.ErrNoLeader, codes.Unknown, "election: no leader"},
		{lock.ErrClosed, codes.Unavailable, "etcdserver: server stopped"},
		{lock.ErrCompacted, codes.OutOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{lock.ErrNotHolder, codes.FailedPrecondition, "latchkey: the client does not hold the lock with this fencing_token"},
		{lock.ErrUnknownRequest, codes.FailedPrecondition, "latchkey: request_id matches none of the client's holds; the lock was not released"},
		{lock.ErrTooManyHolds, codes.ResourceExhausted, "latchkey: the client has too many holds on this lock (at most 128); release some first"},
		{lock.ErrTooManyWaiters, codes.ResourceExhausted, "latchkey: too many requests are waiting at this node (at most 32768); retry later or at another node"},
		{lock.ErrNoSession, codes.FailedPrecondition, "latchkey: there is no such session"},
		{keyspace.ErrInherited, codes.FailedPrecondition, "latchkey: the session's queue entry predates a restore; release the lock or close the session, and retry"},
		{lock.ErrOtherMode, codes.FailedPrecondition, "latchkey: the client already holds or awaits this lock with a different mode, permits or of"},
		{lock.ErrSessionBusy, codes.FailedPrecondition, "latchkey: the session has another lock, or is not on this lock's shard; close it and use a new session"},
		{lock.ErrUpgrading, codes.Unavailable, "latchkey: the cluster version is too low to reuse a session; finish the upgrade of all nodes"},
		{lock.ErrOtherClient, codes.FailedPrecondition, "latchkey: the session already holds or awaits this lock for another client; send the same client_id to reenter, or use another session_id"},
		{lock.ErrLost, codes.FailedPrecondition, "latchkey: the client's queue entry was deleted or its lease ended"},
		{errors.New("disk on fire"), codes.Unknown, "disk on fire"},
	}
	for _, s := range sentinels {
		if !slices.ContainsFunc(table, func(tc row) bool { return errors.Is(tc.err, s.is) }) {
			t.Errorf("%v is not looked at", s.is)
		}
	}
	for _, tc := range table {
		t.Run(tc.err.Error(), func(t *testing.T) {
			wantStatus(t, Status(tc.err), tc.code, tc.text)
			if tc.code != codes.Unknown || errors.Is(tc.err, raft.ErrTooManyRequests) {
				wantStatus(t, Status(fmt.Errorf("put key: %w", tc.err)), tc.code, tc.text)
			}
		})
	}
}

// The lock service undoes or keeps a failed request by the keyspace's predicates, and its client by the status. Both must agree.
func TestPredicatesAgreeWithStatuses(t *testing.T) {
	// No call on keys or leases returns these.
	elsewhere := []error{
		auth.ErrRootUserNotExist, auth.ErrRootRoleNotExist, auth.ErrUserAlreadyExist, auth.ErrUserNotFound, auth.ErrRoleAlreadyExist,
		auth.ErrRoleNotFound, auth.ErrRoleEmpty, auth.ErrFailed, auth.ErrPermissionNotGiven, auth.ErrRoleNotGranted,
		auth.ErrPermissionNotGranted, auth.ErrNotEnabled, auth.ErrInvalidManagement, router.ErrIncompleteBackup,
	}
	all := []error{
		nil, context.Canceled, context.DeadlineExceeded, errors.New("disk on fire"),
		&router.CrossShardError{}, &tenant.ExceededError{}, &diskspace.ShortError{},
	}
	for _, s := range sentinels {
		if text := s.is.Error(); !slices.Contains(elsewhere, s.is) && !strings.HasPrefix(text, "lock: ") && !fromSystem(s.is) {
			all = append(all, s.is, fmt.Errorf("put key: %w", s.is))
		}
	}
	rejecting := []codes.Code{
		codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.ResourceExhausted, codes.FailedPrecondition, codes.Unimplemented,
	}
	for _, err := range all {
		wire := Status(err)
		overloaded := errors.Is(wire, ErrTooManyRequests)
		want := [...]bool{
			slices.Contains(rejecting, status.Code(wire)), overloaded, overloaded || TimedOut(wire) || HTTPStatus(wire) == http.StatusUnauthorized,
		}
		if got := [...]bool{keyspace.Rejected(err), keyspace.Overloaded(err), keyspace.Transient(err)}; got != want {
			t.Errorf("%v: rejected, overloaded and transient are %v, want %v", err, got, want)
		}
	}
}

func fromSystem(err error) bool {
	return slices.Contains([]error{
		system.ErrMemberExists, system.ErrPeerURLExists, system.ErrTooManyLearners, system.ErrNotMember, system.ErrNotLearner, system.ErrLearnerBehind,
	}, err)
}

// TestOwnStatuses checks the code and text of the services' own errors.
func TestOwnStatuses(t *testing.T) {
	for _, tc := range []struct {
		err  error
		code codes.Code
		text string
	}{
		{ErrInvalidClientAPIVersion, codes.InvalidArgument, "etcdserver: invalid client api version"},
		{ErrNoSpace, codes.ResourceExhausted, "etcdserver: mvcc: database space exceeded"},
		{ErrNoLeader, codes.Unavailable, "etcdserver: no leader"},
		{ErrNotLeader, codes.FailedPrecondition, "etcdserver: not leader"},
		{ErrStopped, codes.Unavailable, "etcdserver: server stopped"},
		{ErrWatchCanceled, codes.Canceled, "etcdserver: watch canceled"},
		{ErrBadLeaderTransferee, codes.FailedPrecondition, "etcdserver: bad leader transferee"},
		{ErrMemberBadURLs, codes.InvalidArgument, "etcdserver: given member URLs are invalid"},
		{ErrForLearner, codes.FailedPrecondition, "etcdserver: rpc not supported for learner"},
		{ErrTooManyRequests, codes.Unknown, "etcdserver: too many requests"},
		{ErrDowngradeVersionFormat, codes.InvalidArgument, "etcdserver: wrong downgrade target version format"},
		{ErrDowngradeVersionTarget, codes.InvalidArgument, "etcdserver: invalid downgrade target version"},
		{ErrLockLost, codes.Unknown, "mutex: session is expired"},
		{ErrCampaignLost, codes.Unknown, "election: session is expired"},
	} {
		wantStatus(t, tc.err, tc.code, tc.text)
		if got := Status(tc.err); !errors.Is(got, tc.err) {
			t.Errorf("Status(%v) = %v", tc.err, got)
		}
	}
}

func TestToStatusContext(t *testing.T) {
	for _, err := range []error{context.Canceled, context.DeadlineExceeded, fmt.Errorf("wait: %w", context.Canceled), nil} {
		if got := Status(err); !errors.Is(got, err) {
			t.Errorf("Status(%v) = %v, want it untouched", err, got)
		}
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(ErrNoLeader)
	wantStatus(t, EndOf(ctx), codes.Unavailable, "etcdserver: no leader")
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if got := status.FromContextError(EndOf(ctx)).Code(); got != codes.Canceled {
		t.Errorf("end of a cancelled context has code %v", got)
	}
}

// wantStatus fails the test unless err is a status with this code and text.
func wantStatus(tb testing.TB, err error, code codes.Code, text string) {
	tb.Helper()
	s, ok := status.FromError(err)
	if !ok || s.Code() != code || s.Message() != text {
		tb.Errorf("got %v, want code %v and text %q", err, code, text)
	}
}
