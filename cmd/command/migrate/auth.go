package migrate

import (
	"errors"
	"slices"
	"strings"
)

var errAuthChanged = errors.New("users, roles or the auth setting changed after the command started, and a frozen etcd 3.4 or 3.5 lets any client do that; " +
	"review them, and migrate again")

// uncheckedAuth reports whether a member skips the permission checks of auth requests while it has a CORRUPT alarm.
func (m *migration) uncheckedAuth() bool {
	return !m.ToEtcd && slices.ContainsFunc(m.members, func(at member) bool {
		return strings.HasPrefix(at.version, "3.4.") || strings.HasPrefix(at.version, "3.5.")
	})
}

// warnOfAuth names the limits of a migration with auth. c describes a snapshot from before the freeze.
func (m *migration) warnOfAuth(c contents) {
	switch {
	case !c.auth.enabled:
	case m.ToEtcd:
		m.Say("warning: auth is enabled, so etcd must be 3.5 or later and use JWTs; otherwise clients cannot log in again, and lose their locks")
	case m.uncheckedAuth():
		m.Say("warning: while etcd 3.4 or 3.5 is frozen, any client can change its users and roles; keep untrusted clients out")
	}
}

// checkAuth keeps a change that etcd may not have authorized out of the new cluster.
func (m *migration) checkAuth(c contents) error {
	switch {
	case !m.uncheckedAuth():
	case m.trial == nil:
		m.Say("warning: etcd 3.4 or 3.5 was already frozen, so any client may have changed its users, roles or auth setting; review them")
	case m.trial.auth != c.auth:
		return errAuthChanged
	}
	return nil
}
