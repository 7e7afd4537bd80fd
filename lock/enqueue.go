package lock

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// ticket is an attempt's state for one lock.
type ticket struct {
	*attempt

	name, prefix string
	// key is the key of the queue entry. For a request without client and session it is set by create.
	key string
	// holdKey is the hold key of the entry that the ticket last tried to write, if it has one.
	holdKey string
	// found is the client's existing entry, if one was read. check is the condition for a new entry.
	found *Standing
	check *lockcmd.Check

	// first has the outcome of the first command if the caller has run that, until write records it.
	first *Prepared
	// renewalUnneeded is set if Prepared.Settle has just found that the grant needs no renewal, so that Finish must not wait for one.
	renewalUnneeded bool
	// wrote is set once a command of the ticket may have applied.
	wrote bool
	// entry is the queue entry as last seen, and nil until the attempt is listed in it. rev is the highest
	// revision seen.
	entry *Standing
	rev   int64
	// leased is a time before the entry's lease was granted or renewed, if the ticket's command did that.
	leased time.Time
	// sessionTTL is the session's TTL in seconds if the last command renewed it, and otherwise 0.
	sessionTTL int64
	// renewed is when the last renewal began, or the command that granted the lease.
	renewed time.Time
	// listedAsHolder is set if the attempt was listed while the entry held the lock. No other attempt can remove
	// it then.
	listedAsHolder bool
	// leaving is how the attempt leaves if it fails.
	leaving departure
	// before is the position that was last passed to Request.Moved.
	before int
}

func (a *attempt) newTicket(name string) *ticket {
	t := &ticket{attempt: a, name: name, prefix: prefixOf([]byte(name)), leaving: alone}
	switch {
	case a.r.Session != 0:
		t.key = sessionKey(t.name, a.r.Session)
	case a.r.Client != "":
		t.key = clientKey(t.prefix, a.r.Client)
	}
	// A waiting request asks only whether it is first, so that the shard never scans many holders.
	if a.try {
		t.check = t.admission(0, 0)
	} else if !t.divided() {
		t.check = &lockcmd.Check{}
	}
	return t
}

// divided reports whether a split point divides the queue.
func (t *ticket) divided() bool {
	return t.s.store.Divided([]byte(t.prefix), keys.PrefixEnd([]byte(t.prefix)))
}

// admission returns the condition of a try-lock that has found some permits taken at revision rev.
func (t *ticket) admission(rev int64, taken int) *lockcmd.Check {
	return &lockcmd.Check{
		Required: true, Since: rev, Shared: t.r.Mode == Shared, Capacity: int64(t.r.Of), Room: int64(t.r.Of - t.r.Permits - taken),
	}
}

// survey reads the queue for a try-lock, and refuses the request if it would have to wait.
func (t *ticket) survey(ctx context.Context) error {
	var refused error
	if err := t.s.query(ctx, query{name: t.name, visit: func(x *index) { refused = t.examine(x) }}); err != nil {
		return err
	}
	if refused != nil && t.found == nil && t.r.Session != 0 {
		return cmp.Or(t.s.checkSession(ctx, t.r.Session, 0), refused)
	}
	return refused
}

// examine finds a try-lock's existing entry or the condition for a new one. Otherwise it returns the refusal.
func (t *ticket) examine(x *index) error {
	t.found = x.get(t.key)
	if own := x.get(t.ownKey()); t.found == nil && t.reenters(own) {
		t.found = own
	}
	if t.found != nil {
		t.key = t.found.Key
		// The retry of a waiting request goes on, because it has to take that request out of the queue.
		calls := active(t.found.Calls)
		if err := t.mayJoin(); err != nil || t.found.Holds || len(calls) == 0 || callIndex(calls, t.request) >= 0 {
			return err
		}
		return x.refusal(t.name, x.ahead(t.found.EntryRef))
	}
	taken, ok := x.queue.Admits(t.r.kind())
	if !ok {
		return x.refusal(t.name, x.entries.Len())
	}
	t.check = t.admission(x.rev, taken)
	return nil
}

// recall looks for the entry of a blocking request's earlier attempt in the local replica, which saves a retry the command
// that would only find the key taken. The entry may be stale, so recall accepts only one that leads to no error or wait
// before a command has compared its mod revision.
func (t *ticket) recall(ctx context.Context) {
	if t.try || t.r.ID == "" || t.key == "" {
		return
	}
	t.found = t.s.loadLocal(ctx, t.key)
	if t.found == nil {
		return
	}
	if e := t.found; e.Lease == 0 || callIndex(e.Calls, t.request) < 0 || t.mayJoin() != nil || t.s.inherited(e.EntryRef) {
		t.found = nil
	}
}

