package tenant

import (
	"cmp"
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router"
)

// maxRefreshes bounds the measurements that a write waits for while other writes have reserved the room.
const maxRefreshes = 4

// Write is a valid request that the caller is permitted to make.
type Write struct {
	// Txn is the request in the form of a transaction.
	Txn *pb.TxnRequest
	// Kept holds the length of the stored value for each put with ignore_value.
	Kept map[*pb.PutRequest]int
	// HistoryFloor is 0 unless the store is nearly full. Then a prefix with a byte limit may have as
	// many bytes of history as that limit or this floor, whichever is greater.
	HistoryFloor int64
	// Mode says whether the write may wait for an evaluation.
	Mode router.Mode
	// Read runs a read-only transaction linearizably, without checking permissions.
	Read func(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error)
}

// Ticket holds the reservations of an admitted write.
type Ticket struct {
	e     *Enforcer
	w     Write
	index keys.Prefixes[*account]
	batch batch
	// estimated was counted as demand, and reserved was taken from the accounts.
	estimated, reserved costs
	// evaluated is the growth of the puts on the evaluated path. It is nil before an evaluation.
	evaluated map[*pb.PutRequest]usage
	// overruns has the log-only quotas that the write exceeds. Done reports them.
	overruns map[*account]*ExceededError
	// refreshes counts the measurements that the write has waited for.
	refreshes int
}

// Covers reports whether a key has a quota. The enforcer may be nil.
func (e *Enforcer) Covers(key []byte) bool {
	if e != nil {
		for range e.current().index.Of(key) {
			return true
		}
	}
	return false
}

// Admit reserves room for a write, or returns an *ExceededError. The caller must call Done on the ticket.
// A write far from all limits waits for nothing. Any other is evaluated, and is rejected for lack of space only
// after a new measurement. A grouped write is declined instead.
func (e *Enforcer) Admit(ctx context.Context, w Write) (*Ticket, error) {
	t := &Ticket{e: e, w: w, index: e.current().index, batch: batchOf(ctx)}
	t.estimated = t.estimate(w.Txn)
	for all := t.estimated; ; {
		result := t.reserve(all)
		for _, record := range result.records {
			record.log(ctx, e.c.Log)
		}
		switch {
		case result.rejected != nil:
			return nil, result.rejected
		case len(result.doubtful) == 0:
			return t, nil
		case w.Mode == router.Grouped:
			t.Cancel()
			return nil, router.ForQuota
		case t.evaluated != nil:
			t.refreshes++
			for _, a := range result.doubtful {
				if _, err := a.refresh.Get(ctx, struct{}{}); err != nil {
					return nil, err
				}
			}
		}
		// Also after a measurement, which may include an earlier attempt of the same request.
		var err error
		if all, err = t.evaluate(ctx); err != nil {
			return nil, err
		}
	}
}

// reserveResult is the outcome of an attempt to reserve. The write is admitted unless rejected or doubtful is set.
type reserveResult struct {
	rejected *ExceededError
	// doubtful are the accounts that need better figures.
	doubtful []*account
	records  []record
}

// reserve charges all accounts or none.
func (t *Ticket) reserve(all costs) (result reserveResult) {
	t.e.mu.Lock()
	defer t.e.mu.Unlock()
	if t.evaluated == nil {
		for a, c := range all {
			a.rate.asked += c.puts
		}
	}
	for a, c := range all {
		if over, doubtful := t.check(a, c.growth); doubtful {
			result.doubtful = append(result.doubtful, a)
		} else if over != nil {
			return reserveResult{rejected: over, records: a.note(over)}
		}
	}
	if len(result.doubtful) > 0 {
		return result
	}
	for a, c := range all {
		a.inFlight = a.inFlight.plus(c.growth)
		if a.limits.LogOnly {
			// Without an evaluation the growth is unknown, so only a usage above the limit is reported.
			least := usage{Keys: 1, Bytes: 1}
			if over := cmp.Or(t.overRate(a), a.overSpace(a.used.minus(least), least, t.w.HistoryFloor)); over != nil {
				if t.overruns == nil {
					t.overruns = make(map[*account]*ExceededError)
				}
				t.overruns[a] = over
				continue // an enforced quota would have taken no tokens
			}
		}
		a.rate.tokens -= float64(c.puts)
		if t.batch != nil {
			t.batch[a] = true
		}
	}
	t.reserved = all
	return result
}

// check returns the limit of an account that the write exceeds, unless the figures leave a doubt.
func (t *Ticket) check(a *account, growth usage) (over *ExceededError, doubtful bool) {
	if a.limits.LogOnly {
		return nil, false
	}
	if over := t.overRate(a); over != nil {
		return over, t.evaluated == nil && branches(t.w.Txn)
	}
	if a.unknown && t.refreshes == 0 && max(a.limits.Keys, a.limits.Bytes) > 0 {
		return nil, true
	}
	pending := a.unmeasured.plus(a.inFlight)
	if t.evaluated == nil {
		// Estimates may take only half of the room, so that overwrites do not crowd out writes that fit.
		return nil, a.overSpace(a.used.plus(pending).plus(pending), growth.plus(growth), t.w.HistoryFloor) != nil
	}
	over = a.overSpace(a.used.plus(pending), growth, t.w.HistoryFloor)
	if over == nil {
		return nil, false
	}
	return over, t.refreshes == 0 || t.refreshes < maxRefreshes && a.overSpace(a.used, growth, t.w.HistoryFloor) == nil
}

// overRate checks the write rate, unless the account has admitted an earlier write of the batch.
func (t *Ticket) overRate(a *account) *ExceededError {
	over := a.overRate() // also refills the bucket, which must precede the charge
	if t.batch[a] {
		return nil
	}
	return over
}

// Cancel is Done for a write that was not made and will be admitted again. It returns all tokens.
func (t *Ticket) Cancel() { t.release(nil, new(pb.TxnResponse)) }

// Done replaces the reservations by the cost of the path that the write has taken. resp is nil after an error.
// The write then keeps its tokens, and if it applies nonetheless, the next measurement finds it.
func (t *Ticket) Done(resp *pb.TxnResponse) {
	t.release(t.w.Txn, resp)
	for a, over := range t.overruns {
		t.e.mu.Lock()
		due := a.note(over)
		t.e.mu.Unlock()
		for _, record := range due {
			record.log(context.Background(), t.e.c.Log)
		}
	}
}

// release ends the reservations, and charges the puts on the path of resp through txn.
func (t *Ticket) release(txn *pb.TxnRequest, resp *pb.TxnResponse) {
	t.e.mu.Lock()
	defer t.e.mu.Unlock()
	for a, c := range t.reserved {
		a.inFlight = a.inFlight.minus(c.growth)
	}
	if resp == nil {
		return
	}
	puts := make(map[*account]int64)
	eachPutOnPath(txn, resp, func(put *pb.PutRequest, _ *pb.ResponseOp) {
		remote := false
		for a := range t.index.Of(put.GetKey()) {
			remote = a.wrote(put.GetKey(), t.growth(put)) || remote
			puts[a]++
		}
		if remote {
			t.e.unreported[0].Add(int64(len(put.GetKey()) + len(put.GetValue()) + t.w.Kept[put]))
		}
	})
	for a, c := range t.estimated {
		a.rate.asked -= c.puts - puts[a]
		if t.overruns[a] == nil {
			a.rate.tokens += float64(t.reserved[a].puts - puts[a])
		}
	}
}
