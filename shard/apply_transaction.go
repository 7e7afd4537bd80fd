package shard

import (
	"errors"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// ErrAborted is returned for a step of a cross-shard transaction attempt that has ended or can no longer commit.
var ErrAborted = errors.New("shard: the transaction is aborted")

// A cross-shard transaction (shard/commit) takes the revision of the command that commits it on its primary
// shard. Each shard's log has these invariants:
//
//   - A Prepare applies before the transaction's revision is requested, and CloseRevision treats it as a write of its keys.
//     So a state that has reached or resolved that revision has either the key locks or the changes. A Prepare carries
//     only a lower bound for the revision (raft.Proposal.Announces). In old logs, kindPrepare has a revision like a write.
//   - Apply enforces key locks. It rejects a conflicting command, even one that got its revision before the Prepare.
//   - Of a decision and an abort, the first to apply on the primary wins: the decision needs the locks that the abort
//     releases.
//   - An attempt's outcome is kept until its coordinator's low-water mark passes it, so a late Prepare locks nothing.

// checked applies a Prepare or a decision, after evaluating the Precondition and decoding the verdicts in its header.
func (r *dataRun) checked(
	c raft.Command, step func(c raft.Command, outdated bool, payload []byte) (any, error),
) (result any, rejected, failed error) {
	g, verdicts, rest, err := cutChecks(c.Payload)
	if err != nil {
		return nil, nil, err
	}
	outdated := r.authBarrier.Closed && (g == nil || g.Epoch < r.authBarrier.Epoch)
	if g != nil && !outdated {
		for _, id := range g.Leases {
			if !r.d.leases.Within(id, g.Writable) {
				return nil, ErrForbidden, nil
			}
		}
	}
	r.verdicts = verdicts
	result, err = step(c, outdated, rest)
	return r.outcome(result, err)
}

// appendChecks encodes the header of a Prepare or a decision: an optional Precondition, and the verdicts for foreign leases.
func appendChecks(dst []byte, g *Precondition, verdicts []verdict) []byte {
	if g == nil {
		return appendVerdicts(append(dst, 0), verdicts)
	}
	return appendVerdicts(appendPrecondition(append(dst, 1), g), verdicts)
}

var errBadChecks = errors.New("malformed transaction step")

// cutChecks decodes the output of appendChecks, and returns the remaining bytes.
func cutChecks(src []byte) (g *Precondition, verdicts []verdict, rest []byte, err error) {
	if len(src) == 0 || src[0] > 1 {
		return nil, nil, nil, errBadChecks
	}
	authorized := src[0] == 1
	src = src[1:]
	if authorized {
		var read Precondition
		if read, src, err = cutPrecondition(src); err != nil {
			return nil, nil, nil, err
		}
		g = &read
	}
	verdicts, rest, err = cutVerdicts(src)
	return g, verdicts, rest, err
}

// prepare locks a transaction's keys. outdated means that the request does not pass the auth epoch barrier.
func (r *dataRun) prepare(c raft.Command, outdated bool, payload []byte) (any, error) {
	p, err := commit.DecodePrepare(payload)
	if err != nil {
		return nil, err
	}
	switch {
	case outdated && !p.End.Decided:
		return nil, ErrOutdated
	case !r.descriptor.Ordered:
		return nil, errNotOwned
	case r.d.transactions.Refused(p.ID):
		return nil, ErrAborted
	}
	if err := r.prepareEnd(&p); err != nil {
		return nil, err
	}
	switch {
	case !r.owns(p.Reads), !r.owns(p.Writes):
		return nil, errNotOwned
	case r.w.Meets(p.Reads, p.Writes):
		return nil, errLocked
	}
	var out commit.Prepared
	for _, id := range p.Leases {
		if !(runLeases{r}).Exists(id) {
			if r.leaseErr != nil && !errors.As(r.leaseErr, new(unknownLeaseError)) {
				return nil, r.leaseErr
			}
			r.leaseErr = nil
			out.Missing = append(out.Missing, id)
		}
	}
	// The command must not be rejected after this point, because the state changes.
	for _, v := range r.verdicts {
		if v.incarnation == 0 || r.d.leases.Holds(v.id) || r.ownsLease(v.id) {
			continue
		}
		ref := lease.Ref{ID: v.id, Incarnation: v.incarnation}
		if !r.d.leases.MayMakeShadow(ref) {
			continue
		}
		if err := r.d.leases.MakeShadow(r.batch, ref); err != nil {
			return nil, err
		}
	}
	r.w.LockKeys(p.ID.Key(), c.Revision, p.Reads, p.Writes)
	r.d.transactions.RecordPrepared(&p)
	r.prepared = append(r.prepared, p.ID)
	return out, nil
}

// decide commits a transaction at the command's revision. outdated means that the request does not pass the auth epoch
// barrier.
func (r *dataRun) decide(c raft.Command, outdated bool, payload []byte) (any, error) {
	d, err := commit.DecodeDecision(payload)
	if err != nil {
		return nil, err
	}
	var mine []mvcc.OrderedOp
	others := d.Shares[:0]
	for _, s := range d.Shares {
		if s.ShardID != r.d.replica.ShardID() {
			others = append(others, s)
		} else if mine, err = s.Ops.Decode(); err != nil {
			return nil, err
		}
	}
	floor := max(r.w.Compacted(), c.Compacted)
	h, held := r.d.transactions.Held(d.ID)
	unprepared := d.Open != 0
	switch {
	case outdated && !h.End.Decided:
		return nil, ErrOutdated
	case !held && !unprepared:
		return nil, ErrAborted
	case d.Lowest != 0 && d.Lowest < floor:
		return nil, mvcc.ErrCompacted
	case d.Highest >= c.Revision:
		return nil, mvcc.ErrFutureRev
	}
	if unprepared {
		if err := r.mayPut(d.ID, mine); err != nil {
			return nil, err
		}
		r.d.transactions.RaiseLowWaterMark(d.ID, d.Open)
	}
	committed := commit.Committed{Rev: c.Revision, Shares: others, Ended: h.End.Lease}
	r.d.transactions.Commit(d.ID, committed)
	if err := r.resolve(d.ID, c.Revision, mine); err != nil {
		return nil, err
	}
	r.decided = append(r.decided, d.ID)
	return commit.Outcome{Rev: c.Revision}, nil
}

// mayPut checks whether this shard, as the primary, may commit a transaction's puts without having prepared them.
func (r *dataRun) mayPut(id commit.ID, puts []mvcc.OrderedOp) error {
	writes := writesOfOps(puts).Spans
	switch {
	case !r.descriptor.Ordered, !r.owns(writes):
		return errNotOwned
	case r.d.transactions.Refused(id):
		return ErrAborted
	case r.w.Meets(nil, writes):
		return ErrYounger
	}
	return nil
}

// resolve applies a committed transaction's local changes at revision rev, and releases its key locks.
func (r *dataRun) resolve(id commit.ID, rev int64, ops []mvcc.OrderedOp) error {
	h, held := r.d.transactions.Held(id)
	if !h.End.IsZero() {
		ops = deletions(r.d.leases.KeysOf(h.End.Lease))
	}
	if h.End.Decided && len(ops) > 0 {
		r.observeExpiredKeys(h.End.Lease.ID, rev)
	}
	var err error
	if held {
		err = r.w.Insert(id.Key(), rev, ops)
	} else {
		err = r.w.InsertWithoutKeyLock(rev, ops)
	}
	if err != nil {
		return err
	}
	if r.failed != nil {
		return r.failed
	}
	if !h.End.IsZero() {
		if err := r.endHere(h.End.Lease); err != nil {
			return err
		}
	}
	r.endTransaction(id, rev)
	return nil
}

// endTransaction records a transaction's outcome: committed at rev, or aborted if rev is 0.
func (r *dataRun) endTransaction(id commit.ID, rev int64) {
	r.resolved = append(r.resolved, id)
	r.d.transactions.End(id, rev)
}

// finish applies the local changes of transactions that their primary shards have committed. It skips those that are no
// longer prepared, which an earlier command has finished.
func (r *dataRun) finish(payload []byte) error {
	list, err := commit.DecodeFinishes(payload)
	if err != nil {
		return err
	}
	for _, f := range list {
		if _, held := r.d.transactions.Held(f.ID); !held {
			continue
		}
		ops, err := f.Ops.Decode()
		if err != nil {
			return err
		}
		if err := r.resolve(f.ID, f.Rev, ops); err != nil {
			return err
		}
	}
	return nil
}

// abort releases the key locks of transactions that have no outcome here yet, and blocks their future Prepares. It
// returns the outcome of the last transaction in the list.
func (r *dataRun) abort(payload []byte) (out commit.Outcome, err error) {
	ids, err := commit.DecodeIDs(payload)
	if err != nil {
		return out, err
	}
	for _, id := range ids {
		out = commit.Outcome{}
		if rev, ended := r.d.transactions.Outcome(id); ended {
			out.Rev = rev
			continue
		}
		r.w.Release(id.Key())
		r.endTransaction(id, 0)
	}
	return out, nil
}

// forgetCommitted removes transactions that all participants have finished.
func (r *dataRun) forgetCommitted(payload []byte) error {
	ids, err := commit.DecodeIDs(payload)
	if err != nil {
		return err
	}
	for _, id := range ids {
		c, _ := r.d.transactions.Committed(id)
		if err := r.forgetLease(c.Ended); err != nil {
			return err
		}
		r.d.transactions.Forget(id)
	}
	return nil
}
