package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// Partial faults leave some or all data shards with a quorum. Those shards must keep their leases.
const (
	// CutLink cuts the link between two nodes in both directions.
	CutLink = "cut-link"
	// ShardOutage kills enough replicas of a data shard to take its quorum, while the system shard and
	// another data shard keep theirs. It needs a replication factor.
	ShardOutage = "shard-outage"
)

// errNoTarget means that the current placement of replicas does not allow a fault.
var errNoTarget = errors.New("the fault has no target")

// LeaderLink returns the system leader and another node, which leads a data shard if any other node does.
// For etcd, these are the leader and a follower. The search starts at the node first, which also stands in
// for an unknown system leader.
func (c *Cluster) LeaderLink(ctx context.Context, first int) (leader, other int) {
	find := func(metric string, except, fallback int) int {
		for i := range c.Nodes {
			node := (first + i) % len(c.Nodes)
			if v, err := c.Nodes[node].Metric(ctx, metric); err == nil && v > 0 && node != except {
				return node
			}
		}
		return fallback
	}
	leader = find("etcd_server_is_leader", -1, first)
	return leader, find("latchkey_shards_led", leader, (leader+1)%len(c.Nodes))
}

// cutLink cuts the link between two leaders, or one time in four a random link.
func (n *Nemesis) cutLink(node int, rnd *rand.Rand) (end func() error, err error) {
	nodes := len(n.Cluster.Nodes)
	if nodes < 3 {
		return nil, errNoTarget
	}
	other := (node + 1 + rnd.IntN(nodes-1)) % nodes
	if rnd.IntN(4) > 0 {
		node, other = n.Cluster.LeaderLink(context.Background(), node)
	}
	return n.Gear.Network.Heal, n.Gear.Network.CutBoth(node, other)
}

// stopShard begins a ShardOutage.
func (n *Nemesis) stopShard(_ int, rnd *rand.Rand) (end func() error, err error) {
	var system *latchkeyv1.Shard
	var list *latchkeyv1.ListShardsResponse
	err = n.Cluster.withOthers(n.Cluster.Nodes[0], func(ctx context.Context, through *clientv3.Client) (err error) {
		if system, err = awaitSystemVoters(ctx, through); err == nil {
			list, err = awaitShards(ctx, through)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// A separate generator keeps the seed's later faults independent of the placement.
	names := outageVictims(list.GetShards(), system, rand.New(rand.NewPCG(rnd.Uint64(), 0)))
	if names == nil {
		return nil, errNoTarget
	}
	victims := &Cluster{Nodes: slices.DeleteFunc(slices.Clone(n.Cluster.Nodes), func(n *Node) bool { return !slices.Contains(names, n.Name) })}
	return victims.killAll()
}

// awaitSystemVoters returns the system shard with its voters as replicas, once their number matches the cap.
func awaitSystemVoters(ctx context.Context, c *clientv3.Client) (system *latchkeyv1.Shard, err error) {
	err = change(ctx, func(try context.Context) error {
		status, err := latchkeyv1.NewPlacementClient(c.ActiveConnection()).GetPlacement(try, &latchkeyv1.GetPlacementRequest{})
		if err != nil {
			return err
		}
		system = &latchkeyv1.Shard{}
		for _, node := range status.GetNodes() {
			if !node.GetStandby() {
				system.Replicas = append(system.Replicas, &latchkeyv1.Replica{Name: node.GetName()})
			}
		}
		nodes := len(status.GetNodes())
		if want := min(nodes, cmp.Or(int(status.GetSettings().GetSystemVoters()), nodes)); status.GetStale() || len(system.GetReplicas()) != want {
			return fmt.Errorf("the system shard does not have %d voters: %v", want, status)
		}
		return nil
	})
	return system, err
}

// awaitShards retries ListShards until ctx ends.
func awaitShards(ctx context.Context, c *clientv3.Client) (list *latchkeyv1.ListShardsResponse, err error) {
	err = change(ctx, func(try context.Context) (err error) {
		list, err = ListShards(try, c)
		return err
	})
	return list, err
}

// outageVictims returns nodes whose loss stops one shard, and spares the system shard and as many others as
// possible. It returns nil if it finds none that spare a data shard.
func outageVictims(shards []*latchkeyv1.Shard, system *latchkeyv1.Shard, rnd *rand.Rand) (victims []string) {
	const triesPerShard = 20
	mostSpared := 0
	for range triesPerShard * len(shards) {
		var voters []string // at every stage of a running move
		moving := 0
		for _, r := range shards[rnd.IntN(len(shards))].GetReplicas() {
			switch {
			case r.GetJoining(), r.GetLeaving():
				moving++
			case !r.GetLearner():
				voters = append(voters, r.GetName())
			}
		}
		rnd.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
		down, spared := voters[:min(len(voters), (len(voters)+moving+1)/2)], 0
		for _, s := range shards {
			if keepsQuorum(s, down) {
				spared++
			}
		}
		if keepsQuorum(system, down) && spared > mostSpared {
			victims, mostSpared = down, spared
		}
	}
	return victims
}

// keepsQuorum reports whether a shard has a quorum without some nodes, at every stage of a running move.
func keepsQuorum(s *latchkeyv1.Shard, down []string) bool {
	var before, after, lost int
	for _, r := range s.GetReplicas() {
		if r.GetLearner() && !r.GetJoining() {
			continue
		}
		if !r.GetJoining() {
			before++
		}
		if !r.GetLeaving() {
			after++
		}
		if slices.Contains(down, r.GetName()) {
			lost++
		}
	}
	return 2*lost < min(before, after)
}
