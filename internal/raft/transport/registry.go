package transport

import (
	"fmt"
	"strconv"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
)

// RegistryFactory creates dragonboat's address registry. Members are identified by NodeHostID, so that addresses may change.
type RegistryFactory struct {
	// Resolve returns the address of a host.
	Resolve func(nodeHostID string) (string, bool)
	// Streams is the number of connections to each host, one per log worker. A worker's messages to a host, for all its
	// shards, can then share a frame.
	Streams uint64
}

// Create returns an empty registry.
func (f RegistryFactory) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return &registry{resolve: f.Resolve, streams: f.Streams, targets: make(map[member]string)}, nil
}

// registry maps members to NodeHostIDs, and those to addresses.
type registry struct {
	resolve func(nodeHostID string) (string, bool)
	streams uint64

	mu sync.RWMutex
	// targets is protected by mu.
	targets map[member]string
}

var _ raftio.INodeRegistry = (*registry)(nil)

// Close does nothing.
func (g *registry) Close() error { return nil }

// Add records where a member lives. A member never moves: its first entry stays.
func (g *registry) Add(shardID, replicaID uint64, target string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := member{shardID, replicaID}
	if _, ok := g.targets[m]; !ok {
		g.targets[m] = target
	}
}

// Remove forgets a member.
func (g *registry) Remove(shardID, replicaID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.targets, member{shardID, replicaID})
}

// RemoveShard forgets a shard's members.
func (g *registry) RemoveShard(shardID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for m := range g.targets {
		if m.shardID == shardID {
			delete(g.targets, m)
		}
	}
}

// Resolve returns a member's address and the key of the connection that its
// messages share.
func (g *registry) Resolve(shardID, replicaID uint64) (string, string, error) {
	g.mu.RLock()
	target, ok := g.targets[member{shardID, replicaID}]
	g.mu.RUnlock()
	if !ok {
		return "", "", fmt.Errorf("no member %d of shard %d", replicaID, shardID)
	}
	addr, ok := g.resolve(target)
	if !ok {
		return "", "", fmt.Errorf("no address of host %s", target)
	}
	return addr, addr + "-" + strconv.FormatUint(shardID%max(g.streams, 1), 10), nil
}
