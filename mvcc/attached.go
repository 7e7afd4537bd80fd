package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
)

// AttachedAt returns the sorted keys that were attached to a lease at the view's revision (see At). now lists the keys
// attached at the view's latest revision. It fails with ErrReplaced, the context's error or a storage error.
func (v *View) AttachedAt(ctx context.Context, lease int64, now [][]byte) ([][]byte, error) {
	if v.rev >= v.top {
		return slices.SortedFunc(slices.Values(now), bytes.Compare), nil
	}
	attached, err := v.attachedAt(ctx, lease, now)
	if err := v.checkReplaced(err); err != nil {
		return nil, err
	}
	return attached, nil
}

func (v *View) attachedAt(ctx context.Context, lease int64, now [][]byte) (list [][]byte, err error) {
	attached := make(map[string]struct{}, len(now))
	for _, key := range now {
		attached[string(key)] = struct{}{}
	}
	changed, err := v.changedSince(ctx, v.rev)
	if err != nil {
		return nil, err
	}
	f := changedVersions{r: &v.reader, rev: v.rev, anyDeleted: true}
	defer func() { err = closeAfter(&f, err) }()
	for _, key := range changed {
		then, err := f.find(ctx, key)
		if err != nil {
			return nil, fmt.Errorf("read past of %q: %w", key, err)
		}
		if then.lease == lease {
			attached[string(key)] = struct{}{}
		} else {
			delete(attached, string(key))
		}
	}
	list = make([][]byte, 0, len(attached))
	for _, key := range slices.Sorted(maps.Keys(attached)) {
		list = append(list, []byte(key))
	}
	return list, nil
}

// changedSince returns the sorted keys that changed after rev.
func (r *reader) changedSince(ctx context.Context, rev int64) (changed [][]byte, err error) {
	h, err := openHistory(r.db, r.layout, stamp{rev: rev + 1}, r.top)
	if err != nil {
		return nil, err
	}
	defer func() { err = closeAfter(h, err) }()
	s := slab{rest: math.MaxInt}
	for n := 1; h.next(); n++ {
		if n%ctxInterval == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
		changed = append(changed, s.clone(h.key))
	}
	err = r.scanJournal(ctx, &journalScan{from: rev + 1, to: r.top}, func(c *journalChange) bool {
		changed = append(changed, s.clone(c.key))
		return true
	})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(changed, bytes.Compare)
	return slices.CompactFunc(changed, bytes.Equal), h.err
}
