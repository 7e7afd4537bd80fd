package shard

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/fastpb"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// Batchable reports whether a leader with this replica's state could queue a request without asking another shard.
func (d *Data) Batchable(request proto.Message) bool {
	switch request.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *lockcmd.Command, *pb.LeaseGrantRequest:
		shape := d.Shape()
		return !shape.Ordered || len(d.foreignLeases(shape, request)) == 0
	}
	return false
}

// WriteBatch makes one attempt at Write for several commands without IDs, which encode requests. One that would have to wait
// for a key lock or another shard is not queued and gets raft.ErrWouldWait, because it would delay the others' outcomes.
func (d *Data) WriteBatch(ctx context.Context, commands []Sent, requests []proto.Message) []raft.Outcome {
	return d.replica.SubmitAll(ctx, len(commands), func(i int) (raft.Proposal, error) { return d.batched(&commands[i], requests[i]) })
}

// WriteForwardedBatch is WriteBatch for the commands of another node. The errors are those of WriteForwarded.
func (d *Data) WriteForwardedBatch(ctx context.Context, commands []Sent) []error {
	var decoder fastpb.Decoder
	outcomes := d.replica.SubmitAll(ctx, len(commands), func(i int) (raft.Proposal, error) {
		request, err := commands[i].decode(&decoder)
		if err != nil {
			return raft.Proposal{}, err
		}
		return d.batched(&commands[i], request)
	})
	errs := make([]error, len(outcomes))
	for i, o := range outcomes {
		if !o.Applied {
			errs[i] = o.Err
		}
	}
	return errs
}

// batched returns the proposal of a command that can be queued at once.
func (d *Data) batched(s *Sent, request proto.Message) (raft.Proposal, error) {
	p := raft.Proposal{Kind: raft.Kind(s.Kind), Payload: s.Request, Term: s.Term, ID: s.ID}
	n, err := d.describe(&p, request)
	if err != nil {
		return p, err
	}
	if n != nil && !d.free(n) || !d.Batchable(request) {
		return p, raft.ErrWouldWait
	}
	kind, payload := guarded(s.Guard, s.Kind, p.Payload)
	p.Kind, p.Payload = raft.Kind(kind), payload
	return p, nil
}
