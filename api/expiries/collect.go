package expiries

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// collectTimeout is how long Collect waits for another node.
const collectTimeout = time.Second

// Peers are the other nodes of the cluster.
type Peers interface {
	// Nodes returns their IDs.
	Nodes() []uint64
	// Expiries returns the result of a node's Log.Serve.
	Expiries(ctx context.Context, node uint64) ([]byte, error)
}

// Serve returns this node's records for another node's Collect.
func (l *Log) Serve() ([]byte, error) {
	encoded, err := proto.Marshal(l.recent())
	if err != nil {
		return nil, fmt.Errorf("encode expiries: %w", err)
	}
	return encoded, nil
}

// Collect returns the records of all nodes, newest first. It checks no permissions. peers may be nil.
// The caller must not change the holders.
func (l *Log) Collect(ctx context.Context, peers Peers) *latchkeyv1.ListExpiriesResponse {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	var nodes []uint64
	if peers != nil {
		nodes = peers.Nodes()
	}
	responses := make([]*latchkeyv1.ListExpiriesResponse, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		asking.Go(func() {
			resp := new(latchkeyv1.ListExpiriesResponse)
			encoded, err := peers.Expiries(ctx, node)
			if err == nil && proto.Unmarshal(encoded, resp) == nil {
				responses[i] = resp
			}
		})
	}
	asking.Wait()
	all := l.recent()
	for _, resp := range responses {
		if resp == nil {
			all.SilentNodes++
		} else {
			all.Expiries, all.CompleteMs = append(all.Expiries, resp.GetExpiries()...), min(all.CompleteMs, resp.GetCompleteMs())
		}
	}
	all.Expiries = merge(all.Expiries)
	return all
}

// merge keeps one of the replicas' records of each expiry, preferably one with the time held, and sorts them newest first.
func merge(all []*latchkeyv1.Expiry) []*latchkeyv1.Expiry {
	type identity struct {
		key string
		rev int64
	}
	unique := make(map[identity]*latchkeyv1.Expiry)
	for _, e := range all {
		id := identity{string(e.GetHolder().GetKey()), e.GetRevision()}
		if kept := unique[id]; e.GetHolder() != nil && (kept == nil || kept.Holder.HeldMs == nil) {
			unique[id] = e
		}
	}
	return slices.SortedFunc(maps.Values(unique), func(a, b *latchkeyv1.Expiry) int {
		return cmp.Or(cmp.Compare(b.GetRevision(), a.GetRevision()), cmp.Compare(a.GetLockKey(), b.GetLockKey()))
	})
}
