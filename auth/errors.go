package auth

import "errors"

// The errors of auth requests, in the order of etcd's list. Clients see the texts of those that
// etcd sends without a dedicated code.
var (
	// ErrRootUserNotExist and ErrRootRoleNotExist reject enabling authentication if nobody could
	// disable it again.
	ErrRootUserNotExist = errors.New("auth: root user does not exist")
	ErrRootRoleNotExist = errors.New("auth: root user does not have root role")

	ErrUserAlreadyExist = errors.New("auth: user already exists")
	// ErrUserEmpty is also returned for a request without a user.
	ErrUserEmpty        = errors.New("auth: user name is empty")
	ErrUserNotFound     = errors.New("auth: user not found")
	ErrRoleAlreadyExist = errors.New("auth: role already exists")
	ErrRoleNotFound     = errors.New("auth: role not found")
	ErrRoleEmpty        = errors.New("auth: role name is empty")

	ErrPermissionNotGiven   = errors.New("auth: permission not given")
	ErrPermissionDenied     = errors.New("auth: permission denied")
	ErrRoleNotGranted       = errors.New("auth: role is not granted to the user")
	ErrPermissionNotGranted = errors.New("auth: permission is not granted to the role")

	ErrFailed = errors.New("auth: authentication failed, invalid user ID or password")
	// ErrNoPasswordUser is sent to clients as it is.
	ErrNoPasswordUser = errors.New("auth: authentication failed, password was given for no password user")
	ErrNotEnabled     = errors.New("auth: authentication is not enabled")
	// ErrOldRevision says that users or roles have changed since the sender was authenticated.
	ErrOldRevision  = errors.New("auth: revision in header is old")
	ErrInvalidToken = errors.New("auth: invalid auth token")
	// ErrInvalidManagement rejects a change that would remove root's permissions, and a permission
	// for an invalid range.
	ErrInvalidManagement = errors.New("auth: invalid auth management")
	// ErrVerifyOnly is sent to clients as it is.
	ErrVerifyOnly = errors.New("auth: token signing attempted with verify-only key")
)

// ErrNotAllReadable rejects a call that needs read permission for every key. etcd has no such call.
var ErrNotAllReadable = errors.New("auth: permission denied for some keys")

// ErrOptions is returned for an invalid or unusable description of a token provider.
var ErrOptions = errors.New("auth: invalid auth options")