// maxConflicts is how often a try-lock retries a command that runs in steps, for which every new key under the prefix is a
// conflict. Then it enters the queue unconditionally, and leaves if it is blocked.
const maxConflicts = 8

// enqueue lists the attempt in its client's queue entry, which it creates if necessary.
func (t *ticket) enqueue(ctx context.Context) error {
	for conflicts := 0; ; {
		if err := t.passInherited(ctx); err != nil {
			return err
		}
		status, err := t.write(ctx)
		if t.check.GetRequired() && keyspace.Rejected(err) && t.divided() {
			t.check, conflicts = nil, maxConflicts // cross-shard transactions may be disabled
			continue
		}
		if t.found == nil && keyspace.Rejected(err) && !keyspace.Overloaded(err) && t.findOwnHold(ctx) {
			continue
		}
		if status == lockcmd.Busy || t.found == nil && t.hasStray(ctx, err) {
			if err := t.joinOrRefuse(ctx); err != nil {
				return err
			}
			continue
		}
		if err != nil || status == lockcmd.Applied {
			return err
		}
		if status == lockcmd.Stale {
			conflicts++
		}
		// A plain key with the entry's name does not show in the queue, and conflicts for ever.
		if !t.try || conflicts > 1 {
			if t.found, _, err = t.s.load(ctx, t.key); err != nil {
				return err
			}
			if t.found != nil && (len(t.found.Calls) == 0 || t.found.Lease == 0) {
				return cmp.Or(t.mayJoin(), ErrOtherClient)
			}
		}
		if t.try {
			if err := t.survey(ctx); err != nil {
				return err
			}
		}
		if conflicts >= maxConflicts {
			t.check = nil
		}
	}
}

// findOwnHold finds the entry that already has the request's hold, and reports whether there is one. A full store or
// quota rejects a new entry before the shard can tell that the request is a retry.
func (t *ticket) findOwnHold(ctx context.Context) bool {
	if t.r.ID == "" {
		return false
	}
	e, _, _ := t.s.load(ctx, t.key) // after a failure, the rejection stands
	if e == nil && t.ownKey() != "" {
		e, _, _ = t.s.load(ctx, t.ownKey())
		if !t.reenters(e) {
			return false
		}
	}
	if e == nil || callIndex(e.Calls, t.request) < 0 {
		return false
	}
	t.key, t.found = e.Key, e
	return true
}

