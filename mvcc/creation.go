package mvcc

import (
	"bytes"
	"cmp"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// byCreation reports whether the creation index can serve a read of the current revision. The request must ask for the
// first or last created keys under a directory, with a small limit; otherwise sorting is cheaper. If the request
// qualifies but the index is missing, byCreation tells the store to build it.
func (r *reader) byCreation(req *pb.RangeRequest, span keys.Span) bool {
	if !isByCreation(req, span) {
		return false
	}
	if r.creations == nil && !r.counters.byCreation.Load() {
		r.counters.byCreation.Store(true)
	}
	return r.creations != nil
}

func isByCreation(req *pb.RangeRequest, span keys.Span) bool {
	return req.SortTarget == pb.RangeRequest_CREATE && req.SortOrder != pb.RangeRequest_NONE &&
		req.Limit > 0 && req.Limit <= maxCreationLimit &&
		bytes.HasSuffix(span.Start, []byte{'/'}) && span.IsPrefix()
}

const maxCreationLimit = 16

// firstCreated returns the req.Limit+1 oldest keys under dir by create revision, or the newest for a descending request.
// It applies the request's filters. In dir and each subdirectory, it stops once no further key can enter the result.
func (r *reader) firstCreated(dir []byte, req *pb.RangeRequest) []*item {
	c := creationCollector{r: r, req: req, want: int(req.Limit) + 1, desc: req.SortOrder == pb.RangeRequest_DESCEND}
	for at, ok := r.nextDirectory(dir, dir); ok; at, ok = r.nextDirectory(dir, keys.Next(at)) {
		if c.desc {
			c.descend(at)
		} else {
			c.ascend(at)
		}
	}
	return c.best
}

// nextDirectory returns the first directory at or after from that begins with prefix and directly contains a key.
func (r *reader) nextDirectory(prefix, from []byte) (dir []byte, ok bool) {
	r.creations.Ascend(r.probe.creationAt(from, math.MinInt64), func(b *item) bool {
		dir = b.directory()
		return false
	})
	return dir, dir != nil && bytes.HasPrefix(dir, prefix)
}

// creationCollector selects the first or last created keys across several directories.
type creationCollector struct {
	r    *reader
	req  *pb.RangeRequest
	desc bool
	// best holds up to want results in the request's order. Equal create revisions are in key order.
	want int
	best []*item
}

// offer inserts b's key into best if it qualifies. It reports whether the scan of b's directory should continue.
func (c *creationCollector) offer(b *item) bool {
	if c.req.MinCreateRevision != 0 && b.create < c.req.MinCreateRevision {
		return !c.desc
	}
	if c.req.MaxCreateRevision != 0 && b.create > c.req.MaxCreateRevision {
		return c.desc
	}
	if len(c.best) == c.want && !c.precedes(b, c.best[c.want-1]) {
		// A descending scan visits equal create revisions in descending key order, so the next may still qualify.
		return c.desc && b.create == c.best[c.want-1].create
	}
	it := c.r.get(b.key())
	if it == nil || filtered(c.req, it) {
		return true
	}
	i := len(c.best)
	for i > 0 && c.precedes(b, c.best[i-1]) {
		i--
	}
	if len(c.best) < c.want {
		c.best = append(c.best, nil)
	}
	copy(c.best[i+1:], c.best[i:])
	c.best[i] = it
	return true
}

// precedes reports whether b comes before it in the order of the request.
func (c *creationCollector) precedes(b *item, it *item) bool {
	if b.create != it.create {
		return b.create < it.create != c.desc
	}
	return bytes.Compare(b.key(), it.key()) < 0
}

func (c *creationCollector) ascend(dir []byte) {
	from := cmp.Or(c.req.MinCreateRevision, math.MinInt64)
	c.r.creations.Ascend(c.r.probe.creationAt(dir, from), func(b *item) bool {
		return bytes.Equal(b.directory(), dir) && c.offer(b)
	})
}

func (c *creationCollector) descend(dir []byte) {
	// Start the descending scan just above the highest create revision that the request allows.
	from := int64(math.MaxInt64)
	if m := c.req.MaxCreateRevision; m != 0 && m != math.MaxInt64 {
		from = m + 1
	}
	c.r.creations.Descend(c.r.probe.creationAt(dir, from), func(b *item) bool {
		if c.req.MaxCreateRevision != 0 && b.create > c.req.MaxCreateRevision {
			return true
		}
		return bytes.Equal(b.directory(), dir) && c.offer(b)
	})
}
