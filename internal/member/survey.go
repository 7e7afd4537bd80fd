package member

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/health"
	"github.com/latchkey-db/latchkey/internal/peer/remote"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// probeElections is how many election timeouts a replica has to confirm that it is current. Its node has one more
// to respond.
const probeElections = 2

// Survey probes all members. It needs no quorum.
func (m *Member) Survey(ctx context.Context) health.Survey {
	before := m.Cluster.State().Cluster
	s := m.surveyOnce(ctx)
	if after := s.State.Cluster; after.Epoch != before.Epoch || after.Members != before.Members {
		return m.surveyOnce(ctx) // the probes missed a new shard or member
	}
	return s
}

func (m *Member) surveyOnce(ctx context.Context) health.Survey {
	ctx, cancel := context.WithTimeout(ctx, (probeElections+1)*m.c.Election)
	defer cancel()
	unlinked := m.unlinked()
	probes := gather(m.Roster.Nodes(), func(node uint64) (health.Probe, error) { return m.probeNode(ctx, node) })
	// A node may have exited while the survey waited for a slower one.
	for _, node := range m.unlinked() {
		if !slices.Contains(unlinked, node) {
			delete(probes, node)
		}
	}
	return health.Survey{Self: m.Roster.self, State: m.Cluster.State(), Probes: probes}
}

// unlinked returns the other members to which this node has no direct connection.
func (m *Member) unlinked() []uint64 {
	return slices.DeleteFunc(m.Roster.Nodes(), func(node uint64) bool {
		_, connected := m.Network.ReachedFor(node)
		return connected || node == m.Roster.self
	})
}

// gather calls get concurrently for each ID, and returns the results of the calls that succeed.
func gather[T any](ids []uint64, get func(id uint64) (T, error)) map[uint64]T {
	results := make(map[uint64]T, len(ids))
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			if result, err := get(id); err == nil {
				mu.Lock()
				defer mu.Unlock()
				results[id] = result
			}
		})
	}
	wg.Wait()
	return results
}

func (m *Member) probeNode(ctx context.Context, node uint64) (p health.Probe, _ error) {
	if node == m.Roster.self {
		return m.probe(ctx), nil
	}
	response, err := remote.Probe(ctx, m.Network, node)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return m.probeLegacy(ctx, node), nil
	case errors.Is(err, raft.ErrStopped):
		return health.Probe{Unfit: "is starting"}, nil
	case err == nil:
		err = json.Unmarshal(response, &p)
	}
	return p, err
}

// probeLegacy asks a node of an earlier release how far its replicas have applied.
func (m *Member) probeLegacy(ctx context.Context, node uint64) health.Probe {
	state := m.Cluster.State()
	shards := append(slices.Collect(maps.Keys(state.Shards)), shardmap.SystemShard)
	return health.Probe{Legacy: true, Replicas: gather(shards, func(shard uint64) (health.Replica, error) {
		applied, err := m.applied(ctx, node, shard)
		return health.Replica{ID: state.ReplicaOf(shard, node), Applied: applied}, err
	})}
}

// probe probes the local replicas.
func (m *Member) probe(ctx context.Context) health.Probe {
	state, replicas := m.Cluster.State(), []*raft.Replica{m.Cluster.Replica()}
	for id, d := range m.Replicas.Running() {
		if state.Active(id) && !state.Dropped(id, d.Replica().ReplicaID()) {
			replicas = append(replicas, d.Replica())
		}
	}
	p := health.Probe{Replicas: health.ProbeReplicas(ctx, replicas, probeElections*m.c.Election), Unlinked: m.unlinked()}
	if m.leaving.Load() {
		p.Unfit = "is shutting down"
	} else if m.diskStuck() {
		p.Unfit = "has a stalled disk"
	}
	return p
}

func (m *Member) serveProbe(ctx context.Context) ([]byte, error) { return json.Marshal(m.probe(ctx)) }
