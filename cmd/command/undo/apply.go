package undo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// batchKeys and batchBytes bound a transaction. One with a single change may be larger.
const (
	batchKeys  = 128
	batchBytes = 256 << 10
)

// Outcome is the result of one Change.
type Outcome string

const (
	// Done means that the key has the planned state, whether this run or another writer produced it.
	Done Outcome = "done"
	// Conflict means that the key was written after the plan, and was left alone.
	Conflict Outcome = "conflict"
	// TooLarge means that the change exceeds the server's limit for a request.
	TooLarge Outcome = "too large"
)

var (
	// errOtherCluster is returned if the plan's revisions do not belong to this cluster.
	errOtherCluster = errors.New("the plan is for another cluster, or the cluster was restored since; check --endpoints, or plan again")
	// errNoRoom is returned before a write that would nearly fill the store.
	errNoRoom = errors.New("the store would exceed 90% of its quota; compact the history or raise --quota-backend-bytes")
	// errCompacted is returned if deletions after the plan can no longer be detected.
	errCompacted = errors.New("the history since the plan was compacted; pass --ignore-compaction to continue, " +
		"which also restores keys that were created and deleted again in that time")
)

type applier struct {
	*tombstones

	report func(Change, Outcome)
}

// Apply carries out a plan, and reports each change once. After an error, the outcome of the unreported changes is unknown.
// It is idempotent.
func (s *Store) Apply(ctx context.Context, plan io.ReadSeeker, ignoreCompaction bool, report func(Change, Outcome)) error {
	total, handled := 0, 0
	var last []byte
	h, err := readPlan(plan, func(c Change) error {
		last, total = c.Key, total+1
		if total%progressStep == 1 {
			s.progress(fmt.Sprintf("verifying the plan: %d changes", total))
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	now, err := s.now(ctx, h.Prefix)
	if err != nil {
		return err
	}
	if now.ClusterId != h.Cluster || now.Revision < h.Base {
		return errOtherCluster
	}
	a := applier{tombstones: newTombstones(s, h.Base, keys.Next(last), ignoreCompaction), report: report}
	defer a.close()
	var batch []Change
	size := 0
	flush := func() error {
		s.progress(fmt.Sprintf("applying the plan: %d of %d changes", handled, total))
		err := a.apply(ctx, batch)
		handled, batch, size = handled+len(batch), nil, 0
		return err
	}
	_, err = readPlan(plan, func(c Change) error {
		cost := 2*len(c.Key) + len(c.Value)
		if len(batch) == batchKeys || size+cost > batchBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		batch, size = append(batch, c), size+cost
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// apply brings each change of a batch to an outcome. Every attempt checks the keys again, because a client may have deleted
// a key that an attempt with an unknown outcome created.
func (a *applier) apply(ctx context.Context, batch []Change) (err error) {
	for len(batch) > 0 && err == nil {
		err = a.store.retry(ctx, func() error {
			written, err := a.written(ctx, batch)
			if err != nil {
				return err
			}
			batch = slices.DeleteFunc(batch, func(c Change) bool {
				outcome, ok := written[string(c.Key)]
				if ok {
					a.report(c, outcome)
				}
				return ok
			})
			if len(batch) == 0 {
				return nil
			}
			txn := guarded(batch)
			if slices.ContainsFunc(batch, func(c Change) bool { return c.Action != Delete }) {
				if err := a.store.checkRoom(ctx, proto.Size(txn)); err != nil {
					return err
				}
			}
			resp, err := a.store.txn(ctx, txn)
			if resp.GetSucceeded() {
				for _, c := range batch {
					a.report(c, Done)
				}
				batch = nil
			}
			return err
		})
	}
	if !tooLarge(err) {
		return err
	}
	if len(batch) == 1 {
		a.report(batch[0], TooLarge)
		return nil
	}
	if err := a.apply(ctx, batch[:len(batch)/2]); err != nil {
		return err
	}
	return a.apply(ctx, batch[len(batch)/2:])
}

// written returns the outcomes of the changes whose keys were written after the plan.
func (a *applier) written(ctx context.Context, batch []Change) (map[string]Outcome, error) {
	read := &pb.TxnRequest{}
	for _, c := range batch {
		read.Success = append(read.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: c.Key}}})
	}
	resp, err := a.store.txn(ctx, read)
	if err != nil {
		return nil, err
	}
	outcomes, absent := make(map[string]Outcome), make(map[string]bool)
	for i, c := range batch {
		if kv := only(resp.Responses[i].GetResponseRange()); kv.GetModRevision() != c.ModRevision {
			outcomes[string(c.Key)] = classify(c, kv)
		} else if c.Action == Create {
			absent[string(c.Key)] = true
		}
	}
	if len(absent) == 0 {
		return outcomes, nil
	}
	// A comparison cannot tell whether an absent key has existed in the meantime.
	span := keys.Span{Start: batch[0].Key, End: keys.Next(batch[len(batch)-1].Key)}
	return outcomes, a.visitDeleted(ctx, span, absent, resp.Header.Revision, func(key string) { outcomes[key] = Conflict })
}

// classify returns the outcome for a key that was written after the plan.
func classify(c Change, kv *mvccpb.KeyValue) Outcome {
	if (kv == nil) == (c.Action == Delete) && !leased(kv) && bytes.Equal(kv.GetValue(), c.Value) {
		return Done
	}
	return Conflict
}

// only returns the result of a read of one key, or nil.
func only(r *pb.RangeResponse) *mvccpb.KeyValue {
	if len(r.GetKvs()) == 0 {
		return nil
	}
	return r.Kvs[0]
}

// guarded returns a transaction that makes the changes if all their keys are as the plan found them.
func guarded(batch []Change) *pb.TxnRequest {
	txn := &pb.TxnRequest{}
	for _, c := range batch {
		op := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: c.Key, Value: c.Value}}}
		if c.Action == Delete {
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.Key}}
		}
		txn.Success = append(txn.Success, op)
		txn.Compare = append(txn.Compare, &pb.Compare{Key: c.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: c.ModRevision}})
	}
	return txn
}
