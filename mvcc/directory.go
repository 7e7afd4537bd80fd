package mvcc

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/keys"
)

// Reads for lock queues, which consist of leased keys directly under a prefix. Other keys below the
// prefix are skipped in memory, without loading their values.

// leasedChild reports whether it, whose key begins with dir, has a lease and lies in no subdirectory.
func (it *item) leasedChild(dir []byte) bool {
	return it.lease != 0 && bytes.IndexByte(it.key[len(dir):], '/') < 0
}

// OnlyLeasedChildren makes Range return only leased keys directly under dir. Later requests must stay
// within dir and have no limit. Counts still include all keys.
func (v *View) OnlyLeasedChildren(dir []byte) { v.childrenOf = dir }

// Get returns the current version of key without its value, or nil.
func (w *Writer) Get(key []byte) *mvccpb.KeyValue {
	it := w.get(key)
	if it == nil {
		return nil
	}
	kv := &mvccpb.KeyValue{}
	it.fill(kv)
	return kv
}

// EachLeasedChild calls fn in key order for the leased keys directly under dir whose create revisions lie
// strictly between after and before, until fn returns false. fn must not call the Writer.
func (w *Writer) EachLeasedChild(dir []byte, after, before int64, fn func(*mvccpb.KeyValue) bool) (err error) {
	w.ascend(keys.Span{Start: dir, End: keys.PrefixEnd(dir)}, func(it *item) bool {
		if it.create <= after || it.create >= before || !it.leasedChild(dir) {
			return true
		}
		var kv *mvccpb.KeyValue
		kv, err = w.kv(it)
		return err == nil && fn(kv)
	})
	return err
}
