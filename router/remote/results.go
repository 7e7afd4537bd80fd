package remote

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router/peercall"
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

// resultType returns the type of a write's result, or 0 if it is none.
func resultType(result any) uint64 {
	switch v := result.(type) {
	case *pb.PutResponse:
		return wrotePut
	case *pb.DeleteRangeResponse:
		return wroteDelete
	case *pb.TxnResponse:
		return wroteTxn
	case *pb.CompactionResponse:
		return wroteCompaction
	case *pb.LeaseGrantResponse:
		return wroteGrant
	case shard.Revoked:
		return wroteRevocation
	case *lockcmd.Result:
		if v.RenewedTTL != 0 {
			return wroteRenewingLock
		}
		return wroteLock
	case commit.Prepared:
		return wrotePrepare
	case commit.Outcome:
		return wroteDecision
	}
	return 0
}

// resultFields describes the result of a data shard's command.
func resultFields(w *peercall.Wire, result *any) {
	wrote := resultType(*result)
	w.Uint(&wrote)
	switch wrote {
	case wrotePut:
		w.Variant(result, (*peercall.Wire).Proto[*pb.PutResponse])
	case wroteDelete:
		w.Variant(result, (*peercall.Wire).Proto[*pb.DeleteRangeResponse])
	case wroteTxn:
		w.Variant(result, (*peercall.Wire).Proto[*pb.TxnResponse])
	case wroteCompaction:
		w.Variant(result, (*peercall.Wire).Proto[*pb.CompactionResponse])
	case wroteGrant:
		w.Variant(result, (*peercall.Wire).Proto[*pb.LeaseGrantResponse])
	case wroteRevocation:
		w.Variant(result, revokedFields)
	case wroteLock, wroteRenewingLock:
		if w.Decoding() {
			*result = new(lockcmd.Result)
		}
		lockResultFields(w, (*result).(*lockcmd.Result), wrote == wroteRenewingLock) //nolint:errcheck // resultType has checked it
	case wrotePrepare:
		w.Variant(result, func(w *peercall.Wire, p *commit.Prepared) { w.List(&p.Missing, (*peercall.Wire).Int) })
	case wroteDecision:
		w.Variant(result, outcomeFields)
	default:
		w.Require(false)
	}
}

func revokedFields(w *peercall.Wire, r *shard.Revoked) {
	w.Bool(&r.Ending)
	w.Bool(&r.Elsewhere)
	rev := r.GetHeader().GetRevision()
	w.Int(&rev)
	if w.Decoding() && !r.Elsewhere {
		r.LeaseRevokeResponse = &pb.LeaseRevokeResponse{Header: &pb.ResponseHeader{Revision: rev}}
	}
}

func lockResultFields(w *peercall.Wire, r *lockcmd.Result, renewing bool) {
	if renewing {
		w.Int(&r.RenewedTTL)
	}
	w.Int(&r.Status)
	w.Bool(&r.Clear)
	rev := r.GetHeader().GetRevision()
	w.Int(&rev)
	if w.Decoding() {
		r.Header = &pb.ResponseHeader{Revision: rev}
	}
}
