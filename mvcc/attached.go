package mvcc

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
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
	changed, _, err := v.changedSince(ctx, keys.Span{}, v.rev, math.MaxInt)
	if err != nil {
		return nil, err
	}
	f, err := v.openChanged(ctx, keys.Span{}, v.rev)
	if err != nil {
		return nil, fmt.Errorf("read past: %w", err)
	}
	defer func() { err = closeAfter(f, err) }()
	for _, key := range changed {
		then, err := v.versionAt(f, key, v.rev)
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
