package fastpb

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// Decoder decodes one message at a time, and reports false if it declines the payload. The zero value is ready for use
// by one goroutine.
//
// A message and its nested messages and lists are valid until the next call. Its keys and values are copies that never
// alias the payload: the caller may keep them, but must not change them.
type Decoder struct {
	r reader

	locks    slab[lockCommand]
	leases   slab[lockcmd.Lease]
	lockOps  slab[lockcmd.Op]
	txns     slab[pb.TxnRequest]
	compares slab[comparison]
	ops      slab[operation]
	ranges   slab[pb.RangeRequest]
	puts     slab[pb.PutRequest]
	deletes  slab[pb.DeleteRangeRequest]
}

// lockCommand, comparison and operation hold a message together with its optional parts.
type (
	lockCommand struct {
		message lockcmd.Command
		check   lockcmd.Check
	}
	comparison struct {
		message pb.Compare
		version pb.Compare_Version
		create  pb.Compare_CreateRevision
		mod     pb.Compare_ModRevision
		value   pb.Compare_Value
		lease   pb.Compare_Lease
	}
	operation struct {
		message     pb.RequestOp
		rangeKeys   pb.RequestOp_RequestRange
		put         pb.RequestOp_RequestPut
		deleteRange pb.RequestOp_RequestDeleteRange
	}
)

// slab hands out reusable values.
type slab[T any] struct {
	values []T
	used   int
}

// take returns a value with its previous content: the caller must set every field.
func (s *slab[T]) take() *T {
	if s.used == len(s.values) {
		s.values, s.used = make([]T, max(1, 2*s.used)), 0
	}
	s.used++
	return &s.values[s.used-1]
}

func (d *Decoder) reset(payload []byte) {
	d.r = reader{rest: payload}
	if len(payload) > maxBytes {
		d.r.decline()
	}
	d.locks.used, d.leases.used, d.lockOps.used = 0, 0, 0
	d.txns.used, d.compares.used, d.ops.used = 0, 0, 0
	d.ranges.used, d.puts.used, d.deletes.used = 0, 0, 0
}

// Lock decodes a lock command.
func (d *Decoder) Lock(payload []byte) (*lockcmd.Command, bool) {
	d.reset(payload)
	r, parts := &d.r, d.locks.take()
	m := &parts.message
	m.Key, m.ModRevision, m.Check = r.key(1), r.int(2), nil
	if r.next(bytesTag(3)) {
		after, c := r.enter(), &parts.check
		c.Required, c.Since, c.Shared, c.Capacity, c.Room = r.bool(1), r.int(2), r.bool(3), r.int(4), r.int(5)
		m.Check = c
		r.leave(after)
	}
	m.Grants = readMessages(r, 4, d.lease, m.Grants)
	m.Resizes = readMessages(r, 5, d.lease, m.Resizes)
	m.Ops = readMessages(r, 6, d.lockOp, m.Ops)
	m.Revokes = m.Revokes[:0]
	if r.next(bytesTag(7)) {
		after := r.enter()
		for len(r.rest) > 0 {
			m.Revokes = append(m.Revokes, r.varint())
		}
		r.leave(after)
	}
	m.Renew, m.Renewed = r.bool(8), uint64(r.int(9))
	m.SoleLock, m.ReceiptLease, m.ReceiptToken, m.CompareReceipt = r.bool(10), r.int(11), r.int(12), r.bool(13)
	if r.next(varintTag(9)) { // lockcmd.WithRenewed appends the field
		m.Renewed = uint64(r.varint())
	}
	return m, r.leave(nil)
}

// Txn decodes a transaction.
func (d *Decoder) Txn(payload []byte) (*pb.TxnRequest, bool) {
	d.reset(payload)
	r, m := &d.r, d.txns.take()
	m.Compare = readMessages(r, 1, d.compare, m.Compare)
	m.Success = readMessages(r, 2, d.op, m.Success)
	m.Failure = readMessages(r, 3, d.op, m.Failure)
	return m, r.leave(nil)
}

// Put decodes a put.
func (d *Decoder) Put(payload []byte) (*pb.PutRequest, bool) {
	d.reset(payload)
	return d.put(), d.r.leave(nil)
}

