package keyspace

import (
	"bytes"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/router"
)

// ErrInherited is returned if the caller's session has a queue entry from before a restore or rollback, which would
// never expire by itself. See docs/design/restore.md#inherited-entries.
var ErrInherited = errors.New("keyspace: the session's queue entry predates a restore")

// TokenFloor returns the revision of the last restore or rollback, or 0. No acquire may return a lower token.
// A migration does not count, because its locks stay valid.
func (k *Keyspace) TokenFloor() int64 {
	c := &k.cluster.State().Cluster
	if k.migrated {
		return c.Rollback.Revision
	}
	return max(c.FirstRevision, c.Rollback.Revision)
}

// refuseAdoption fails the transaction with which etcd's recipes enqueue, if it has found an inherited entry.
// The recipe would adopt that entry with its old token. Such a transaction has changed nothing.
func (k *Keyspace) refuseAdoption(w *router.Write) {
	resp, ok := w.Result.(*pb.TxnResponse)
	if !ok || resp.Succeeded {
		return
	}
	key := enqueuedKey(router.AsTxn(w.Request))
	if key == nil {
		return
	}
	prefix := string(key[:bytes.LastIndexByte(key, '/')+1])
	for _, op := range resp.Responses {
		for _, kv := range op.GetResponseRange().GetKvs() {
			if bytes.Equal(kv.Key, key) && queue.IsEntry(prefix, kv) && kv.CreateRevision < k.TokenFloor() {
				w.Result, w.Err = nil, ErrInherited
				return
			}
		}
	}
}

// enqueuedKey returns the key that a transaction creates under a lease if the key is missing, or nil if the
// transaction has another form. If the key exists, the transaction must only read.
func enqueuedKey(r *pb.TxnRequest) []byte {
	if len(r.GetCompare()) != 1 || len(r.Success) == 0 || !validate.IsReadOnly(&pb.TxnRequest{Failure: r.Failure}) {
		return nil
	}
	c, put := r.Compare[0], r.Success[0].GetRequestPut()
	ifMissing := c.Target == pb.Compare_CREATE && c.Result == pb.Compare_EQUAL && c.GetCreateRevision() == 0 && len(c.RangeEnd) == 0
	if !ifMissing || put.GetLease() == 0 || !bytes.Equal(put.Key, c.Key) || bytes.IndexByte(c.Key, '/') < 0 {
		return nil
	}
	return c.Key
}
