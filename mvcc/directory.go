package mvcc

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Reads for lock queues, which consist of leased keys directly under a prefix. Other keys below the
// prefix are skipped in memory, without loading their values.

// leasedChild reports whether the key, which must begin with dir, has a lease and is not in a subdirectory.
func (it *item) leasedChild(dir []byte) bool {
	return it.lease != 0 && bytes.IndexByte(it.key()[len(dir):], '/') < 0
}

// OnlyLeasedChildren makes Range return only leased keys directly under dir. Later requests must stay within dir. The
// omitted keys are still included in the response's Count, and may count toward the request's Limit.
func (v *View) OnlyLeasedChildren(dir []byte) { v.childrenOf = dir }

// OnlyLeasedValues lets Range omit a value unless its key has a lease and the value begins with prefix. A leased key
// gets placeholderValue instead, because a queue tells an election's candidate from a waiter by its non-empty value.
func (v *View) OnlyLeasedValues(prefix []byte) { v.valuePrefix = prefix }

// uncheckedValue is the size in bytes up to which OnlyLeasedValues keeps any leased value: checking its prefix would cost more.
const uncheckedValue = 1 << 10

// placeholderValue stands for the omitted value of a leased key.
const placeholderValue = "?"

// omitValues implements OnlyLeasedValues: it replaces each item that has a long, unwanted value by a copy without the
// value. It does not retain the values that it inspects.
func (r *reader) omitValues(ctx context.Context, items []*item) error {
	for i, it := range items {
		if it.size <= inlineValue || it.lease != 0 && it.size <= uncheckedValue {
			continue
		}
		var value []byte
		if it.lease != 0 {
			wanted, err := r.valueHasPrefix(it, r.valuePrefix)
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			if wanted {
				continue
			}
			value = []byte(placeholderValue)
		}
		h := it.header
		h.size = int32(len(value))
		items[i] = newItem(h, it.key(), value)
	}
	return nil
}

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
	visit := func(it *item) bool {
		if it.create <= after || it.create >= before || !it.leasedChild(dir) {
			return true
		}
		var kv *mvccpb.KeyValue
		kv, err = w.kv(it)
		return err == nil && fn(kv)
	}
	if after > 0 && w.count(keys.Span{Start: dir, End: keys.PrefixEnd(dir)}) > longDirectory {
		// Replicas differ in whether they have the index, so both paths must visit the same keys in the same order.
		w.counters.byCreation.Store(true)
		if w.creations != nil {
			for _, key := range w.createdAfter(dir, after) {
				if !visit(w.get(key)) {
					break
				}
			}
			return err
		}
	}
	w.cur.AscendHint(w.probe.of(dir), func(it *item) bool { return bytes.HasPrefix(it.key(), dir) && visit(it) }, &w.hint)
	return err
}

// longDirectory is the number of keys above which EachLeasedChild finds new keys through the creation index.
const longDirectory = 128

// createdAfter returns, in key order, the keys directly under dir that were created after a revision.
func (r *reader) createdAfter(dir []byte, after int64) (created [][]byte) {
	r.creations.Ascend(r.probe.creationAt(dir, after), func(c *item) bool {
		inside := bytes.Equal(c.directory(), dir)
		if inside && c.create > after {
			created = append(created, c.key())
		}
		return inside
	})
	slices.SortFunc(created, bytes.Compare)
	return created
}
