package tenant

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/share"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// usage is the space that a prefix takes, or a change of it.
type usage struct {
	Keys  int64 `json:"keys,omitempty"`
	Bytes int64 `json:"bytes,omitempty"`
	// History estimates the bytes of superseded versions that are not compacted.
	History int64 `json:"history,omitempty"`
}

func (u usage) plus(v usage) usage {
	return usage{u.Keys + v.Keys, u.Bytes + v.Bytes, u.History + v.History}
}

func (u usage) minus(v usage) usage {
	return usage{u.Keys - v.Keys, u.Bytes - v.Bytes, u.History - v.History}
}

func (u usage) atLeast(v usage) usage {
	return usage{max(u.Keys, v.Keys), max(u.Bytes, v.Bytes), max(u.History, v.History)}
}

// account is a gateway's state for one quota.
type account struct {
	prefix []byte
	// refresh measures the prefix now.
	refresh share.Share[struct{}, struct{}]

	// Enforcer.mu protects the fields below.
	limits quota.Quota
	// parts are by shard ID.
	parts map[uint64]*part
	// used is the measured usage. unmeasured is the growth by this gateway's completed writes that used
	// may lack, and inFlight the growth by its other admitted writes.
	used, unmeasured, inFlight usage
	// unknown means that the first measurement of some shard has neither succeeded nor failed.
	unknown bool
	rate    bucket
	// exceeded counts the writes over each limit, and unlogged those since the log record at logged.
	exceeded map[Limit]int64
	unlogged int64
	logged   time.Time
}

// part is the share of one shard in an account.
type part struct {
	span keys.Span
	used usage
	// written is the total growth by this gateway's completed writes, and covered its value when the
	// measurement of used began.
	written, covered usage
	// poll is the number of that measurement, or 0 if there was none.
	poll uint64
	// silent means that the last measurement failed, and retired that the shard has left the map.
	silent, retired bool
	// remote means that the node had no replica of the shard at the last measurement.
	remote bool
}

// follow gives the account a part for each shard of a map that can hold its keys.
func (a *account) follow(shards []shardmap.Range) {
	for _, p := range a.parts {
		p.retired = true
	}
	span := spanOf(a.prefix)
	for _, r := range shards {
		if p := a.parts[r.Shard]; p != nil {
			p.retired = false
		} else if r.Keys.Overlaps(span) {
			a.parts[r.Shard] = &part{span: r.Keys}
		}
	}
	a.sum()
}

// sum recomputes the totals. A retired shard counts until all its successors are measured. Meanwhile the
// greater of the two figures applies, because both describe the same keys.
func (a *account) sum() {
	var before, after, others usage
	successors := make(map[*part]bool)
	for id, p := range a.parts {
		if !p.retired {
			continue
		}
		next := a.awaitedSuccessors(p)
		if next == nil {
			delete(a.parts, id)
		}
		for _, s := range next {
			successors[s] = true
		}
	}
	a.unmeasured, a.unknown = usage{}, false
	for _, p := range a.parts {
		a.unmeasured = a.unmeasured.plus(p.written.minus(p.covered))
		a.unknown = a.unknown || p.poll == 0 && !p.silent && !p.retired
		switch {
		case p.retired:
			before = before.plus(p.used)
		case successors[p]:
			after = after.plus(p.used)
		default:
			others = others.plus(p.used)
		}
	}
	a.used = others.plus(before.atLeast(after))
}

// awaitedSuccessors returns the successors of a retired part, or nil if all of them are measured.
func (a *account) awaitedSuccessors(old *part) (next []*part) {
	measured := true
	for _, p := range a.parts {
		if !p.retired && p.span.Overlaps(old.span) {
			next, measured = append(next, p), measured && p.poll != 0
		}
	}
	if measured {
		return nil
	}
	return next
}

// wrote records the growth by a completed put, until a later measurement of its shard includes it. It reports
// whether that shard is remote.
func (a *account) wrote(key []byte, growth usage) (remote bool) {
	for _, p := range a.parts {
		if !p.retired && p.span.Contains(key) {
			p.written, a.unmeasured = p.written.plus(growth), a.unmeasured.plus(growth)
			return p.remote
		}
	}
	return false
}

// overSpace returns the limit that growth would exceed on top of a usage, or nil. A limit that the write does
// not approach is ignored, so a tenant over its quota can shrink. historyFloor is Write.HistoryFloor.
func (a *account) overSpace(base, growth usage, historyFloor int64) *ExceededError {
	switch q := a.limits; {
	case q.Keys > 0 && growth.Keys > 0 && base.Keys+growth.Keys > q.Keys:
		return &ExceededError{Prefix: a.prefix, Limit: Keys, Max: q.Keys}
	case q.Bytes > 0 && growth.Bytes > 0 && base.Bytes+growth.Bytes > q.Bytes:
		return &ExceededError{Prefix: a.prefix, Limit: Bytes, Max: q.Bytes}
	case q.Bytes > 0 && historyFloor > 0 && base.History+growth.History > max(q.Bytes, historyFloor):
		return &ExceededError{Prefix: a.prefix, Limit: History, Max: max(q.Bytes, historyFloor)}
	}
	return nil
}

// overRate returns an error if the gateway has used up its share of the rate.
func (a *account) overRate() *ExceededError {
	if wait := a.rate.wait(); wait > 0 {
		return &ExceededError{Prefix: a.prefix, Limit: Rate, Max: a.limits.Rate, RetryAfter: wait}
	}
	return nil
}

func spanOf(prefix []byte) keys.Span { return keys.Span{Start: prefix, End: keys.PrefixEnd(prefix)} }
