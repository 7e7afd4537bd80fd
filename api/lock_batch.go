package api

import (
	"context"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// writeBatch is contract.Batcher.WriteBatch with the authentication and admission of lockStore.ApplyLock and Txn. It
// encodes the requests. The writes' errors have yet to pass toStatus.
func (s *kvService) writeBatch(ctx context.Context, kind *groupKind, shard uint64, writes []*contract.Write, waiting func()) {
	_, err := checked(ctx, s.gate, kind.needs, func(ctx context.Context) (struct{}, error) {
		if admitted := s.admitBatch(ctx, kind.quota, writes); len(admitted) > 0 {
			s.store.WriteBatch(ctx, shard, admitted, waiting)
		}
		return struct{}{}, nil
	})
	if (lockStore{}).Rejected(err) {
		err = contract.ErrDeclined // the single call may report a full store first
	}
	contract.Fail(writes, err)
}

// admitBatch returns the writes that need neither a rejection nor a review, and declines the others.
func (s *kvService) admitBatch(ctx context.Context, quota contract.Quota, writes []*contract.Write) []*contract.Write {
	admitted, total, around := make([]*contract.Write, 0, len(writes)), 0, s.rules.around(auth.From(ctx))
	for _, w := range writes {
		cost, reviewed := 0, false
		if c, ok := w.Request.(*lockcmd.Command); ok {
			cost, reviewed = s.admit.costLock(c, quota)
		}
		var err error
		w.Payload, err = raft.EncodeRequest(w.Request)
		if err != nil || reviewed || len(w.Payload) > budget.FreeBytes || s.rules.encodedSize(around, len(w.Payload)) != nil {
			w.Err = contract.ErrDeclined
			continue
		}
		admitted, total = append(admitted, w), total+cost
	}
	if total > 0 && !s.admit.fits(total) || s.admit.forbidden(total > 0) != nil {
		contract.Fail(admitted, contract.ErrDeclined)
		return nil
	}
	return admitted
}
