package lock

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// Prepared is an Acquire whose first command the caller runs, so that the server can batch the commands of many calls.
type Prepared struct {
	enlistment

	ticket *ticket
	// result and err are the command's outcome.
	result *lockcmd.Result
	err    error
}

// Prepare starts an Acquire and returns its first command. The caller runs that within the quota, awaits the outcome
// even if its client hangs up, passes it to Settle, and then calls Finish. Prepare returns nil and has no effect if the
// request is invalid, has a minimum hold, is a candidacy, or needs more than a read of the local replica first.
//
// Unlike Acquire, Prepare does not look for an earlier attempt's entry. That would slow every call of a lock stream, whose
// clients retry only after a failure. For a retry, the command finds the key taken, and Finish runs a second one.
func (s *Service) Prepare(ctx context.Context, r *Request) (*Prepared, *lockcmd.Command) {
	names := []string{r.Name}
	if r.check(names) != nil || r.Session != 0 && r.TTL > 0 || r.Minimum > 0 || r.Candidate != nil || r.SoleLock && !s.store.ReusesSessions() {
		return nil, nil
	}
	a := s.newAttempt(ctx, names, r)
	t := a.newTicket(r.Name)
	if a.try && (r.kind().Sharable() || s.mayBeBusy(ctx, t.prefix)) {
		return nil, nil // a try-lock holds no limit
	}
	a.tickets = []*ticket{t}
	e, c, _ := t.create()
	return &Prepared{enlistment: t.newEnlistment(e), ticket: t}, c
}

// Settle takes the outcome of the command, and reports whether Finish has nothing to wait for. Without a call
// of Settle, Finish assumes that the command has had no effect.
func (p *Prepared) Settle(result *lockcmd.Result, err error) (granted bool) {
	t := p.ticket
	p.result, p.err, t.first = result, err, p
	t.renewalUnneeded = err == nil && result.Status == lockcmd.Applied && result.Clear && !t.needsRenewal(p.entry, p.began, result.RenewedTTL)
	return t.renewalUnneeded
}

// Finish completes the Acquire. It returns what AcquireAll returns.
func (p *Prepared) Finish(ctx context.Context) ([]*Grant, error) {
	return p.ticket.run(ctx, []string{p.ticket.name})
}

// PrepareRelease returns the first command of Release, or of ReleaseChecked if h has a session. No quota applies to it.
// If the command applies, the lock was held, the release is complete, and holds are left. If it has no effect or is nil,
// the caller must make that call.
func (s *Service) PrepareRelease(ctx context.Context, h Hold) (c *lockcmd.Command, holds int) {
	if checkRelease(h.Name, h.Client, h.Token, h.Request) != nil || h.Session != 0 && !s.store.ReusesSessions() {
		return nil, 0
	}
	if queue := under(prefixOf([]byte(h.Name))); s.store.Divided(queue.Key, queue.RangeEnd) {
		return nil, 0
	}
	if h.Session == 0 {
		c, holds, _ = s.hint(ctx, h.Name, h.Client, h.Token).releaseCommand(h.Client, h.Request)
		return c, holds
	}
	c, holds = s.localRelease(ctx, h)
	if c != nil && c.GetOps()[0].GetDelete() {
		c.ReceiptLease, c.ReceiptToken = h.Session, h.Token
	}
	return c, holds
}

// PrepareRenewals starts renewals of sessions that the caller makes itself. The returned function gives the result
// of RenewSession for a lease that has since been renewed for ttl seconds.
func (s *Service) PrepareRenewals() func(id, ttl int64) *Session {
	began := s.now()
	return func(id, ttl int64) *Session { return &Session{life(began, ttl), id} }
}
