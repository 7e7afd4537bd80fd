package command

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// stragglerTime is how long a command waits for the other endpoints' cluster IDs after it has the first one.
// A silent node delays every command by that much.
const stragglerTime = 250 * time.Millisecond

// requireOneCluster fails if the endpoints belong to several clusters, because the client would send each request to
// any of them. It ignores an endpoint that does not respond in time, so that commands work during an outage.
func (c *connection) requireOneCluster(ctx context.Context) error {
	addresses := c.addresses()
	if len(addresses) < 2 {
		return nil
	}
	ids := c.clusterIDs(ctx, addresses)
	var clusters []uint64
	members := make(map[uint64][]string)
	for i, id := range ids {
		if id == 0 {
			continue
		}
		if !slices.Contains(clusters, id) {
			clusters = append(clusters, id)
		}
		members[id] = append(members[id], addresses[i])
	}
	if len(clusters) < 2 {
		return nil
	}
	failure := &listError{text: fmt.Sprintf("the endpoints belong to %d different clusters, and each can grant the same lock; "+
		"list only one cluster's nodes in --endpoints, or see \"Two clusters\" in docs/operate/troubleshooting.md", len(clusters))}
	for _, id := range clusters {
		failure.items = append(failure.items, fmt.Sprintf("cluster %x: %s", id, strings.Join(members[id], ",")))
	}
	return failure
}

// clusterIDs asks the addresses concurrently. The ID of one that has not responded is 0.
func (c *connection) clusterIDs(ctx context.Context, addresses []string) []uint64 {
	ctx, cancel := context.WithTimeout(ctx, min(max(c.dialTimeout, diagnosisTime), c.commandTimeout))
	defer cancel()
	ids := make([]uint64, len(addresses))
	var first sync.Once
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() {
			ids[i] = c.clusterID(ctx, address)
			if ids[i] != 0 && !c.awaitStragglers {
				first.Do(func() { time.AfterFunc(stragglerTime, cancel) })
			}
		})
	}
	asking.Wait()
	return ids
}

// clusterID returns the ID of a node's cluster, or 0 after a failure. It does not log in, because a login is slow and
// valid in only one cluster.
func (c *connection) clusterID(ctx context.Context, address string) uint64 {
	members := new(pb.MemberListResponse)
	if c.callAnonymously(ctx, address, pb.Cluster_MemberList_FullMethodName, new(pb.MemberListRequest), members) == nil {
		return members.GetHeader().GetClusterId()
	}
	// With authentication, only this call needs no user. But it needs a quorum.
	auth := new(pb.AuthStatusResponse)
	if c.callAnonymously(ctx, address, pb.Auth_AuthStatus_FullMethodName, new(pb.AuthStatusRequest), auth) == nil {
		return auth.GetHeader().GetClusterId()
	}
	return 0
}
