package shard

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

// joinsBehindHolder reports whether a request joins a lock queue that is not empty on this replica. Its client has to
// wait anyway, so the proposal can be deferred to share a later entry, such as the holder's release. It recognizes lock
// commands, and the transaction of etcd's Mutex: create the key if it is absent, and read the queue's oldest key.
func (d *Data) joinsBehindHolder(request proto.Message) bool {
	if c, ok := request.(*lockcmd.Command); ok {
		check := c.GetCheck()
		waits := check != nil && !check.GetRequired() && !check.GetShared() && check.GetCapacity() == 0
		return waits && c.GetModRevision() == 0 && d.occupied(c.Queue())
	}
	txn, ok := request.(*pb.TxnRequest)
	if !ok || len(txn.Compare) != 1 || len(txn.Success) < 2 {
		return false
	}
	c, put, first := txn.Compare[0], txn.Success[0].GetRequestPut(), txn.Success[1].GetRequestRange()
	switch {
	case c.Target != pb.Compare_CREATE, c.Result != pb.Compare_EQUAL, c.GetCreateRevision() != 0:
		return false
	case put == nil, !bytes.Equal(put.Key, c.Key), len(c.RangeEnd) > 0:
		return false
	case first == nil, first.SortTarget != pb.RangeRequest_CREATE, first.SortOrder != pb.RangeRequest_ASCEND, first.Limit != 1,
		!keys.FromRange(first.Key, first.RangeEnd).Contains(put.Key):
		return false
	}
	return d.occupied(keys.FromRange(first.Key, first.RangeEnd))
}

// occupied reports whether this replica has a key in a span.
func (d *Data) occupied(s keys.Span) bool {
	v := d.store.View()
	defer v.Close()
	return v.HasAny(s)
}
