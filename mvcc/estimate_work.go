package mvcc

import (
	"cmp"
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Read costs are in units of one visit of a key in memory. BenchmarkMaxWork times each kind of read.
const (
	// maxWork is the highest estimated read cost of one command, in key visits. Above it, apply would stall the shard.
	maxWork = 1 << 22
	// storageWork is the cost of finding one version in Pebble, relative to visiting one key in memory.
	storageWork = 32
	// resultWork is the cost of sorting and returning one key, relative to visiting it in memory.
	resultWork = 4
	// bytesPerWork is the number of value bytes that cost as much to load as one visit of a key in memory.
	bytesPerWork = 128
)

// work adds up the read cost of all branches of a transaction. Stopping at maxWork also bounds the estimation itself.
// Deletions are free: a key can be deleted only once, and a limit would make a large prefix impossible to delete atomically.
type work struct {
	r *reader
	// writes is set if the transaction will be proposed. Otherwise maxWork does not apply, and only comparisons count.
	writes bool
	done   int64
}

func (w *work) add(n int64) error {
	w.done += n
	if w.writes && w.done > maxWork {
		return budget.ErrTooMuchWork
	}
	return nil
}

// valueWork returns the work of loading and comparing or copying a version's value.
func valueWork(it *item) int64 {
	if it.loaded {
		return 0
	}
	return storageWork + int64(it.size)/bytesPerWork
}

// compare adds the worst-case cost of a comparison, which is that it succeeds for every key.
func (w *work) compare(ctx context.Context, c *pb.Compare) error {
	if len(c.GetRangeEnd()) == 0 {
		if c.GetTarget() != pb.Compare_VALUE {
			return nil
		}
		if it := w.r.get(c.GetKey()); it != nil {
			return w.add(valueWork(it))
		}
		return nil
	}
	span := keys.FromRange(c.Key, c.RangeEnd)
	if err := w.add(int64(w.r.count(span))); err != nil || c.Target != pb.Compare_VALUE || !w.writes {
		return err
	}
	return w.values(ctx, span)
}

// values adds the cost of loading the current values in span.
func (w *work) values(ctx context.Context, span keys.Span) (err error) {
	defer w.r.turn.Release()
	n := 0
	w.r.ascend(span, func(it *item) bool {
		n++
		err = w.visit(ctx, n, valueWork(it))
		return err == nil
	})
	return err
}

// visit adds the cost of the nth version of a scan, and periodically checks ctx and the CPU budget.
func (w *work) visit(ctx context.Context, n int, cost int64) error {
	if err := w.add(cost); err != nil || n%ctxInterval != 0 {
		return err
	}
	return w.r.scanned(ctx)
}

// scan adds the cost of finding a range's keys.
func (w *work) scan(ctx context.Context, req *pb.RangeRequest, own *ownPuts) error {
	if !w.writes {
		return nil
	}
	span := keys.FromRange(req.Key, req.RangeEnd)
	if req.Revision > 0 {
		// Charge for a historical read even if the revision is current now. At apply it may be old, and the read then scans
		// both Pebble and the batch's changes, including this transaction's puts.
		_, puts := own.within(keys.Span{})
		return cmp.Or(w.add(storageWork+int64(puts)), w.past(ctx, span), w.journaled(ctx, span, req.Revision))
	}
	if req.CountOnly || len(req.RangeEnd) == 0 {
		return nil
	}
	from, to := own.within(span)
	n := w.r.count(span) + to - from
	if limit := rangeLimit(req); limit > 0 {
		n = min(n, limit)
	}
	if err := w.add(int64(n)); err != nil || req.SortTarget != pb.RangeRequest_VALUE || rangeLimit(req) > 0 {
		return err
	}
	return w.values(ctx, span)
}

// past adds the cost of a historical scan of span, which also visits deleted keys.
func (w *work) past(ctx context.Context, span keys.Span) error {
	if span.Empty() {
		return nil
	}
	defer w.r.turn.Release()
	var stopped error
	n := 0
	err := w.r.scanPast(ctx, span, math.MaxInt64, func(v *version) bool {
		n++
		stopped = w.visit(ctx, n, storageWork+int64(v.size)/bytesPerWork)
		return stopped == nil
	})
	return cmp.Or(err, stopped)
}

// journaled adds the cost of the journal scan for a historical read at rev.
func (w *work) journaled(ctx context.Context, span keys.Span, rev int64) error {
	j := w.r.journal
	if j.last == 0 {
		return nil
	}
	scan := j.deletionsAfter(span, rev)
	err := w.r.scanJournal(ctx, scan, func(*journalChange) bool { return true })
	return cmp.Or(err, w.add(int64(scan.work+len(j.youngIn(span)))*storageWork/journalPerRecord))
}

// results adds the cost of sorting and loading the versions that a range returns.
func (w *work) results(req *pb.RangeRequest, items []*item) error {
	if !w.writes {
		return nil
	}
	if req.Limit > 0 && int64(len(items)) > req.Limit {
		items = items[:req.Limit]
	}
	n := resultWork * int64(len(items))
	if !req.KeysOnly {
		for _, it := range items {
			n += valueWork(it)
		}
	}
	return w.add(n)
}
