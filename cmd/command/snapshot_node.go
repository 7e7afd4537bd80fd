package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// maxPreparingTimeouts bounds the silence before a snapshot's first response, if the node serves other requests.
const maxPreparingTimeouts = 120

// snapshotNode is a client of one node.
type snapshotNode struct {
	*connection

	etcd *clientv3.Client
	conn pb.MaintenanceClient
	// stale is set if the node could not pass a read barrier.
	stale bool
}

// chooseNode returns the first node that passes a read barrier, or else one that responds. The caller closes its client.
func (c *connection) chooseNode(ctx context.Context, addresses []string) (best *snapshotNode, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, address := range addresses {
		wg.Go(func() {
			node, failed := c.at(address).reach(ctx)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case failed != nil:
				if err == nil || errors.Is(err, errNoAnswer) { // a refusal says more than a timeout
					err = failed
				}
			case best == nil || best.stale && !node.stale:
				best, node = node, best
				if !best.stale {
					cancel()
				}
			}
			if node != nil {
				_ = node.etcd.Close() // another node serves the snapshot
			}
		})
	}
	wg.Wait()
	if best != nil {
		return best, nil
	}
	return nil, err
}

// reach logs in at the connection's only endpoint. etcd takes its snapshots from local state, so the barrier makes
// them include every acknowledged write.
func (c *connection) reach(ctx context.Context) (*snapshotNode, error) {
	etcd, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	n := &snapshotNode{connection: c, etcd: etcd, conn: pb.NewMaintenanceClient(etcd.ActiveConnection())}
	_, err = c.request(ctx, func(ctx context.Context) (*pb.MemberListResponse, error) {
		return pb.NewClusterClient(etcd.ActiveConnection()).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	})
	n.stale = errors.Is(err, errNoAnswer)
	if n.stale {
		quick, cancel := context.WithTimeout(ctx, diagnosisTime)
		defer cancel()
		if n.responds(quick) {
			err = nil
		}
	}
	if err != nil {
		_ = etcd.Close() // err is the failure to report
		return nil, err
	}
	return n, nil
}

// responds reports whether the node serves a request that needs no quorum. A refusal is a response too.
func (n *snapshotNode) responds(ctx context.Context) bool {
	_, err := n.conn.Status(ctx, new(pb.StatusRequest))
	return ctx.Err() == nil && (!hedge.Transient(err) || hedge.Overloaded(err))
}

// download copies the node's snapshot to w. Only the waits for the node count as silence, not those for w.
func (n *snapshotNode) download(ctx context.Context, w io.Writer, p *progress) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p.set("waiting for " + escape(n.endpoints) + " to prepare the backup")
	prepared := n.awaitPreparation(ctx, cancel)
	var chunk *pb.SnapshotResponse
	stream, err := n.conn.Snapshot(ctx, new(pb.SnapshotRequest), anySize)
	if err == nil {
		chunk, err = stream.Recv()
	}
	prepared()
	for received := int64(0); err == nil; {
		if _, err := w.Write(chunk.GetBlob()); err != nil {
			return fmt.Errorf("write the backup: %w", err)
		}
		received += int64(len(chunk.GetBlob()))
		if total := byteSize(received + int64(chunk.GetRemainingBytes())); received > 0 {
			p.set(fmt.Sprintf("received %s of %s", byteSize(received), total))
		} else {
			p.set(fmt.Sprintf("%s is measuring the backup: %s so far", escape(n.endpoints), total))
		}
		silence := time.AfterFunc(n.commandTimeout, func() { cancel(errNoAnswer) })
		chunk, err = stream.Recv()
		silence.Stop()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// awaitPreparation calls fail if the node stops responding before stop is called. A node sends nothing while it opens
// its shards, which can include a wait for a quorum.
func (n *snapshotNode) awaitPreparation(ctx context.Context, fail context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		cause := fmt.Errorf("%s responds, but did not start its backup in %v; raise --command-timeout", n.endpoints, maxPreparingTimeouts*n.commandTimeout)
		for range maxPreparingTimeouts {
			attempt, cancel := n.bounded(ctx)
			alive := n.responds(attempt)
			<-attempt.Done()
			cancel()
			if !alive {
				cause = errNoAnswer
				break
			}
		}
		if ctx.Err() == nil {
			fail(cause)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
