package undo

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const (
	// maxRememberedBytes bounds the memory of the deleted keys that are kept for later batches.
	maxRememberedBytes = 16 << 20
	// rememberedOverhead is the memory of a remembered key in addition to its bytes.
	rememberedOverhead = 64
)

// tombstones finds the keys that were deleted after a plan, batch by batch in key order. It remembers those of later
// batches, so that it replays each revision once. The history grows with every batch that is written, so a full replay
// for each would be quadratic. That is the fallback if the keys do not fit.
type tombstones struct {
	history

	ignoreCompaction bool
	// end is the end of the plan's key range, and since the first revision whose deletions are conflicts.
	end   []byte
	since int64
	// remembered has the deletions before revision next, from the latest batch's first key on. It is nil after an overflow.
	remembered map[string]bool
	next       int64
	// room is the bytes that remembered may still take.
	room int
}

func newTombstones(s *Store, base int64, end []byte, ignoreCompaction bool) *tombstones {
	return &tombstones{
		store: s, ignoreCompaction: ignoreCompaction,
		end: end, since: base + 1, remembered: make(map[string]bool), next: base + 1, room: maxRememberedBytes,
	}
}

// visitDeleted visits the wanted keys that were deleted up to a revision, possibly more than once. They lie in the
// span of a batch, which must not start before that of an earlier call.
func (t *tombstones) visitDeleted(ctx context.Context, batch keys.Span, wanted map[string]bool, until int64, visit func(key string)) error {
	if t.remembered != nil {
		err := t.replayFrom(ctx, &t.next, keys.Span{Start: batch.Start, End: t.end}, until, func(key []byte) {
			t.room -= len(key) + rememberedOverhead
			if t.room >= 0 {
				t.remembered[string(key)] = true
			}
		})
		if err != nil {
			return err
		}
		if t.room >= 0 {
			t.next = max(t.next, until+1)
			for key := range wanted {
				if t.remembered[key] {
					visit(key)
				}
			}
			return nil
		}
		t.remembered = nil
	}
	return t.replayFrom(ctx, &t.since, batch, until, func(key []byte) {
		if wanted[string(key)] {
			visit(string(key))
		}
	})
}

// replayFrom visits the keys that were deleted in a span. If compactions are ignored, it advances from past them.
func (t *tombstones) replayFrom(ctx context.Context, from *int64, span keys.Span, until int64, visit func(key []byte)) error {
	for {
		watch := &pb.WatchCreateRequest{Key: span.Start, RangeEnd: span.End, StartRevision: *from}
		compacted, err := t.deletions(ctx, watch, until, func(e *mvccpb.Event) { visit(e.Kv.Key) })
		if err != nil || compacted == 0 {
			return err
		}
		if !t.ignoreCompaction {
			return errCompacted
		}
		*from = max(compacted, *from+1)
	}
}
