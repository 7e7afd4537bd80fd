package member

import (
	"errors"
	"slices"

	"github.com/latchkey-db/latchkey/system"
)

// localNode is what a node knows about itself from its data directory.
type localNode struct {
	ID        uint64
	DataDirID string
	// First are the cluster's first nodes, or if Joined the members when this node joined.
	First  []uint64
	Joined bool
}

// peerClaim is what another node says when it connects.
type peerClaim struct {
	ID        uint64
	DataDirID string
	// Members counts the membership changes that it knows.
	Members uint64
	// Other is the data directory ID that it has on record for the node that it connects to.
	Other string
	// SameCluster says that a peer from the node's directory has named the same cluster ID.
	SameCluster bool
}

// admit decides whether a peer may talk to the node's replicas. Its errors are those of system.State.Admits.
//
// All other members may have been replaced while the node was down. An unknown peer is therefore admitted, with newer set,
// if it knows more membership changes and the node's directory ID, which only members know. It may have been removed
// since; Raft's terms and logs validate its messages. Nobody knows the directory ID of an initial member that starts late,
// so the cluster ID takes its place.
func (n *localNode) admit(state *system.State, p peerClaim) (newer bool, err error) {
	err = state.Admits(p.ID, p.DataDirID)
	if !errors.Is(err, system.ErrNotMember) {
		return false, err
	}
	knowsDirectory := p.Other != "" && p.Other == n.DataDirID
	unannounced := !n.Joined && p.Other == "" && state.Nodes[n.ID].DataDirID == ""
	if p.Members > state.Cluster.Members && (knowsDirectory || unannounced && p.SameCluster) {
		return true, nil
	}
	// A state that is empty, or older than the node's own join, may lack nodes that the directory names.
	_, member := state.Nodes[n.ID]
	if (state.Cluster.ID == 0 || n.Joined && !member) && slices.Contains(n.First, p.ID) {
		return false, nil
	}
	return false, err
}
