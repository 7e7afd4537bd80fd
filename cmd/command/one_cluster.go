package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/client/addresses"
)

// stragglerTime is how long a command waits for the other endpoints' cluster IDs after it has the first one.
// A silent node delays every command by that much.
const stragglerTime = 250 * time.Millisecond

// requireOneCluster fails if the endpoints belong to several clusters, because the client would send each request to
// any of them. It ignores an endpoint that does not respond in time, so that commands work during an outage.
func (c *connection) requireOneCluster(ctx context.Context) error {
	if c.onlyAddress != nil {
		return nil
	}
	var clusters []uint64
	members := make(map[uint64][]string)
	for _, r := range c.survey(ctx) {
		if !slices.Contains(clusters, r.cluster) {
			clusters = append(clusters, r.cluster)
		}
		members[r.cluster] = append(members[r.cluster], r.node)
	}
	if len(clusters) == 1 {
		c.surveyed.Store(clusters[0])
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

// surveyResponse is the cluster of an address. order is the position of its endpoint.
type surveyResponse struct {
	order   int
	node    string
	cluster uint64
}

// survey asks all addresses of the endpoints concurrently, unless there is only one. It returns the responses in the endpoints' order.
func (c *connection) survey(ctx context.Context) (responses []surveyResponse) {
	ctx, cancel := context.WithTimeout(ctx, min(max(c.dialTimeout, diagnosisTime), c.commandTimeout))
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	ask := func(order int, endpoint, address, node string) {
		id := c.clusterID(ctx, endpoint, address)
		if id == 0 {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		responses = append(responses, surveyResponse{order, node, id})
		if len(responses) == 1 && !c.awaitStragglers {
			time.AfterFunc(stragglerTime, cancel)
		}
	}
	endpoints := c.addresses()
	for order, endpoint := range endpoints {
		asking.Go(func() {
			found := []string{""}
			if c.dialsAddresses() {
				found, _ = addresses.Of(ctx, endpoint) // the command's own request reports a failure
			}
			switch {
			case len(found) > 1:
				for _, address := range found {
					asking.Go(func() { ask(order, endpoint, address, addresses.Label(endpoint, address)) })
				}
			case len(found) == 1 && len(endpoints) > 1:
				ask(order, endpoint, found[0], endpoint)
			}
		})
	}
	asking.Wait()
	slices.SortFunc(responses, func(a, b surveyResponse) int {
		return cmp.Or(cmp.Compare(a.order, b.order), cmp.Compare(a.node, b.node))
	})
	return responses
}

// clusterID returns the ID of a node's cluster, or 0 after a failure. It does not log in, because a login is slow and
// valid in only one cluster.
func (c *connection) clusterID(ctx context.Context, endpoint, address string) uint64 {
	node, members := c.anonymous(endpoint, address), new(pb.MemberListResponse)
	if node.callOnce(ctx, pb.Cluster_MemberList_FullMethodName, new(pb.MemberListRequest), members) == nil {
		return members.GetHeader().GetClusterId()
	}
	// With authentication, only this call needs no user. But it needs a quorum.
	auth := new(pb.AuthStatusResponse)
	if node.callOnce(ctx, pb.Auth_AuthStatus_FullMethodName, new(pb.AuthStatusRequest), auth) == nil {
		return auth.GetHeader().GetClusterId()
	}
	return 0
}