// write runs one command that lists the attempt. It awaits the outcome even if the caller hangs up, so
// that the cancellation cannot overtake the command.
func (t *ticket) write(ctx context.Context) (lockcmd.Status, error) {
	if first := t.first; first != nil {
		t.first = nil
		return t.record(first.enlistment, first.result, first.err)
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	prepare, quota := t.create, router.WithinQuota
	if t.found != nil {
		prepare = t.join
		if callIndex(t.found.Calls, t.request) >= 0 {
			quota = router.BeyondQuota
		}
	}
	e, c, err := prepare()
	if err != nil {
		return 0, err
	}
	ctx, done := timing.Outlast(ctx, MaxDeparture)
	defer done()
	l := t.newEnlistment(e)
	var result *lockcmd.Result
	if c != nil {
		result, err = t.s.execute(ctx, c, quota)
	} else {
		result, err = t.s.resize(ctx, e, quota)
	}
	return t.record(l, result, err)
}

// enlistment is an entry that a command is about to store, with the time before the command by both clocks.
type enlistment struct {
	entry       *Standing
	began, sent time.Time
}

func (t *ticket) newEnlistment(e *Standing) enlistment { return enlistment{e, t.s.now(), time.Now()} }

// record takes the outcome of a command that lists the attempt.
func (t *ticket) record(l enlistment, result *lockcmd.Result, err error) (lockcmd.Status, error) {
	if err != nil {
		t.wrote = t.wrote || !keyspace.Rejected(err)
		return 0, err
	}
	if result.Status == lockcmd.NotResizable {
		return 0, t.cannotGrow()
	}
	if e := l.entry; result.Status == lockcmd.Applied {
		e.mod, t.sessionTTL = result.Header.Revision, result.RenewedTTL
		t.wrote, t.entry, t.rev, t.listedAsHolder = true, e, max(t.rev, e.mod), e.Holds || result.Clear
		if t.found == nil {
			e.Token, t.leased, t.renewed = e.mod, l.began, l.sent
		}
	}
	return result.Status, nil
}

// create returns a new entry and the command that stores it.
func (t *ticket) create() (*Standing, *lockcmd.Command, error) {
	r := t.r
	e := &Standing{Key: t.key, Lease: r.Session, Entry: *r.kind()}
	e.Client, e.HolderName, e.Metadata, e.Asked = r.Client, queue.Label(r.HolderName), r.Metadata, epoch(t.s.now())
	e.Own, e.TTL, e.Delay = r.Session == 0, t.ttl, seconds(r.Delay)
	e.Standby = queue.Flag(r.Standby)
	e.Calls = withAttempt(nil, t.request, t.id)
	var c *lockcmd.Command
	switch {
	case !e.Own:
		t.key = sessionKey(t.name, r.Session) // an entry that was to be reentered may have gone
		e.Key = t.key
		c = e.putCommand()
		c.Renew = !r.SkipRenewal && t.check != nil // without a check, the command cannot grant the lock
		c.SoleLock = r.SoleLock
	case r.Client != "":
		c = e.grantCommand(t.s.store.LeaseNear([]byte(t.key)))
	default:
		lease := t.s.store.LeaseNear([]byte(t.prefix))
		t.key = sessionKey(t.name, lease)
		if t.divided() {
			lease = t.s.store.LeaseNear([]byte(t.key))
		}
		e.Key = t.key
		c = e.grantCommand(lease)
	}
	c.Check = t.check
	if r.Minimum > 0 {
		e.reserve(c)
		t.holdKey = e.Minimum.Key
	}
	return e, c, nil
}

// mayJoin checks that the request is a retry or a reentrant acquire of the entry that was found.
func (t *ticket) mayJoin() error {
	e, r := t.found, t.r
	calls := active(e.Calls)
	reenters := len(calls) > 0 && callIndex(calls, t.request) < 0
	switch {
	case r.SoleLock && callIndex(e.Calls, t.request) < 0:
		return ErrSessionBusy
	case e.Client != r.Client, len(e.Calls) == 0:
		return ErrOtherClient
	case e.Own && r.Session != 0 && r.Session != e.Lease, !e.Own && r.Session == 0:
		return ErrOtherClient
	case !e.Alike(r.kind()):
		return ErrOtherMode
	case reenters && r.Client == "" && r.Mode != Shared:
		return ErrOtherClient
	case reenters && len(calls) >= MaxHolds:
		return ErrTooManyHolds
	case r.Delay > 0 && e.DelayKey == nil:
		return cannotAdd("lock_delay_ms")
	case r.Minimum > 0 && e.Minimum == nil:
		return cannotAdd("hold_at_least_ms")
	default:
		return nil
	}
}

func cannotAdd(field string) error {
	return &FieldError{field, "cannot be added to a lock that the client requested without it; release the lock first"}
}

// join returns the entry that was found with the attempt listed, and the command that stores it. A new
// hold can raise the entry's TTL and delay; a retry cannot, because it may be older than a renewal.
//
// The holder may renew through the lease's ID and never see this attempt's response. So only a parked
// entry can move to another lease, and the command is nil for that.
func (t *ticket) join() (*Standing, *lockcmd.Command, error) {
	if err := t.mayJoin(); err != nil {
		return nil, nil, err
	}
	e := *t.found
	if e.Minimum != nil {
		t.holdKey = e.Minimum.Key
	}
	reenters, movable := callIndex(e.Calls, t.request) < 0, parked(e.Calls)
	if reenters && t.r.Metadata != "" {
		e.Metadata = t.r.Metadata
	}
	e.Calls = withAttempt(e.Calls, t.request, t.id)
	c := e.putCommand()
	if reenters && len(c.GetOps()[0].GetValue()) > maxEntryBytes {
		return nil, nil, ErrTooManyHolds
	}
	if delay := seconds(t.r.Delay); (reenters || movable) && (t.ttl > e.TTL || delay > e.Delay) {
		e.TTL, e.Delay = max(e.TTL, t.ttl), max(e.Delay, delay)
		if movable {
			return &e, nil, nil
		}
		return &e, e.resizeCommand(), nil
	}
	if !t.try {
		c.Check = t.check
	}
	return &e, c, nil
}

// cannotGrow returns the error of a reentrant request whose entry's leases cannot be resized in place.
func (t *ticket) cannotGrow() error {
	field, limit := "lease_time_ms", t.found.TTL
	if t.ttl <= limit {
		field, limit = "lock_delay_ms", t.found.Delay
	}
	return &FieldError{field, fmt.Sprintf("cannot be raised while the client holds or awaits this lock; send at most %d", limit*1000)}
}