// DeleteRange decodes a delete.
func (d *Decoder) DeleteRange(payload []byte) (*pb.DeleteRangeRequest, bool) {
	d.reset(payload)
	return d.deleteRange(), d.r.leave(nil)
}

// readMessages reads a repeated field into the memory of list.
func readMessages[M any](r *reader, field byte, read func() *M, list []*M) []*M {
	list = list[:0]
	for r.next(bytesTag(field)) {
		list = append(list, readMessage(r, read))
	}
	return list
}

func readMessage[M any](r *reader, read func() *M) *M {
	after := r.enter()
	m := read()
	r.leave(after)
	return m
}

func (d *Decoder) lease() *lockcmd.Lease {
	r, m := &d.r, d.leases.take()
	m.Id, m.Ttl = r.int(1), r.int(2)
	return m
}

func (d *Decoder) lockOp() *lockcmd.Op {
	r, m := &d.r, d.lockOps.take()
	m.Key, m.Value, m.Lease, m.Delete = r.key(1), r.bytes(2), r.int(3), r.bool(4)
	return m
}

func (d *Decoder) compare() *pb.Compare {
	r, parts := &d.r, d.compares.take()
	m := &parts.message
	m.Result, m.Target, m.Key = pb.Compare_CompareResult(r.int(1)), pb.Compare_CompareTarget(r.int(2)), r.key(3)
	switch {
	case r.next(varintTag(4)):
		m.TargetUnion, parts.version.Version = &parts.version, r.varint()
	case r.next(varintTag(5)):
		m.TargetUnion, parts.create.CreateRevision = &parts.create, r.varint()
	case r.next(varintTag(6)):
		m.TargetUnion, parts.mod.ModRevision = &parts.mod, r.varint()
	case r.next(bytesTag(7)):
		m.TargetUnion, parts.value.Value = &parts.value, append([]byte{}, r.delimited()...)
	case r.next(varintTag(8)):
		m.TargetUnion, parts.lease.Lease = &parts.lease, r.varint()
	default:
		m.TargetUnion = nil
	}
	return m
}

func (d *Decoder) op() *pb.RequestOp {
	r, parts := &d.r, d.ops.take()
	m := &parts.message
	switch {
	case r.next(bytesTag(1)):
		m.Request, parts.rangeKeys.RequestRange = &parts.rangeKeys, readMessage(r, d.rangeKeys)
	case r.next(bytesTag(2)):
		m.Request, parts.put.RequestPut = &parts.put, readMessage(r, d.put)
	case r.next(bytesTag(3)):
		m.Request, parts.deleteRange.RequestDeleteRange = &parts.deleteRange, readMessage(r, d.deleteRange)
	default:
		m.Request = nil
	}
	return m
}

func (d *Decoder) rangeKeys() *pb.RangeRequest {
	r, m := &d.r, d.ranges.take()
	m.Key, m.RangeEnd, m.Limit, m.Revision = r.key(1), r.bytes(2), r.int(3), r.int(4)
	m.SortOrder, m.SortTarget = pb.RangeRequest_SortOrder(r.int(5)), pb.RangeRequest_SortTarget(r.int(6))
	m.Serializable, m.KeysOnly, m.CountOnly = r.bool(7), r.bool(8), r.bool(9)
	m.MinModRevision, m.MaxModRevision, m.MinCreateRevision, m.MaxCreateRevision = r.int(10), r.int(11), r.int(12), r.int(13)
	return m
}

func (d *Decoder) put() *pb.PutRequest {
	r, m := &d.r, d.puts.take()
	m.Key, m.Value, m.Lease = r.key(1), r.bytes(2), r.int(3)
	m.PrevKv, m.IgnoreValue, m.IgnoreLease = r.bool(4), r.bool(5), r.bool(6)
	return m
}

func (d *Decoder) deleteRange() *pb.DeleteRangeRequest {
	r, m := &d.r, d.deletes.take()
	m.Key, m.RangeEnd, m.PrevKv = r.key(1), r.bytes(2), r.bool(3)
	return m
}
