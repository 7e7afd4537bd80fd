package main

import (
	"context"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// longTTL outlasts every run, in seconds.
const longTTL = 3600

// memory measures the resident memory of a node with many leases.
func (o options) memory(ctx context.Context, n *faults.Node, c *clientv3.Client) (string, error) {
	idle, err := footprintOf(n.PID())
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
	granted, err := o.highest(ctx, n)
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
	restarted, err := o.highest(ctx, n)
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
	return fmt.Sprintf("memory leases=%d idle=%v granted=%v restarted=%v startup=%v",
		o.leases, idle, granted, restarted, startup.Round(10*time.Millisecond)), nil
}

// footprint is a process's memory in MiB. The anonymous part of the resident memory excludes the mapped binary.
type footprint struct{ resident, anonymous float64 }

func (f footprint) String() string { return fmt.Sprintf("%.0f/%.0f", f.resident, f.anonymous) }

func footprintOf(pid int) (footprint, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return footprint{}, err
	}
	var size, resident, shared float64
	if _, err := fmt.Sscan(string(text), &size, &resident, &shared); err != nil {
		return footprint{}, fmt.Errorf("read memory of process %d: %w", pid, err)
	}
	page := float64(os.Getpagesize()) / (1 << 20)
	return footprint{resident * page, (resident - shared) * page}, nil
}

// highest samples the node's memory for o.settle and returns the maxima.
func (o options) highest(ctx context.Context, n *faults.Node) (highest footprint, err error) {
	for end := time.Now().Add(o.settle); ; {
		now, err := footprintOf(n.PID())
		highest = footprint{max(highest.resident, now.resident), max(highest.anonymous, now.anonymous)}
		if err != nil || !time.Now().Before(end) {
			return highest, err
		}
		if !timing.Sleep(ctx, 100*time.Millisecond) {
			return footprint{}, ctx.Err()
		}
	}
}
