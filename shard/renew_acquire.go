package shard

import (
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
)

// renewInAcquire renews the session of a lock command that asks for it, if the lock's queue is empty. It writes the
// lease's incarnation into p and restricts p to the clock's term, so the command's own entry confirms leadership.
// It changes neither c nor the bytes of p's old payload, which a retry sends again. See docs/design/leases.md.
func (d *Data) renewInAcquire(p *raft.Proposal, c *lockcmd.Command, g *Precondition) {
	var incarnation, term uint64
	if id := c.Session(); id != 0 && !d.occupied(c.Queue()) && !d.refusesAsBusy(c) {
		incarnation, term = d.keeper.renewLive(id, p.Term, g)
	}
	if incarnation != c.GetRenewed() {
		p.Payload = lockcmd.WithRenewed(p.Payload, incarnation)
	}
	if incarnation != 0 {
		p.Term = term
		d.observer.LeaseRenewed()
		d.replica.Stall("renewed")
	}
}

// refusesAsBusy reports whether a command requires a session without keys, but the session has one. A renewal would prolong that stray entry.
func (d *Data) refusesAsBusy(c *lockcmd.Command) bool {
	return c.GetSoleLock() && !d.leases.Every(c.SoleLease(), func([]byte) bool { return false })
}

// renewLive restarts a lease's timer for a command that is restricted to onlyTerm, unless that is 0. It returns the
// lease's incarnation and the clock's term, or zeros if the caller needs Renew.
func (k *keeper) renewLive(id int64, onlyTerm uint64, g *Precondition) (incarnation, term uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	// A command of another term must keep that term and fail, because its gateway retries it.
	if k.clock == nil || onlyTerm != 0 && onlyTerm != k.term {
		return 0, 0
	}
	rec, ok := k.recordLocked(id)
	if !ok || !k.d.mayRenew(g, id) {
		return 0, 0
	}
	if _, paired := k.d.delayLease(id); paired || k.clock.Renew(k.now(), id).Status != lease.Live {
		return 0, 0
	}
	return rec.Incarnation, k.term
}

// mayRenew checks the authorization precondition of a command that uses a lease, against the applied state. The check at
// apply is not enough, because a rejection does not undo a renewal.
func (d *Data) mayRenew(g *Precondition, id int64) bool {
	if g == nil {
		return !d.AuthBarrier().Closed
	}
	return d.checkEpoch(AuthEpoch(g.Epoch)) == nil && (len(g.Leases) == 0 || d.leases.Within(id, g.Writable))
}
