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
)

// lookup returns the current version of a key, or nil.
type lookup func(key []byte) *mvccpb.KeyValue

func lookupIn(store *mvcc.Store) lookup {
	return func(key []byte) *mvccpb.KeyValue {
		view := store.View()
		defer view.Close()
		return view.Peek(key)
	}
}

// intervalOf returns the interval that covers the keys of a write request. It shares no memory with the request.
func intervalOf(request proto.Message, get lookup) (s interval) {
	put := func(r *pb.PutRequest) {
		s.addEntry(&mvccpb.KeyValue{Key: r.GetKey(), Value: r.GetValue(), Lease: r.GetLease()})
	}
	switch r := request.(type) {
	case *pb.PutRequest:
		s.add(keys.Point(r.GetKey()))
		put(r)
	case *pb.DeleteRangeRequest:
		// A delete of a missing key is ignored: the key may have been a lock's, and would then be a bad split key.
		if kv := get(r.GetKey()); kv != nil || len(r.GetRangeEnd()) > 0 {
			s.add(keys.FromRange(r.GetKey(), r.GetRangeEnd()))
			s.addEntry(kv)
		}
	case *pb.TxnRequest:
		mvcc.EachSpan(r, func(span keys.Span, write bool) bool {
			s.add(span)
			if write && s.lock == nil && span.IsPoint() {
				s.addEntry(get(span.Start))
			}
			return true
		})
		mvcc.EachPut(r, put)
	case *lockcmd.Command:
		s.addLock(keys.Directory(r.GetKey()))
	case *pb.LeaseGrantRequest, *lockcmd.Grants:
		s.grant = true
	}
	return s.bounded()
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
	b := interval{Span: keys.Span{Start: cut(s.Start), End: bytes.Clone(s.End[:min(len(s.End), shardmap.MaxSplitKey+1)])}, lock: cut(s.lock), weight: s.weight, grant: s.grant}
	if len(s.End) > len(b.End) {
		b.End = keys.PrefixEnd(b.End)
	}
	return b
}

// sizeKey returns the key that divides a store's current data best, or nil.
func sizeKey(store *mvcc.Store) []byte {
	view, get := store.View(), lookupIn(store)
	defer view.Close()
	var sample []interval
	view.Sample(sampleSize, func(key []byte, size int64) {
		var s interval
		s.add(keys.Point(key))
		s.addEntry(get(key))
		s.weight = float64(size)
		sample = append(sample, s.bounded())
	})
	return choose(sample)
}
