package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// Moves moves replicas at random, one request after the other, through any node of a cluster with a
// replication factor. It also shortens the placement driver's delays, so that it replaces the replicas of
// a node whose fault lasts long, and keeps changing the cap on the system shard's voters.
type Moves struct {
	// Done counts the moves that finished, Refused those that did not start, and Unknown the rest.
	Done, Refused, Unknown atomic.Int64

	report  *Report
	clients []*clientv3.Client
	rnd     *rand.Rand
}

// NewMoves returns the workload. Each client is of another node.
func NewMoves(r *Report, seed uint64, clients []*clientv3.Client) *Moves {
	return &Moves{report: r, clients: clients, rnd: rand.New(rand.NewPCG(seed, 30))}
}

// String returns the counts.
func (w *Moves) String() string {
	return fmt.Sprintf("moves: done=%d refused=%d unknown=%d", w.Done.Load(), w.Refused.Load(), w.Unknown.Load())
}

func (w *Moves) anyNode() latchkeyv1.PlacementClient {
	return latchkeyv1.NewPlacementClient(w.clients[w.rnd.IntN(len(w.clients))].ActiveConnection())
}

// Run moves replicas until ctx ends.
func (w *Moves) Run(ctx context.Context) {
	_ = change(ctx, func(try context.Context) error { // it fails only when ctx has ended
		_, err := w.anyNode().SetPlacement(try, &latchkeyv1.SetPlacementRequest{WindowSeconds: proto.Int64(5), DeadAfterSeconds: proto.Int64(8)})
		return err
	})
	for ; ctx.Err() == nil; timing.Sleep(ctx, between(w.rnd, time.Second, 5*time.Second)) {
		switch err := w.move(ctx, w.anyNode()); status.Code(err) {
		case codes.OK:
			w.Done.Add(1)
		case codes.AlreadyExists, codes.NotFound, codes.FailedPrecondition, codes.InvalidArgument:
			w.Refused.Add(1)
		case codes.Internal, codes.Unimplemented:
			w.report.Violation("a move failed: %v", err)
		default:
			w.Unknown.Add(1)
		}
	}
}

func (w *Moves) move(ctx context.Context, p latchkeyv1.PlacementClient) error {
	ctx, cancel := context.WithTimeout(ctx, reshardPatience)
	defer cancel()
	if voters := []int32{0, 3, 3, 5}[w.rnd.IntN(4)]; w.report.voterCap.TryLock() {
		// A failure leaves the old or the new cap, and either is valid.
		_, _ = p.SetPlacement(ctx, &latchkeyv1.SetPlacementRequest{SystemVoters: &voters})
		w.report.voterCap.Unlock()
	}
	list, err := p.ListShards(ctx, &latchkeyv1.ListShardsRequest{})
	if err != nil {
		return err
	}
	shard := list.GetShards()[w.rnd.IntN(len(list.GetShards()))]
	move := &latchkeyv1.MoveReplicaRequest{Shard: shard.GetId(), From: shard.GetReplicas()[w.rnd.IntN(len(shard.GetReplicas()))].GetName()}
	for _, i := range w.rnd.Perm(len(w.clients)) {
		move.To = fmt.Sprintf("n%d", i+1)
		if !slices.ContainsFunc(shard.GetReplicas(), func(r *latchkeyv1.Replica) bool { return r.GetName() == move.GetTo() }) {
			break
		}
	}
	stream, err := p.MoveReplica(ctx, move)
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// Check waits until every shard has its replicas and no move runs.
func (w *Moves) Check(ctx context.Context) {
	var last *latchkeyv1.PlacementStatus
	w.report.check(ctx, "the placement of replicas", func(ctx context.Context) bool {
		last, _ = w.anyNode().GetPlacement(ctx, &latchkeyv1.GetPlacementRequest{})
		return last != nil && !last.GetStale() && len(last.GetUnderReplicated())+len(last.GetRunning()) == 0
	})
	if w.Done.Load() == 0 {
		w.report.Violation("no move has finished; the run did not reach its precondition: %v", last)
	}
}
