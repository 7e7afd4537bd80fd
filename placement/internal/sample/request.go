package sample

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
)

// contents looks into a shard.
type contents struct {
	// get returns the current version of a key, or nil.
	get func(key []byte) *mvccpb.KeyValue
	// attached returns one of the keys of a lease, or nil.
	attached func(lease int64) []byte
}

func contentsOf(d *shard.Data) contents {
	return contents{
		get: func(key []byte) *mvccpb.KeyValue {
			view := d.Store().View()
			defer view.Close()
			return view.Peek(key)
		},
		attached: func(lease int64) (found []byte) {
			d.LeaseTable().Every(lease, func(key []byte) bool {
				found = bytes.Clone(key)
				return false
			})
			return found
		},
	}
}

// intervalOf returns the interval that covers the keys of a write request. It shares no memory with the request.
// Its weight is what the request adds to the shard's load (mvcc.Stats.Writes).
func intervalOf(request proto.Message, in contents) (s interval) {
	switch r := request.(type) {
	case *pb.PutRequest:
		s.add(keys.Point(r.GetKey()))
		s.addPut(r)
	case *pb.DeleteRangeRequest:
		// A delete of a missing key is ignored: the key may have been a lock's, and would then be a bad split key.
		if kv := in.get(r.GetKey()); kv != nil || len(r.GetRangeEnd()) > 0 {
			s.add(keys.FromRange(r.GetKey(), r.GetRangeEnd()))
			s.addEntry(kv)
		}
	case *pb.TxnRequest:
		mvcc.EachSpan(r, func(span keys.Span, write bool) bool {
			s.add(span)
			if write && s.lock == nil && span.IsPoint() {
				s.addEntry(in.get(span.Start))
			}
			return true
		})
		mvcc.EachPut(r, s.addPut)
		s.weight *= float64(max(writes(r), 1))
	case *lockcmd.Command:
		// A command without a key only grants leases.
		if len(r.GetKey()) > 0 {
			s.addLock(keys.Directory(r.GetKey()))
			s.weight = float64(max(len(r.GetOps()), 1))
		}
	case *pb.LeaseRevokeRequest:
		// A session of one lock releases it so. One key stands for all, so that a session of many locks prevents no split.
		if key := in.attached(r.GetID()); key != nil {
			s.add(keys.Point(key))
			s.addEntry(in.get(key))
		}
	case *pb.LeaseGrantRequest:
		s.unnamedGrant = true // a lease that is granted for a lock arrives as lockcmd.Grants
	}
	return s.bounded()
}

// writes returns the number of puts and deletes in the longest branch of a transaction.
func writes(r *pb.TxnRequest) (most int) {
	for _, branch := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		n := 0
		for _, op := range branch {
			if nested := op.GetRequestTxn(); nested != nil {
				n += writes(nested)
			} else if op.GetRequestRange() == nil {
				n++
			}
		}
		most = max(most, n)
	}
	return most
}

func (s *interval) addPut(r *pb.PutRequest) {
	s.addEntry(&mvccpb.KeyValue{Key: r.GetKey(), Value: r.GetValue(), Lease: r.GetLease()})
}

// add extends the interval to cover a span.
func (s *interval) add(span keys.Span) {
	if s.weight == 0 {
		s.Span, s.weight = span, 1
		return
	}
	if bytes.Compare(span.Start, s.Start) < 0 {
		s.Start = span.Start
	}
	if !s.Unbounded() && (span.Unbounded() || bytes.Compare(span.End, s.End) > 0) {
		s.End = span.End
	}
}

// addEntry extends the interval to the whole directory of a key that is a lock's queue entry. kv may be nil.
func (s *interval) addEntry(kv *mvccpb.KeyValue) {
	if dir := keys.Directory(kv.GetKey()); len(dir) > 0 && queue.IsEntry(string(dir), kv) {
		s.addLock(dir)
	}
}

func (s *interval) addLock(dir []byte) {
	s.add(keys.Span{Start: dir, End: keys.PrefixEnd(dir)})
	s.lock = dir
}

// bounded returns a copy that covers the interval, with no key longer than a split key may be.
func (s *interval) bounded() interval {
	cut := func(key []byte) []byte { return bytes.Clone(key[:min(len(key), shardmap.MaxSplitKey)]) }
	b := *s
	b.Start, b.End, b.lock = cut(s.Start), bytes.Clone(s.End[:min(len(s.End), shardmap.MaxSplitKey+1)]), cut(s.lock)
	if len(s.End) > len(b.End) {
		b.End = keys.PrefixEnd(b.End)
	}
	return b
}

// sizeKeys returns the keys that divide a shard's current data.
func sizeKeys(d *shard.Data) candidates {
	view, get := d.Store().View(), contentsOf(d).get
	defer view.Close()
	var sample []interval
	view.Sample(sampleSize, func(key []byte, size int64) {
		var s interval
		s.add(keys.Point(key))
		s.addEntry(get(key))
		s.weight = float64(size)
		sample = append(sample, s.bounded())
	})
	return propose(sample)
}
