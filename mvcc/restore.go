package mvcc

import (
	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Restorer writes the initial content of a store from a backup's keys, before the store is first opened. The keys keep
// their revisions, and their history counts as compacted.
type Restorer struct {
	layout layout
	// added is the logical size of the keys so far.
	added int64
}

// NewRestorer returns a Restorer for the store under prefix. It retains the slice.
func NewRestorer(prefix []byte) *Restorer {
	return &Restorer{layout: layout{prefix: prefix}}
}

// Put adds a key as it is, with its revisions.
func (r *Restorer) Put(b *pebble.Batch, kv *mvccpb.KeyValue) error {
	v := version{headerOf(kv), kv.Key, kv.Value}
	r.added += v.bytes()
	return b.Set(r.layout.appendVersion(nil, v.key, v.mod, v.sub), appendRecord(nil, &v.header, v.value), nil)
}

// Finish sets the store's revision and compaction revision. compact must be above the revisions of all keys, and at
// most rev. The changes before compact are unknown, so a watch from an earlier revision is canceled.
func (r *Restorer) Finish(b *pebble.Batch, rev, compact int64) error {
	for name, v := range map[string][]byte{
		metaApplied:             applied{rev: rev, compact: compact, added: r.added}.encode(),
		metaPhysicallyCompacted: physicallyCompacted{rev: compact}.encode(),
		metaBase:                keys.AppendInt64(nil, compact-1),
	} {
		if err := b.Set(r.layout.meta(name), v, nil); err != nil {
			return err
		}
	}
	return nil
}

// MarkLost declares that unknown changes may have happened before revision rev, as after a restore
// from a backup. Once rev is compacted in the same batch, a watch from an earlier revision is canceled.
func (w *Writer) MarkLost(rev int64) { w.base = max(w.base, rev-1) }
