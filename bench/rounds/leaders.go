package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

var (
	preferredNode = regexp.MustCompile(`-preferred-leaders[= ]node=([^, ]+)`)
	initialSplits = regexp.MustCompile(`-initial-splits[= ](\S+)`)
)

// layout is the placement of leaders that a server's command leads to.
type layout struct {
	shards int
	// preferred is the node that leads all shards. If it is empty, the leaders are spread evenly.
	preferred string
}

func layoutOf(command []string) layout {
	l, line := layout{shards: 1}, strings.Join(command, " ")
	if m := initialSplits.FindStringSubmatch(line); m != nil {
		l.shards = strings.Count(m[1], ",") + 2
	}
	if m := preferredNode.FindStringSubmatch(line); m != nil {
		l.preferred = m[1]
	}
	return l
}

// leadership is the number of data shards that a node leads, and whether it leads the system shard.
type leadership struct {
	node   string
	shards int
	system bool
}

func (l layout) settled(nodes []leadership) bool {
	if l.preferred != "" {
		return slices.Contains(nodes, leadership{l.preferred, l.shards, true})
	}
	var led []int
	for _, n := range nodes {
		led = append(led, n.shards)
	}
	return rig.Spread(led, l.shards)
}

// await waits for the layout, so that no leader transfer falls into a measurement.
func (l layout) await(ctx context.Context, c *faults.Cluster) error {
	if l == (layout{shards: 1}) {
		return nil
	}
	for {
		var nodes []leadership
		var failed error
		for _, n := range c.Nodes {
			shards, errShards := n.ShardsLed(ctx)
			system, errSystem := n.Metric(ctx, "etcd_server_is_leader")
			nodes, failed = append(nodes, leadership{n.Name, shards, system == 1}), errors.Join(failed, errShards, errSystem)
		}
		if failed == nil && l.settled(nodes) {
			return nil
		}
		if !timing.Sleep(ctx, 100*time.Millisecond) {
			return errors.Join(fmt.Errorf("wait for the leaders of %+v, now %+v: %w", l, nodes, ctx.Err()), failed)
		}
	}
}
