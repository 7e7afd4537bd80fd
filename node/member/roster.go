package member

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/system"
)

// OtherDirectory is the advice for a node that was a member with another data directory.
const OtherDirectory = "it was a member with another data directory; put that directory back, " + datadir.Lost

// Roster tracks the cluster's nodes, and decides which may connect to this one. It is safe for concurrent use.
type Roster struct {
	self uint64
	// replica is the id of this node's replicas at its start.
	replica uint64
	// joined says that the node joined a cluster that was there.
	joined bool
	// first are the cluster's initial members, or the members at the time this node joined, in ID order. They are the only
	// known nodes until the state has a cluster. An initial member's position in the list, from 1, is its replica ID.
	first []datadir.Member
	// system is the system shard's state on this node.
	system *system.Machine
	// dataDirID is that of this node's directory.
	dataDirID string
	// zone is this node's failure domain.
	zone string
	// foundingVersion is peer.Membership.FoundingVersion.
	foundingVersion uint32

	mu sync.Mutex
	// newer are the nodes, by ID, that this one does not know and that have shown a newer membership version; protected by
	// mu.
	newer map[uint64]peer.Hello
	// refusals holds the nodes of which this one is no part of the cluster; protected by
	// mu.
	refusals map[uint64]bool
	// met has the latest handshake of each other initial member; protected by mu.
	met map[uint64]peer.Hello
}

var _ placement.Roster = (*Roster)(nil)

// newRoster returns the roster of a data directory's identity. alone is the node as its flags describe it, and is used if
// the identity lists no nodes.
func newRoster(id datadir.Identity, alone datadir.Member) *Roster {
	first := id.Nodes
	if len(first) == 0 {
		first = []datadir.Member{alone}
	}
	return &Roster{
		self: id.NodeID, dataDirID: id.DataDirID, replica: ReplicaIn(id), joined: id.Replica != 0, first: first,
		newer: make(map[uint64]peer.Hello), refusals: make(map[uint64]bool), met: make(map[uint64]peer.Hello),
	}
}

// Self returns this node's ID.
func (r *Roster) Self() uint64 { return r.self }

// First returns the cluster's first nodes, or the members when this node joined.
func (r *Roster) First() []datadir.Member { return r.first }

// State returns the latest local state of the system shard, also before its replica has started.
func (r *Roster) State() *system.State { return r.system.State() }

// ReplicaIn returns the id of the replicas of a directory's node.
func ReplicaIn(id datadir.Identity) uint64 {
	if id.Replica != 0 {
		return id.Replica
	}
	return max(replicaOf(id.Nodes, id.NodeID), 1) // without other nodes it is the only one
}

// replicaOf returns an initial member's replica ID, or 0 for any other node.
func replicaOf(first []datadir.Member, node uint64) uint64 {
	return uint64(slices.IndexFunc(first, func(m datadir.Member) bool { return m.ID == node }) + 1)
}

// born returns the initial members by replica ID, with which every shard started. It is nil for a node that joined, whose
// replicas are added to existing shards.
func (r *Roster) born() map[uint64]uint64 {
	if r.joined {
		return nil
	}
	members := make(map[uint64]uint64, len(r.first))
	for i, m := range r.first {
		members[uint64(i)+1] = m.ID
	}
	return members
}

// Nodes returns the members' ids, in rising order if the state has a cluster.
func (r *Roster) Nodes() []uint64 { return r.nodesOf(r.system.State()) }

// nodesOf is Nodes for a caller that has already read a state. A later state may have other members.
func (r *Roster) nodesOf(state *system.State) (nodes []uint64) {
	if state.Cluster.ID != 0 {
		for _, n := range state.SortedNodes() {
			nodes = append(nodes, n.ID)
		}
		return nodes
	}
	for _, m := range r.first {
		nodes = append(nodes, m.ID)
	}
	return nodes
}

