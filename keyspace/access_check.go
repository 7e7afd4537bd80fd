package keyspace

import (
	"context"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// AccessCheck repeats the permission check of a long call after each change of users or roles. The call must have been
// authorized, and its context must keep its login, or the expiry of its token would fail a check. One goroutine calls
// its methods. See docs/design/auth.md#long-calls.
type AccessCheck struct {
	gate *Gate
	// allows tests the permission that the call needs.
	allows  func(*auth.State, auth.Identity) error
	changed chan struct{}
	// passed is the auth epoch of the last successful check. Auth has never been enabled at epoch 0.
	passed uint64
}

// NewAccessCheck returns a check of the permission that allows tests. The caller must close it.
func (g *Gate) NewAccessCheck(allows func(*auth.State, auth.Identity) error) *AccessCheck {
	return &AccessCheck{gate: g, allows: allows, changed: g.follower.subscribe()}
}

// QueueAccess returns the check of a call that follows a lock's queue. It requires read permission for the prefix, and
// write permission for the key of a waiter's entry unless that is empty. The caller must close it.
func (k *Keyspace) QueueAccess(prefix, entry string) *AccessCheck {
	return k.Gate.NewAccessCheck(func(users *auth.State, id auth.Identity) error {
		start := []byte(prefix)
		err := users.Read(id, start, keys.PrefixEnd(start))
		if err != nil || entry == "" {
			return err
		}
		return users.Write(id, []byte(entry), nil)
	})
}

// Check returns nil if the caller may receive the data that the call has read so far. It waits if the data shows
// that this node has missed a change.
func (c *AccessCheck) Check(ctx context.Context) error {
	known := c.gate.users.KnownAuthEpoch()
	if known <= c.passed {
		return nil
	}
	users, err := c.gate.follower.await(ctx, known)
	if err != nil {
		return err
	}
	users, id, err := c.gate.identifyIn(ctx, users)
	if err == nil {
		err = c.allows(users, id)
	}
	if err != nil {
		return err
	}
	c.passed = users.Epoch
	return nil
}

// CheckWaiter returns nil if the caller may stay in a lock's queue. Unlike Check, it tolerates a new password, so
// that a rotation costs no position. It does not allow the call to send anything.
func (c *AccessCheck) CheckWaiter(ctx context.Context) error {
	kept := keptLoginOf(ctx).kept()
	if kept == nil {
		return c.Check(ctx)
	}
	users, err := c.gate.follower.await(ctx, c.gate.users.KnownAuthEpoch())
	if err != nil || !users.Enabled {
		return err
	}
	if users.Users[kept.Name] == nil {
		return auth.ErrInvalidToken
	}
	return c.allows(users, identityOf(users, kept.Name))
}

// Rewind makes Check repeat the checks after an epoch, because the call has gained a part that was authorized then.
func (c *AccessCheck) Rewind(epoch uint64) { c.passed = min(c.passed, epoch) }

// Changed is readable when an idle call must be checked.
func (c *AccessCheck) Changed() <-chan struct{} { return c.changed }

// Close ends the signals of Changed.
func (c *AccessCheck) Close() { c.gate.follower.unsubscribe(c.changed) }
