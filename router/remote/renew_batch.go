package remote

import (
	"context"
	"encoding/binary"

	"github.com/latchkey-db/latchkey/shard"
)

// RenewBatch renews several leases.
func (l *remoteLeader) RenewBatch(ctx context.Context, epoch shard.AuthEpoch, ids []int64) (ttls []int64, err error) {
	r, err := l.call(ctx, true, methodRenewBatch, func(dst []byte) []byte { return appendEpoch(appendVarints(dst, ids), epoch) })
	if err != nil {
		return nil, err
	}
	ttls = list(&r, r.count(1), r.varint)
	if r.done() != nil || len(ttls) != len(ids) {
		return nil, errMalformed
	}
	return ttls, nil
}

func serveRenewBatch(d *shard.Data, r *reader) action {
	ids, epoch := list(r, r.count(1), r.varint), r.epoch()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		ttls, err := d.RenewBatch(ctx, epoch, ids)
		return appendVarints(dst, ttls), err
	}
}

func appendVarints(dst []byte, values []int64) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(values)))
	for _, v := range values {
		dst = binary.AppendVarint(dst, v)
	}
	return dst
}