// reachable returns the members, and the nodes that were admitted because they know a newer membership.
func (r *Roster) reachable() []uint64 {
	state := r.system.State()
	r.mu.Lock()
	defer r.mu.Unlock()
	nodes := r.nodesOf(state)
	for id := range r.newer {
		if _, ok := r.knowsMore(state, id); ok {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// knowsMore returns a node's hello if it knows a newer membership than state. r.mu must be held.
func (r *Roster) knowsMore(state *system.State, node uint64) (h peer.Hello, ok bool) {
	h, ok = r.newer[node]
	return h, ok && h.Version > state.Cluster.Members
}

// Started returns the members that have started at some time, and so have replicas.
func (r *Roster) Started() []uint64 {
	state := r.system.State()
	return slices.DeleteFunc(r.nodesOf(state), func(id uint64) bool {
		n, ok := state.Nodes[id]
		return ok && n.DataDirID == ""
	})
}

// Voters returns the nodes that vote and stay, in rising order.
func (r *Roster) Voters() []uint64 {
	state := r.system.State()
	if state.Cluster.ID == 0 {
		return r.nodesOf(state)
	}
	var nodes []uint64
	for _, n := range state.Voters() {
		nodes = append(nodes, n.ID)
	}
	return nodes
}

// VotersOf returns the nodes that may lead a shard, in rising order.
func (r *Roster) VotersOf(shardID uint64) []uint64 {
	state := r.system.State()
	if state.Cluster.ID == 0 {
		return r.nodesOf(state)
	}
	return state.VotersOf(shardID)
}

// NodeOf returns the node that a shard's replica is on, 0 for none.
func (r *Roster) NodeOf(shardID, replicaID uint64) uint64 {
	if state := r.system.State(); state.Cluster.ID != 0 {
		return state.Shard(shardID).Replicas[replicaID]
	}
	return r.born()[replicaID]
}

// ReplicaOf returns the id of a shard's replica on a node, 0 for none.
func (r *Roster) ReplicaOf(shardID, node uint64) uint64 {
	if state := r.system.State(); state.Cluster.ID != 0 {
		return state.ReplicaOf(shardID, node)
	}
	if r.joined {
		return 0
	}
	return replicaOf(r.first, node)
}

// Name returns a node's name, or its ID if it has none yet.
func (r *Roster) Name(node uint64) string { return cmp.Or(r.knownName(node), fmt.Sprintf("%x", node)) }

// knownName returns a node's name, or "". It takes no lock, so a log call can use it.
func (r *Roster) knownName(node uint64) string {
	name := r.system.State().Nodes[node].Name
	if at := replicaOf(r.first, node); name == "" && at > 0 {
		name = r.first[at-1].Name
	}
	return name
}

// Leaving reports whether this node is being removed.
func (r *Roster) Leaving() bool { return r.system.State().Nodes[r.self].Leaving }

// URLs returns a node's peer URLs: those in the cluster's state, or those from the flags until there is a cluster.
func (r *Roster) URLs(node uint64) []string {
	state := r.system.State()
	if known, ok := state.Nodes[node]; ok {
		return known.PeerURLs
	}
	r.mu.Lock()
	h, ok := r.knowsMore(state, node)
	r.mu.Unlock()
	if ok {
		return h.URLs
	}
	if at := replicaOf(r.first, node); at > 0 {
		return r.first[at-1].PeerURLs
	}
	return nil
}

// Says returns the membership information that this node sends to another.
func (r *Roster) Says(other uint64) peer.Membership {
	state := r.system.State()
	return peer.Membership{
		Version: state.Cluster.Members, URLs: state.Nodes[r.self].PeerURLs, Zone: r.zone, PeerDataDirID: state.Nodes[other].DataDirID,
		FoundingVersion: r.foundingVersion,
	}
}

// Admit decides whether another node may connect. It permanently rejects a removed node. It does the same for a node that
// was announced with another data directory, which may have voted and forgotten that.
func (r *Roster) Admit(h peer.Hello) error {
	self := localNode{ID: r.self, DataDirID: r.dataDirID, Joined: r.joined}
	for _, m := range r.first {
		self.First = append(self.First, m.ID)
	}
	claim := peerClaim{ID: h.Node, DataDirID: h.DataDirID, Members: h.Version, Other: h.PeerDataDirID, SameCluster: r.metCluster(h.Cluster)}
	newer, err := self.admit(r.system.State(), claim)
	switch {
	case errors.Is(err, system.ErrRemoved):
		return peer.ErrRemoved
	case errors.Is(err, system.ErrOtherDataDir):
		return fmt.Errorf("%w: %s", peer.ErrBarred, OtherDirectory)
	case err != nil:
		return fmt.Errorf("node %x is not a member of the cluster; start a newly added member with an empty directory and --initial-cluster-state=existing", h.Node)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if newer {
		r.newer[h.Node] = h
	}
	if slices.Contains(self.First, h.Node) {
		r.met[h.Node] = h
	}
	return nil
}

// credential is relay.Config.Credential under a state.
func (r *Roster) credential(state *system.State, node uint64) uint64 {
	other := state.Nodes[node].DataDirID
	if other == "" {
		return 0
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %s %s", state.Cluster.ID, min(r.dataDirID, other), max(r.dataDirID, other)))
	return binary.BigEndian.Uint64(sum[:])
}

// refused records that another node has rejected this one. It returns an error if retrying is pointless: the rejection is
// permanent, or so many nodes see this one as part of another cluster that the rest is no quorum. A node that knows its
// cluster also knows its secret, so it ignores a peer that cannot authenticate: that is a stranger at a member's address.
func (r *Roster) refused(e *peer.RefusedError) error {
	if !e.Proved && r.system.State().Cluster.ID != 0 {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.Kind == peer.RefusedCluster {
		r.refusals[e.Node] = true
	} else {
		delete(r.refusals, e.Node)
	}
	if e.Kind == peer.RefusedRemoved {
		return e
	}
	if all := len(r.Nodes()); e.Kind == peer.RefusedBarred || all-len(r.refusals) <= all/2 {
		return fmt.Errorf("%w: %w", bootstrap.ErrRefused, e)
	}
	return nil
}
