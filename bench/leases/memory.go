package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// longTTL outlasts every run, in seconds.
const longTTL = 3600

// memory measures the resident memory of a node with many leases.
func (o options) memory(ctx context.Context, n *faults.Node, c *clientv3.Client) (string, error) {
	idle, err := rig.RSS(n.PID())
	if err != nil {
		return "", err
	}
	err = each(ctx, o.leases, func(ctx context.Context, _ int) error {
		_, err := c.Grant(ctx, longTTL)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("grant: %w", err)
	}
	granted, err := o.highestRSS(ctx, n)
	if err != nil {
		return "", err
	}
	if _, err := n.Terminate(); err != nil {
		return "", err
	}
	began := time.Now()
	if err := start(ctx, n); err != nil {
		return "", err
	}
	startup := time.Since(began)
	restarted, err := o.highestRSS(ctx, n)
	if err != nil {
		return "", err
	}
	// The list comes last, because the response takes memory.
	list, err := c.Leases(ctx)
	if err != nil {
		return "", fmt.Errorf("list leases: %w", err)
	}
	if len(list.Leases) != o.leases {
		return "", fmt.Errorf("the node has %d leases after the restart, expected %d", len(list.Leases), o.leases)
	}
	return fmt.Sprintf("memory leases=%d idle=%.0f granted=%.0f restarted=%.0f startup=%v",
		o.leases, idle, granted, restarted, startup.Round(10*time.Millisecond)), nil
}

// highestRSS samples the node's resident memory for o.settle and returns the maximum in MiB.
func (o options) highestRSS(ctx context.Context, n *faults.Node) (highest float64, err error) {
	for end := time.Now().Add(o.settle); ; {
		rss, err := rig.RSS(n.PID())
		if highest = max(highest, rss); err != nil || !time.Now().Before(end) {
			return highest, err
		}
		if !timing.Sleep(ctx, 100*time.Millisecond) {
			return 0, ctx.Err()
		}
	}
}
