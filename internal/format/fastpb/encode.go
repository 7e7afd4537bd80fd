package fastpb

import (
	"bytes"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

var writers = sync.Pool{New: func() any { return &writer{buf: make([]byte, 0, 512)} }}

// Marshal returns the same bytes as proto.Marshal, or false if it declines the message.
func Marshal(m proto.Message) ([]byte, bool) {
	w := writers.Get().(*writer) //nolint:errcheck // the pool has no other type
	defer writers.Put(w)
	w.buf, w.declined = w.buf[:0], false
	switch m := m.(type) {
	case *lockcmd.Command:
		w.lock(m)
	case *pb.TxnRequest:
		w.txn(m)
	case *pb.RequestOp:
		w.op(m)
	case *pb.PutRequest:
		w.put(m)
	case *pb.DeleteRangeRequest:
		w.deleteRange(m)
	default:
		return nil, false
	}
	if !w.fits(0) {
		return nil, false
	}
	return bytes.Clone(w.buf), true
}

func (w *writer) lock(m *lockcmd.Command) {
	if !w.accepts(m.ProtoReflect()) {
		return
	}
	w.bytes(1, m.Key)
	w.int(2, m.ModRevision)
	if m.Check != nil {
		writeMessages(w, 3, (*writer).check, m.Check)
	}
	writeMessages(w, 4, (*writer).lease, m.Grants...)
	writeMessages(w, 5, (*writer).lease, m.Resizes...)
	writeMessages(w, 6, (*writer).lockOp, m.Ops...)
	w.packed(7, m.Revokes)
	w.bool(8, m.Renew)
	w.int(9, int64(m.Renewed))
	w.bool(10, m.SoleLock)
	w.int(11, m.ReceiptLease)
	w.int(12, m.ReceiptToken)
	w.bool(13, m.CompareReceipt)
}

func (w *writer) check(m *lockcmd.Check) {
	if w.accepts(m.ProtoReflect()) {
		w.bool(1, m.Required)
		w.int(2, m.Since)
		w.bool(3, m.Shared)
		w.int(4, m.Capacity)
		w.int(5, m.Room)
	}
}

func (w *writer) lease(m *lockcmd.Lease) {
	if w.accepts(m.ProtoReflect()) {
		w.int(1, m.Id)
		w.int(2, m.Ttl)
	}
}

func (w *writer) lockOp(m *lockcmd.Op) {
	if w.accepts(m.ProtoReflect()) {
		w.bytes(1, m.Key)
		w.bytes(2, m.Value)
		w.int(3, m.Lease)
		w.bool(4, m.Delete)
	}
}

func (w *writer) txn(m *pb.TxnRequest) {
	if w.accepts(m.ProtoReflect()) {
		writeMessages(w, 1, (*writer).compare, m.Compare...)
		writeMessages(w, 2, (*writer).op, m.Success...)
		writeMessages(w, 3, (*writer).op, m.Failure...)
	}
}

func (w *writer) compare(m *pb.Compare) {
	if !w.accepts(m.ProtoReflect()) || len(m.RangeEnd) > 0 {
		w.declined = true
		return
	}
	w.int(1, int64(m.Result))
	w.int(2, int64(m.Target))
	w.bytes(3, m.Key)
	switch u := m.TargetUnion.(type) {
	case nil:
	case *pb.Compare_Version:
		w.presentInt(4, u.Version)
	case *pb.Compare_CreateRevision:
		w.presentInt(5, u.CreateRevision)
	case *pb.Compare_ModRevision:
		w.presentInt(6, u.ModRevision)
	case *pb.Compare_Value:
		w.presentBytes(7, u.Value)
	case *pb.Compare_Lease:
		w.presentInt(8, u.Lease)
	default:
		w.declined = true
	}
}

func (w *writer) op(m *pb.RequestOp) {
	if !w.accepts(m.ProtoReflect()) {
		return
	}
	switch u := m.Request.(type) {
	case nil:
	case *pb.RequestOp_RequestRange:
		writeMessages(w, 1, (*writer).rangeKeys, u.RequestRange)
	case *pb.RequestOp_RequestPut:
		writeMessages(w, 2, (*writer).put, u.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		writeMessages(w, 3, (*writer).deleteRange, u.RequestDeleteRange)
	default:
		w.declined = true
	}
}

func (w *writer) rangeKeys(m *pb.RangeRequest) {
	if w.accepts(m.ProtoReflect()) {
		w.bytes(1, m.Key)
		w.bytes(2, m.RangeEnd)
		w.int(3, m.Limit)
		w.int(4, m.Revision)
		w.int(5, int64(m.SortOrder))
		w.int(6, int64(m.SortTarget))
		w.bool(7, m.Serializable)
		w.bool(8, m.KeysOnly)
		w.bool(9, m.CountOnly)
		w.int(10, m.MinModRevision)
		w.int(11, m.MaxModRevision)
		w.int(12, m.MinCreateRevision)
		w.int(13, m.MaxCreateRevision)
	}
}

func (w *writer) put(m *pb.PutRequest) {
	if w.accepts(m.ProtoReflect()) {
		w.bytes(1, m.Key)
		w.bytes(2, m.Value)
		w.int(3, m.Lease)
		w.bool(4, m.PrevKv)
		w.bool(5, m.IgnoreValue)
		w.bool(6, m.IgnoreLease)
	}
}

func (w *writer) deleteRange(m *pb.DeleteRangeRequest) {
	if w.accepts(m.ProtoReflect()) {
		w.bytes(1, m.Key)
		w.bytes(2, m.RangeEnd)
		w.bool(3, m.PrevKv)
	}
}
