package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// LeasedDirectory has the current leased keys directly under one directory. It is valid only during the call that receives it.
type LeasedDirectory struct {
	r *reader
	// items is not empty.
	items []*item
}

// Name returns the directory, which ends in a slash. The caller must not change it.
func (d LeasedDirectory) Name() []byte { return d.items[0].directory() }

// Len returns the number of keys.
func (d LeasedDirectory) Len() int { return len(d.items) }

// Modified returns the newest mod revision of the keys. If neither it nor Len has changed, the keys are the same.
func (d LeasedDirectory) Modified() (rev int64) {
	for _, it := range d.items {
		rev = max(rev, it.mod)
	}
	return rev
}

// ByCreation calls fn for the keys that wanted accepts, in the order of their create revisions. It loads only their values, one at a time.
func (d LeasedDirectory) ByCreation(wanted func(key []byte, lease int64) bool, fn func(*mvccpb.KeyValue)) error {
	slices.SortStableFunc(d.items, func(a, b *item) int { return cmp.Compare(a.create, b.create) })
	for _, it := range d.items {
		if !wanted(it.key(), it.lease) {
			continue
		}
		kv, err := d.r.kv(it)
		if err != nil {
			return err
		}
		fn(kv)
	}
	return nil
}

// EachLeasedDirectory calls fn once for each directory that has leased keys in span, and stops at its first error. It walks
// the keys in memory, and does not count in Stats. It fails with ErrReplaced after a reload.
func (v *View) EachLeasedDirectory(span keys.Span, fn func(LeasedDirectory) error) (err error) {
	// Only the keys of subdirectories lie between a directory's keys. So the open directories form a stack, and so do
	// their keys. starts has the position in pending of each one's first key.
	var pending []*item
	var starts []int
	closeOutside := func(dir []byte) {
		for err == nil && len(starts) > 0 {
			start := starts[len(starts)-1]
			if bytes.HasPrefix(dir, pending[start].directory()) {
				return
			}
			err = fn(LeasedDirectory{&v.reader, pending[start:]})
			pending, starts = pending[:start], starts[:len(starts)-1]
		}
	}
	v.ascend(span, func(it *item) bool {
		if it.lease == 0 || it.dirLen == 0 {
			return true
		}
		closeOutside(it.directory())
		if len(starts) == 0 || pending[starts[len(starts)-1]].dirLen != it.dirLen {
			starts = append(starts, len(pending))
		}
		pending = append(pending, it)
		return err == nil
	})
	closeOutside(nil)
	return v.checkReplaced(err)
}
