package remote

import (
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// The types of a write's result. The numbers are part of the protocol between versions, so they never change.
const (
	wrotePut        uint64 = 1
	wroteDelete     uint64 = 2
	wroteTxn        uint64 = 3
	wroteCompaction uint64 = 4
	wroteGrant      uint64 = 5
	wroteRevocation uint64 = 6
	wroteLock       uint64 = 7
	wrotePrepare    uint64 = 8
	wroteDecision   uint64 = 9
	// wroteRenewingLock is wroteLock after a TTL. Only a gateway that has asked for a renewal receives it.
	wroteRenewingLock uint64 = 10
)

// appendWriteResult writes the result of a data shard's command.
func appendWriteResult(dst []byte, result any) ([]byte, error) {
	switch v := result.(type) {
	case *pb.PutResponse:
		return appendMessage(binary.AppendUvarint(dst, wrotePut), v)
	case *pb.DeleteRangeResponse:
		return appendMessage(binary.AppendUvarint(dst, wroteDelete), v)
	case *pb.TxnResponse:
		return appendMessage(binary.AppendUvarint(dst, wroteTxn), v)
	case *pb.CompactionResponse:
		return appendMessage(binary.AppendUvarint(dst, wroteCompaction), v)
	case *pb.LeaseGrantResponse:
		return appendMessage(binary.AppendUvarint(dst, wroteGrant), v)
	case shard.Revoked:
		dst = appendBool(appendBool(binary.AppendUvarint(dst, wroteRevocation), v.Ending), v.Elsewhere)
		return binary.AppendVarint(dst, v.GetHeader().GetRevision()), nil
	case *lockcmd.Result:
		if v.RenewedTTL == 0 {
			dst = binary.AppendUvarint(dst, wroteLock)
		} else {
			dst = binary.AppendVarint(binary.AppendUvarint(dst, wroteRenewingLock), v.RenewedTTL)
		}
		dst = appendBool(binary.AppendVarint(dst, int64(v.Status)), v.Clear)
		return binary.AppendVarint(dst, v.GetHeader().GetRevision()), nil
	case commit.Prepared:
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, wrotePrepare), uint64(len(v.Missing)))
		for _, id := range v.Missing {
			dst = binary.AppendVarint(dst, id)
		}
		return dst, nil
	case commit.Outcome:
		return binary.AppendVarint(binary.AppendUvarint(dst, wroteDecision), v.Rev), nil
	}
	return nil, fmt.Errorf("%w: a result of type %T", errMalformed, result)
}

func appendMessage(dst []byte, m proto.Message) ([]byte, error) {
	dst, err := proto.MarshalOptions{}.MarshalAppend(dst, m)
	if err != nil {
		return nil, fmt.Errorf("encode result: %w", err)
	}
	return dst, nil
}

// cutWriteResult reads what appendWriteResult wrote.
func cutWriteResult(r *reader) (result any, err error) {
	var m proto.Message
	switch r.uvarint() {
	case wrotePut:
		m = new(pb.PutResponse)
	case wroteDelete:
		m = new(pb.DeleteRangeResponse)
	case wroteTxn:
		m = new(pb.TxnResponse)
	case wroteCompaction:
		m = new(pb.CompactionResponse)
	case wroteGrant:
		m = new(pb.LeaseGrantResponse)
	case wroteRevocation:
		v := shard.Revoked{Ending: r.bool(), Elsewhere: r.bool()}
		if rev := r.varint(); !v.Elsewhere {
			v.LeaseRevokeResponse = &pb.LeaseRevokeResponse{Header: &pb.ResponseHeader{Revision: rev}}
		}
		result = v
	case wroteLock:
		result = cutLockResult(r, 0)
	case wroteRenewingLock:
		result = cutLockResult(r, r.varint())
	case wrotePrepare:
		result = commit.Prepared{Missing: list(r, r.count(1), r.varint)}
	case wroteDecision:
		result = commit.Outcome{Rev: r.varint()}
	default:
		return nil, errMalformed
	}
	if m == nil {
		return result, r.done()
	}
	if err := proto.Unmarshal(r.rest, m); err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return m, nil
}

func cutLockResult(r *reader, ttl int64) *lockcmd.Result {
	return &lockcmd.Result{Status: lockcmd.Status(r.varint()), Clear: r.bool(), Header: &pb.ResponseHeader{Revision: r.varint()}, RenewedTTL: ttl}
}
