package lock

import (
	"strconv"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// The commands that change a queue entry. Each applies only if the entry's key still has the mod revision
// that was read, so a delayed command cannot undo a later change.

// putCommand stores the entry.
func (e *Standing) putCommand() *lockcmd.Command {
	key := []byte(e.Key)
	return &lockcmd.Command{Key: key, ModRevision: e.mod, Ops: []*lockcmd.Op{{Key: key, Value: e.Value(), Lease: e.Lease}}}
}

// deleteCommand deletes the entry, its lock-delay key and a reserved hold key, and ends the leases that were created for them.
func (e *Standing) deleteCommand() *lockcmd.Command {
	key := []byte(e.Key)
	c := &lockcmd.Command{Key: key, ModRevision: e.mod, Ops: []*lockcmd.Op{{Key: key, Delete: true}}}
	if e.DelayKey != nil {
		c.Ops = append(c.Ops, &lockcmd.Op{Key: []byte(e.DelayKey.Key), Delete: true})
	}
	if e.reserves() {
		c.Ops = append(c.Ops, &lockcmd.Op{Key: []byte(e.Minimum.Key), Delete: true})
	}
	if e.Own || e.Auxiliary && !isReserved(e.EntryRef) { // a reserved key may be on a session
		c.Revokes = e.leaseIDs()
	}
	return c
}

// liftCommand is deleteCommand, but also ends a minimum hold that has started.
func (e *Standing) liftCommand() *lockcmd.Command {
	c := e.deleteCommand()
	if hold, ok := e.HoldKey(); ok {
		c.Ops, c.Revokes = append(c.Ops, &lockcmd.Op{Key: []byte(hold.Key), Delete: true}), append(c.Revokes, hold.Lease)
	}
	return c
}

// holdsCommand stores the entry after a cancellation, or deletes it if it has no hold left.
func (e *Standing) holdsCommand() *lockcmd.Command {
	switch {
	case len(e.Calls) > 0:
		return e.putCommand()
	case len(e.Released) > 0:
		return e.deleteCommand()
	default:
		return e.liftCommand() // no attempt has returned a grant
	}
}

// resizeCommand stores the entry, and restarts its leases with the entry's TTL and delay.
func (e *Standing) resizeCommand() *lockcmd.Command {
	c := e.putCommand()
	c.Resizes = e.leases()
	return c
}

// grantCommand attaches the entry to a new lease of its own, and its lock-delay key to a second one. It
// ends the leases that they replace.
func (e *Standing) grantCommand(lease int64) *lockcmd.Command {
	var replaced []int64
	if e.Lease != 0 {
		replaced = e.leaseIDs()
	}
	e.Lease = lease
	if e.Delay > 0 {
		delay, _ := keys.DelayLease(lease)
		delayKey := &queue.DelayKey{Key: e.Key + "-" + strconv.FormatInt(delay, 16), Lease: delay}
		if e.DelayKey != nil {
			delayKey.Key = e.DelayKey.Key // its create revision is its position in the queue
		}
		e.DelayKey = delayKey
	}
	c := e.putCommand()
	c.Grants, c.Revokes = e.leases(), replaced
	if e.DelayKey != nil {
		value := Entry{Mode: Exclusive, Auxiliary: true, Owner: e.AsOwner()}
		c.Ops = append(c.Ops, &lockcmd.Op{Key: []byte(e.DelayKey.Key), Value: value.Value(), Lease: e.DelayKey.Lease})
	}
	if e.reserves() {
		c.Ops = append(c.Ops, e.reservation())
	}
	return c
}

// leases returns the entry's lease and then its lock-delay lease, if it has one.
func (e *Standing) leases() []*lockcmd.Lease {
	leases := []*lockcmd.Lease{{Id: e.Lease, Ttl: e.TTL}}
	if e.DelayKey != nil {
		leases = append(leases, &lockcmd.Lease{Id: e.DelayKey.Lease, Ttl: e.TTL + e.Delay})
	}
	return leases
}

func (e *Standing) leaseIDs() []int64 {
	if e.DelayKey == nil {
		return []int64{e.Lease}
	}
	return []int64{e.Lease, e.DelayKey.Lease}
}
