package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// The shape of Kubernetes' node heartbeats.
const (
	heartbeatBytes    = 470
	heartbeatWatchers = 3
	// compactionInterval is far shorter than Kubernetes' own, so that a short run includes the cost.
	compactionInterval = 10 * time.Second
)

// heartbeat is a key and the revision of its last update.
type heartbeat struct {
	key string
	rev int64
}

// heartbeatValue returns a value that compresses to about half its size.
func heartbeatValue() string {
	b := make([]byte, heartbeatBytes)
	for i := range heartbeatBytes / 2 {
		b[i] = byte(rand.Uint32())
	}
	return string(b)
}

// heartbeats updates each key in turn by compare-and-swap, beside watchers of all keys and periodic compactions.
func heartbeats(ctx context.Context, o options, conns []*clientv3.Client) (work, error) {
	name, err := naming()
	if err != nil {
		return nil, err
	}
	beats := make([]heartbeat, max(o.keys, o.clients))
	for i := range beats {
		beats[i].key = name(i/o.batch, fmt.Sprint("node-", i))
	}
	var rev int64
	for first := 0; first < len(beats); first += o.batch {
		if rev, err = createHeartbeats(ctx, conns[0], beats[first:min(first+o.batch, len(beats))]); err != nil {
			return nil, err
		}
	}
	// Nodes do not report in the order of their names.
	rand.Shuffle(len(beats), func(i, j int) { beats[i], beats[j] = beats[j], beats[i] })
	update := each(o, conns, func(ctx context.Context, i int, c *clientv3.Client, m *meter) error {
		for {
			for k := i; k < len(beats); k += o.clients {
				start := time.Now()
				if err := beats[k].update(ctx, c); err != nil {
					return err
				}
				m.add(start)
			}
		}
	})
	return func(ctx context.Context, m *meter) error {
		g, ctx := errgroup.WithContext(ctx)
		for i := range heartbeatWatchers {
			g.Go(func() error { return followHeartbeats(ctx, conns[i%len(conns)], rev+1) })
		}
		g.Go(func() error { return compactPeriodically(ctx, conns[0], rev) })
		g.Go(func() error { return update(ctx, m) })
		if err := g.Wait(); !ended(err) {
			return err
		}
		return nil
	}, nil
}

func createHeartbeats(ctx context.Context, c *clientv3.Client, beats []heartbeat) (rev int64, _ error) {
	ops := make([]clientv3.Op, len(beats))
	for i, h := range beats {
		ops[i] = clientv3.OpPut(h.key, heartbeatValue())
	}
	resp, err := c.Txn(ctx).Then(ops...).Commit()
	if err != nil {
		return 0, err
	}
	for i := range beats {
		beats[i].rev = resp.Header.Revision
	}
	return resp.Header.Revision, nil
}

func (h *heartbeat) update(ctx context.Context, c *clientv3.Client) error {
	resp, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(h.key), "=", h.rev)).
		Then(clientv3.OpPut(h.key, heartbeatValue())).Else(clientv3.OpGet(h.key)).Commit()
	if err != nil {
		return err
	}
	if !resp.Succeeded {
		return fmt.Errorf("another client changed %s", h.key)
	}
	h.rev = resp.Header.Revision
	return nil
}

// followHeartbeats watches all keys with their previous values. It fails if a compaction overtakes it.
func followHeartbeats(ctx context.Context, c *clientv3.Client, from int64) error {
	for resp := range c.Watch(ctx, "bench/", clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(from)) {
		if err := resp.Err(); err != nil {
			return fmt.Errorf("watch: %w", err)
		}
	}
	return errors.Join(errors.New("the watch ended"), ctx.Err())
}

// compactPeriodically compacts up to the revision of one interval ago, as Kubernetes does.
func compactPeriodically(ctx context.Context, c *clientv3.Client, rev int64) error {
	for {
		if !timing.Sleep(ctx, compactionInterval) {
			return nil
		}
		resp, err := c.Compact(ctx, rev)
		if err != nil {
			return fmt.Errorf("compact: %w", err)
		}
		rev = resp.Header.Revision
	}
}
